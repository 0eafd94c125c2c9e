//! The followers of a leader, and which of them may be in the ISR.

use std::sync::atomic::Ordering;

use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Offset};
use ottla_replication::{AlterIsr, AlterOutcome, FollowerFetch};
use tracing::info;

use super::{Partition, Role};
use crate::broker::partition::leadership::id_list;

impl Partition {
    /// Records that a follower has all records below its fetch offset.
    pub fn fetched(&mut self, fetch: FollowerFetch, now: Monotonic) {
        let Role::Leads(leader) = &mut self.role else { return };
        let is_eligible = !self.withdrawn.contains(&fetch.replica)
            && self.context.is_eligible(fetch.replica, fetch.broker_epoch);
        let Ok(moved) = leader.fetched(fetch, is_eligible, now) else { return };
        if self.context.followers_are_read {
            *self.handle.readable.lock() = leader.followers().to_vec();
        }
        let is_held = leader.is_held_before_epoch();
        self.follow_up(moved);
        if is_held {
            self.handle.is_high_watermark_confirmed.store(true, Ordering::Release);
        }
    }

    /// Returns whether this replica is in the ISR, as far as it knows.
    pub fn is_in_sync(&self) -> bool {
        self.handle.replicas.load().in_sync.contains(&self.context.node_id)
    }

    /// Records that a follower had all released records of `epoch` at `time`.
    pub fn caught_up(&mut self, replica: NodeId, epoch: LeaderEpoch, time: Monotonic) {
        if let Role::Leads(leader) = &mut self.role
            && leader.leader_epoch() == epoch
        {
            leader.caught_up(replica, time);
        }
    }

    /// Returns the lowest log start offset of all replicas whose broker `is_alive`. Errors: NOT_LEADER_OR_FOLLOWER.
    pub fn low_watermark(&self, is_alive: impl Fn(NodeId) -> bool) -> Result<Offset, ErrorCode> {
        match &self.role {
            Role::Leads(leader) => Ok(leader.low_watermark(is_alive)),
            Role::Follows => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Sets the replicas that have withdrawn because of a full disk. The high watermark stops waiting for them to catch
    /// up.
    pub fn set_withdrawn(&mut self, replicas: Vec<NodeId>, now: Monotonic) {
        self.handle.is_withdrawn.store(replicas.contains(&self.context.node_id), Ordering::Relaxed);
        self.withdrawn = replicas;
        if let Role::Leads(leader) = &mut self.role
            && !self.withdrawn.is_empty()
        {
            let moved = leader.recheck_eligibility(|replica, _| !self.withdrawn.contains(&replica), now);
            self.follow_up(moved);
        }
    }

    /// Re-evaluates the ISR eligibility of the followers after their brokers were fenced or registered again.
    pub fn brokers_changed(&mut self, now: Monotonic) {
        if let Role::Leads(leader) = &mut self.role {
            let moved =
                leader.recheck_eligibility(|replica, epoch| self.context.is_eligible(replica, epoch), now);
            self.follow_up(moved);
        }
    }

    /// Proposes to remove followers from the ISR that have lagged for too long.
    pub fn check_followers(&mut self, now: Monotonic) {
        let Role::Leads(leader) = &mut self.role else { return };
        leader.sessions_fetched(|replica| self.handle.followers.last_fetch(replica));
        if let Some(alter) = leader.shrink(now) {
            let (isr, wanted) = (id_list(leader.isr()), id_list(alter.isr.iter().map(|(id, _)| id)));
            info!(partition = %self.handle.name, %isr, %wanted, "shrinking ISR: followers lag");
            self.context.isr_changes.submit(&self.handle, alter);
        }
    }

    /// Applies the controller's response to the ISR change `request`.
    pub fn isr_change_completed(&mut self, request: &AlterIsr, response: AlterOutcome, now: Monotonic) {
        let Role::Leads(leader) = &mut self.role else { return };
        let moved = leader.on_response(request, response, now);
        let isr = leader.isr().to_vec();
        self.publish_replicas(&self.handle.replicas.load().all, &isr);
        self.follow_up(moved);
    }
}
