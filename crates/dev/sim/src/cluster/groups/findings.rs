//! What the clients and checkers report: violations, and counts of what a run has exercised.

use crate::cluster::journal::{self, Counted, Journal};

pub type Counts = journal::Counts<Event>;

#[derive(Debug, Default)]
pub struct Findings {
    pub journal: Journal,
    pub counts: Counts,
}

impl Findings {
    pub fn fail(&mut self, violation: String) {
        self.journal.fail(violation);
    }

    pub fn count(&mut self, event: Event) {
        self.counts.count(event, 1);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// A partition that went to a member after another one had revoked it.
    Handover,
    /// A partition that went to a member while another one, which was removed, still held it.
    Takeover,
    /// A partition that went to a member because of its regular expression.
    RegexGrant,
    /// A grant of a partition that was created during the run.
    NewPartitionGrant,
    SubscriptionChange,
    /// A partition that a static member got from its predecessor.
    StaticReturn,
    Fenced,
    Vanished,
    /// A classic member that saw its group become a consumer group.
    Upgrade,
    /// A classic member that saw its group become a classic group.
    Downgrade,
    Commit,
    /// A commit that was rejected, and whose partition had a later owner.
    StaleCommit,
    OffsetFetched,
    BatchDelivery,
    RecordLimitDelivery,
    /// A record that was delivered again by another broker.
    DeliveryByNewLeader,
    Accepted,
    Released,
    Rejected,
    Renewed,
    /// A record whose acknowledgement was rejected because its lock had ended.
    LostLock,
    /// A record whose acknowledgement may or may not have been stored.
    UnknownOutcome,
    ReachedLimit,
    /// A record that can have reached the delivery limit only through fetches whose responses were lost.
    ReachedLimitUnseen,
    AbortedRecordSkipped,
    DeadLetter,
    /// A record that was rejected while its dead-letter topic had too few in-sync replicas.
    DelayedDeadLetter,
    Crash,
}

impl Counted for Event {
    fn plural(self) -> &'static str {
        match self {
            Self::Handover => "handovers",
            Self::Takeover => "takeovers",
            Self::RegexGrant => "grants by regex",
            Self::NewPartitionGrant => "grants of new partitions",
            Self::SubscriptionChange => "subscription changes",
            Self::StaticReturn => "returns to static members",
            Self::Fenced => "fenced members",
            Self::Vanished => "vanished members",
            Self::Upgrade => "upgrades seen",
            Self::Downgrade => "downgrades seen",
            Self::Commit => "commits",
            Self::StaleCommit => "stale commits rejected",
            Self::OffsetFetched => "offsets fetched",
            Self::BatchDelivery => "deliveries in batch_optimized mode",
            Self::RecordLimitDelivery => "deliveries in record_limit mode",
            Self::DeliveryByNewLeader => "redeliveries by a new leader",
            Self::Accepted => "accepted",
            Self::Released => "released",
            Self::Rejected => "rejected",
            Self::Renewed => "renewed",
            Self::LostLock => "lost locks",
            Self::UnknownOutcome => "unknown outcomes",
            Self::ReachedLimit => "at the delivery limit",
            Self::ReachedLimitUnseen => "at the limit through lost responses",
            Self::AbortedRecordSkipped => "aborted records skipped",
            Self::DeadLetter => "dead letters",
            Self::DelayedDeadLetter => "rejected while dead letters were unavailable",
            Self::Crash => "crashes",
        }
    }
}
