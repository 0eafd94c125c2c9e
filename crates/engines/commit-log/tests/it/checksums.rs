//! Code that acts on the contents of stored batches must not accept a damaged one.

use std::path::{Path, PathBuf};

use ottla_commit_log::disk::read_file;
use ottla_commit_log::names::{LOG, offset_file};
use ottla_commit_log::{CheckedReader, CleanerLimits, Disk, Log, LogConfig, OpenMode, SimDisk, StorageError};
use ottla_model::{Millis, Offset};
use ottla_record::{Batch, Batches};

use crate::support::*;

/// Batches of two records in each segment.
const PER_SEGMENT: usize = 4;

fn batch_bytes() -> usize {
    batch(2, 10, 0).bytes.len()
}

/// Creates a compacted log with segments at offsets 0, 8 and 16. The timestamp of each batch is its number.
fn three_segments(disk: &SimDisk) -> Log {
    let segment_bytes = (PER_SEGMENT * batch_bytes()) as u32;
    let config = LogConfig { segment_bytes, cleanup_compact: true, ..config() };
    let mut log = create(&open_dir(disk.clone(), DIR), &config);
    for number in 0..3 * PER_SEGMENT {
        append(&mut log, batch(2, 10, number as i64));
    }
    log.set_high_watermark(log.log_end_offset());
    log
}

/// Flips a bit of a segment, and returns the segment's path.
fn flip(disk: &SimDisk, log: &Log, base_offset: i64, bit: usize) -> PathBuf {
    let path = log.path().join(offset_file(Offset(base_offset), LOG));
    let byte = read_file(disk, &path).unwrap()[bit / 8] ^ (1 << (bit % 8));
    disk.open(&path, OpenMode::ReadWrite).unwrap().write_all_at(&[byte], bit as u64 / 8).unwrap();
    path
}

fn read_checked(log: &Log, start: i64, end: i64, bytes_max: usize) -> Result<Vec<Batch>, StorageError> {
    let mut reader = CheckedReader::new(log.view(), Offset(start), Offset(end));
    let mut batches = Vec::new();
    while let Some(bytes) = reader.read(bytes_max)? {
        batches.extend(Batches::new(bytes).map(Result::unwrap));
    }
    Ok(batches)
}

#[track_caller]
fn assert_corrupt<T>(result: Result<T, StorageError>, expected: &Path, context: usize) {
    match result {
        Err(StorageError::Damaged { path, reason, .. }) if reason.contains("at position") => {
            assert_eq!(path, expected, "{context}");
        }
        other => panic!("{context}: {:?}", other.map(drop)),
    }
}

#[test]
fn checked_reader_returns_the_requested_range_in_chunks_of_any_size() {
    let log = three_segments(&SimDisk::new());
    let all = read_all(&log, Offset::ZERO, 1 << 20);
    for bytes_max in [0, 250, 1 << 20] {
        assert_eq!(read_checked(&log, 0, 24, bytes_max).unwrap(), all);
        assert_eq!(read_checked(&log, 5, 18, bytes_max).unwrap(), all[2..9]);
        assert_eq!(read_checked(&log, 24, 24, bytes_max).unwrap(), []);
    }
}

#[test]
fn checked_reader_reports_every_flipped_bit() {
    for base_offset in [8, 16] {
        for bit in 0..8 * PER_SEGMENT * batch_bytes() {
            let disk = SimDisk::new();
            let log = three_segments(&disk);
            let path = flip(&disk, &log, base_offset, bit);
            assert_corrupt(read_checked(&log, 0, 24, 1), &path, bit);
        }
    }
}

#[test]
fn cleaner_and_timestamp_lookup_report_a_flipped_bit_in_a_record() {
    let damaged = || {
        let disk = SimDisk::new();
        let log = three_segments(&disk);
        let in_last_value = 8 * (PER_SEGMENT * batch_bytes() - 3);
        (flip(&disk, &log, 0, in_last_value), log)
    };
    let (path, log) = damaged();
    assert_corrupt(log.offset_for_timestamp(Millis(3)), &path, 0);
    // The damaged segment is first in the dirty part of the log, and then in the clean part.
    for first_dirty in [0, 8] {
        let (path, log) = damaged();
        let cleanable = log.cleanable(Some(Offset(first_dirty)), NOW).unwrap().unwrap();
        let cleaning = log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ());
        let cleaned = cleaning.and_then(|mut cleaning| cleaning.next_group(&mut |_| ()));
        assert_corrupt(cleaned, &path, first_dirty as usize);
        assert!(log.needs_repair());
    }
}
