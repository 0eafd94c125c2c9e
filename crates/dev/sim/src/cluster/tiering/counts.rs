//! Counts of what a run has exercised.

use crate::cluster::journal::{self, Counted};

pub type Counts = journal::Counts<Event>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    Copy,
    /// A copy that shares some of its offsets with one that ends elsewhere.
    OverlappingCopy,
    /// A copy that was deleted before it had finished.
    UnfinishedCopy,
    Deletion,
    /// A record that a consumer read during the run, and that its broker had only in the tier.
    TieredRecordRead,
    /// Such a record of an aborted transaction.
    TieredRecordAborted,
    /// A search by timestamp whose result was only in the tier.
    TieredSearch,
    /// A follower that continued after the records that its leader no longer had locally.
    RestartAtLocalStart,
    /// An empty follower that continued after the whole tier (KIP-1023).
    RestartAtLastTiered,
    SizeRetention,
    TimeRetention,
    DeleteRecords,
    SwitchedOff,
    TopicDeletion,
    StoreFailure,
    StoreFailureAfterEffect,
    StoreOutage,
    Crash,
    /// A partition of the metadata topic that lost all its records.
    LostAllMetadata,
    LostFirstMetadata,
    LostLastMetadata,
    /// A fetch or a search that failed after the loss of metadata.
    ReadInHole,
    /// A segment that the metadata topic had lost, and lists again.
    Relisted,
    /// Deleted offsets that a leader lacked after a rebuild, and that the operator then deleted again.
    HoleGivenUp,
    /// A call of a broker to a store that is not the cluster's.
    OtherStoreCall,
    /// A partition with tiered records whose directory was removed from one of its three hosts.
    WipedOneReplica,
    WipedOnlyReplica,
    WipedAllReplicas,
    /// The untiered offsets of a wiped partition, which the operator has given up.
    AcceptedLoss,
    /// A clone of nodes that kept running while they were copied.
    LiveClone,
    StoppedClone,
    /// A conflict after the return from an older copy, which the operator has decided for the brokers' log.
    KeptLog,
    KeptTier,
}

impl Counted for Event {
    fn plural(self) -> &'static str {
        match self {
            Self::Copy => "copies",
            Self::OverlappingCopy => "overlapping",
            Self::UnfinishedCopy => "unfinished",
            Self::Deletion => "deleted",
            Self::TieredRecordRead => "records read from the tier",
            Self::TieredRecordAborted => "of them aborted",
            Self::TieredSearch => "searches in the tier",
            Self::RestartAtLocalStart => "followers restarted at the local start",
            Self::RestartAtLastTiered => "followers restarted after the tier",
            Self::SizeRetention => "expiries by size",
            Self::TimeRetention => "expiries by time",
            Self::DeleteRecords => "deletions of records",
            Self::SwitchedOff => "tiers switched off",
            Self::TopicDeletion => "deleted topics",
            Self::StoreFailure => "failed calls to the store",
            Self::StoreFailureAfterEffect => "failed after their effect",
            Self::StoreOutage => "outages",
            Self::Crash => "crashes",
            Self::LostAllMetadata => "metadata partitions emptied",
            Self::LostFirstMetadata => "without their first records",
            Self::LostLastMetadata => "without their last records",
            Self::ReadInHole => "reads in a hole",
            Self::Relisted => "segments listed again",
            Self::HoleGivenUp => "holes given up",
            Self::OtherStoreCall => "calls to another store",
            Self::WipedOneReplica => "partitions wiped on one replica",
            Self::WipedOnlyReplica => "wiped on their only replica",
            Self::WipedAllReplicas => "wiped on all replicas",
            Self::AcceptedLoss => "lost ends accepted",
            Self::LiveClone => "clones of running nodes",
            Self::StoppedClone => "of stopped nodes",
            Self::KeptLog => "conflicts decided for the log",
            Self::KeptTier => "for the tier",
        }
    }
}
