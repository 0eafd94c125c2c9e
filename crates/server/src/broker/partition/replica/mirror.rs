//! The writes of a mirror's leader, and the rejection of all others.
//!
//! Each state of a mirror topic has its own leader epoch, and each write names the epoch that it is for. The leader
//! removes uncommitted or diverged records only in an epoch of `LOG_ALIGNMENT`, in which it appends nothing. An epoch
//! and an offset therefore still identify a record, and followers truncate as they do after an election.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_commit_log::producer_state::ProducerState;
use ottla_commit_log::{AppendError, AppendOrigin, StorageError};
use ottla_metadata::configs::mirrors::{MirrorState, TopicMirror};
use ottla_mirroring::search::Cut;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, NodeId, Offset, ProducerId};
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_record::{Batch, ValidBatch};
use ottla_replication::Leader;
use ottla_runtime::clock;

use super::{Partition, PartitionHandle, Role};
use crate::broker::partition::append::{AppendOutcome, Appended, Completion};
use crate::broker::partition::waiters::Change;

/// Why a mirror could not change a log.
#[derive(Debug, thiserror::Error)]
pub enum MirrorWriteError {
    #[error("the partition's leader epoch or log has changed")]
    Fenced,
    #[error("the ISR is smaller than min.insync.replicas")]
    NotEnoughReplicas,
    #[error("the tier has records after the cut, or its metadata has not been read yet")]
    Tiered,
    #[error("the disk is full or has failed")]
    NotWritten,
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Returns the error for a client's write to a mirror topic. Producers retry while the topic is being stopped.
pub fn write_rejection(state: MirrorState) -> ErrorCode {
    if state == MirrorState::Stopping { ErrorCode::NotEnoughReplicas } else { ErrorCode::PolicyViolation }
}

impl PartitionHandle {
    /// Returns the mirror of the topic, also if the topic is stopped.
    pub fn mirror(&self) -> Option<Arc<TopicMirror>> {
        self.mirror.load_full()
    }

    /// Returns the offset after the last tiered record, or `None` while the tier's metadata is unread or incomplete.
    pub fn tiered_end(&self) -> Option<Offset> {
        match self.remote() {
            Some(remote) => {
                let tier = remote.tier().filter(|tier| tier.hole().is_none())?;
                Some(tier.last_offset().map_or(Offset::ZERO, |last| last + 1))
            }
            None if self.view.is_tiered() => Some(self.view.local_start_offset()),
            None => Some(Offset::ZERO),
        }
    }
}

impl Partition {
    /// Sets the topic's mirror and the ELR. [`Self::apply`] must follow in the same task, with the registration of the
    /// same image.
    pub fn set_mirror(&mut self, mirror: Option<Arc<TopicMirror>>, elr: &[NodeId]) {
        self.is_eligible = elr.contains(&self.context.node_id);
        self.read_only = mirror.as_ref().map(|it| it.state).filter(|state| state.is_read_only());
        if mirror.is_some() || self.handle.mirror.load().is_some() {
            self.log.set_mirror(self.read_only.is_some());
            self.handle.mirror.store(mirror);
        }
    }

    /// Checks that a client may change the log. Errors: those of [`write_rejection`], and KAFKA_STORAGE_ERROR in a
    /// conflict with the tier.
    pub fn check_writable(&self) -> Result<(), ErrorCode> {
        if self.is_in_conflict {
            return Err(ErrorCode::KafkaStorageError);
        }
        self.read_only.map_or(Ok(()), |state| Err(write_rejection(state)))
    }

    /// Completes an append to a read-only partition without writing it. A marker succeeds, because its coordinator
    /// would otherwise retry for ever.
    #[cold]
    pub(super) fn complete_read_only(&self, completion: Completion) {
        let (Role::Leads(_), Some(mirror)) = (&self.role, self.handle.mirror()) else {
            return completion.fail(AppendOutcome::failed(self.not_leader_error()));
        };
        if matches!(completion, Completion::Coordinator { origin: AppendOrigin::Marker { .. }, .. }) {
            let log_start_offset = self.log.log_start_offset();
            let appended =
                Appended { base_offset: Offset::NONE, log_append_time: Millis::NONE, log_start_offset };
            return completion.succeed(appended);
        }
        let TopicMirror { name, state, .. } = &*mirror;
        let topic = &self.handle.name.topic;
        let message =
            format!("Topic {topic} is read-only until mirror {name} has stopped it. Its state is {state}.");
        completion.fail(AppendOutcome {
            message: Some(message.into()),
            ..AppendOutcome::failed(write_rejection(*state))
        });
    }

