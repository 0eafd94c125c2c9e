//! What the clients and checkers report: violations, allowances, and counts of what a run has exercised.

use clap::ValueEnum;

use super::allowances::Allowance;
use super::journal::{Counts, Journal};

#[derive(Debug, Default)]
pub struct Findings {
    pub journal: Journal,
    pub events: Counts<Event>,
    pub allowances: Counts<Allowance>,
}

/// Something that a run has exercised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Event {
    // Records.
    Acknowledgement,
    RecordRead,
    AbortedRecordRead,
    /// A batch that was sent again after its acknowledgement.
    LateRetry,
    Search,
    IncrementalFetch,

    // Transactions.
    OriginalCommit,
    Version2Commit,
    Abort,
    /// A transaction whose transactional id is never used again.
    Abandoned,
    /// A producer instance that exited with a fatal error.
    FencedProducer,
    /// A producer that received a new producer id because its epochs were exhausted.
    Exhausted,
    LateRequest,
    StableOffset,

    // Consumer groups and share groups.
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
    /// A commit for a partition that its member has revoked, and that has no other owner yet.
    CommitAfterRevocation,
    /// An offset that an operator has set during a pause.
    LiveReset,

    // The tier.
    TieredRecordRead,
    StoreFailure,
    Rebuild,
    /// A conflict between the log and the tier that an operator has decided.
    DecidedConflict,
    /// A copy of all nodes that has run beside them.
    Clone,
    /// A run in which followers have copied through the store.
    Reference,

    // Disks.
    Crash,
    /// A crash between two disk operations.
    Interruption,
    Damage,
    DamagedIndex,
    Repair,
    /// A range whose last copy a fault has destroyed.
    Destruction,
    AcceptedLoss,
    UncleanElection,
    KeptFile,
    /// A repair that has rejected the batch of a diverged replica.
    DivergedSource,

    // The balancer.
    BalancerMove,
    /// An instance that has found the throttles of an earlier one.
    BalancerTakeover,

    /// A partition that has accepted writes while a minority of the nodes was away.
    ProgressWithoutMinority,
}
