//! Tests that the checks of the soak pass a correct history, and fail for the defect that each is meant to find.

use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Result, ensure};

use super::MINUTE;
use super::bucket;
use super::checkers::{GroupLedger, Sequence, ShareLedger, check_delay};
use super::cleanup::superseded_by;
use super::resources::{Resources, Usage};
use super::run::{PARTITIONS, Progress, STALL_MAX, Workload};
use crate::harness::fails_with;

const SECOND: Duration = Duration::from_secs(1);

pub fn sequence() -> Result<()> {
    let check = |numbers: &[i64]| {
        let mut sequence = Sequence::default();
        numbers.iter().try_for_each(|number| sequence.add(*number))
    };
    check(&[0, 1, 2])?;
    fails_with(check(&[0, 2]), "loss: record 1")?;
    fails_with(check(&[0, 1, 1]), "duplicate: record 1")
}

pub fn group_ledger() -> Result<()> {
    let mut ledger = GroupLedger::default();
    [0, 1, 2].into_iter().try_for_each(|number| ledger.read(number))?;
    ledger.commit(2)?;
    // The next owner of the partition reads the uncommitted record again.
    ledger.read(2)?;
    fails_with(ledger.read(1), "duplicate: record 1")?;
    fails_with(ledger.read(4), "loss")?;
    fails_with(ledger.commit(4), "loss")
}

pub fn resets() -> Result<()> {
    let mut ledger = GroupLedger::default();
    (0..10).try_for_each(|number| ledger.read(number))?;
    ledger.commit(10)?;
    ensure!([ledger.plan_reset(3), ledger.plan_reset(3)] == [7, 6], "the attempts have other offsets");
    fails_with(ledger.read(8), "duplicate: record 8")?;
    ledger.read(7)?;
    ensure!(ledger.awaits_reset(), "the failed attempt passes for the last one");
    ledger.read(6)?;
    ensure!(!ledger.awaits_reset(), "the last attempt is not noticed");
    fails_with(ledger.read(10), "loss")?;
    ledger.commit(7)?;
    fails_with(ledger.read(6), "duplicate: record 6")?;
    ledger.is_paused = true;
    fails_with(ledger.read(7), "during a pause")
}

pub fn key_order() -> Result<()> {
    let (mut ledger, start) = (ShareLedger::default(), Instant::now());
    ledger.check_order(-1, start)?;
    fails_with(ledger.check_order(0, start), "out of order: record 0")?;
    ledger.accept(0, start);
    ledger.check_order(0, start)?;
    fails_with(ledger.deliver(0, start + SECOND), "duplicate: record 0")
}

pub fn share_ledger() -> Result<()> {
    let (mut ledger, start) = (ShareLedger::default(), Instant::now());
    [0, 1, 3].into_iter().for_each(|number| ledger.accept(number, start));
    ledger.confirm(0, start + SECOND);
    ledger.deliver(0, start)?;
    ledger.deliver(1, start + 2 * SECOND)?;
    fails_with(ledger.deliver(0, start + 2 * SECOND), "duplicate: record 0")?;
    ensure!(ledger.unaccepted == 2, "the lost record 2 does not stop the progress");

    let later = start + STALL_MAX + SECOND;
    ledger.accept(2, later);
    ensure!((ledger.unaccepted, ledger.remembered()) == (4, 2), "the ledger keeps old records");
    fails_with(ledger.deliver(1, later), "duplicate: record 1")
}

pub fn early_records() -> Result<()> {
    check_delay(1000, SECOND, UNIX_EPOCH + 2 * SECOND)?;
    fails_with(check_delay(1001, SECOND, UNIX_EPOCH + 2 * SECOND), "early")?;

    let (mut ledger, start) = (ShareLedger::default(), Instant::now());
    let (released, due) = (start + SECOND, start + 2 * SECOND);
    ledger.pause(3, released..due);
    ledger.check_pause(2, released, released)?;
    ledger.check_pause(3, start, released)?;
    ledger.check_pause(3, released, due)?;
    fails_with(ledger.check_pause(3, released, released), "early: record 3")
}

/// Scans a compacted log of 60 records, in which record 51 has the key of record 1, and 50 has not that of record 0.
pub fn scan() -> Result<()> {
    let check = |numbers: Vec<i64>| {
        let (mut sequence, is_removable) = (Sequence::default(), |number| superseded_by(number) < 60);
        numbers.into_iter().try_for_each(|number| sequence.add_after_gap(number, is_removable))?;
        sequence.skip_to(60, is_removable)
    };
    let without = |missing: i64| (0..60).filter(|number| *number != missing).collect();
    check(without(1))?;
    for lost in [0, 11, 59] {
        fails_with(check(without(lost)), &format!("loss: record {lost} "))?;
    }
    fails_with(check((0..60).chain([59]).collect()), "duplicate: record 59")
}

pub fn progress() -> Result<()> {
    let (mut progress, start) = (Progress::default(), Instant::now());
    let (feeder, reader) = (Workload::Produced.alone(), Workload::Share.alone());
    let advance = |progress: &mut Progress, group, records, now| {
        progress.register(group, start);
        (0..PARTITIONS).for_each(|partition| progress.advance(group, partition, records, now));
    };
    advance(&mut progress, reader, 9, start);
    advance(&mut progress, reader, 9, start + MINUTE);
    advance(&mut progress, feeder, 10, start + MINUTE);
    progress.is_fed = true;
    fails_with(progress.check_advanced_since(start), "share-0 has stayed at 9")?;
    progress.check_stalls(start + STALL_MAX)?;
    fails_with(progress.check_stalls(start + STALL_MAX + SECOND), "share-0 has stayed at 9")?;
    fails_with(progress.check_complete(), "share-0 has 9 of the 10")?;
    advance(&mut progress, reader, 10, start + MINUTE);
    progress.check_advanced_since(start)?;
    progress.check_complete()?;
    progress.register(Workload::Compacted.alone(), start);
    fails_with(progress.check_complete(), "compacted-0 has made no progress")
}

pub fn bucket() -> Result<()> {
    let check = |found: &[&str]| {
        let found = found.iter().map(|key| (*key).to_owned()).collect();
        bucket::compare(&found, &["a.log".to_owned(), "a.indexes".to_owned()].into())
    };
    check(&["a.indexes", "a.log"])?;
    fails_with(check(&["a.indexes", "a.log", "_wal/b"]), "should be gone, such as [\"_wal/b\"]")?;
    fails_with(check(&["a.log"]), "are missing, such as [\"a.indexes\"]")
}

pub fn resources() -> Result<()> {
    let check = |memory_kib, descriptors| {
        let mut resources = Resources::new(60 * MINUTE);
        resources.add(5 * MINUTE, Usage { memory_kib: 9000, descriptors: 900 });
        resources.add(15 * MINUTE, Usage { memory_kib: 1000, descriptors: 100 });
        resources.add(55 * MINUTE, Usage { memory_kib, descriptors });
        resources.check()
    };
    check(1500, 150)?;
    fails_with(check(1501, 150), "memory")?;
    fails_with(check(1500, 151), "descriptors")
}
