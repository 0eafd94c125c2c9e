//! Everything that the checks of whole nodes let pass although it looks like a violation, with the reasons.
//!
//! An [`Allowance`] follows from Kafka's protocol or from `docs/hazards.md`, and the run continues. A [`KnownFault`] is
//! a defect of the product. It ends the run, which counts as neither passed nor failed. `cargo xtask burn-in` counts
//! both.

use clap::ValueEnum;

/// A deviation that is no defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Allowance {
    /// A record is missing after retention could delete it.
    Retention,
    /// A record is missing after an operator has deleted it, its topic or its tier.
    Deletion,
    /// A record of a compacted topic is missing, and is aborted, a tombstone, or has a later one with its key.
    Compaction,
    /// A record without `fsync` is missing after a power failure has taken its last copy. So does a kill before the
    /// next sync of a segment whose file has been replaced, if that was the last copy or that replica is elected.
    PowerFailure,
    /// A record is missing after an unclean election that an operator or the topic's config has allowed.
    UncleanElection,
    /// A record is missing at an offset that an operator has given up, or has an outcome that the operator let be
    /// guessed.
    AcceptedLoss,
    /// A record is missing or aborted after a failover, before which the mirror had not made it readable.
    Failover,
    /// A record is missing after a fault has destroyed its last copy, and the cluster's health names its partition.
    ReportedLoss,
    /// A transaction, a group or a producer breaks its rules after a topic with its state has lost records.
    LostState,
    /// The original transaction protocol cannot tell a late EndTxn from that of the next transaction (KAFKA-17754).
    LateEndTxn,
    /// In the original protocol, a log accepts any first sequence, so that a late batch can overtake an earlier one.
    OvertakenBatch,
    /// A replica that starts after a producer's last batch cannot recognise its retry.
    RetryOfDeletedBatch,
    /// A producer, a transactional id or a committed offset has expired.
    Expiry,
    /// A broker that runs with another store cannot read the tier.
    OtherStore,
    /// A node exits, or takes a log directory offline, with the error that was injected into its disk.
    FailedDisk,
    /// A compacted range is `lost`, because `retention.bytes` has deleted more of the replica that could supply it.
    LaterSource,
    /// A replica lacks committed records, because they were lost or an alignment has removed them.
    ShorterReplica,
}

/// A defect that has not been fixed yet. Each is recognised by its symptom together with its cause. There is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum KnownFault {}

const LABEL: &str = "known fault ";

impl KnownFault {
    /// Returns the message of a violation that this fault has caused.
    pub fn label(self, violation: &str) -> String {
        format!("{LABEL}{}: {violation}", name(&self))
    }

    /// Returns the fault with which a message is labelled.
    pub fn of(message: &str) -> Option<Self> {
        Self::from_str(message.split_once(LABEL)?.1.split_once(':')?.0, false).ok()
    }
}

/// Returns the name that a value has in options and reports.
pub fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is skipped").get_name().to_owned()
}
