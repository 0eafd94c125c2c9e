//! Inspects a segment that a reader has found suspect, and rebuilds its indexes from its batches.
//!
//! Recovery rebuilds indexes while it loads a log. Later, a [`ReindexJob`] reads the segment on another thread. Until
//! it completes, lookups ignore the wrong entries, and readers that need a wrong transaction index wait. If the job
//! finds damaged batches instead, their repair replaces the indexes.

use std::sync::Arc;

use super::Log;
use super::replay::replay_batch;
use super::snapshot_source::SnapshotSource;
use crate::damage::DamageKind;
use crate::disk::write_file_atomically;
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::index::{AbortedTxn, IndexEntry, SparseIndex};
use crate::integrity::index_builder::IndexBuilder;
use crate::integrity::inspection::Step;
use crate::integrity::inspection::window::Reads;
use crate::integrity::reporting_scan::{CheckedScan, Origin};
use crate::integrity::stored_indexes::StoredIndexes;
use crate::names::{self, offset_file};
use crate::producer_state::{ProducerStates, encode_snapshot};
use crate::scan::BatchAt;
use crate::segment::{Boundary, Segment, Staleness, holder};

/// The scan of a segment whose indexes need a rebuild. Run it on any thread, and pass the outcome to
/// [`Log::complete_reindex`].
#[derive(Debug)]
#[must_use]
pub struct ReindexJob {
    origin: Origin,
    builder: IndexBuilder,
    /// Set if the transaction index is rebuilt too.
    snapshot: Option<SnapshotSource>,
    /// The producers and the aborted transactions so far, with `snapshot`.
    replayed: Option<(ProducerStates, Vec<AbortedTxn>)>,
}

/// The result of a [`ReindexJob`].
#[derive(Debug)]
#[must_use]
pub struct ReindexOutcome {
    job: ReindexJob,
    /// Whether the offset index and the time index are wrong.
    result: Result<[bool; 2], StorageError>,
}

impl ReindexJob {
    /// Reads every batch of the segment. Blocks.
    pub fn run(mut self) -> ReindexOutcome {
        let mut steps = || {
            let producers = self.snapshot.as_ref().map(SnapshotSource::producers).transpose()?;
            self.replayed = producers.map(|producers| (producers, Vec::new()));
            let mut stored = StoredIndexes::read(&self.origin.segment)?;
            let scan = self.scan_rest(|batch| stored.add(batch))?;
            Ok(stored.mark_wrong(&scan))
        };
        let result = steps();
        ReindexOutcome { job: self, result }
    }

    /// Adds the batches that have not been read yet.
    fn scan_rest(&mut self, mut visit: impl FnMut(&BatchAt<'_>)) -> Result<CheckedScan, StorageError> {
        let at = Boundary { position: self.builder.position, offset: self.builder.next_offset };
        let mut scan = self.origin.scan_at(at, Reads::LONG)?;
        while let Some(step) = scan.next()? {
            match step {
                Step::Batch(batch) => {
                    visit(&batch);
                    self.builder.add(&batch);
                    if let Some((producers, aborted)) = &mut self.replayed {
                        aborted.extend(replay_batch(&batch, producers));
                    }
                }
                Step::Damaged(damage) => self.builder.skip(&damage),
            }
        }
        Ok(scan)
    }
}

impl Log {
    /// Returns a job for a segment whose indexes need a rebuild: the active one, or else the oldest. Only one job per
    /// log may run at a time.
    pub fn reindex_job(&self) -> Option<ReindexJob> {
        // Without a snapshot, the producers come from the earlier segments.
        let has_producers = |segment: &Segment| {
            let snapshot = self.snapshots.iter().rfind(|offset| **offset <= segment.base_offset);
            let first = snapshot.map_or(0, |offset| holder(&self.segments, *offset));
            let mut earlier =
                self.segments[first..].iter().take_while(|it| it.base_offset < segment.base_offset);
            !earlier.any(|it| it.has_damage() || it.log.is_suspect())
        };
        let mut due =
            [&self.active.segment].into_iter().chain(&self.segments).filter(|it| it.needs_rebuild());
        let segment = due.find(|it| (!it.needs_replay() || has_producers(it)) && !self.is_offline())?;
        Some(ReindexJob {
            origin: Origin::new(&self.view, segment),
            builder: IndexBuilder::new(segment, self.config.index_interval_bytes),
            snapshot: segment
                .needs_replay()
                .then(|| SnapshotSource::of(self, segment.base_offset, self.last_append)),
            replayed: None,
        })
    }

