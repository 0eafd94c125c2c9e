//! The segment files to which replay writes.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

use ottla_model::Offset;
use ottla_record::BatchHeader;

use crate::damage::DamageKind;
use crate::error::{IoContext, StorageError, is_out_of_space};
use crate::file_cache::FileHandle;
use crate::listing::changes::Change;
use crate::names;
use crate::reserve::{Priority, Reserve};

/// The `.log` file of a segment.
pub(super) struct Destination {
    pub file: Arc<FileHandle>,
    /// `None` if the segment is missing.
    pub len: Option<u64>,
    /// The last stored batch that differs from the journal's only in its leader epoch.
    restamped: Option<BatchHeader>,
}

impl Destination {
    pub fn open(file: Arc<FileHandle>) -> Result<Self, StorageError> {
        let len = match file.get().and_then(|file| file.len()) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            len => Some(len.during("open", || file.path())?),
        };
        Ok(Self { file, len, restamped: None })
    }

    /// Durably creates a new segment at `base_offset` for the batches that do not continue this segment. The marker of
    /// the stranded batches is created first.
    pub fn after_gap(&self, base_offset: Offset) -> Result<Self, StorageError> {
        let (own, disk) = (self.file.path(), self.file.disk());
        let dir = own.parent().unwrap_or(&own);
        let what =
            format_args!("the file ends before offset {base_offset}; replaying the journal to a new segment");
        self.file.findings().add(DamageKind::Gap, &own, what);
        Change::Stranded(base_offset).mark(disk, dir)?;
        let file = self.file.cache().handle(dir.join(names::offset_file(base_offset, names::LOG)));
        file.get_or_create().during("create", || file.path())?;
        disk.sync_dir(dir).during("sync", || dir.to_owned())?;
        Self::open(file)
    }

    /// Returns the stored bytes from `position` on, at most `len`.
    fn read(&self, position: u64, len: usize) -> Option<Vec<u8>> {
        let mut stored = vec![0; self.len?.saturating_sub(position).min(len as u64) as usize];
        self.file.get().and_then(|file| file.read_exact_at(&mut stored, position)).ok().map(|()| stored)
    }

    pub fn is_continued_by(&self, bytes: &[u8], position: u64) -> bool {
        let stored = self.read(position, bytes.len());
        stored.is_some_and(|stored| stored.iter().zip(bytes).all(|(old, new)| *old == 0 || old == new))
    }

    /// Fails if the file has a batch of another leader epoch in the place of one in `bytes`. No crash leaves that, so
    /// the file is a copy of another replica's, into which the entry would bring back truncated records.
    ///
    /// A single batch with the same checksum has a damaged epoch instead, which the entry repairs.
    pub fn check_same_log(&mut self, bytes: &[u8], position: u64) -> Result<(), StorageError> {
        // The write repairs what cannot be read, or reports the error.
        let Some(stored) = self.read(position, bytes.len()) else { return Ok(()) };
        let header_at = |bytes: &[u8], at: usize| BatchHeader::parse(bytes.get(at..)?).ok();
        let mut at = 0;
        while let Some(own) = header_at(bytes, at) {
            if let Some(other) = header_at(&stored, at)
                && other.base_offset == own.base_offset
                && other.leader_epoch != own.leader_epoch
                && let Some(first) = self.first_foreign(&own, other)
            {
                let reason = format!(
                    "offset {} has leader epoch {}, and {} in the journal, so the partition's directory was replaced after \
                     a crash; move it out of the log directory, run `ottla journal replay`, and move it back",
                    first, other.leader_epoch, own.leader_epoch
                );
                return Err(StorageError::Foreign { path: self.file.path(), reason });
            }
            at += own.size_bytes();
        }
        Ok(())
    }

    /// Returns the offset from which the file is another replica's, if a stored batch of another epoch proves that.
    fn first_foreign(&mut self, own: &BatchHeader, stored: BatchHeader) -> Option<Offset> {
        let previous = self
            .restamped
            .replace(stored)
            .filter(|it| it.next_offset() == stored.base_offset && it.leader_epoch == stored.leader_epoch);
        previous.or((stored.crc != own.crc).then_some(stored)).map(|first| first.base_offset)
    }

    /// Writes even if the file seems to have the bytes, because the page cache can hold what the disk has lost.
    pub fn write(&mut self, bytes: &[u8], position: u64, reserve: &Reserve) -> Result<(), StorageError> {
        let write = || self.file.get()?.write_all_at(bytes, position);
        let (mut written, mut failures) = (write(), 0);
        while written.as_ref().is_err_and(is_out_of_space)
            && reserve.release_for_write(Priority::Essential, failures)
        {
            (written, failures) = (write(), failures + 1);
        }
        self.len = self.len.max(Some(position + bytes.len() as u64));
        written.during("replay the journal to", || self.file.path())
    }
}

/// Consecutive [stranded](super::stranded) entries, and their new segment.
pub(super) struct StrandedRun {
    pub destination: Destination,
    /// The positions of the entries in their own segment.
    bytes: Range<u64>,
}

impl StrandedRun {
    /// Returns the run that ends at `position`. If the last run ends elsewhere, because a write in between was not
    /// journalled, it starts a new run with the segment that `create` returns.
    pub fn continued_at(
        runs: &mut Vec<Self>,
        position: u64,
        create: impl FnOnce() -> Result<Destination, StorageError>,
    ) -> Result<&mut Self, StorageError> {
        if runs.last().is_none_or(|last| last.bytes.end != position) {
            runs.push(Self { destination: create()?, bytes: position..position });
        }
        Ok(runs.last_mut().expect("a run has just been added"))
    }

    pub fn append(&mut self, bytes: &[u8], reserve: &Reserve) -> Result<(), StorageError> {
        self.destination.write(bytes, self.bytes.end - self.bytes.start, reserve)?;
        self.bytes.end += bytes.len() as u64;
        Ok(())
    }
}
