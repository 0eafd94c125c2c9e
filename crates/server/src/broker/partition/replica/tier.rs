//! The changes of a tiered log that only the tier can justify: continuing after it, stopping in a conflict with it, and
//! lowering the log start offset.

use std::sync::atomic::Ordering;

use ottla_commit_log::producer_state::ProducerState;
use ottla_commit_log::{LocalStart, StorageError};
use ottla_metadata::LeaderRecoveryState;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Monotonic, Offset};
use ottla_replication::Registration;
use ottla_runtime::clock;
use tracing::warn;

use super::{Partition, PartitionHandle, Role};
use crate::broker::partition::append::{AppendOutcome, Completion};
use crate::broker::partition::waiters::Change;

const CONFLICT: &str = "The partition's log conflicts with its tiered segments. It accepts writes again once an operator has decided.";

impl PartitionHandle {
    /// Returns the epoch in which this replica leads as soon as its log has been compared with the tier.
    pub fn awaited_epoch(&self) -> Option<LeaderEpoch> {
        self.awaits_tier.load(Ordering::Acquire).then(|| self.leadership().epoch)
    }
}

impl Partition {
    /// As [`Self::apply`], but a new leader that may lack tiered records waits for [`Self::lead_in`]. That is
    /// one whose log [is suspect](Self::is_log_suspect), or has neither led nor replicated since it was opened.
    pub fn apply_or_await_tier(
        &mut self,
        registration: Registration,
        recovery: LeaderRecoveryState,
        now: Monotonic,
    ) {
        if self.log.is_tiered() && self.handle.leadership().epoch != registration.leader_epoch {
            self.set_aside_given_up().unwrap_or_else(|error| self.report_failed_truncation(&error));
        }
        let (log, handle, epoch) = (&self.log, &self.handle, registration.leader_epoch);
        if registration.leader.is_some() && registration.leader != self.context.node_id {
            self.is_new = false;
        }
        let leads = registration.leader == self.context.node_id;
        if handle.leadership().epoch != epoch && log.is_copying() {
            let configs = &self.context.image.load().configs;
            let has_conflict = configs.has_tier_conflict(handle.topic_id, handle.name.partition);
            self.is_in_conflict = leads && has_conflict;
            // A follower stays in the ISR while it catches up with a leader that has kept the tier.
            self.may_lack_tier |= has_conflict || leads && recovery == LeaderRecoveryState::Recovering;
        }
        let has_led = log.latest_epoch().is_some_and(|latest| latest.epoch >= epoch);
        let is_first = !self.replicated_in.is_some() && handle.epoch_start() == Offset::NONE;
        let must_wait = leads
            && log.is_copying()
            && !log.is_offline()
            && self.read_only.is_none()
            && epoch > LeaderEpoch(0)
            && !has_led
            && (is_first || self.is_log_suspect() || self.awaited.is_some());
        if !must_wait {
            return self.apply(&registration, now);
        }
        self.set_awaited(Some(registration.clone()));
        self.follow(&registration);
        self.publish_replicas(&registration.replicas, &registration.isr);
    }

    /// Sets aside the records that an operator has given up while this replica was down or stalled. Its leader
    /// epochs would not show that they differ from the tier's.
    pub(in crate::broker::partition) fn set_aside_given_up(&mut self) -> Result<(), StorageError> {
        let (id, name) = (self.handle.topic_id, &self.handle.name);
        let Some((epoch, offset)) = self.context.image.load().configs.given_up_for_tier(id, name.partition)
        else {
            return Ok(());
        };
        let offset = offset.max(self.log.local_start_offset());
        if offset >= self.log.log_end_offset()
            || self.log.epochs().epoch_of(offset).is_some_and(|it| it >= epoch)
        {
            return Ok(());
        }
        self.may_lack_tier = true;
        self.log.set_aside_from(offset, clock::now())?;
        warn!(partition = %name, %offset, "setting aside the records that an operator has given up for the tier's");
        Ok(())
    }

    /// Returns whether the log is empty, has lost its end, has been in a conflict, or has been chosen uncleanly.
    pub fn is_log_suspect(&self) -> bool {
        self.log.log_start_offset() == self.log.log_end_offset() || self.has_lost_end() || self.may_lack_tier
    }

    /// Returns whether an empty log may have replaced one with records.
    pub fn may_be_lost(&self) -> bool {
        self.is_new || self.has_lost_end()
    }

    fn has_lost_end(&self) -> bool {
        self.log.lost_end().is_some() || self.log.is_replacement()
    }

    pub(super) fn set_awaited(&mut self, registration: Option<Registration>) {
        self.handle.awaits_tier.store(registration.is_some(), Ordering::Release);
        self.awaited = registration;
    }

