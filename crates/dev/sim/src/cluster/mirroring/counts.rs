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