    /// Replaces the segment's indexes, unless the segment was deleted or truncated in the meantime, or is damaged. On a
    /// full disk the new entries stay in memory.
    pub fn complete_reindex(&mut self, outcome: ReindexOutcome) -> Result<(), StorageError> {
        let ReindexOutcome { mut job, result } = outcome;
        if !job.origin.is_current() {
            return Ok(());
        }
        self.write_staged()?;
        // The segment may have grown since the job scanned it.
        let are_wrong =
            self.view.or_offline(result.and_then(|are_wrong| job.scan_rest(|_| ()).map(|_| are_wrong)))?;
        let segment = job.origin.segment;
        segment.log.clear_suspicion();
        if segment.has_damage() {
            // The old entries still lead to the batches after the damage.
            return Ok(());
        }
        let files = [segment.index.file(), segment.time_index.file()].into_iter().zip(are_wrong);
        for (file, _) in files.filter(|(_, is_wrong)| *is_wrong) {
            let what = "rebuilding an index that does not match its segment";
            file.findings().add_rebuilt(DamageKind::Index, &file.path(), what);
        }
        let replaced =
            self.replace_indexes(&segment, job.builder, are_wrong).and_then(|()| match job.replayed {
                Some((producers, aborted)) => self.replace_transactions(&segment, producers, aborted),
                None => Ok(()),
            });
        self.view.or_offline(replaced)?;
        let unexpected = self.integrity.state.lock().unexpected_epoch.take();
        unexpected.map_or(Ok(()), |(epoch, offsets)| self.correct_epoch(epoch, offsets))
    }

    fn replace_indexes(
        &mut self,
        segment: &Arc<Segment>,
        builder: IndexBuilder,
        are_wrong: [bool; 2],
    ) -> Result<(), StorageError> {
        replace_entries(&segment.index, builder.offsets, are_wrong[0])?;
        replace_entries(&segment.time_index, builder.times, are_wrong[1])?;
        segment.set_confirmed_max_timestamp(builder.max_timestamp);
        if Arc::ptr_eq(segment, &self.active.segment) {
            self.active.max_timestamp = builder.max_timestamp;
            self.active.last_indexed_timestamp = builder.last_indexed;
            self.active.bytes_since_index_entry = builder.bytes_since_entry;
            return unless_disk_full(segment.flush_indexes());
        }
        // A power failure must not leave an index that the scrub would report.
        unless_disk_full(segment.become_inactive().and_then(|()| segment.sync_indexes()))
    }

    /// Replaces the transaction index, and the producer state after the segment if that lacks some of its batches.
    fn replace_transactions(
        &mut self,
        segment: &Arc<Segment>,
        producers: ProducerStates,
        aborted: Vec<AbortedTxn>,
    ) -> Result<(), StorageError> {
        let (index, files) = (&segment.txn_index, self.files().clone());
        if index.is_damaged() {
            files.findings().count_rebuild();
        }
        let written =
            index.replace(aborted).and_then(|()| index.flush()).during("write", || index.file().path());
        unless_disk_full(written)?;
        index
            .sync()
            .and_then(|()| files.disk().sync_dir(&self.path))
            .during("sync", || index.file().path())?;
        tracing::info!(path = %index.file().path().display(), "rebuilt the transaction index");
        if segment.staleness() == Staleness::Current {
            return Ok(());
        }
        // A sync job in progress may write a snapshot of the old state.
        self.generation += 1;
        let next = self.segments.get(holder(&self.segments, segment.base_offset) + 1).cloned();
        self.drop_snapshots(|it| {
            it > segment.base_offset && next.as_ref().is_none_or(|next| it <= next.base_offset)
        })?;
        if let Some(next) = next {
            next.set_staleness(Staleness::LacksMarker);
            let path = self.path.join(offset_file(next.base_offset, names::SNAPSHOT));
            write_file_atomically(
                files.disk(),
                &path,
                &encode_snapshot(&producers.to_snapshot(self.retry_window_start())),
            )
            .during("write", || path)?;
            self.snapshots
                .insert(self.snapshots.partition_point(|it| *it < next.base_offset), next.base_offset);
        } else {
            self.producers = producers;
            self.update_last_stable_offset();
        }
        segment.set_staleness(Staleness::Current);
        Ok(())
    }
}

/// Replaces the entries of an index in memory. A wrong index also gets a new file.
fn replace_entries<E: IndexEntry>(
    index: &SparseIndex<E>,
    entries: Vec<E>,
    is_wrong: bool,
) -> Result<(), StorageError> {
    let replaced = match is_wrong {
        true => index.replace(entries).and_then(|()| index.create()),
        false => index.truncate(0).map(|()| index.extend(entries)),
    };
    unless_disk_full(replaced.during("reset", || index.file().path()))
}
