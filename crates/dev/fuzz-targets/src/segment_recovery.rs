//! Loads a log whose last segment holds arbitrary bytes.
//!
//! After a crash, the log must keep and serve exactly the valid batches before the first invalid one, accept appends
//! after them, and load the same way again. After a clean shutdown it may fail to load, but must not truncate anything.
//!
//! The first byte of the input selects the kind of shutdown, whether checksums are corrected first, and after how many
//! valid batches a second segment begins.

use std::path::Path;

use bytes::Bytes;
use ottla_commit_log::checkpoint::CLEAN_SHUTDOWN;
use ottla_commit_log::disk::CrashImage;
use ottla_commit_log::names::{LOG, offset_file};
use ottla_commit_log::{AppendOrigin, Disk, SimDisk, StorageError};
use ottla_model::{LeaderEpoch, Offset};
use ottla_record::{Batch, BatchBuilder, Batches, ValidBatch};

use crate::log_dir::{DIR, NOW, PARTITION_DIR, assert_serves, close, load, segment_bytes, write};
use crate::record_batch::split_options;

pub fn check(input: &[u8]) {
    let Some((options, bytes)) = split_options(input) else { return };
    let valid = valid_prefix(&bytes, Offset::ZERO);

    let disk = SimDisk::new();
    disk.create_dir(Path::new(PARTITION_DIR)).expect("a simulated write succeeds");
    let write_segment = |base_offset, bytes| {
        write(&disk, &Path::new(PARTITION_DIR).join(offset_file(base_offset, LOG)), bytes);
    };
    let first = &valid[..usize::from(options >> 2).min(valid.len())];
    // Compaction may have left a gap before the second segment.
    let second = valid.get(first.len()).filter(|_| !first.is_empty());
    let base_offset = second.map_or(end_of(first), |batch| batch.header.base_offset);
    let (first_bytes, last_bytes) = bytes.split_at(total_size(first));
    write_segment(Offset::ZERO, first_bytes);
    write_segment(base_offset, last_bytes);
    let valid = [first, &valid_prefix(&bytes.slice_ref(last_bytes), base_offset)].concat();

    if options & 2 != 0 {
        write(&disk, &Path::new(DIR).join(CLEAN_SHUTDOWN), b"{}");
        let loaded = load(&disk).map(drop);
        assert!(matches!(loaded, Ok(()) | Err(StorageError::Corrupt { .. })), "{loaded:?}");
        return assert!(segment_bytes(&disk) == bytes, "a cleanly closed log was changed");
    }

    let (dir, mut log) = load(&disk).expect("a log loads after a crash");
    let kept = segment_bytes(&disk);
    assert!(
        bytes.starts_with(&kept) && kept.len() >= total_size(&valid),
        "recovery changed or lost valid batches"
    );
    // This model does not cover the legacy formats, whose magic bytes are 0 and 1.
    if kept.get(total_size(&valid) + 16).is_some_and(|magic| *magic < 2) {
        return;
    }
    assert_eq!((kept.len(), log.log_end_offset()), (total_size(&valid), end_of(&valid)));
    // A leader epoch that is out of order is damage. Its batch is kept, but is served only after a repair.
    let served = if valid.is_sorted_by_key(|batch| batch.header.leader_epoch) { &valid[..] } else { &[] };
    assert_serves(&log, served);

    let mut builder = BatchBuilder::default();
    builder.append(NOW, None, Some(b"appended"));
    let batch = ValidBatch::trusted(Batch::parse(&builder.build()).expect("a built batch parses"));
    let staged = log.stage(batch, LeaderEpoch(i32::MAX), AppendOrigin::Client { verification: None }, NOW);
    let end = staged.expect("a recovered log accepts a batch").last_offset + 1;
    log.write_staged().expect("a simulated write succeeds");
    let (written, killed) = (segment_bytes(&disk), disk.crash(CrashImage::ProcessKilled));
    close(&dir, log);
    for disk in [killed, disk] {
        let (_, log) = load(&disk).expect("a recovered log loads again");
        assert!(
            log.log_end_offset() == end && segment_bytes(&disk) == written,
            "the second load changed the log"
        );
        assert_serves(&log, served);
    }
}

/// Returns the batches before the first one that cannot be in a segment with this base offset.
fn valid_prefix(bytes: &Bytes, base_offset: Offset) -> Vec<Batch> {
    let mut next = base_offset;
    let is_valid = |batch: &Batch| {
        let header = &batch.header;
        let is_in_order = header.base_offset >= std::mem::replace(&mut next, header.next_offset());
        is_in_order
            && header.last_offset_delta >= 0
            && header.record_count >= 0
            && header.last_offset() - base_offset <= i64::from(i32::MAX)
            && batch.verify_crc().is_ok()
    };
    Batches::new(bytes.clone()).map_while(Result::ok).take_while(is_valid).collect()
}

fn total_size(batches: &[Batch]) -> usize {
    batches.iter().map(|batch| batch.bytes.len()).sum()
}

fn end_of(batches: &[Batch]) -> Offset {
    batches.last().map_or(Offset::ZERO, |batch| batch.header.next_offset())
}
