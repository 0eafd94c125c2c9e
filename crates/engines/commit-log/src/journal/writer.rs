//! The files of a journal in their order of use, and the writing of a commit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_model::{Offset, Uuid};

use super::SegmentKey;
use super::format::{self, BLOCK_BYTES, Header};
use super::outbox::{Receipt, Target};
use crate::disk::DiskFile;
use crate::error::{IoContext, StorageError};

static PADDING: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// The state that a commit changes.
#[derive(Debug)]
pub(super) struct Writer {
    directory_id: Uuid,
    file_bytes: u64,
    new_salt: fn() -> u64,
    /// Whether commits may be written. Once cleared, it is set again only after all files have been deleted.
    pub is_open: bool,
    /// Whether the journal has closed because the disk was full.
    pub lacked_space: bool,
    pub next_commit: u64,
    /// The file that receives the next commit if that fits.
    pub active: Option<UsedFile>,
    /// The earlier files that are not retired yet, oldest first.
    pub sealed: VecDeque<Arc<UsedFile>>,
    pub free: Vec<JournalFile>,
    /// The `bytes` and `void` entries of the commit in progress.
    pub entries: Vec<u8>,
    pub receipts: Vec<Receipt>,
}

/// An open file whose name and blocks are durable.
#[derive(Clone, Debug)]
pub(super) struct JournalFile {
    pub path: PathBuf,
    pub file: Arc<dyn DiskFile>,
}

/// A file between its first commit and its retirement.
#[derive(Debug)]
pub(super) struct UsedFile {
    pub file: JournalFile,
    pub header: Header,
    /// The position of the next commit.
    position: u64,
    /// The segments that have entries in the file.
    pub targets: BTreeMap<SegmentKey, Arc<Target>>,
}

impl Writer {
    pub fn new(directory_id: Uuid, file_bytes: u64, new_salt: fn() -> u64) -> Self {
        Self {
            directory_id,
            file_bytes,
            new_salt,
            is_open: false,
            lacked_space: false,
            next_commit: Header::FREE + 1,
            active: None,
            sealed: VecDeque::new(),
            free: Vec::new(),
            entries: Vec::new(),
            receipts: Vec::new(),
        }
    }

    /// Writes and syncs `entries`. Returns the size of the commit, or `None` if no file has room for it.
    pub fn commit(&mut self) -> Result<Option<u64>, StorageError> {
        if !self.is_open {
            return Ok(None);
        } else if let Some(bytes) = self.append()? {
            return Ok(Some(bytes));
        }
        self.seal();
        let Some(file) = self.free.last().cloned() else { return Ok(None) };
        let Self { directory_id, file_bytes, next_commit: first_commit, .. } = *self;
        let header = Header { directory_id, file_bytes, first_commit, salt: (self.new_salt)() };
        file.write_header(header)?;
        self.free.pop();
        self.active = Some(UsedFile { file, header, position: BLOCK_BYTES as u64, targets: BTreeMap::new() });
        let written = self.append()?;
        if written.is_none() {
            // Replay orders the files by their first commits, so no other file may start with this number.
            self.close();
        }
        Ok(written)
    }

    /// Appends the commit to the active file, if there is one with room.
    fn append(&mut self) -> Result<Option<u64>, StorageError> {
        let Some(active) = &mut self.active else { return Ok(None) };
        let targets = self.receipts.iter().map(|receipt| &receipt.target);
        let new: Vec<_> = targets.filter(|target| !active.targets.contains_key(&target.key())).collect();
        let (mut logs, mut declared) = (Vec::new(), BTreeSet::new());
        for log in new.iter().map(|target| &target.log) {
            if !active.has_log(log.number) && declared.insert(log.number) {
                format::put_log(&mut logs, log.number, log.topic_id, &log.dir_name);
            }
        }
        let bytes = format::commit_bytes(logs.len() + self.entries.len());
        if active.position + bytes as u64 > self.file_bytes {
            return Ok(None);
        }
        // Even a write that fails may reach the disk, so its entries stay live.
        active.targets.extend(new.into_iter().map(|target| (target.key(), target.clone())));
        let start = format::encode_commit_start(active.header.salt, self.next_commit, &logs, &self.entries);
        let padding = &PADDING[..bytes - start.len() - self.entries.len()];
        active
            .file
            .write_and_sync(&[&start[..], &self.entries, padding].map(IoSlice::new), active.position)?;
        active.position += bytes as u64;
        self.next_commit += 1;
        Ok(Some(bytes as u64))
    }

    pub fn free_header(&self) -> Header {
        Header {
            directory_id: self.directory_id,
            file_bytes: self.file_bytes,
            first_commit: Header::FREE,
            salt: 0,
        }
    }

    /// Ends the use of the active file.
    pub fn seal(&mut self) {
        self.sealed.extend(self.active.take().map(Arc::new));
    }

    /// Ends all commits, so that the files can be deleted.
    pub fn close(&mut self) {
        self.is_open = false;
        self.seal();
    }

    pub fn stop_for_lack_of_space(&mut self) {
        self.lacked_space = true;
        self.close();
    }

    /// Returns whether a free file will soon be needed, and there is none.
    pub fn needs_file(&self) -> bool {
        self.free.is_empty()
            && self.active.as_ref().is_none_or(|active| active.position > self.file_bytes / 2)
    }

    pub fn needs_upkeep(&self) -> bool {
        self.needs_file() || !self.sealed.is_empty()
    }
}

impl UsedFile {
    fn has_log(&self, number: u64) -> bool {
        self.targets.range((number, Offset::ZERO)..=(number, Offset::MAX)).next().is_some()
    }
}

impl JournalFile {
    pub fn write_header(&self, header: Header) -> Result<(), StorageError> {
        self.write_and_sync(&[IoSlice::new(&header.encode())], 0)
    }

    fn write_and_sync(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError> {
        self.file.write_all_vectored_at(slices, position).during("write", || self.path.clone())?;
        self.file.sync().during("sync", || self.path.clone())
    }
}
