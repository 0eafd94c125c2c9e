//! The writes of a follower: appending the leader's batches and truncating where the logs diverge.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_commit_log::{AppendError, StorageError};
use ottla_model::{LeaderEpoch, Millis, Offset};
use ottla_record::Batch;
use ottla_replication::{EpochEnd, truncation_offset};
use ottla_runtime::clock;
use tracing::{info, warn};

use super::append::Durability;
use super::follower_task::{
    Correction, FollowError, FollowedSlot, FollowerLog, FollowerTask, FollowerTicket, HeldResult, QueuedTask,
    Replicated, ShardResults, TaskResult,
};
use super::replica::{Partition, PartitionHandle, Work};
use super::waiters::Change;
use super::write::ShardSet;

/// The tasks that one replica fetcher has queued.
#[derive(Default)]
pub struct FollowerWrites {
    ticket: Arc<FollowerTicket>,
    shards: ShardSet,
    queued: usize,
    results: Vec<TaskResult>,
}

impl FollowerWrites {
    /// Queues a task, whose result will name `followed`. [`Self::run`] must follow.
    pub fn push(&mut self, partition: &PartitionHandle, followed: FollowedSlot, task: FollowerTask) {
        let queued = QueuedTask { task, followed, ticket: self.ticket.clone() };
        partition.shard.push(Work::Follow { slot: partition.slot, queued });
        self.shards.insert(&partition.shard);
        self.queued += 1;
    }

    /// Enters the shards, and waits until all queued tasks have run and the journal has committed their appends.
    pub async fn run(&mut self) {
        mem::take(&mut self.shards).enter();
        self.ticket.take(mem::take(&mut self.queued), &mut self.results).await;
        self.results.reverse();
    }

    /// Removes the result of a task that has run, the earliest first.
    pub fn next_result(&mut self) -> Option<TaskResult> {
        self.results.pop()
    }
}

impl Partition {
    /// Runs a fetcher's task. The result of a journalled append waits for the commit, which all partitions of the
    /// response share. Otherwise each would leave the fetch session until then, and rejoin it in a further request.
    pub(super) fn run_task(&mut self, queued: QueuedTask, results: &mut ShardResults, now: Millis) {
        let QueuedTask { task, followed, ticket } = queued;
        self.release_result();
        let result = match task {
            FollowerTask::Append(replicated) => {
                let epoch = replicated.epoch;
                let result = self.replicate(replicated, now);
                self.wake_journal();
                if result.is_ok() && self.log.awaits_commit() {
                    self.held_result = Some(HeldResult { epoch, followed, ticket, log: None });
                    return;
                }
                result
            }
            FollowerTask::Correct(epoch, correction) => self.correct(epoch, correction, now),
            FollowerTask::Position(epoch) => self.follower_position(epoch),
        };
        let result = match result {
            Err(FollowError::Storage(error)) if error.is_full() && !self.log.is_offline() => {
                self.report_failed_truncation(&error);
                Err(FollowError::DiskFull(self.follower_log()))
            }
            result => result,
        };
        results.push(ticket, (followed, result));
    }

    /// Sends the result that waits for a commit, if there is one, with the log's present position.
    pub(super) fn release_result(&mut self) {
        if let Some(mut held) = self.held_result.take() {
            held.log = self.follower_position(held.epoch).ok();
        }
    }

    /// Checks that a fetcher in `epoch` may write to the log. Errors: [`FollowError::Fenced`].
    fn check_follows(&self, epoch: LeaderEpoch) -> Result<(), FollowError> {
        if self.follows_in(epoch) { Ok(()) } else { Err(FollowError::Fenced) }
    }

    fn follower_log(&self) -> FollowerLog {
        let ((end, last_epoch), synced) = (self.log.fetch_position(), self.log.durable_offset());
        let must_be_synced = self.publish_need_for_sync() || end - synced >= self.log.config().flush_messages;
        FollowerLog { end, is_durable: end <= synced || !must_be_synced, last_epoch }
    }