    fn mirror_leader(&self, epoch: LeaderEpoch, state: MirrorState) -> Result<&Leader, MirrorWriteError> {
        match &self.role {
            Role::Leads(leader) if leader.leader_epoch() == epoch && self.read_only == Some(state) => {
                Ok(leader)
            }
            _ => Err(MirrorWriteError::Fenced),
        }
    }

    /// Appends the source's batches to a log that ends at `end`, and adopts the source's log start offset as far as the
    /// high watermark allows. The batches have verified checksums, and the leader epoch `epoch`.
    ///
    /// After an error, some of the batches may have been appended.
    pub fn append_mirrored(
        &mut self,
        (epoch, end): (LeaderEpoch, Offset),
        batches: Vec<Batch>,
        log_start: Offset,
    ) -> Result<(), MirrorWriteError> {
        debug_assert!(
            batches.iter().all(|batch| batch.header.leader_epoch == epoch),
            "{}: a mirrored batch has another leader epoch than {epoch}",
            self.handle.name,
        );
        let has_replicas = self.mirror_leader(epoch, MirrorState::Mirroring)?.has_enough_replicas();
        if self.log.log_end_offset() != end {
            return Err(MirrorWriteError::Fenced);
        }
        if let Some(first) = batches.first().map(|it| it.header.base_offset) {
            if !has_replicas {
                return Err(MirrorWriteError::NotEnoughReplicas);
            }
            // The log start offset may be inside the first batch.
            if first < end && self.log.log_start_offset() == end {
                self.write_mirrored_from(epoch, first, batches)?;
            } else {
                self.write_mirrored(batches)?;
            }
        }
        self.raise_log_start(log_start.min(self.log.high_watermark()));
        Ok(())
    }

    /// Writes batches to an empty log that starts after their `first` offset. It never ends below its start.
    fn write_mirrored_from(
        &mut self,
        epoch: LeaderEpoch,
        first: Offset,
        batches: Vec<Batch>,
    ) -> Result<(), MirrorWriteError> {
        let start = self.log.log_start_offset();
        self.reject_waiting(ErrorCode::NotLeaderOrFollower);
        self.log.begin_restart_inside(first, clock::now())?;
        self.lead_cut_log(epoch);
        let written = self.write_mirrored(batches);
        if self.log.log_end_offset() < start {
            self.cut(epoch, Cut::Restart(start))?;
        } else {
            self.log.set_high_watermark(self.log.high_watermark().max(start));
            self.raise_log_start(start);
            self.log.end_restart_inside(start, clock::now())?;
        }
        written
    }

    fn write_mirrored(&mut self, batches: Vec<Batch>) -> Result<(), MirrorWriteError> {
        let (now, mut end) = (clock::now(), self.log.log_end_offset());
        let staged = batches.into_iter().try_for_each(|batch| {
            let header = batch.header;
            if header.base_offset < end {
                return Err(AppendError::UnexpectedOffset { first: header.base_offset, log_end: end });
            }
            end = self.log.stage_verbatim(batch, now)?.last_offset + 1;
            self.handle.traffic.bytes_in.add_alone(header.size_bytes() as u64);
            self.handle.traffic.messages_in.add_alone(header.record_count.max(0) as u64);
            Ok(())
        });
        self.write_staged(clock::steady());
        staged?;
        if self.log.log_end_offset() == end { Ok(()) } else { Err(MirrorWriteError::NotWritten) }
    }

    fn raise_log_start(&mut self, offset: Offset) {
        // It fails only if the log is offline, which the next write reports.
        if offset > self.log.log_start_offset() && self.delete_records(offset).is_ok() {
            self.handle.consumers.notify(Change::Visible);
        }
    }

    /// Restarts a log that ends at `end` at the source's log start offset, which is past that.
    pub fn skip_mirrored(
        &mut self,
        (epoch, end): (LeaderEpoch, Offset),
        log_start: Offset,
    ) -> Result<(), MirrorWriteError> {
        self.mirror_leader(epoch, MirrorState::Mirroring)?;
        if self.log.log_end_offset() != end || log_start <= end {
            return Err(MirrorWriteError::Fenced);
        }
        self.cut(epoch, Cut::Restart(log_start))
    }

