//! Reads of complete batches with known offsets.

use std::ops::Range;

use ottla_commit_log::{Disk, Log, LogConfig, OpenMode, ReadError, ReadLimit};
use ottla_model::Offset;
use ottla_model::random::Random;
use ottla_record::control::TransactionResult::{Abort, Commit};
use ottla_record::{Batch, Batches};

use crate::support::*;
use crate::transactions::{compact, end, keyed, small_segments};

fn range(offsets: &Range<Offset>) -> Range<i64> {
    offsets.start.0..offsets.end.0
}

/// Checks the run for `wanted` against all batches of the log.
fn check_run(log: &Log, all: &[Batch], wanted: Range<Offset>, max_bytes: usize) {
    let (view, context) = (log.view(), format!("{wanted:?} within {max_bytes} bytes"));
    let run = view.read_run(wanted.clone(), ReadLimit::HighWatermark, max_bytes).unwrap();
    let Some(run) = run else { return assert!(wanted.start >= view.high_watermark(), "{context}") };
    let mut batches = Batches::new(run.plan.to_bytes().unwrap());
    let read: Vec<Batch> = batches.by_ref().map(Result::unwrap).collect();
    assert!(batches.rest().is_empty(), "{context}");
    let rest = &all[all.partition_point(|batch| batch.header.next_offset() <= wanted.start)..];
    assert_eq!(read, rest[..read.len()], "{context}");
    let (first, last) = (read[0].header, read[read.len() - 1].header);
    assert_eq!(run.offsets, first.base_offset..last.next_offset(), "{context}");

    let end = wanted.end.min(view.high_watermark());
    assert!(read.len() == 1 || (run.plan.size_bytes <= max_bytes && last.base_offset < end), "{context}");
    let is_excluded = |next: &Batch| {
        next.header.base_offset >= end
            || run.plan.size_bytes + next.bytes.len() > max_bytes
            || view.has_segment_between(last.base_offset, next.header.base_offset + 1)
    };
    assert!(rest.get(read.len()).is_none_or(is_excluded), "{context} ends early");
}

#[test]
fn run_has_the_wanted_batches_in_the_tail_and_in_compacted_segments() {
    let config = LogConfig { segment_bytes: 40_000, index_interval_bytes: 700, ..small_segments() };
    let ((_, dir, mut log), mut random) = (new_log(&config), Random::new(1));
    for round in 0..2 {
        for _ in 0..300 {
            let size = [10, 10, 100, 900][random.below(4) as usize];
            append(&mut log, batch(1 + random.below(9) as i32, size, NOW.0));
            log.set_high_watermark(log.log_end_offset());
        }
        if round == 0 {
            compact(&dir, &mut log, NOW);
        }
    }
    (0..3).for_each(|_| _ = append(&mut log, batch(2, 10, NOW.0)));
    let all = read_all(&log.view(), Offset(0), 100_000);
    assert!(all.len() < 500, "compaction must leave gaps");
    for _ in 0..2_000 {
        let start = Offset(random.below(log.log_end_offset().0 as u64 + 1) as i64);
        check_run(&log, &all, start..start + (1 + random.below(200) as i64), random.below(30_000) as usize);
    }
}

#[test]
fn read_committed_run_names_the_aborted_batches_and_ends_at_the_last_stable_offset() {
    let (_, _, mut log) = new_log(&config());
    for (producer, sequence) in [(1, 0), (2, 0), (1, 1)] {
        append(&mut log, keyed(producer, sequence, "k"));
    }
    end(&mut log, 1, Abort);
    append(&mut log, keyed(1, 2, "k"));
    end(&mut log, 1, Commit);
    end(&mut log, 2, Commit);
    append(&mut log, keyed(3, 0, "open"));
    log.set_high_watermark(log.log_end_offset());
    let read = |from, limit| {
        let run = log.view().read_run(Offset(from)..Offset(100), limit, usize::MAX).unwrap()?;
        Some((range(&run.offsets), run.aborted.iter().map(|batch| batch.start.0).collect::<Vec<_>>()))
    };
    assert_eq!(read(0, ReadLimit::LastStableOffset), Some((0..7, vec![0, 2, 3, 5, 6])));
    assert_eq!(read(4, ReadLimit::LastStableOffset), Some((4..7, vec![])));
    assert_eq!(read(7, ReadLimit::LastStableOffset), None);
    assert_eq!(read(0, ReadLimit::HighWatermark), Some((0..8, vec![])));
}

#[test]
fn run_reads_no_batches_between_its_ends() {
    let (disk, _, mut log) = new_log(&config());
    (0..1_000).for_each(|_| _ = append(&mut log, batch(1, 5_000, NOW.0)));
    log.set_high_watermark(log.log_end_offset());
    // A read of any batch in the middle would now fail.
    let segment = disk.open(&path_of("00000000000000000000.log"), OpenMode::ReadWrite).unwrap();
    segment.write_all_at(&vec![0xff; 2_000_000], 700_000).unwrap();
    let run = log.view().read_run(Offset(100)..Offset(600), ReadLimit::HighWatermark, usize::MAX);
    assert_eq!(range(&run.unwrap().unwrap().offsets), 100..600);
}

#[test]
fn run_below_the_log_start_offset_is_out_of_range() {
    let (_, _, mut log) = new_log(&config());
    append(&mut log, batch(5, 10, NOW.0));
    log.set_high_watermark(log.log_end_offset());
    log.delete_records(Offset(2)).unwrap();
    let read = |from| log.view().read_run(Offset(from)..Offset(9), ReadLimit::HighWatermark, 0);
    assert!(matches!(read(1), Err(ReadError::OffsetOutOfRange { log_start: Offset(2), .. })));
    assert_eq!(range(&read(2).unwrap().unwrap().offsets), 0..5);
}
