//! Finding damage, and repairing it from a copy of the original batches.

mod every_byte;
mod exact_listing;
mod extra_segments;
mod finders;
mod high_watermarks;
mod log_starts;
mod losses;
mod lost_ends;
mod lost_markers;
mod missing_files;
mod outdated;
mod swaps;
mod undamaged;
mod unknown_batches;

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_commit_log::disk::SimDamage;
use ottla_commit_log::{
    AppendOrigin, Damage, DamageKind, FirstBatch, Holes, Log, LogConfig, LogDir, LogView, Loss, ReadError,
    Repair, SimDisk, SourceBatch, StorageError, SyncKind,
};
use ottla_model::{LeaderEpoch, Offset};
use ottla_record::control::TransactionResult;
use ottla_record::{Batch, Batches};

use crate::support::*;

const MARKER: AppendOrigin = AppendOrigin::Marker { bumped_epoch: false };

fn settings() -> LogConfig {
    LogConfig { segment_bytes: 450, index_interval_bytes: 100, verify_age_ms: 0, ..config() }
}

/// Returns a checkpointed log of several segments and epochs, with transactions that overlap each other and segments.
fn transactional_log(config: &LogConfig) -> (SimDisk, LogDir, Log) {
    let (disk, dir, mut log) = new_log(config);
    let (commit, abort) = (TransactionResult::Commit, TransactionResult::Abort);
    for round in 0..3 {
        log.become_leader(LeaderEpoch(round));
        for (batch, origin) in [
            (batch(2, 3, NOW.0 + i64::from(round)), CLIENT),
            (producer_batch(1, 0, round, 1, true), CLIENT),
            (producer_batch(2, 0, round, 1, true), CLIENT),
            (marker(1, 0, if round == 1 { commit } else { abort }), MARKER),
            (batch(1, 3, NOW.0 + 10 + i64::from(round)), CLIENT),
            (marker(2, 0, if round == 1 { abort } else { commit }), MARKER),
        ] {
            stage(&mut log, batch, round, origin);
        }
    }
    settle(&dir, &mut log);
    (disk, dir, log)
}

/// Writes, commits and checkpoints all batches.
fn settle(dir: &LogDir, log: &mut Log) {
    log.write_staged().unwrap();
    log.set_high_watermark(log.log_end_offset());
    checkpoint(dir, log);
    dir.checkpoint_high_watermarks().unwrap();
    dir.checkpoint_log_starts().unwrap();
}

fn all(log: &LogView) -> Vec<Batch> {
    read_all(log, log.log_start_offset(), 1 << 20)
}

/// Returns the data batches that a read-committed consumer gets from `at` on, until it meets damage.
fn committed_from(log: &LogView, mut at: Offset) -> Vec<Batch> {
    let mut committed = Vec::new();
    while at < log.last_stable_offset() {
        let (plan, mut aborted) =
            match log.read_committed(at, log.last_stable_offset(), 200, FirstBatch::Whole) {
                Err(ReadError::Storage(StorageError::Damaged { .. })) => break,
                read => read.unwrap(),
            };
        let (before, mut aborting) = (at, BTreeSet::new());
        for batch in Batches::new(plan.to_bytes().unwrap()).map(Result::unwrap) {
            let header = batch.header;
            aborting.extend(
                aborted.extract_if(.., |it| it.first_offset <= header.last_offset()).map(|it| it.producer_id),
            );
            if header.is_control() {
                aborting.remove(&header.producer_id);
            } else if header.record_count > 0
                && !(header.is_transactional() && aborting.contains(&header.producer_id))
            {
                committed.push(batch);
            }
            at = header.next_offset();
        }
        assert!(at > before, "the read at {at} has returned nothing");
    }
    committed
}

fn committed(log: &LogView) -> Vec<Batch> {
    committed_from(log, log.log_start_offset())
}

fn scrub(log: &LogView) {
    while let Some(mut job) = log.scrub_job(NOW).unwrap() {
        while job.step().unwrap().is_some() {}
    }
}

fn ranges(log: &LogView) -> Vec<(DamageKind, i64, i64)> {
    let ranges = log.damage().into_iter().flat_map(|segment| segment.ranges);
    ranges.map(|it| (it.kind(), it.offsets.start.0, it.offsets.end.0 - 1)).collect()
}

