//! The changes of a tiered log that only the tier can justify: continuing after it, and lowering the log start offset.

use std::sync::atomic::Ordering;

use ottla_commit_log::LocalStart;
use ottla_metadata::LeaderRecoveryState;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Offset};
use ottla_replication::Registration;
use ottla_runtime::clock;

use super::{Partition, PartitionHandle, Role};
use crate::broker::partition::waiters::Change;

impl PartitionHandle {
    /// Returns the epoch in which this replica leads as soon as its log has been compared with the tier.
    pub fn awaited_epoch(&self) -> Option<LeaderEpoch> {
        self.awaits_tier.load(Ordering::Acquire).then(|| self.leadership().epoch)
    }

    /// Returns whether another broker has been the leader since this replica was opened.
    pub fn has_followed(&self) -> bool {
        self.has_followed.load(Ordering::Relaxed)
    }
}

impl Partition {
    /// As [`Self::apply`], but a new leader that may lack tiered records waits for [`Self::lead_after_tier`]. That is
    /// one with an empty log, or one that an unclean election has chosen.
    pub fn apply_or_await_tier(
        &mut self,
        registration: Registration,
        recovery: LeaderRecoveryState,
        now: Millis,
    ) {
        let (log, epoch) = (&self.log, registration.leader_epoch);
        if registration.leader.is_some() && registration.leader != self.context.node_id {
            self.handle.has_followed.store(true, Ordering::Relaxed);
        }
        let has_led = log.latest_epoch().is_some_and(|latest| latest.epoch >= epoch);
        let is_suspect =
            log.log_start_offset() == log.log_end_offset() || recovery == LeaderRecoveryState::Recovering;
        let must_wait = registration.leader == self.context.node_id
            && log.is_copying()
            && !log.is_offline()
            && self.read_only.is_none()
            && epoch > LeaderEpoch(0)
            && !has_led
            && (is_suspect || self.awaited.is_some());
        if !must_wait {
            return self.apply(&registration, now);
        }
        self.set_awaited(Some(registration.clone()));
        self.follow(&registration);
        self.publish_replicas(&registration.replicas, &registration.isr);
    }

    pub(super) fn set_awaited(&mut self, registration: Option<Registration>) {
        self.handle.awaits_tier.store(registration.is_some(), Ordering::Release);
        self.awaited = registration;
    }

    /// Leads in `epoch`, from `start` on if that is given. The log must still end at `log_end`, and have no record of
    /// that epoch.
    ///
    /// Errors: NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.
    pub fn lead_after_tier(
        &mut self,
        epoch: LeaderEpoch,
        log_end: Offset,
        start: Option<LocalStart>,
    ) -> Result<(), ErrorCode> {
        let awaited = self.awaited.clone().filter(|it| it.leader_epoch == epoch);
        let is_unwritten = self.handle.leader_epoch() == epoch
            && self.handle.epoch_start() == log_end
            && self.staged.is_empty();
        if self.log.log_end_offset() != log_end || awaited.is_none() && !is_unwritten {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if let Some(start) = start.filter(|_| self.log.is_tiered()) {
            self.reject_waiting(ErrorCode::NotLeaderOrFollower);
            self.log.restart_after_tier(&start, clock::now()).map_err(|error| error.error_code())?;
        }
        match awaited {
            Some(registration) => self.apply(&registration, clock::steady()),
            None => {
                self.log.become_leader(epoch);
                self.handle.epoch_start.store(self.log.log_end_offset().0, Ordering::Release);
                self.adopt_log_offsets();
            }
        }
        Ok(())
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
