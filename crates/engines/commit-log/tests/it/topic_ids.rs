//! Tests that the topic ids of new logs survive crashes.

use std::path::Path;

use ottla_commit_log::checkpoint::format_partition_metadata;
use ottla_commit_log::disk::{CrashImage, SimFault, read_file};
use ottla_commit_log::{Disk, Log, LogDir, SimDisk};
use ottla_model::{TopicPartition, Uuid};

use crate::support::*;

const ID: Uuid = Uuid::from_u128(7 << 80);

fn new_logs() -> (SimDisk, LogDir, Vec<(Log, Uuid)>) {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let create = |index| dir.create_log_without_id(&TopicPartition::new("t", index), config(), NOW).unwrap();
    let logs = (0..3).map(|index| (create(index), ID)).collect();
    (disk, dir, logs)
}

/// Returns how many logs have a `partition.metadata`, and checks that each is complete.
fn stored_ids(disk: &SimDisk) -> usize {
    let read = |index| read_file(disk, &Path::new(DIR).join(format!("t-{index}/partition.metadata"))).ok();
    let files = (0..3).filter_map(read);
    files.inspect(|file| assert_eq!(file, format_partition_metadata(ID).as_bytes())).count()
}

#[test]
fn topic_id_is_complete_or_missing_after_a_crash_at_any_step() {
    for steps in 0.. {
        let (disk, dir, mut logs) = new_logs();
        disk.inject(SimFault::StopAt(disk.operations() + steps));
        let result = dir.set_topic_ids(&mut logs);
        for seed in 0..10 {
            stored_ids(&disk.crash(CrashImage::Torn(seed)));
        }
        let usable = logs.iter().filter(|(log, _)| log.topic_id() == Some(ID)).count();
        assert_eq!(usable, if result.is_ok() { 3 } else { 0 });
        if result.is_ok() {
            assert_eq!(stored_ids(&disk.crash(CrashImage::ProcessKilled)), 3);
            return;
        }
    }
}

#[test]
fn log_that_survives_a_power_loss_has_its_topic_id() {
    for is_bulk in [false, true] {
        let (disk, dir, mut logs) = new_logs();
        match is_bulk {
            true => dir.set_topic_ids(&mut logs).unwrap(),
            false => logs.iter_mut().for_each(|(log, id)| log.set_topic_id(*id).unwrap()),
        }
        for seed in 0..20 {
            let disk = disk.crash(CrashImage::Torn(seed));
            let survived =
                (0..3).filter(|index| disk.list(&Path::new(DIR).join(format!("t-{index}"))).is_ok());
            assert_eq!(stored_ids(&disk), survived.count(), "bulk: {is_bulk}, seed {seed}");
        }
    }
}

#[test]
fn topic_ids_can_be_stored_one_by_one_after_a_failed_write() {
    let (disk, dir, mut logs) = new_logs();
    disk.inject(SimFault::FailWrite(1));
    assert!(dir.set_topic_ids(&mut logs).is_err());
    logs.iter_mut().for_each(|(log, id)| log.set_topic_id(*id).unwrap());
    assert_eq!(stored_ids(&disk), 3);
}
