//! The state and the totals that the quorum thread reports for metrics and health checks.

use ottla_metadata::LeaderRecoveryState;
use ottla_model::{LeaderEpoch, Monotonic, NodeId, Offset};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_raft::{Raft, Role};

/// This node's state in the quorum.
#[derive(Clone, Debug)]
pub struct QuorumStatus {
    pub role: Role,
    pub is_voter: bool,
    pub epoch: LeaderEpoch,
    pub leader: Option<NodeId>,
    pub vote: Option<NodeId>,
    pub high_watermark: Option<Offset>,
    pub log_end: Offset,
    /// Whether this node leads, or fetches from the leader.
    pub has_live_leader: bool,
    pub has_caught_up: bool,
    pub totals: QuorumTotals,
    pub voters: ottla_raft::VoterSet,
}

/// Counts since the node started.
#[derive(Clone, Copy, Debug, Default)]
pub struct QuorumTotals {
    /// Records that this node appended as the leader.
    pub appended: u64,
    /// Records that it fetched from a leader.
    pub fetched: u64,
    /// Appends whose time to commit was measured, and the sum of those times.
    pub commits: u64,
    pub commit_ms: u64,
    pub unclean_elections: u64,
}

/// Derives the totals from the log's progress.
#[derive(Default)]
pub struct QuorumMeter {
    totals: QuorumTotals,
    log_end: Option<Offset>,
    /// The end of the last append whose commit was or is being timed.
    timed_end: Option<Offset>,
    /// When that append was made, if it is not committed yet.
    timed_since: Option<Monotonic>,
}

impl QuorumMeter {
    /// Notes the state after a pass. `awaited_end` excludes no-op records, whose commit is delayed on purpose.
    pub fn observe(&mut self, now: Monotonic, raft: &Raft, awaited_end: Offset) {
        let end = raft.end().offset;
        let before = self.log_end.replace(end).unwrap_or(end);
        let grown = (end - before).max(0) as u64;
        if !raft.is_leader() {
            self.totals.fetched += grown;
            self.timed_since = None;
            return;
        }
        self.totals.appended += grown;
        if self.timed_since.is_none() && awaited_end > before {
            (self.timed_end, self.timed_since) = (Some(awaited_end), Some(now));
        }
        if let Some(since) = self.timed_since.take_if(|_| raft.high_watermark() >= self.timed_end) {
            self.totals.commits += 1;
            self.totals.commit_ms += (now - since).max(0) as u64;
        }
    }

    /// Counts the unclean elections among the controller's records. Their leaders start in recovery.
    pub fn decided(&mut self, records: &[MetadataRecord]) {
        let is_unclean = |record: &&MetadataRecord| {
            matches!(record, MetadataRecord::PartitionChange(change)
                if change.leader >= 0 && change.leader_recovery_state == LeaderRecoveryState::Recovering as i8)
        };
        self.totals.unclean_elections += records.iter().filter(is_unclean).count() as u64;
    }

    pub fn status(&self, raft: &Raft) -> QuorumStatus {
        QuorumStatus {
            role: raft.role(),
            is_voter: raft.is_voter(),
            epoch: raft.epoch(),
            leader: raft.leader(),
            vote: raft.vote(),
            high_watermark: raft.high_watermark(),
            log_end: raft.end().offset,
            has_live_leader: raft.has_live_leader(),
            has_caught_up: raft.has_caught_up(),
            totals: self.totals,
            voters: raft.voters().clone(),
        }
    }
}