    /// Appends the leader's batches unchanged, and adopts the leader's high watermark and log start offset.
    pub fn replicate(&mut self, mut replicated: Replicated, now: Millis) -> Result<FollowerLog, FollowError> {
        self.check_follows(replicated.epoch)?;
        self.complete_truncations(now)?;
        if self.read_only.is_some() && self.starts_too_late(replicated.log_start) {
            self.restart_at(replicated.log_start, now)?;
            return Ok(self.follower_log());
        }
        if mem::replace(&mut self.replicated_in, replicated.epoch) != replicated.epoch {
            self.log.reset_refresh_failures();
            self.absence.has_lost_records |= self.log.lost_end().is_some();
            self.log.forget_lost_end()?;
        }
        if let Some(offset) = replicated.batches.first().and_then(|batch| self.given_up_from(batch)) {
            // These may be the last copies, whatever the high watermark and the elections suggest.
            let offset = self.before_compaction(offset);
            self.log.set_aside_from(offset, now)?;
            self.truncate(offset, now)?;
            return Ok(self.follower_log());
        }
        self.lacks_room = false;
        if self.log.config().cleanup_compact {
            match self.check_absence(&replicated, now) {
                Err(error) if error.is_full() => return Err(FollowError::DiskFull(self.follower_log())),
                checked => checked?,
            }
        }
        let must_wait = self.log.is_outdated() && self.hold_back(&mut replicated)?;
        let has_batches = !replicated.batches.is_empty() && !self.must_refetch(&replicated.batches);
        // A withdrawn replica leaves the reserve to those that are still needed.
        let mut is_full = has_batches && self.handle.is_withdrawn() && self.log.is_disk_full();
        if has_batches && !is_full {
            let restarts = replicated.batches[0].header.base_offset < self.log.log_end_offset();
            let appended = match restarts && self.is_electable() {
                true => self.log.append_as_electable_follower(replicated.batches, now),
                false => self.log.append_as_follower(replicated.batches, now),
            };
            match appended {
                // Follow the leader's log start offset all the same, because that may free space.
                Err(AppendError::Storage(error)) if error.is_full() => is_full = true,
                appended => _ = appended?,
            }
        }
        self.handle.is_starved.store(is_full, Ordering::Relaxed);
        let high_watermark = replicated.high_watermark.min(self.log.log_end_offset());
        if high_watermark > self.log.high_watermark() {
            self.log.set_high_watermark(high_watermark);
            self.handle.consumers.notify(Change::Visible);
        }
        self.log.increment_log_start(replicated.log_start);
        match self.follower_log() {
            log if is_full => Err(FollowError::DiskFull(log)),
            log if must_wait => Err(FollowError::Outdated(log)),
            log => Ok(log),
        }
    }

    /// Returns the base offset of a leader's empty batch that holds the end of this log. The leader has given those
    /// offsets up without this replica, which no leader epoch shows, and the batch cannot follow the local records.
    fn given_up_from(&self, Batch { header, .. }: &Batch) -> Option<Offset> {
        let end = self.log.log_end_offset();
        let holds_end = header.record_count == 0 && header.base_offset < end && end <= header.last_offset();
        let has_records = || self.log.size_bytes() > 0 && self.log.log_start_offset() < end;
        (holds_end && has_records() && !self.is_electable()).then_some(header.base_offset)
    }

    /// Returns whether this log is empty and starts after the leader's, which may have been recopied from an earlier
    /// offset. An empty log has no leader epoch that would show the divergence. An alignment waits for the ISR.
    ///
    /// Nothing has been committed without an eligible leader replica, so its start is a deletion that the leader has
    /// missed. The leader's high watermark proves nothing else, because it lags after an election.
    fn starts_too_late(&self, leader_start: Offset) -> bool {
        let start = self.log.log_start_offset();
        start == self.log.log_end_offset()
            && (Offset::ZERO..start).contains(&leader_start)
            && !self.is_in_sync()
            && !self.is_eligible
    }

    /// Restarts the log empty at `offset`. Only a replica that may be elected pays for doing so durably, because a
    /// broker that was down for long restarts most of its logs.
    fn restart_at(&mut self, offset: Offset, now: Millis) -> Result<(), StorageError> {
        match self.is_electable() {
            true => self.log.restart_durably_at(offset, now),
            false => self.log.truncate_fully_and_start_at(offset, now),
        }
    }

    /// Returns whether this replica is in the ISR or in the ELR.
    fn is_electable(&self) -> bool {
        self.is_eligible || self.is_in_sync()
    }

