//! Reads during which the cleaner replaces their segment, and its files are removed.

use std::sync::Arc;

use ottla_commit_log::{CleanerLimits, FirstBatch, Log, LogConfig, LogView, ReadLimit, SimDisk};
use ottla_model::{Monotonic, Offset};
use parking_lot::Mutex;

use crate::support::*;

/// Returns a log whose closed segment keeps only the offset 4 after a cleaning.
fn dirty() -> (SimDisk, Log) {
    let config = LogConfig { cleanup_compact: true, index_interval_bytes: 1, verify_age_ms: 0, ..config() };
    let (disk, _dir, mut log) = new_log(&config);
    (0..5).for_each(|n| _ = append(&mut log, batch(1, 3, NOW.0 + n)));
    log.close_segments_below(Offset(5), NOW).unwrap();
    log.set_high_watermark(Offset(5));
    (disk, log)
}

fn clean(log: &mut Log) {
    let cleanable = log.cleanable(None, NOW).unwrap().unwrap();
    let mut cleaning = log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ()).unwrap();
    while let Some(group) = cleaning.next_group(&mut |_| ()).unwrap() {
        assert!(log.put_cleaned(group).unwrap());
    }
    log.delete_job(Monotonic::MAX).unwrap().run().unwrap();
}

#[test]
fn read_continues_in_the_segment_that_has_replaced_its_own() {
    let reads: [fn(&LogView) -> Option<Offset>; 4] = [
        |log| log.read(Offset(2), Offset(5), 1000, FirstBatch::Whole).unwrap().base_offset,
        |log| log.read_committed(Offset(2), Offset(5), 1000, FirstBatch::Whole).unwrap().0.base_offset,
        |log| {
            log.read_run(Offset(2)..Offset(5), ReadLimit::LastStableOffset, 1000).unwrap()?.plan.base_offset
        },
        |log| log.offset_for_timestamp(NOW + 2).unwrap().map(|(_, offset)| offset),
    ];
    for read in reads {
        let (disk, log) = dirty();
        let (view, log) = (log.view(), Arc::new(Mutex::new(log)));
        let owner = log.clone();
        disk.interrupt(&path_of("00000000000000000000.log"), move || clean(&mut owner.lock()));
        assert_eq!(read(&view), Some(Offset(4)));
    }
}

#[test]
fn read_fails_if_the_disk_does() {
    let (disk, log) = dirty();
    disk.fail_dir(log.path());
    log.read(Offset(2), Offset(5), 1000, FirstBatch::Whole).unwrap_err();
}