fn segment_name(log: &LogView, index: usize) -> String {
    format!("{:020}.log", log.segment_sizes()[index].0.0)
}

/// Returns the file and the position of the batch at `offset` of an undamaged log.
fn place_of(log: &LogView, offset: i64) -> (std::path::PathBuf, u64) {
    let segments = log.segment_sizes();
    let index = segments.iter().rposition(|(base, _)| base.0 <= offset).unwrap();
    let earlier =
        read_all(log, segments[index].0, 1).into_iter().take_while(|it| it.header.last_offset().0 < offset);
    (path_of(&segment_name(log, index)), earlier.map(|it| it.bytes.len() as u64).sum())
}

/// Flips a bit in the records of the batches at `offsets`.
fn flip_records(disk: &SimDisk, log: &LogView, offsets: &[i64]) {
    for (path, position) in offsets.iter().map(|offset| place_of(log, *offset)).collect::<Vec<_>>() {
        disk.damage(&path, SimDamage::Flip { position: position + 63, mask: 1 }).unwrap();
    }
}

fn source_batches(batches: &[Batch], offsets: &std::ops::Range<Offset>) -> Vec<SourceBatch> {
    let wanted = batches.iter().filter(|it| offsets.contains(&it.header.base_offset));
    SourceBatch::split(Bytes::from_iter(wanted.flat_map(|it| it.bytes.clone())))
}

/// Repairs every damaged segment with `fill`, and rebuilds the indexes, as a broker does.
fn repair_with(
    dir: &LogDir,
    log: &mut Log,
    fill: impl Fn(&mut Repair, &Damage) -> Result<(), StorageError>,
) -> Result<Vec<Loss>, StorageError> {
    let mut losses = Vec::new();
    for _ in 0..30 {
        if let Some(segment) = log.damage().first() {
            let mut repair = log.repair(segment.base_offset).unwrap();
            repair.survey()?.iter().try_for_each(|damage| fill(&mut repair, damage))?;
            if repair.has_patches() {
                log.close_segments_below(segment.base_offset + 1, NOW)?;
                log.sync_job(SyncKind::Checkpoint).map_or(Ok(()), |job| log.complete_sync(job.run()))?;
                dir.checkpoint_recovery_points()?;
                if let Some(rewritten) = log.rewrite_job(repair, NOW).unwrap().run()? {
                    losses.extend(log.put_repaired(rewritten)?.unwrap());
                }
            }
        } else if let Some(job) = log.reindex_job() {
            log.complete_reindex(job.run())?;
        } else {
            return Ok(losses);
        }
    }
    panic!("the repair makes no progress: {:?}", log.damage());
}

pub fn repair_from(dir: &LogDir, log: &mut Log, source: &[Batch]) -> Result<(), StorageError> {
    let filled = repair_with(dir, log, |repair, damage| {
        source_batches(source, &damage.offsets).iter().try_for_each(|batch| repair.add(batch))?;
        if !repair.is_compacted(damage) {
            repair.patch(damage, Holes::None);
        } else {
            assert!(repair.patch_as_stored(damage));
        }
        Ok(())
    });
    filled.map(drop)
}

/// Confirms all gaps, as a broker without other replicas does.
pub fn confirm_gaps(dir: &LogDir, log: &mut Log) {
    let confirm = |repair: &mut Repair, damage: &Damage| {
        repair.patch(damage, Holes::Confirmed);
        Ok(())
    };
    repair_with(dir, log, confirm).unwrap();
}

pub fn give_up(dir: &LogDir, log: &mut Log) -> Result<Vec<Loss>, StorageError> {
    repair_with(dir, log, |repair, damage| {
        repair.patch(damage, Holes::Lost(vec![damage.offsets.clone()]));
        Ok(())
    })
}

/// Asserts that a full pass and the rebuilds that it requests find nothing.
pub fn assert_undamaged(dir: &LogDir, log: &mut Log, what: &str) {
    scrub(log);
    while let Some(job) = log.reindex_job() {
        log.complete_reindex(job.run()).unwrap();
    }
    assert!(dir.findings().is_empty(), "{what}: {:?} {:?}", dir.findings(), log.damage());
}