    /// Returns the end position of the log.
    pub fn follower_position(&self, epoch: LeaderEpoch) -> Result<FollowerLog, FollowError> {
        self.check_follows(epoch)?;
        Ok(self.follower_log())
    }

    /// Aligns the follower's log with the leader's, and returns the new end position of the log.
    ///
    /// If the logs diverge or the leader's log is shorter, this truncates the log, after keeping aside any records that
    /// may be the last copy of committed ones. If the log ends before the leader's log start offset, or the follower
    /// skips tiered records, the log restarts empty at the later offset.
    pub fn correct(
        &mut self,
        epoch: LeaderEpoch,
        correction: Correction,
        now: Millis,
    ) -> Result<FollowerLog, FollowError> {
        self.check_follows(epoch)?;
        debug_assert!(
            !self.has_pending_acks(),
            "{}: a follower truncates while acknowledgements are pending",
            self.handle.name,
        );
        self.complete_truncations(now)?;
        match correction {
            Correction::Diverged(leader, log_start) => {
                let local = self.log.view().end_offset_for_epoch(leader.epoch);
                let local = local.map(|(epoch, end)| EpochEnd { epoch, end });
                let offset =
                    self.before_compaction(truncation_offset(leader, local, self.log.log_end_offset()));
                self.set_aside_from(offset.max(log_start), now)?;
                if offset <= log_start && log_start > Offset::ZERO {
                    // Restart with an empty log. The leader's log start offset may be inside a batch, and that batch
                    // could not be appended to the remaining log.
                    self.restart_at(log_start, now)?;
                } else {
                    self.truncate(offset, now)?;
                }
            }
            Correction::EndsAt(offset) => {
                let offset = self.before_compaction(offset);
                self.set_aside_from(offset, now)?;
                self.truncate(offset, now)?;
            }
            Correction::BeginsAt(offset) => {
                let partition = &self.handle.name;
                info!(%partition, %offset, "log ends before the leader's log start offset: truncating fully");
                self.restart_at(offset, now)?;
            }
            // Skip the tiered records only once this broker knows that the topic is tiered. An untiered log starts at
            // its first segment, so it could not keep the leader's lower log start offset.
            Correction::Tiered(start) if self.log.is_tiered() && start.offset > self.log.log_end_offset() => {
                info!(partition = %self.handle.name, offset = %start.offset, "starting the replica after the tiered records");
                self.log.restart_after_tier(&start, now)?;
                self.handle.tier.get().iter().for_each(|(_, refresh)| refresh.notify_one());
            }
            Correction::Tiered(_) => {}
        }
        Ok(self.follower_log())
    }

    /// Returns the offset at which to truncate a log that diverges from the leader's at `offset`.
    ///
    /// If the cleaner has compacted past `offset`, it may have removed a key's earlier values in favour of records that
    /// are now truncated. The result is then at most the log start offset, so that the whole log is fetched again. A
    /// replica that may be elected leader is exempt, and truncates only at `offset`.
    fn before_compaction(&self, offset: Offset) -> Offset {
        let is_affected = offset < self.log.cleaner_offset().min(self.log.log_end_offset());
        if is_affected && !self.is_in_sync() && !self.is_eligible {
            offset.min(self.log.log_start_offset())
        } else {
            offset
        }
    }

    /// Carries out the truncations that must precede any other change by a follower.
    fn complete_truncations(&mut self, now: Millis) -> Result<(), StorageError> {
        if self.lacks_room && self.log.is_tiered() {
            self.set_aside_given_up()?;
        }
        self.truncate_at_gap(now)
    }

    /// Logs why the log cannot be truncated. A lack of room is logged once, because the follower tries again.
    pub(super) fn report_failed_truncation(&mut self, error: &StorageError) {
        let partition = &self.handle.name;
        if !error.is_full() {
            warn!(%partition, %error, "cannot truncate the log");
        } else if !mem::replace(&mut self.lacks_room, true) {
            warn!(%partition, %error,
                "the replica does not follow its leader until the disk has room for the records that it must keep aside");
        }
    }

    /// Truncates the log at an unconfirmed gap, from which the follower has fetched. This waits for the leader's
    /// response, so that segments are deleted only when they can be fetched again.
    fn truncate_at_gap(&mut self, now: Millis) -> Result<(), StorageError> {
        let Some(offset) = self.log.unconfirmed_gap() else { return Ok(()) };
        self.set_aside_from(offset, now)?;
        warn!(partition = %self.handle.name, %offset, "truncating at a gap in the log to fetch it from the leader");
        self.log.truncate_to(offset, now)
    }

