//! Counts of what a run has exercised.

use crate::cluster::journal::{self, Counted};

pub type Counts = journal::Counts<Event>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    PlannedStop,
    Failover,
    Reversal,
    Pause,
    /// An unclean election at the source that failed the mirror partition.
    Divergence,
    /// The same in a compacted topic whose source then lost the evidence.
    CompactedDivergence,
    /// A round of the sync loop that reached its plan.
    Round,
    AbandonedRound,
    /// A plan that lets some partitions of a topic accept writes before the others.
    PartialStop,
    /// A verification that kept a planned stop waiting.
    DelayedStop,
    /// A group coordinator of the source that was down when a planned stop began.
    CoordinatorOutage,
    /// A partition in which an alignment was compared with its preview.
    Preview,
    Rewind,
    /// A commit of a consumer that has moved to the destination before the switch.
    EarlyCommit,
    /// A group's offset that was checked after a switch.
    SwitchedOffset,
    /// Such an offset that was at the start of a log with deleted records.
    OffsetAtLogStart,
    Commit,
    /// A record that a mirror topic rejected.
    RejectedWrite,
    /// A batch that was equal in both clusters.
    EqualBatch,
    /// An acknowledged record that a failover left at the source.
    RecordLeftBehind,
    /// A record that was committed at the source, and aborted by a failover.
    RecordAbortedByFailover,
    CompactedRecord,
    Crash,
}

impl Counted for Event {
    fn plural(self) -> &'static str {
        match self {
            Self::PlannedStop => "planned stops",
            Self::Failover => "failovers",
            Self::Reversal => "reversals",
            Self::Pause => "pauses",
            Self::Divergence => "divergences",
            Self::CompactedDivergence => "divergences in compacted topics",
            Self::Round => "rounds",
            Self::AbandonedRound => "abandoned rounds",
            Self::PartialStop => "partial stops",
            Self::DelayedStop => "delays of planned stops",
            Self::CoordinatorOutage => "coordinator outages",
            Self::Preview => "previewed partitions",
            Self::Rewind => "rewinds",
            Self::EarlyCommit => "commits before a switch",
            Self::SwitchedOffset => "switched offsets",
            Self::OffsetAtLogStart => "offsets at a log start",
            Self::Commit => "commits",
            Self::RejectedWrite => "rejected writes",
            Self::EqualBatch => "equal batches",
            Self::RecordLeftBehind => "records left behind",
            Self::RecordAbortedByFailover => "records aborted by a failover",
            Self::CompactedRecord => "compacted records",
            Self::Crash => "crashes",
        }
    }
}
