//! Counts of what a run has exercised.

use crate::cluster::journal::{self, Counted};

pub type Counts = journal::Counts<Event>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    OriginalCommit,
    Version2Commit,
    Abort,
    /// A transaction whose transactional id is never used again.
    Abandoned,
    /// A transaction of the original protocol that a late EndTxn request could have ended.
    Exposed,
    /// A producer instance that exited with a fatal error.
    Fenced,
    /// A producer that received a new producer id because its epochs were exhausted.
    Exhausted,
    LateRequest,
    CommittedRecordRead,
    AbortedRecordSkipped,
    /// A record that a fetch did not return because the cleaner had removed it.
    CompactedRecord,
    StableOffset,
    Crash,
}

impl Counted for Event {
    fn plural(self) -> &'static str {
        match self {
            Self::OriginalCommit => "commits in the original protocol",
            Self::Version2Commit => "commits in version 2",
            Self::Abort => "aborts",
            Self::Abandoned => "abandoned",
            Self::Exposed => "exposed to a late EndTxn",
            Self::Fenced => "fenced producers",
            Self::Exhausted => "exhausted epochs",
            Self::LateRequest => "late requests",
            Self::CommittedRecordRead => "committed records read",
            Self::AbortedRecordSkipped => "aborted records skipped",
            Self::CompactedRecord => "compacted records",
            Self::StableOffset => "stable offsets fetched",
            Self::Crash => "crashes",
        }
    }
}