    /// Truncates the log of a new leader at a lost segment tail, so that it neither replicates nor acknowledges records
    /// across the hole. The only replica keeps its later segments if they may hold acknowledged records.
    pub(super) fn truncate_lost_tail(&mut self, replica_count: usize) {
        let is_only_copy = self.is_only_replica(replica_count) && self.durability != Durability::Fsync;
        let Some(offset) = self.log.lost_tail().filter(|_| !is_only_copy) else { return };
        warn!(partition = %self.handle.name, %offset, "truncating at a lost segment tail before becoming leader");
        let now = clock::now();
        if let Err(error) = self.set_aside_from(offset, now).and_then(|()| self.log.truncate_to(offset, now))
        {
            warn!(partition = %self.handle.name, %error, "cannot truncate the log");
        }
    }

    /// Returns whether no other of the partition's replicas can have all its records. A reassignment can begin between
    /// the election of an only replica and the moment at which it begins to lead.
    fn is_only_replica(&self, replica_count: usize) -> bool {
        replica_count <= 1 + self.adding_count
    }

    /// Forgets the end that the log has lost if a mirror's source or a rebuild from the store supplies its records.
    pub(super) fn leave_lost_end_to_source(&self) {
        if (self.read_only.is_some() || *self.handle.name.topic == *ottla_tier::METADATA_TOPIC)
            && let Err(error) = self.log.forget_lost_end()
        {
            warn!(partition = %self.handle.name, %error, "cannot continue the log after its lost records");
        }
    }

    /// Keeps a new leader from reusing the offsets of committed records that it has lost.
    ///
    /// An only replica that has replaced a lost log rejects writes, unless unclean elections are allowed and its load
    /// has not stopped it. With several replicas, the election has already accepted that the lost log may have been
    /// longer.
    pub(super) fn continue_after_lost_end(&mut self, replica_count: usize) {
        let is_only = self.is_only_replica(replica_count);
        let may_stop = !self.is_unclean || self.log.has_open_ended_loss();
        let continued = match is_only && may_stop && self.log.is_replacement() {
            true => self.log.stop_at_unknown_end(clock::now()),
            false => self.log.continue_after_lost_end(clock::now()),
        };
        if let Err(error) = continued {
            warn!(partition = %self.handle.name, %error, "cannot continue the log after its lost records");
        }
    }

    /// Keeps the records from `offset` on aside if they may be the last copy of committed ones. The high watermark does
    /// not suffice as evidence, because it lags, most of all after a crash. A mirror's records are removed only at an
    /// operator's request.
    fn set_aside_from(&mut self, offset: Offset, now: Millis) -> Result<(), StorageError> {
        let high_watermark = self.log.high_watermark();
        if offset < high_watermark && !self.lacks_room {
            warn!(partition = %self.handle.name, %offset, %high_watermark, "truncating below the high watermark");
        }
        let epochs = self.log.view().epochs();
        let first = epochs.epoch_of(offset.max(self.log.local_start_offset()));
        let removed = first.zip(epochs.epoch_of(self.log.log_end_offset() + -1));
        let may_be_committed = offset < high_watermark
            || !removed.is_some_and(|(first, last)| self.clean_elections.cover(first..=last));
        if may_be_committed && self.read_only.is_none() {
            self.log.set_aside_from(offset, now)
        } else {
            Ok(())
        }
    }

    fn truncate(&mut self, offset: Offset, now: Millis) -> Result<(), StorageError> {
        let log_end = self.log.log_end_offset();
        if offset < log_end {
            info!(partition = %self.handle.name, %offset, %log_end, "truncating the log to match the leader");
        }
        // A truncation before the first segment is a restart, which must be durable for a replica that may be elected.
        let is_restart = offset < self.log.log_start_offset()
            && self.log.segment_sizes().first().is_some_and(|(base, _)| offset < *base);
        if is_restart {
            self.restart_at(offset, now)?;
        } else {
            self.log.truncate_to(offset, now)?;
        }
        debug_assert!(
            self.log.log_end_offset() <= offset,
            "{}: records from offset {offset} on have survived a truncation",
            self.handle.name,
        );
        Ok(())
    }
}
