//! The journal of a log directory, which makes small writes to many logs durable with one sync.
//!
//! A log writes its segment as usual, and copies the bytes to an [`Outbox`]. A *commit* appends the contents of all
//! outboxes to a journal file and syncs it. A file is *retired* when the segments of its entries are synced. An entry
//! is *live* from its outbox until then. After a crash, replay writes the live entries to their segments again.
//! That step is in `log_dir::journal_replay`. `docs/formats/journal.md` describes the files.
//!
//! The journal has no thread. Its owner calls [`Journal::commit`] on one, and [`Journal::maintain`] on another.
//!
//! Invariants:
//! - `meta.properties` has the mark while any file has entries, so that no other program changes the logs.
//! - The bytes of a live entry do not change in its segment unless a `void` for its log is durable.
//! - Files retire oldest first, so a `void` outlives the entries that it cancels.
//! - After a failure nothing is committed or retired.

pub(crate) mod format;
pub(crate) mod mark;
mod outbox;
pub(crate) mod segment_sync;
mod upkeep;
mod writer;

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_model::{Offset, Uuid};
use ottla_record::StampedBatch;
use parking_lot::Mutex;
use tracing::warn;

pub(crate) use self::mark::is_marked;
pub use self::outbox::Outbox;
pub(crate) use self::outbox::{LogIdentity, Receipt, Target};

use self::upkeep::Upkeep;
use self::writer::Writer;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::reserve::Reserve;

/// The largest write that is journalled. Writing a larger one twice costs more than a sync of its segment.
const WRITE_BYTES_MAX: u64 = 8 << 10;

/// The limits of a journal. Only tests and the simulator change them.
#[derive(Clone, Copy, Debug)]
pub struct JournalConfig {
    /// The size of a file, a multiple of 4 KiB.
    pub file_bytes: u64,
    pub files_max: usize,
    /// The bytes of batches that all outboxes hold together.
    pub queued_bytes_max: usize,
    /// The age at which a file is retired although it has room.
    pub file_ms_max: i64,
    /// The time without a commit after which the journal files are deleted, and the journal mark is removed from
    /// `meta.properties`. That mark keeps Apache Kafka from opening the log directory.
    pub idle_ms: i64,
    /// The maximum number of threads that sync log segments before the journal file with their entries is retired.
    pub sync_threads_max: usize,
}

impl Default for JournalConfig {
    fn default() -> Self {
        Self {
            file_bytes: 32 << 20,
            files_max: 8,
            queued_bytes_max: 4 << 20,
            file_ms_max: 30_000,
            idle_ms: 60_000,
            sync_threads_max: 8,
        }
    }
}

/// The counters of a journal since the start of the process, and its use of its limits.
#[derive(Debug, Default)]
pub struct JournalStats {
    pub commits: AtomicU64,
    /// The writes to logs that commits have made durable.
    pub writes: AtomicU64,
    /// The bytes of all commits, with their padding.
    pub bytes: AtomicU64,
    /// The small writes that needed a sync of their segment, because the journal was closed or had no room.
    pub missed_writes: AtomicU64,
    /// The files that exist.
    pub files: AtomicUsize,
    /// The bytes of batches in the outboxes.
    pub queued_bytes: AtomicUsize,
}

/// The journal of one log directory. It creates no file until a log has offered it a write.
#[derive(Debug)]
pub struct Journal {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    reserve: Arc<Reserve>,
    config: JournalConfig,
    stats: JournalStats,
    /// Locked while files are created or retired, and before `writer`.
    upkeep: Mutex<Upkeep>,
    /// Locked during a commit, and before `outboxes`.
    writer: Mutex<Writer>,
    outboxes: Mutex<Vec<Arc<Outbox>>>,
    /// Whether the next commit is expected to find room. It is a hint: that commit decides.
    has_room: AtomicBool,
    is_commit_due: AtomicBool,
    is_maintenance_due: AtomicBool,
    next_log_number: AtomicU64,
    /// Set when the journal stops for good, with the cause if it has failed.
    stopped: OnceLock<Option<String>>,
}

impl Journal {
    pub(crate) fn new(
        (dir, directory_id): (PathBuf, Uuid),
        (disk, reserve): (Arc<dyn Disk>, Arc<Reserve>),
        config: JournalConfig,
        new_salt: fn() -> u64,
    ) -> Self {
        Self {
            dir,
            disk,
            reserve,
            config,
            stats: JournalStats::default(),
            upkeep: Mutex::default(),
            writer: Mutex::new(Writer::new(directory_id, config.file_bytes, new_salt)),
            outboxes: Mutex::default(),
            has_room: AtomicBool::default(),
            is_commit_due: AtomicBool::default(),
            is_maintenance_due: AtomicBool::default(),
            next_log_number: AtomicU64::default(),
            stopped: OnceLock::new(),
        }
    }

    pub fn config(&self) -> &JournalConfig {
        &self.config
    }

    pub fn stats(&self) -> &JournalStats {
        &self.stats
    }

    /// Returns a new outbox. Logs that are written by different threads should not share one.
    pub fn add_outbox(&self) -> Arc<Outbox> {
        let outbox = Arc::<Outbox>::default();
        self.outboxes.lock().push(outbox.clone());
        outbox
    }

    /// Returns whether a write since the last call requires [`Self::commit`]. The caller must then arrange for one.
    pub fn take_commit_due(&self) -> bool {
        self.is_commit_due.swap(false, Ordering::SeqCst)
    }

    /// Returns whether [`Self::maintain`] should run before its next turn. Call it after each commit.
    pub fn take_maintenance_due(&self) -> bool {
        self.is_maintenance_due.swap(false, Ordering::SeqCst)
    }

