//! Creates, retires and deletes the files of a journal. Commits continue meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_model::Monotonic;
use tracing::{info, warn};

use super::format::{BLOCK_BYTES, Header};
use super::segment_sync::sync_segments;
use super::writer::{JournalFile, UsedFile};
use super::{Journal, mark};
use crate::disk::OpenMode;
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::names;
use crate::segment::remove_if_there;

/// A file is created only if the free space is this many times its size.
const FREE_FILES_MIN: u64 = 4;
/// The free space with which a journal opens again after a full disk.
const FREE_BYTES_AFTER_FULL: u64 = 1 << 30;
/// The small writes within `idle_ms` for which a journal opens again. Fewer would not repay the filling of a file.
const WRITES_TO_REOPEN: u64 = 32;

/// What [`Journal::maintain`] remembers between its calls.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    /// Whether the directory may have files or the mark.
    pub is_on_disk: bool,
    has_been_open: bool,
    /// The number of the next commit.
    commits: Observed,
    /// The first commit of the active file.
    active: Observed,
    /// The count of missed writes at the start of the period in which demand is measured.
    missed: Observed,
}

/// A number, and when it was first seen.
#[derive(Debug, Default)]
struct Observed {
    value: u64,
    since: Monotonic,
}

impl Observed {
    /// Returns for how many milliseconds the number has had this value.
    fn age_ms(&mut self, value: u64, now: Monotonic) -> i64 {
        if self.value != value {
            *self = Self { value, since: now };
        }
        now - self.since
    }
}

impl Journal {
    /// Opens the journal when it is needed, keeps a free file ready, retires full and old files, and closes the journal
    /// when it is idle or the disk is full. Call it about once a second with the monotonic time. It blocks.
    pub fn maintain(&self, now: Monotonic) {
        let mut upkeep = self.upkeep.lock();
        if self.stopped.get().is_some() {
            return;
        }
        match self.run_upkeep(&mut upkeep, now) {
            Ok(()) => {}
            Err(error) if error.is_full() => self.writer.lock().stop_for_lack_of_space(),
            Err(error) if error.is_disk_fault() => self.fail(&error),
            Err(error) => warn!(%error, "cannot maintain the journal; trying again"),
        }
    }

    fn run_upkeep(&self, upkeep: &mut Upkeep, now: Monotonic) -> Result<(), StorageError> {
        let missed = self.stats.missed_writes.load(Ordering::SeqCst);
        if !upkeep.is_on_disk {
            let needed = if upkeep.has_been_open { WRITES_TO_REOPEN } else { 1 };
            let is_wanted = missed - upkeep.missed.value >= needed;
            if is_wanted || now - upkeep.missed.since >= self.config.idle_ms {
                upkeep.missed = Observed { value: missed, since: now };
            }
            return if is_wanted && self.has_space()? { self.open(upkeep, now) } else { Ok(()) };
        }
        upkeep.missed = Observed { value: missed, since: now };
        let mut writer = self.writer.lock();
        if self.reserve.is_full() {
            writer.stop_for_lack_of_space();
        }
        if !writer.is_open || upkeep.commits.age_ms(writer.next_commit, now) >= self.config.idle_ms {
            drop(writer);
            return self.remove(upkeep);
        }
        let first_commit = writer.active.as_ref().map(|active| active.header.first_commit);
        let is_old = first_commit.is_some_and(|it| upkeep.active.age_ms(it, now) >= self.config.file_ms_max);
        let needs_file = writer.needs_file() || is_old && writer.free.is_empty();
        drop(writer);
        if needs_file
            && self.stats.files.load(Ordering::Relaxed) < self.config.files_max
            && self.has_space()?
        {
            self.add_file()?;
        }
        if is_old {
            self.writer.lock().seal();
        }
        self.retire_sealed()
    }

    fn has_space(&self) -> Result<bool, StorageError> {
        let (_, usable) = self.disk.space(&self.dir).during("stat", || self.dir.clone())?;
        let lacked_space = self.writer.lock().lacked_space;
        let needed =
            if lacked_space { FREE_BYTES_AFTER_FULL } else { FREE_FILES_MIN * self.config.file_bytes };
        Ok(usable >= needed && !self.reserve.is_full())
    }

    fn open(&self, upkeep: &mut Upkeep, now: Monotonic) -> Result<(), StorageError> {
        (upkeep.is_on_disk, upkeep.has_been_open) = (true, true);
        self.add_file()?;
        let mut writer = self.writer.lock();
        (writer.is_open, writer.lacked_space) = (true, false);
        upkeep.commits = Observed { value: writer.next_commit, since: now };
        self.has_room.store(true, Ordering::Relaxed);
        drop(writer);
        info!(dir = %self.dir.display(), "opened the journal");
        Ok(())
    }

