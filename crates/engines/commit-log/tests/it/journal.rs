//! The journal: what a commit makes durable, the life of its files, and disks that fail or are full.

mod crashes;
mod damage;
mod replaced_files;
mod stranded;
mod workload;

use ottla_commit_log::disk::{CrashImage, SimFault, read_file};
use ottla_commit_log::{LogConfig, OnDamage};
use ottla_model::{Monotonic, Offset, Uuid};

use self::workload::Step::{self, *};
use self::workload::{Workload, is_marked, journal_files};
use crate::support::*;

/// Runs the steps, and returns the durable offset of the first log, which a power failure must confirm.
fn durable_after(workload: &mut Workload, steps: &[Step]) -> i64 {
    workload.run(steps).unwrap();
    workload.check_power_loss();
    workload.logs[0].durable_offset().0
}

/// Runs the steps, and returns whether the directory has a journal.
fn is_open_after(workload: &mut Workload, steps: &[Step]) -> bool {
    durable_after(workload, steps);
    assert_eq!(journal_files(&workload.disk) > 0, is_marked(&workload.disk));
    is_marked(&workload.disk)
}

#[test]
fn commit_makes_all_logs_durable_with_one_write_and_one_sync() {
    let mut workload = Workload::after(&[Small(0), Commit, Small(0), Small(1)]);
    let before = workload.disk.operations();
    assert_eq!(durable_after(&mut workload, &[Commit, Commit]), 3);
    assert_eq!(workload.disk.operations() - before, 2);
    assert_eq!((workload.logs[1].durable_offset(), workload.logs[1].synced_offset()), (Offset(2), Offset(1)));
}

#[test]
fn small_batch_waits_for_an_earlier_large_one_and_for_the_name_of_its_segment() {
    let mut workload = Workload::after(&[Large(0)]);
    let job = workload.logs[0].sync_job(ottla_commit_log::SyncKind::Commit).unwrap().run();
    assert_eq!(durable_after(&mut workload, &[Small(0), Commit]), 1);
    workload.logs[0].complete_sync(job).unwrap();
    assert_eq!(durable_after(&mut workload, &[Roll(0), Small(0), Commit]), 10);
    assert_eq!(durable_after(&mut workload, &[Sync(0), Small(0), Commit]), 13);
}

#[test]
fn write_without_room_needs_a_sync_and_so_do_later_ones() {
    let mut workload = Workload::after(&[]);
    assert_eq!(durable_after(&mut workload, &[Small(0), Commit].repeat(6)), 6);
    assert_eq!(durable_after(&mut workload, &[Maintain(0), Small(0), Commit]), 6);
    assert_eq!(durable_after(&mut workload, &[Sync(0), Small(0), Commit]), 9);
    workload.run(&[Small(0); 11]).unwrap();
    assert!(workload.logs[0].awaits_commit());
    workload.run(&[Small(0)]).unwrap();
    assert!(!workload.logs[0].awaits_commit(), "the outboxes are full");
}

#[test]
fn journal_exists_only_while_small_writes_need_it() {
    let mut workload = Workload::new();
    workload.logs[1].leave_journal();
    assert!(!is_open_after(&mut workload, &[Large(0), Sync(0), Small(1), Commit, Maintain(0)]));
    assert!(!workload.journal.take_commit_due());
    assert!(is_open_after(&mut workload, &[Small(0), Sync(0), Maintain(0), Small(0), Commit, Maintain(0)]));
    assert!(is_open_after(&mut workload, &[Maintain(59_999)]));
    assert!(!is_open_after(&mut workload, &[Maintain(1)]));
    assert!(!is_open_after(&mut workload, &[Small(0), Maintain(10_000)].repeat(40)));
    assert!(is_open_after(&mut workload, &[Small(0), Maintain(0)].repeat(32)));
    workload.stop().unwrap();
    let stopped = workload.disk.crash(CrashImage::LoseUnsynced);
    assert_eq!((journal_files(&stopped), is_marked(&stopped)), (0, false));
}

#[test]
fn log_that_has_left_the_journal_still_voids_its_entries() {
    let mut workload = Workload::after(&[Small(0), Small(0), Commit]);
    workload.logs[0].leave_journal();
    assert_eq!(durable_after(&mut workload, &[Truncate(0, 2), Small(0), Sync(0), Small(0), Commit]), 2);
}

