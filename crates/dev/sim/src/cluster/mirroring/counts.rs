//! Counts of what a run has exercised.

use crate::cluster::journal;

pub type Counts = journal::Counts<Event>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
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
    Crash,
}