    /// Creates a free file. Its zeros are written, because the first write to an allocated block changes metadata.
    fn add_file(&self) -> Result<(), StorageError> {
        let path = self.dir.join(names::journal_file(self.stats.files.load(Ordering::Relaxed)));
        let file = self.disk.open(&path, OpenMode::CreateEmpty).during("create", || path.clone())?;
        // Larger writes would create larger pages in the page cache, each of which a commit would dirty as a whole.
        let mut blocks = (0..self.config.file_bytes).step_by(BLOCK_BYTES);
        let filled = blocks.try_for_each(|position| file.write_all_at(&[0; BLOCK_BYTES], position));
        // With a header, a file that is zeroed later cannot pass for an unused one.
        let header = self.writer.lock().free_header().encode();
        let filled = filled.and_then(|()| file.write_all_at(&header, 0));
        // No record depends on this sync, so a lack of space is no fault here.
        let created = filled.and_then(|()| file.sync()).during("create", || path.clone());
        if let Err(error) = created.and_then(|()| self.sync_dir()) {
            return remove_if_there(&*self.disk, &path).and(Err(error));
        }
        if let Err(error) = mark::set(&*self.disk, &self.dir, self.stats.files.load(Ordering::Relaxed) + 1) {
            // After any other error the mark may name the file.
            return if error.is_full() {
                remove_if_there(&*self.disk, &path).and(Err(error))
            } else {
                Err(error)
            };
        }
        self.stats.files.fetch_add(1, Ordering::Relaxed);
        self.add_free(JournalFile { path, file });
        Ok(())
    }

    fn add_free(&self, file: JournalFile) {
        let mut writer = self.writer.lock();
        writer.free.push(file);
        self.has_room.store(writer.is_open, Ordering::Relaxed);
    }

    /// Retires the files that are sealed now, for reuse.
    fn retire_sealed(&self) -> Result<(), StorageError> {
        for used in self.sync_sealed()? {
            used.file.write_header(Header { first_commit: Header::FREE, ..used.header })?;
            self.writer.lock().sealed.pop_front();
            self.add_free(used.file.clone());
        }
        if !self.writer.lock().sealed.is_empty() {
            self.is_maintenance_due.store(true, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Syncs the segments of the sealed files, and returns those files, oldest first.
    fn sync_sealed(&self) -> Result<Vec<Arc<UsedFile>>, StorageError> {
        let sealed: Vec<_> = self.writer.lock().sealed.iter().cloned().collect();
        let mut targets: Vec<_> = sealed.iter().flat_map(|used| used.targets.values()).collect();
        targets.sort_unstable_by_key(|target| target.key());
        targets.dedup_by_key(|target| target.key());
        let segments: Vec<_> = targets.iter().map(|target| &target.file).collect();
        sync_segments(&segments, self.config.sync_threads_max)?;
        self.check().map(|()| sealed)
    }

    /// Retires every file that has entries.
    pub(super) fn retire_all(&self) -> Result<(), StorageError> {
        let _upkeep = self.upkeep.lock();
        self.check()?;
        let mut writer = self.writer.lock();
        writer.seal();
        let is_open = writer.is_open;
        drop(writer);
        if is_open {
            match self.retire_sealed() {
                Err(error) if error.is_full() => self.writer.lock().stop_for_lack_of_space(),
                retired => return retired,
            }
        }
        self.delete_files()
    }

    /// Removes the files and the mark for a clean shutdown. The journal does not open again.
    pub(crate) fn close(&self) -> Result<(), StorageError> {
        let mut upkeep = self.upkeep.lock();
        self.check()?;
        let removed = if upkeep.is_on_disk { self.remove(&mut upkeep) } else { Ok(()) };
        self.stopped.get_or_init(|| None);
        removed
    }

    fn remove(&self, upkeep: &mut Upkeep) -> Result<(), StorageError> {
        self.delete_files()?;
        mark::clear(&*self.disk, &self.dir)?;
        upkeep.is_on_disk = false;
        info!(dir = %self.dir.display(), "closed the journal");
        Ok(())
    }

    /// Retires the files by deleting them, which needs no space. It can be repeated after an error.
    fn delete_files(&self) -> Result<(), StorageError> {
        self.writer.lock().close();
        self.has_room.store(false, Ordering::Relaxed);
        let sealed = self.sync_sealed()?;
        let closing = mark::expect_no_files(&*self.disk, &self.dir);
        let is_closing = closing.is_ok();
        unless_disk_full(closing)?;
        let free = self.writer.lock().free.clone();
        free.iter().try_for_each(|free| remove_if_there(&*self.disk, &free.path))?;
        self.sync_dir()?;
        self.writer.lock().free.clear();
        for used in sealed {
            remove_if_there(&*self.disk, &used.file.path)?;
            self.sync_dir()?;
            self.writer.lock().sealed.pop_front();
        }
        self.stats.files.store(0, Ordering::Relaxed);
        drop(free);
        if is_closing { Ok(()) } else { unless_disk_full(mark::expect_no_files(&*self.disk, &self.dir)) }
    }

    fn sync_dir(&self) -> Result<(), StorageError> {
        self.disk.sync_dir(&self.dir).during("sync", || self.dir.clone())
    }
}