#[test]
fn stray_log_keeps_its_journalled_batches() {
    let mut workload = Workload::after(&[Small(0), Commit]);
    let size = workload.logs[0].size_bytes();
    let segment = workload.dir.stray_log(workload.logs.remove(0)).unwrap().join("00000000000000000000.log");
    assert_eq!(
        read_file(&workload.disk.crash(CrashImage::LoseUnsynced), &segment).unwrap().len() as u64,
        size
    );
}

#[test]
fn flush_messages_asks_for_no_checkpoint_of_a_journalled_log() {
    let log = &mut Workload::after(&[]).logs[0];
    log.set_config(LogConfig { flush_messages: 1, ..config() });
    assert!(!log.is_flush_due(Monotonic(0)));
    log.leave_journal();
    assert!(log.is_flush_due(Monotonic(0)));
}

#[test]
fn failed_commit_acknowledges_nothing_and_keeps_the_journal() {
    for fault in [SimFault::FailSync(0), SimFault::FailWrite(0)] {
        let mut workload = Workload::after(&[Small(0), Small(1), Commit, Small(0)]);
        workload.disk.inject(fault);
        workload.run(&[Commit]).unwrap_err();
        assert!(workload.logs[0].is_offline() && workload.logs[0].durable_offset() == Offset(2));
        workload.run(&[Truncate(1, 1)]).unwrap_err();
        workload.dir.create_log(&tp(), Uuid::ONE, config(), NOW).unwrap_err();
        workload.run(&[Maintain(100_000)]).unwrap_err();
        workload.logs.clear();
        workload.stop().unwrap_err();
        assert!(is_marked(&workload.disk));
        workload.check_power_loss();
    }
}

#[test]
fn replay_rewrites_what_a_failed_write_back_has_left_in_the_page_cache() {
    let mut workload = Workload::after(&[Small(0), Commit, Maintain(0)]);
    workload.disk.fail_write_back();
    workload.run(&[Maintain(30_000)]).unwrap_err();
    let restarted = workload.disk.kill();
    workload.check(&restarted, "after a restart");
    workload.check(&restarted.crash(CrashImage::LoseUnsynced), "after a later power failure");
}

#[test]
fn full_disk_closes_the_journal_until_a_gibibyte_is_free() {
    let mut workload = Workload::after(&[Small(0), Commit]);
    workload.dir.reserve_space().unwrap();
    let used = workload.disk.used_bytes();
    workload.disk.inject(SimFault::Full(used));
    assert!(workload.run(&[Small(0)]).unwrap_err().is_full());
    assert!(!is_open_after(&mut workload, &[Maintain(0)]));
    for (free, is_open) in [(1000 << 20, false), (1100 << 20, true)] {
        workload.disk.inject(SimFault::Full(used + free));
        workload.dir.check_space().unwrap();
        workload.run(&[Small(0); 32]).unwrap();
        assert_eq!(is_open_after(&mut workload, &[Sync(0), Maintain(0)]), is_open);
    }
}

#[test]
fn journal_that_closes_on_a_disk_which_stays_full_lacks_no_file_after_a_crash() {
    let mut workload = Workload::after(&[Small(0), Commit]);
    workload.dir.reserve_space().unwrap();
    workload.disk.inject(SimFault::Full(0));
    assert!(workload.run(&[Small(0)]).unwrap_err().is_full());
    assert!(workload.run(&[Maintain(0)]).err().is_none_or(|error| error.is_full()));
    assert_eq!((journal_files(&workload.disk), is_marked(&workload.disk)), (0, true));
    workload.check(&workload.disk.crash(CrashImage::LoseUnsynced), "with space");
}

#[test]
fn replay_on_a_full_disk_uses_the_reserve_or_keeps_the_journal() {
    for has_reserve in [true, false] {
        let workload = Workload::after(&[Small(0), Commit]);
        let disk = workload.disk.crash(CrashImage::LoseUnsynced);
        let dir = open_dir(disk.clone(), DIR);
        if has_reserve {
            dir.reserve_space().unwrap();
        }
        disk.inject(SimFault::Full(disk.used_bytes()));
        assert_eq!(dir.replay_journal(OnDamage::Discard).is_ok(), has_reserve);
        assert_eq!(is_marked(&disk), !has_reserve);
        workload.check(&disk.crash(CrashImage::LoseUnsynced), "with space");
    }
}
