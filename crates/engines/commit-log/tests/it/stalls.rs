//! Work that can wait for the disk, and that appends therefore neither do nor wait for.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use ottla_commit_log::{Log, LogConfig, LogDir, SimDisk, SyncKind, UnlinkedFiles};
use ottla_model::Offset;
use parking_lot::Mutex;

use crate::support::*;

const INDEX: &str = "00000000000000000000.index";
const TIME_INDEX: &str = "00000000000000000000.timeindex";

/// Every batch but the first of a segment gets an index entry.
fn small_segments() -> LogConfig {
    LogConfig { segment_bytes: 400, index_interval_bytes: 1, ..config() }
}

fn append_one(log: &mut Log) {
    let timestamp = NOW.0 + log.log_end_offset().0;
    append(log, batch(1, 3, timestamp));
}

fn append_until_roll(log: &mut Log) {
    let count = log.segment_count();
    while log.segment_count() == count {
        append_one(log);
    }
}

fn first_indexes(disk: &SimDisk) -> [Vec<u8>; 2] {
    [INDEX, TIME_INDEX].map(|name| read(disk, name))
}

fn index_sizes(disk: &SimDisk) -> [usize; 2] {
    first_indexes(disk).map(|bytes| bytes.len())
}

/// Returns a log with three batches, whose index files have two entries each. Its first segment holds five batches.
fn checkpointed() -> (SimDisk, LogDir, Log) {
    let (disk, dir, mut log) = new_log(&small_segments());
    (0..3).for_each(|_| append_one(&mut log));
    checkpoint(&dir, &mut log);
    (disk, dir, log)
}

#[test]
fn roll_leaves_the_extension_of_index_files_to_the_checkpoint_or_to_recovery() {
    let (disk, dir, mut log) = checkpointed();
    append_until_roll(&mut log);
    assert_eq!(index_sizes(&disk), [2 * 8, 2 * 12]);
    let killed = disk.kill();
    let _recovered = load_dir(&open_dir(killed.clone(), DIR), &small_segments());
    drop((dir, log));

    let (disk, dir, mut log) = checkpointed();
    append_until_roll(&mut log);
    checkpoint(&dir, &mut log);
    assert_eq!(index_sizes(&disk), [4 * 8, 4 * 12]);
    // Recovery counts the index interval afresh, so only the last entries are sure to be equal.
    let last_entries = |disk| {
        let [index, time_index] = first_indexes(disk);
        (*index.last_chunk::<8>().unwrap(), *time_index.last_chunk::<12>().unwrap())
    };
    assert_eq!(last_entries(&killed), last_entries(&disk));
}

#[test]
fn roll_writes_index_files_that_are_still_empty() {
    let (disk, _dir, mut log) = new_log(&small_segments());
    append_until_roll(&mut log);
    assert_eq!(index_sizes(&disk), [4 * 8, 4 * 12]);
}

/// Apache Kafka does not recover a segment that ends at the recovery point.
#[test]
fn roll_writes_the_last_time_entry_of_a_segment_that_a_checkpoint_covers_or_is_about_to() {
    for is_complete in [true, false] {
        // The last batch gets no entry of its own.
        let (disk, _dir, mut log) = new_log(&LogConfig { index_interval_bytes: 200, ..small_segments() });
        (0..5).for_each(|_| append_one(&mut log));
        let outcome = log.sync_job(SyncKind::Checkpoint).unwrap().run();
        if is_complete {
            log.complete_sync(outcome).unwrap();
        }
        assert_eq!(read(&disk, TIME_INDEX).len(), 12);
        append_one(&mut log);
        assert_eq!((log.segment_count(), read(&disk, TIME_INDEX).len()), (2, 2 * 12));
    }
}

#[test]
fn append_continues_while_a_checkpoint_writes_the_index() {
    let (disk, dir, mut log) = new_log(&LogConfig { segment_bytes: 1 << 20, ..small_segments() });
    (0..3).for_each(|_| append_one(&mut log));
    let job = log.sync_job(SyncKind::Checkpoint).unwrap();
    let log = Arc::new(Mutex::new(log));
    let owner = log.clone();
    disk.interrupt_write(&path_of(INDEX), move || {
        let (done, appended) = channel();
        // That is enough entries for the appends to write them too.
        std::thread::spawn(move || {
            (0..600).for_each(|_| append_one(&mut owner.lock()));
            done.send(()).unwrap();
        });
        appended.recv_timeout(Duration::from_secs(60)).expect("the appends wait for the write");
    });
    let outcome = job.run();
    let mut log = log.lock();
    log.complete_sync(outcome).unwrap();
    checkpoint(&dir, &mut log);
    let index = read(&disk, INDEX);
    let offsets = index.as_chunks::<8>().0.iter().map(|entry| u64::from_be_bytes(*entry) >> 32);
    assert!(offsets.eq(1..603));
}

#[test]
fn retention_removes_a_snapshot_at_once_but_leaves_its_blocks_to_the_caller() {
    let (disk, dir, mut log) = new_log(&small_segments());
    (0..2).for_each(|_| append_until_roll(&mut log));
    checkpoint(&dir, &mut log);
    log.set_high_watermark(log.log_end_offset());
    log.delete_records(Offset(10)).unwrap();
    let snapshot = "00000000000000000005.snapshot".to_owned();
    let snapshot_bytes = read(&disk, &snapshot).len() as u64;

    let mut unlinked = UnlinkedFiles::default();
    assert_eq!(log.apply_retention_into(NOW, &mut unlinked).unwrap(), 2);
    assert!(!file_names(&disk).contains(&snapshot));
    let used_bytes = disk.used_bytes();
    drop(unlinked);
    assert_eq!(disk.used_bytes(), used_bytes - snapshot_bytes);
}
