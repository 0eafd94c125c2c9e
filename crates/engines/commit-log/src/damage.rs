//! Damaged ranges of a log, the state of their repair, and the count of all findings.

pub(crate) mod exclusion;
pub(crate) mod known_gaps;

use std::fmt::{self, Debug, Display};
use std::ops::Range;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_model::{Millis, NodeId, Offset};
use thiserror::Error;

/// The bytes and offsets between two good batches of a segment, or between one and an end of the segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The first flaw in the range.
    pub flaw: Flaw,
    /// Empty for [`Flaw::Gap`].
    pub bytes: Range<u64>,
    /// Empty if the batches on both sides follow each other.
    pub offsets: Range<Offset>,
    pub since: Millis,
    pub repair: RepairStatus,
    pub proof: Proof,
}

/// What the listing proves about a gap.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Proof {
    /// The offsets may never have had records, or an operator may have deleted the oldest segments.
    None,
    /// The log had the offsets, and has not deleted them.
    Loss,
    /// It may have had later ones too, so it accepts no batch that would use them again.
    OpenEndedLoss,
}

/// The reason why a part of a log is not a good batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Flaw {
    #[error("a batch has an invalid header or length")]
    Header,
    #[error("the file ends inside a batch")]
    Incomplete,
    #[error("a batch has a wrong checksum")]
    Checksum,
    #[error("a batch has offsets that overlap another batch or segment")]
    Offsets,
    /// The range is one batch, and all else about it is right.
    #[error("a batch has another leader epoch than the log has recorded")]
    Epoch,
    #[error("the disk returns an I/O error")]
    Unreadable,
    #[error("the file is missing")]
    MissingFile,
    #[error("offsets are missing between this segment and the next")]
    Gap,
}

/// The kinds of findings that metrics and commands distinguish.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DamageKind {
    Batch,
    Unreadable,
    Gap,
    Index,
    /// An offset checkpoint, the leader epochs, or `partition.metadata`.
    Checkpoint,
}

/// The result of the last attempt to repair a range.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct RepairStatus {
    pub state: RepairState,
    /// The offsets that no source has returned.
    pub missing: Vec<Range<Offset>>,
    pub waiting_for: Vec<NodeId>,
    pub cause: Option<String>,
    pub is_compacted: bool,
    /// Whether an operator waits for another attempt.
    pub is_requested: bool,
}

/// The state of a damaged range.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum RepairState {
    /// The first attempt has not ended.
    #[default]
    Repairing,
    Waiting,
    /// Every source has responded, and none has the offsets.
    Lost,
}

impl Damage {
    pub(crate) fn new(flaw: Flaw, bytes: Range<u64>, offsets: Range<Offset>) -> Self {
        Self {
            flaw,
            bytes,
            offsets,
            since: Millis::NONE,
            repair: RepairStatus::default(),
            proof: Proof::None,
        }
    }

    pub fn kind(&self) -> DamageKind {
        match self.flaw {
            Flaw::Unreadable => DamageKind::Unreadable,
            Flaw::MissingFile | Flaw::Gap => DamageKind::Gap,
            _ => DamageKind::Batch,
        }
    }

    /// Returns whether an attempt at a repair should start at once.
    pub fn is_due(&self) -> bool {
        self.repair.state == RepairState::Repairing || self.repair.is_requested
    }
}

impl Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = (self.offsets.start, self.offsets.end + -1);
        write!(f, "{} at position {} (offsets {first} to {last})", self.flaw, self.bytes.start)
    }
}

impl DamageKind {
    pub const ALL: [Self; 5] = [Self::Batch, Self::Unreadable, Self::Gap, Self::Index, Self::Checkpoint];

    pub fn name(self) -> &'static str {
        ["batch", "unreadable", "gap", "index", "checkpoint"][self as usize]
    }
}

impl RepairState {
    pub const ALL: [Self; 3] = [Self::Repairing, Self::Waiting, Self::Lost];

    pub fn name(self) -> &'static str {
        ["repairing", "waiting", "lost"][self as usize]
    }
}

/// The owner of a process's logs, which repairs their damaged ranges.
pub trait DamageWatcher: Send + Sync + Debug {
    /// Returns the wall-clock time.
    fn now(&self) -> Millis;

    /// Reports that a range [is due](Damage::is_due). It must not block, and must not call a log.
    fn wake(&self);
}

/// The findings in all logs of a process.
#[derive(Default, Debug)]
pub struct Findings {
    counts: [AtomicU64; DamageKind::ALL.len()],
    rebuilds: AtomicU64,
    watcher: OnceLock<Box<dyn DamageWatcher>>,
}

impl Findings {
    /// Sets the watcher, unless there is one.
    pub fn watch(&self, watcher: impl DamageWatcher + 'static) {
        let _ = self.watcher.set(Box::new(watcher));
    }

    pub fn count(&self, kind: DamageKind) -> u64 {
        self.counts[kind as usize].load(Ordering::Acquire)
    }

    /// Returns whether no damage has been found since the process started.
    pub fn is_empty(&self) -> bool {
        DamageKind::ALL.iter().all(|kind| self.count(*kind) == 0)
    }

    /// Returns the number of damaged indexes and checkpoints that have been rebuilt.
    pub fn rebuilds(&self) -> u64 {
        self.rebuilds.load(Ordering::Relaxed)
    }

    /// Logs and counts a finding.
    pub fn add(&self, kind: DamageKind, path: &Path, what: impl Display) {
        tracing::warn!(path = %path.display(), kind = kind.name(), "found damage: {what}");
        self.counts[kind as usize].fetch_add(1, Ordering::Release);
    }

    /// As [`Self::add`], for a file that the caller rebuilds.
    pub(crate) fn add_rebuilt(&self, kind: DamageKind, path: &Path, what: impl Display) {
        self.add(kind, path, what);
        self.count_rebuild();
    }

    pub(crate) fn count_rebuild(&self) {
        self.rebuilds.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn now(&self) -> Millis {
        self.watcher.get().map_or(Millis::NONE, |watcher| watcher.now())
    }

    pub(crate) fn wake(&self) {
        self.watcher.get().iter().for_each(|watcher| watcher.wake());
    }
}