    /// Empties the outboxes with one write and one sync. [`Outbox::take_completed`] then names the logs that were
    /// waiting, whether the commit has succeeded, has found no room or has [failed](Self::failure).
    pub fn commit(&self) {
        self.commit_with(&[]);
    }

    /// Commits the outboxes, followed by a `void` for each log number in `voids`. Returns whether that is durable.
    fn commit_with(&self, voids: &[u64]) -> bool {
        let mut writer = self.writer.lock();
        let Writer { entries, receipts, .. } = &mut *writer;
        let drain = |outbox: &Arc<Outbox>| {
            let count = outbox.drain(entries, receipts);
            (count > 0).then(|| (outbox.clone(), count))
        };
        let sources: Vec<_> = self.outboxes.lock().iter().filter_map(drain).collect();
        let (writes, bytes) = (receipts.len() as u64, receipts.iter().map(|receipt| receipt.bytes).sum());
        self.stats.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        voids.iter().for_each(|number| format::put_void(entries, *number));
        if entries.is_empty() {
            return true;
        }
        let needed_upkeep = writer.needs_upkeep();
        let written = self.check().and_then(|()| writer.commit()).unwrap_or_else(|error| {
            match error.is_full() {
                true => writer.stop_for_lack_of_space(),
                false => self.fail(&error),
            }
            None
        });
        if let Some(bytes) = written {
            self.stats.commits.fetch_add(1, Ordering::Relaxed);
            self.stats.writes.fetch_add(writes, Ordering::Relaxed);
            self.stats.bytes.fetch_add(bytes, Ordering::Relaxed);
        } else {
            self.has_room.store(false, Ordering::Relaxed);
            self.stats.missed_writes.fetch_add(writes, Ordering::Relaxed);
        }
        if written.is_none() || writer.needs_upkeep() && !needed_upkeep {
            self.is_maintenance_due.store(true, Ordering::SeqCst);
        }
        writer.entries.clear();
        let mut receipts = writer.receipts.drain(..);
        for (outbox, count) in sources {
            outbox.complete(receipts.by_ref().take(count), written.is_some());
        }
        written.is_some()
    }

    /// Returns the identity under which a log's entries are written until its next truncation.
    pub(crate) fn new_identity(&self, dir_name: String, topic_id: Option<Uuid>) -> Arc<LogIdentity> {
        let number = self.next_log_number.fetch_add(1, Ordering::Relaxed);
        Arc::new(LogIdentity::new(number, dir_name, topic_id.unwrap_or(Uuid::ZERO)))
    }

    /// Returns whether a write of this size may be queued. A small one that may not makes a closed journal open.
    pub(crate) fn admits(&self, bytes: u64) -> bool {
        if bytes > WRITE_BYTES_MAX {
            return false;
        }
        let queued = self.stats.queued_bytes.load(Ordering::Relaxed) + bytes as usize;
        let has_room = self.has_room.load(Ordering::Relaxed)
            && queued <= self.config.queued_bytes_max
            && !self.reserve.is_full();
        if !has_room && self.stats.missed_writes.fetch_add(1, Ordering::SeqCst) == 0 {
            self.is_maintenance_due.store(true, Ordering::SeqCst);
            self.is_commit_due.store(true, Ordering::SeqCst);
        }
        has_room
    }

    /// Queues batches that have been written at `position` of the receipt's segment.
    pub(crate) fn queue(&self, outbox: &Outbox, receipt: Receipt, position: u64, batches: &[StampedBatch]) {
        self.stats.queued_bytes.fetch_add(receipt.bytes, Ordering::Relaxed);
        outbox.push(receipt, position, batches);
        self.is_commit_due.store(true, Ordering::SeqCst);
    }

    /// Makes sure that no entry with one of these log numbers is ever replayed. After an error the journal has failed.
    pub(crate) fn void(&self, numbers: &[u64]) -> Result<(), StorageError> {
        // Damage to the last commit looks like a torn write, so a `void` must not be only there.
        if self.commit_with(numbers) && self.commit_with(numbers) {
            return Ok(());
        }
        self.retire_all().inspect_err(|error| self.fail(error))
    }

    /// Stops the journal and leaves its files for the next start. It does not block.
    pub fn fail(&self, reason: &dyn Display) {
        self.stopped.get_or_init(|| Some(reason.to_string()));
        self.has_room.store(false, Ordering::Relaxed);
    }

    /// Returns why the journal has failed, if it has. Its log directory must then go offline.
    pub fn failure(&self) -> Option<&str> {
        self.stopped.get()?.as_deref()
    }

    /// Fails if the journal has stopped.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        let Some(reason) = self.stopped.get() else { return Ok(()) };
        let source = std::io::Error::other(reason.as_deref().unwrap_or("the log directory is closed"));
        Err(StorageError::Io { action: "use the journal of", path: self.dir.clone(), source })
    }

    /// Stops the journal, and waits until no thread changes its files. The directory may then be unlocked.
    pub(crate) fn stop(&self) {
        self.stopped.get_or_init(|| None);
        let (mut upkeep, _writer) = (self.upkeep.lock(), self.writer.lock());
        if std::mem::take(&mut upkeep.is_on_disk) {
            warn!(
                "the journal stays in {dir}; before Apache Kafka or an earlier release uses the directory, run \
                 `ottla journal replay {dir}`",
                dir = self.dir.display()
            );
        }
    }
}

/// A log number and the base offset of one of that log's segments.
pub(crate) type SegmentKey = (u64, Offset);
