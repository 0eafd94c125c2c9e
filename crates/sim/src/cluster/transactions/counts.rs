//! Counts of what a run has exercised.

use std::collections::BTreeMap;
use std::fmt;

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

impl Event {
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

/// How often each event occurred.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<Event, usize>);

impl Counts {
    pub fn get(&self, event: Event) -> usize {
        self.0.get(&event).copied().unwrap_or(0)
    }

    pub fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(event, count)| self.count(*event, *count));
    }

    pub(super) fn count(&mut self, event: Event, times: usize) {
        *self.0.entry(event).or_default() += times;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<_> =
            self.0.iter().map(|(event, count)| format!("{count} {}", event.plural())).collect();
        f.write_str(&if counts.is_empty() { "none".to_owned() } else { counts.join(", ") })
    }
}
