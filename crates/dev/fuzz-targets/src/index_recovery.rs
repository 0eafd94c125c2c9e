//! Damages the derived files of a valid log, and loads it: indexes, producer snapshots, leader epochs and
//! `partition.metadata`.
//!
//! The segments must stay as they are. The log must load, end at the same offset, serve every batch, find every
//! timestamp and lose nothing to retention, both after the damage and after the next restart.
//!
//! The first byte of the input selects the kind of shutdown. Each five bytes after it are one edit of a file.

use std::path::Path;
use std::sync::LazyLock;

use ottla_commit_log::checkpoint::{CLEAN_SHUTDOWN, RECOVERY_POINT_CHECKPOINT};
use ottla_commit_log::disk::{CrashImage, read_file};
use ottla_commit_log::{AppendOrigin, Disk, Log, SimDisk};
use ottla_model::{LeaderEpoch, Millis, Offset, ProducerEpoch, ProducerId, TopicPartition, Uuid};
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_record::{Batch, BatchBuilder, Batches, ValidBatch};

use crate::log_dir::{DIR, NOW, assert_serves, close, config, list, load, open_dir, segment_bytes, write};

/// Further edits would only make an input slow.
const EDITS_MAX: usize = 32;

/// A cleanly closed log of four segments, with three leader epochs, aborted transactions and unordered timestamps.
static INTACT: LazyLock<SimDisk> = LazyLock::new(|| {
    let disk = SimDisk::new();
    disk.set_clock_ms(NOW.0);
    let dir = open_dir(&disk);
    let log = dir.create_log(&TopicPartition::new("topic", 0), Uuid::from_u128(1 << 80), config(), NOW);
    let mut log = log.expect("a log is created");
    for number in 0..40 {
        let timestamp = NOW + (number * 10 - number % 4 * 15 - 1000);
        let producer = ProducerId(number / 5);
        let mut builder = BatchBuilder::default();
        if number % 5 == 1 {
            builder = builder.producer(producer, ProducerEpoch(0), 0).transactional();
        }
        builder.append(timestamp, None, Some(b"first"));
        builder.append(timestamp, None, Some(b"second"));
        let abort = EndTxnMarker { result: TransactionResult::Abort, coordinator_epoch: 0 };
        let bytes = if number % 5 == 3 {
            abort.to_batch(producer, ProducerEpoch(0), timestamp)
        } else {
            builder.build()
        };
        let batch = ValidBatch::trusted(Batch::parse(&bytes).expect("a built batch parses"));
        log.stage(batch, LeaderEpoch(number as i32 / 15), AppendOrigin::Replication, NOW)
            .expect("a batch is accepted");
        log.write_staged().expect("a simulated write succeeds");
    }
    close(&dir, log);
    disk
});

pub fn check(input: &[u8]) {
    let Some((&shutdown, edits)) = input.split_first() else { return };
    let disk = INTACT.crash(CrashImage::ProcessKilled);
    let segments = segment_bytes(&disk);
    let batches: Vec<Batch> = Batches::new(segments.clone().into()).map_while(Result::ok).collect();
    if let Some(synced) = shutdown.checked_sub(1) {
        disk.remove_file(&Path::new(DIR).join(CLEAN_SHUTDOWN)).expect("the marker exists");
        let recovery_point = batches[usize::from(synced) % batches.len()].header.base_offset;
        let checkpoint = format!("0\n1\ntopic 0 {recovery_point}\n");
        write(&disk, &Path::new(DIR).join(RECOVERY_POINT_CHECKPOINT), checkpoint.as_bytes());
    }
    let derived = list(&disk, false);
    for &[file, kind, high, low, value] in edits.as_chunks().0.iter().take(EDITS_MAX) {
        let path = &derived[usize::from(file) % derived.len()];
        edit(&disk, path, kind, usize::from(u16::from_be_bytes([high, low])), value);
    }
    for _ in 0..2 {
        let (dir, mut log) = load(&disk).expect("a log with intact segments loads");
        assert_intact(&mut log, &batches);
        close(&dir, log);
        assert!(segment_bytes(&disk) == segments, "the segments were changed");
    }
}

fn edit(disk: &SimDisk, path: &Path, kind: u8, position: usize, value: u8) {
    let Ok(mut bytes) = read_file(disk, path) else { return };
    let at = position % (bytes.len() + 1);
    match kind % 6 {
        0 => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= value),
        1 => bytes[at..].fill(value),
        2 => bytes.truncate(at),
        3 => bytes.resize(bytes.len() + position % 512, value),
        4 => bytes.insert(at, value),
        _ => return disk.remove_file(path).expect("a file that was read exists"),
    }
    write(disk, path, &bytes);
}

fn assert_intact(log: &mut Log, batches: &[Batch]) {
    log.set_high_watermark(Offset::MAX);
    assert_eq!(log.apply_retention(NOW).expect("retention runs"), 0, "retention deleted recent records");
    let end = batches.last().map(|batch| batch.header.next_offset());
    assert_eq!((log.log_start_offset(), Some(log.log_end_offset())), (Offset::ZERO, end));
    assert_serves(log, batches);
    for timestamp in batches.iter().map(|batch| batch.header.max_timestamp) {
        let first = batches.iter().map(|batch| batch.header).find(|header| header.max_timestamp >= timestamp);
        let expected: Option<(Millis, Offset)> =
            first.map(|header| (header.max_timestamp, header.base_offset));
        assert_eq!(
            log.offset_for_timestamp(timestamp).expect("a lookup succeeds"),
            expected,
            "{timestamp:?}"
        );
    }
}