    /// Removes the records that the source does not have.
    pub fn align(&mut self, epoch: LeaderEpoch, cut: Cut) -> Result<(), MirrorWriteError> {
        self.mirror_leader(epoch, MirrorState::LogAlignment)?;
        let (start, end) = (self.log.log_start_offset(), self.log.log_end_offset());
        match cut {
            Cut::At(offset) if offset >= end => Ok(()),
            Cut::Restart(offset) if offset == start && offset == end => Ok(()),
            // A segment may have been copied since the cut was chosen.
            Cut::At(offset) if self.handle.tiered_end().is_none_or(|tiered| offset < tiered) => {
                Err(MirrorWriteError::Tiered)
            }
            _ => self.cut(epoch, cut),
        }
    }

    fn cut(&mut self, epoch: LeaderEpoch, cut: Cut) -> Result<(), MirrorWriteError> {
        debug_assert!(self.read_only.is_some(), "{}: a leader truncates a writable log", self.handle.name);
        // These appends are from the time before the topic was mirrored, and their records may be removed now.
        self.reject_waiting(ErrorCode::NotLeaderOrFollower);
        match cut {
            Cut::At(offset) => self.log.truncate_to(offset, clock::now())?,
            Cut::Restart(offset) => self.log.restart_durably_at(offset, clock::now())?,
        }
        self.lead_cut_log(epoch);
        Ok(())
    }

    /// Tells the leader's state, the readers and the tier that the log has been truncated or has restarted.
    fn lead_cut_log(&mut self, epoch: LeaderEpoch) {
        self.log.become_leader(epoch);
        let offsets = self.log_offsets();
        if let Role::Leads(leader) = &mut self.role {
            let moved = leader.truncated(offsets, clock::steady());
            self.handle.epoch_start.store(leader.epoch_start().0, Ordering::Release);
            self.follow_up(moved);
        }
        self.handle.consumers.notify(Change::Visible);
        self.handle.followers.notify(Change::Urgent);
        self.handle.tier.get().iter().for_each(|(_, refresh)| refresh.notify_one());
        self.sync_if_durable();
    }

    /// Returns the producer id and the first offset of each open transaction, by offset.
    pub fn open_transactions(&self) -> Vec<(ProducerId, Offset)> {
        let producers = self.log.active_producers();
        let mut open: Vec<_> =
            producers.filter_map(|it| Some((it.producer_id, it.current_txn_first_offset?))).collect();
        open.sort_unstable_by_key(|(_, first)| *first);
        open
    }

    /// Appends an abort marker for each open transaction. After an error, some of them may have been appended.
    pub fn abort_open_transactions(&mut self, epoch: LeaderEpoch) -> Result<(), MirrorWriteError> {
        self.mirror_leader(epoch, MirrorState::Stopping)?;
        self.append_abort_markers(epoch, |_| true)
    }

    /// Aborts the open transactions of the producers that `is_selected`.
    pub(super) fn append_abort_markers(
        &mut self,
        epoch: LeaderEpoch,
        is_selected: impl Fn(&ProducerState) -> bool,
    ) -> Result<(), MirrorWriteError> {
        let now = clock::now();
        let staged = self.open_transactions().into_iter().try_for_each(|(id, _)| {
            let Some(producer) = self.log.producers().get(id).filter(|it| is_selected(it)) else {
                return Ok(());
            };
            // A replica rejects a marker whose epochs are older than the producer's last ones.
            let coordinator_epoch = producer.coordinator_epoch.max(0);
            let marker = EndTxnMarker { result: TransactionResult::Abort, coordinator_epoch };
            let batch = Batch::parse(&marker.to_batch(id, producer.epoch, now));
            let batch = ValidBatch::trusted(batch.expect("invariant: a newly built marker batch is valid"));
            self.log.stage(batch, epoch, AppendOrigin::Marker { bumped_epoch: false }, now).map(drop)
        });
        self.write_staged(clock::steady());
        staged?;
        let is_open = |it: &ProducerState| it.current_txn_first_offset.is_some() && is_selected(it);
        if self.log.active_producers().any(is_open) { Err(MirrorWriteError::NotWritten) } else { Ok(()) }
    }

    /// Returns whether this replica leads in `epoch`, and any replica in the ISR could take over with the same log.
    /// Its abort markers and truncations must also be synced, because nothing would repeat them.
    pub fn is_replicated(&self, epoch: LeaderEpoch) -> bool {
        !self.has_unsynced_removal()
            && matches!(&self.role, Role::Leads(leader) if leader.leader_epoch() == epoch && leader.is_replicated())
    }
}
