//! Counts of what a run has exercised.

use ottla_server::broker::repair::RepairMethod;

use crate::cluster::journal::{self, Counted};

pub type Counts = journal::Counts<Event>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    Commit,
    Abort,
    RecordRead,
    Compaction,
    FlippedBit,
    /// In the fields that the checksum does not cover.
    FlippedHeaderBit,
    FlippedBitBelowCache,
    ZeroedSector,
    UnreadableSector,
    LostSegment,
    /// An offset index or a time index that is changed, unreadable or removed.
    DamagedIndex,
    DamagedTxnIndex,
    DamageWhileDown,
    /// A partition whose replicas have all had damaged batches in one round.
    DamageOnAllReplicas,
    Repair(RepairMethod),
    OffsetGivenUp,
    Crash,
}

impl Counted for Event {
    fn plural(self) -> &'static str {
        match self {
            Self::Commit => "commits",
            Self::Abort => "aborts",
            Self::RecordRead => "records read",
            Self::Compaction => "compactions",
            Self::FlippedBit => "flipped bits",
            Self::FlippedHeaderBit => "in headers",
            Self::FlippedBitBelowCache => "below the page cache",
            Self::ZeroedSector => "zeroed sectors",
            Self::UnreadableSector => "unreadable sectors",
            Self::LostSegment => "lost segments",
            Self::DamagedIndex => "damaged indexes",
            Self::DamagedTxnIndex => "damaged transaction indexes",
            Self::DamageWhileDown => "on stopped nodes",
            Self::DamageOnAllReplicas => "partitions damaged on all replicas",
            Self::Repair(RepairMethod::PageCache) => "repairs from the page cache",
            Self::Repair(RepairMethod::Rewrite) => "local rewrites",
            Self::Repair(RepairMethod::Splice) => "splices",
            Self::Repair(RepairMethod::GapFill) => "filled gaps",
            Self::Repair(RepairMethod::SameBatches) => "repairs with the same batches",
            Self::Repair(RepairMethod::PrefixCopy) => "repairs by a prefix copy",
            Self::OffsetGivenUp => "offsets given up",
            Self::Crash => "crashes",
        }
    }
}