    /// Ends the wait of the leader of `epoch`, if there is one.
    ///
    /// Errors: NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.
    pub fn lead_in(&mut self, epoch: LeaderEpoch, is_in_conflict: bool) -> Result<(), ErrorCode> {
        let awaited = self.awaited.clone().filter(|it| it.leader_epoch == epoch);
        if awaited.is_none() && self.handle.leader_epoch() != epoch {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        (self.is_in_conflict, self.may_lack_tier) = (is_in_conflict, false);
        awaited.iter().for_each(|registration| self.apply(registration, clock::steady()));
        // No coordinator knows the transactions of another copy of the cluster. Their producers have been expired.
        let is_expired = |it: &ProducerState| it.last_batch().is_none() && it.last_timestamp == Millis(0);
        if self.log.is_tiered()
            && self.log.active_producers().any(|it| is_expired(it) && it.current_txn_first_offset.is_some())
        {
            self.append_abort_markers(epoch, is_expired).map_err(|_| ErrorCode::KafkaStorageError)?;
        }
        Ok(())
    }

    /// Replaces the local records of the leader of `epoch` by the tier, and keeps those from `untiered` on aside. The
    /// log must still end at `log_end`, and have no record of that epoch.
    ///
    /// Errors: NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.
    pub fn continue_after_tier(
        &mut self,
        (epoch, log_end): (LeaderEpoch, Offset),
        start: &LocalStart,
        untiered: Offset,
    ) -> Result<(), ErrorCode> {
        let is_awaited = self.handle.awaited_epoch() == Some(epoch);
        let is_unwritten = self.handle.leader_epoch() == epoch
            && self.handle.epoch_start() == log_end
            && self.staged.is_empty();
        if self.log.log_end_offset() != log_end || !self.log.is_tiered() || !is_awaited && !is_unwritten {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        assert!(
            start.epochs.iter().all(|it| it.epoch < epoch || it.start_offset >= start.offset),
            "invariant: a leader continues only after the records of earlier epochs"
        );
        self.reject_waiting(ErrorCode::NotLeaderOrFollower);
        let now = clock::now();
        let emptied = self.log.keep_unknown_end().and_then(|()| self.log.set_aside_from(untiered, now));
        let restarted = emptied.and_then(|()| self.log.restart_after_tier(start, now));
        if !is_awaited && !self.log.is_offline() {
            self.continue_after_lost_end(self.handle.replicas.load().all.len());
            self.lead_from_end(epoch);
        }
        restarted.map_err(|error| error.error_code())?;
        self.lead_in(epoch, self.is_in_conflict)
    }

    /// Sets the records of a leader in a conflict aside from `offset` on. Its followers then do the same.
    ///
    /// Errors: NOT_LEADER_OR_FOLLOWER, NOT_ENOUGH_REPLICAS, KAFKA_STORAGE_ERROR.
    pub fn give_up_from(&mut self, epoch: LeaderEpoch, offset: Offset) -> Result<(), ErrorCode> {
        self.handle.check_leader_epoch(epoch)?;
        if !self.is_in_conflict {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.check_all_in_sync()?;
        self.reject_waiting(ErrorCode::NotLeaderOrFollower);
        self.log.set_aside_from(offset, clock::now()).map_err(|error| error.error_code())?;
        self.lead_from_end(epoch);
        Ok(())
    }

    /// Checks that the ISR has every replica. Another one would not see from its leader epochs, which repeat, that its
    /// records are not the tier's. Errors: NOT_ENOUGH_REPLICAS.
    pub fn check_all_in_sync(&self) -> Result<(), ErrorCode> {
        let replicas = self.handle.replicas.load();
        if replicas.in_sync.len() < replicas.all.len() { Err(ErrorCode::NotEnoughReplicas) } else { Ok(()) }
    }

    /// Fails an append to a partition that is in a conflict.
    #[cold]
    pub(super) fn reject_in_conflict(&self, completion: Completion) {
        completion.fail(match self.role {
            Role::Leads(_) => AppendOutcome {
                message: Some(CONFLICT.into()),
                ..AppendOutcome::failed(ErrorCode::KafkaStorageError)
            },
            Role::Follows => AppendOutcome::failed(self.not_leader_error()),
        });
    }

    fn lead_from_end(&mut self, epoch: LeaderEpoch) {
        self.log.become_leader(epoch);
        self.handle.epoch_start.store(self.log.log_end_offset().0, Ordering::Release);
        self.adopt_log_offsets();
    }

    /// Lowers the log start offset to records that are in the store.
    ///
    /// Errors: those of [`Self::check_writable`], KAFKA_STORAGE_ERROR.
    pub fn lower_log_start(&mut self, offset: Offset) -> Result<(), ErrorCode> {
        self.check_writable()?;
        let lowered = self.log.lower_log_start(offset);
        self.adopt_log_offsets();
        lowered.map_err(|error| error.error_code())
    }

    fn adopt_log_offsets(&mut self) {
        let offsets = self.log_offsets();
        if let Role::Leads(leader) = &mut self.role {
            let moved = leader.truncated(offsets, clock::steady());
            self.follow_up(moved);
        }
        self.handle.consumers.notify(Change::Visible);
        self.handle.followers.notify(Change::Urgent);
        self.handle.tier.get().iter().for_each(|(_, refresh)| refresh.notify_one());
    }
}
