//! The segments of a log directory that have much unsynced data, and the choice of the next one to sync.
//!
//! One large sync saturates the disk, and stalls appends for as long. Small syncs that never overlap do not. Such a
//! paced sync covers only a segment's data file, and moves no offset, so it needs no access to the log's owner. The
//! next commit or checkpoint syncs the file again, and finds little to write.

mod pace;

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::error::{IoContext, StorageError};
use crate::file_cache::FileHandle;
use crate::view::LogStatus;

pub use pace::{Pace, SyncSample};

/// A segment counts from this fraction of the limit. A smaller sync is not worth its fixed cost.
const STEPS_PER_LIMIT: u64 = 128;
/// A segment with more steps shows that the load is high, or that the syncs are late. The syncs then have no rests.
const RESTING_STEPS_MAX: u64 = 4;
/// A rest takes this many times as long as its sync.
const REST_FACTOR: u32 = 2;
const REST_MAX: Duration = Duration::from_millis(20);

/// Reports the segments of one log directory that have gained another step of unsynced data, or have been rolled.
pub(crate) struct BacklogSender {
    /// A power of two.
    step_bytes: u64,
    send: Box<dyn Fn(BacklogEntry) + Send + Sync>,
}

impl fmt::Debug for BacklogSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BacklogSender").field("step_bytes", &self.step_bytes).finish_non_exhaustive()
    }
}

impl BacklogSender {
    pub fn new(backlog: &Backlog, send: impl Fn(BacklogEntry) + Send + Sync + 'static) -> Self {
        Self { step_bytes: backlog.step_bytes, send: Box::new(send) }
    }

    /// Reports a file to which `written_bytes` have been appended, if its `unsynced_bytes` have completed a step.
    #[inline]
    pub fn note_write(
        &self,
        log: &Arc<LogStatus>,
        file: &Arc<FileHandle>,
        written_bytes: u64,
        unsynced_bytes: u64,
    ) {
        let whole_steps = |bytes: u64| bytes & !(self.step_bytes - 1);
        let completed_bytes =
            whole_steps(unsynced_bytes) - whole_steps(unsynced_bytes.saturating_sub(written_bytes));
        if completed_bytes > 0 {
            self.send(log, file, SegmentState::Active, completed_bytes);
        }
    }

    /// Reports a rolled segment. `full_bytes` is its size, if it is full. One that a quiet log has rolled by time is
    /// left to the next checkpoint.
    pub fn note_roll(&self, log: &Arc<LogStatus>, file: &Arc<FileHandle>, full_bytes: Option<u64>) {
        if full_bytes.unwrap_or_else(|| file.unsynced_bytes()) >= self.step_bytes {
            self.send(log, file, SegmentState::Rolled, 0);
        }
    }

    #[cold]
    fn send(&self, log: &Arc<LogStatus>, file: &Arc<FileHandle>, state: SegmentState, appended_bytes: u64) {
        let (log, file) = (Arc::downgrade(log), Arc::downgrade(file));
        (self.send)(BacklogEntry { log, file, state, appended_bytes });
    }
}

/// A segment's data file. It keeps neither the file nor its log open.
#[derive(Debug)]
pub struct BacklogEntry {
    log: Weak<LogStatus>,
    file: Weak<FileHandle>,
    state: SegmentState,
    appended_bytes: u64,
}

/// In ascending order of urgency.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum SegmentState {
    Active,
    Rolled,
}

/// The segments that count towards a directory's limit of unsynced data.
#[derive(Debug)]
pub struct Backlog {
    limit_bytes: u64,
    step_bytes: u64,
    /// At most one for each file.
    entries: Vec<BacklogEntry>,
}

impl Backlog {
    /// Creates an empty backlog. [`crate::LogDir::report_backlog`] provides its entries.
    pub fn new(limit_bytes: u64) -> Self {
        let step_bytes = (limit_bytes / STEPS_PER_LIMIT).next_power_of_two();
        Self { limit_bytes, step_bytes, entries: Vec::new() }
    }

    pub fn add(&mut self, entry: BacklogEntry) {
        match self.entries.iter_mut().find(|known| known.file.ptr_eq(&entry.file)) {
            Some(known) => *known = entry,
            None => self.entries.push(entry),
        }
    }

    /// Removes and returns the next sync that is due: that of a rolled segment, or else, if the segments exceed the
    /// limit together, that of the one with the most unsynced data.
    pub fn take_due(&mut self) -> Option<PacedSync> {
        let mut syncs = Vec::with_capacity(self.entries.len());
        self.entries.retain(|entry| entry.sync(self.step_bytes).map(|sync| syncs.push(sync)).is_some());
        let is_over_limit = syncs.iter().map(|sync| sync.bytes).sum::<u64>() > self.limit_bytes;
        let first = (0..syncs.len()).max_by_key(|at| (self.entries[*at].state, syncs[*at].bytes))?;
        if !is_over_limit && self.entries[first].state == SegmentState::Active {
            return None;
        }
        let has_rest = syncs.iter().all(|sync| sync.bytes <= RESTING_STEPS_MAX * self.step_bytes);
        self.entries.swap_remove(first);
        Some(PacedSync { has_rest, ..syncs.swap_remove(first) })
    }
}

impl BacklogEntry {
    /// Returns how much has been appended to the segment since its previous entry or sync, in whole steps.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// Returns `None` if the segment no longer counts, because it has been synced or deleted, or its log is offline.
    fn sync(&self, step_bytes: u64) -> Option<PacedSync> {
        let (log, file) = (self.log.upgrade()?, self.file.upgrade()?);
        let bytes = file.unsynced_bytes();
        let bytes_min = if self.state == SegmentState::Rolled { 1 } else { step_bytes };
        (bytes >= bytes_min && !log.is_offline()).then_some(PacedSync { log, file, bytes, has_rest: false })
    }
}

/// The sync of one segment's data.
#[derive(Debug)]
#[must_use]
pub struct PacedSync {
    log: Arc<LogStatus>,
    file: Arc<FileHandle>,
    bytes: u64,
    has_rest: bool,
}

impl PacedSync {
    /// Returns the unsynced bytes when the segment was chosen.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns how long to wait after this sync has taken `time`, or `None` if a segment has much unsynced data.
    ///
    /// Many partitions with an even load all become due together, and their small syncs would saturate the disk like
    /// one large sync. If the rests let the segments grow, the rests end.
    pub fn rest_after(&self, time: Duration) -> Option<Duration> {
        self.has_rest.then(|| REST_MAX.min(REST_FACTOR * time))
    }

    /// Blocks until the data is on stable storage. After an error the log is offline, and every later sync of the file
    /// fails.
    pub fn run(&self) -> Result<(), StorageError> {
        let synced = self.file.sync_if_dirty().during("sync", || self.file.path());
        synced.inspect_err(|error| self.log.go_offline(error))
    }
}
