//! Replay: writes the entries of a journal to their segments after a crash, and removes the journal.
//!
//! It needs no metadata, creates no file and no hole, and can be interrupted at any point. The whole journal is checked
//! before the first write. The usual recovery of each log follows.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_model::{Offset, Uuid};
use ottla_record::BatchHeader;
use tracing::warn;

use super::format::{self, BLOCK_BYTES, Entry, Header, HeaderError};
use super::segment_sync::sync_segments;
use super::{JournalConfig, SegmentKey, mark};
use crate::disk::{Disk, read_file};
use crate::error::{IoContext, StorageError, is_out_of_space};
use crate::file_cache::{FileCache, FileHandle};
use crate::names::{self, METADATA_TOPIC};
use crate::reserve::{Priority, Reserve};
use crate::segment::remove_if_there;
use crate::text_file::read_topic_id;

/// What replay does with a damaged journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnDamage {
    /// Changes nothing, and returns the error.
    Fail,
    /// Deletes the journal without replaying any of it, because the damage may hide a `void`.
    Discard,
}

/// The result of a replay. In each case the directory is left without a journal and without the mark.
#[derive(Debug)]
pub enum ReplayOutcome {
    /// The directory did not have the mark.
    NoJournal,
    /// This many entries were written, with this many bytes of batches.
    Replayed { writes: u64, bytes: u64 },
    /// The journal was deleted because of this damage.
    Discarded(StorageError),
}

/// Replays the journal of the locked log directory `dir`.
pub(crate) fn replay(
    dir: &Path,
    files: &Arc<FileCache>,
    reserve: &Reserve,
    on_damage: OnDamage,
) -> Result<ReplayOutcome, StorageError> {
    let disk = files.disk();
    let listed = disk.list(dir).during("list", || dir.to_owned())?;
    let found = listed.iter().filter(|entry| !entry.is_dir && names::is_journal_file(&entry.name));
    let paths: Vec<_> = found.map(|entry| dir.join(&entry.name)).collect();
    let marked = mark::read(disk, dir)?;
    if paths.is_empty() && marked.is_none() {
        return Ok(ReplayOutcome::NoJournal);
    }
    let sync_dir = || disk.sync_dir(dir).during("sync", || dir.to_owned());
    let delete = |path: &PathBuf| remove_if_there(disk, path).and_then(|()| sync_dir());
    // A killed process may have left changes of names that a power failure would still undo.
    sync_dir()?;
    let Some(meta) = marked else {
        warn!(dir = %dir.display(), "deleting journal files unread, because meta.properties has no journal mark");
        return paths.iter().try_for_each(delete).map(|()| ReplayOutcome::NoJournal);
    };
    if paths.is_empty() {
        warn!(
            dir = %dir.display(),
            "meta.properties has a journal mark, but the journal's files are missing; if they were deleted or not \
             copied, the logs may lack acknowledged records"
        );
    }
    let is_damage =
        |error: &StorageError| matches!(error, StorageError::Corrupt { .. }) || error.is_failed_disk();
    let survey = match Survey::of(disk, &paths, meta.directory_id) {
        Err(error) if on_damage == OnDamage::Discard && is_damage(&error) => {
            // The mark goes first, because some of the files could pass for an intact journal.
            mark::clear(disk, dir)?;
            return paths.iter().try_for_each(delete).map(|()| ReplayOutcome::Discarded(error));
        }
        Err(StorageError::Corrupt { path, reason }) => {
            let remedy = format!(
                "`ottla journal replay {} --discard` deletes the journal, which can lose acknowledged records",
                dir.display()
            );
            return Err(StorageError::corrupt(path, format!("{reason}; {remedy}")));
        }
        survey => survey?,
    };
    let outcome = survey.apply(dir, files, reserve)?;
    // The header of a free file may not be durable yet, and its entries are the oldest.
    survey.free.iter().rev().chain(survey.used.iter().map(|used| &used.path)).try_for_each(delete)?;
    mark::clear(disk, dir).map(|()| outcome)
}

/// An intact journal.
#[derive(Default)]
struct Survey {
    free: Vec<PathBuf>,
    /// Oldest first.
    used: Vec<SurveyedFile>,
    /// The directory name and the topic id of each log number that has no `void`.
    logs: BTreeMap<u64, (String, Uuid)>,
}

struct SurveyedFile {
    path: PathBuf,
    header: Header,
    /// The number after that of the last commit.
    end: u64,
}

impl Survey {
    fn of(disk: &dyn Disk, paths: &[PathBuf], directory_id: Option<Uuid>) -> Result<Self, StorageError> {
        let (mut survey, mut voids) = (Self::default(), BTreeSet::new());
        for path in paths {
            let content = read_file(disk, path).during("read", || path.clone())?;
            // A crash can interrupt only the creation of the last file. The first is complete before the mark is set.
            if content.is_empty() && (paths.len() == 1 || Some(path) != paths.last()) {
                return Err(StorageError::corrupt(path, "it is empty"));
            }
            let Some(header) = read_header(path, &content, directory_id)? else {
                survey.free.push(path.clone());
                continue;
            };
            let end = visit(path, &content, header, |entry| {
                match entry {
                    Entry::Log { number, topic_id, dir_name } if is_partition(dir_name) => {
                        survey.logs.insert(number, (dir_name.to_owned(), topic_id));
                    }
                    Entry::Bytes { segment: (number, _), .. } if survey.logs.contains_key(&number) => {}
                    Entry::Void { number } => _ = voids.insert(number),
                    _ => return Err(StorageError::corrupt(path, "an entry names no partition")),
                }
                Ok(())
            })?;
            survey.used.push(SurveyedFile { path: path.clone(), header, end });
        }
        survey.used.sort_by_key(|used| (used.header.first_commit, used.end));
        if let Some(pair) = survey.used.windows(2).find(|pair| pair[0].end != pair[1].header.first_commit) {
            return Err(missing_commit(&pair[0].path, pair[0].end));
        }
        survey.logs.retain(|number, _| !voids.contains(number));
        Ok(survey)
    }

    /// Writes the entries in order, and syncs their segments.
    fn apply(
        &self,
        dir: &Path,
        files: &Arc<FileCache>,
        reserve: &Reserve,
    ) -> Result<ReplayOutcome, StorageError> {
        let mut segments = BTreeMap::<SegmentKey, Option<Destination>>::new();
        self.visit_bytes(files.disk(), |segment, position, bytes| {
            let destination = match segments.entry(segment) {
                btree_map::Entry::Occupied(known) => known.into_mut(),
                btree_map::Entry::Vacant(new) => new.insert(self.find(dir, files, segment)?),
            };
            destination.as_mut().map_or(Ok(()), |it| it.check_same_log(bytes, position))
        })?;
        let (mut writes, mut written_bytes) = (0, 0);
        self.visit_bytes(files.disk(), |segment, position, bytes| {
            let destination = segments.get_mut(&segment).and_then(Option::as_mut);
            // An entry past the end follows a write that was never synced, so it was not acknowledged.
            if let Some(destination) = destination.filter(|it| it.len >= Some(position)) {
                destination.write(bytes, position, reserve)?;
                (writes, written_bytes) = (writes + 1, written_bytes + bytes.len() as u64);
            }
            Ok(())
        })?;
        let handles: Vec<_> = segments.values().flatten().map(|destination| &destination.file).collect();
        sync_segments(&handles, JournalConfig::default().sync_threads_max)?;
        Ok(ReplayOutcome::Replayed { writes, bytes: written_bytes })
    }

    /// Passes the segment, the position and the bytes of each `bytes` entry to `each`, in order.
    fn visit_bytes(
        &self,
        disk: &dyn Disk,
        mut each: impl FnMut(SegmentKey, u64, &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        for SurveyedFile { path, header, end } in &self.used {
            let content = read_file(disk, path).during("read", || path.clone())?;
            let reached = visit(path, &content, *header, |entry| match entry {
                Entry::Bytes { segment, position, bytes } => each(segment, position, bytes),
                Entry::Log { .. } | Entry::Void { .. } => Ok(()),
            })?;
            if reached != *end {
                return Err(missing_commit(path, reached));
            }
        }
        Ok(())
    }

    /// Returns the file of a segment, unless its log has a `void` or its directory belongs to another topic.
    fn find(
        &self,
        dir: &Path,
        files: &Arc<FileCache>,
        (number, base_offset): SegmentKey,
    ) -> Result<Option<Destination>, StorageError> {
        let Some((dir_name, topic_id)) = self.logs.get(&number) else { return Ok(None) };
        let dir = dir.join(dir_name);
        if read_topic_id(files.disk(), &dir)?
            .is_some_and(|found| found != *topic_id && *topic_id != Uuid::ZERO)
        {
            return Ok(None);
        }
        if files.disk().list(&dir).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            warn!(
                dir = %dir.display(),
                "skipping the journal's records of a missing partition directory; if it was moved after a crash, it \
                 may lack acknowledged records"
            );
        }
        let file = files.handle(dir.join(names::offset_file(base_offset, names::LOG)));
        let len = match file.get().and_then(|file| file.len()) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            len => Some(len.during("open", || file.path())?),
        };
        Ok(Some(Destination { file, len, restamped: None }))
    }
}

/// The `.log` file of a segment.
struct Destination {
    file: Arc<FileHandle>,
    /// `None` if the segment has been deleted.
    len: Option<u64>,
    /// The last stored batch that differs from the journal's only in its leader epoch.
    restamped: Option<BatchHeader>,
}

impl Destination {
    /// Fails if the file has a batch of another leader epoch in the place of one in `bytes`. No crash leaves that, so
    /// the file is a copy of another replica's, into which the entry would bring back truncated records.
    ///
    /// A single batch with the same checksum has a damaged epoch instead, which the entry repairs.
    fn check_same_log(&mut self, bytes: &[u8], position: u64) -> Result<(), StorageError> {
        let stored_len = self.len.unwrap_or(0).saturating_sub(position).min(bytes.len() as u64);
        let mut stored = vec![0; stored_len as usize];
        // The write repairs what cannot be read, or reports the error.
        if self.file.get().and_then(|file| file.read_exact_at(&mut stored, position)).is_err() {
            return Ok(());
        }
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
    fn write(&mut self, bytes: &[u8], position: u64, reserve: &Reserve) -> Result<(), StorageError> {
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

fn read_header(
    path: &Path,
    content: &[u8],
    directory_id: Option<Uuid>,
) -> Result<Option<Header>, StorageError> {
    let reason = match Header::decode(content) {
        Err(HeaderError::UnknownVersion(version)) => {
            let reason = format!(
                "the journal has the unknown version {version}: replay it with the release that wrote it"
            );
            return Err(StorageError::Foreign { path: path.to_owned(), reason });
        }
        Err(HeaderError::Damaged) => "its header is invalid".to_owned(),
        Ok(Some(header)) if Some(header.directory_id) != directory_id => {
            format!("it belongs to the directory with the id {}", header.directory_id)
        }
        Ok(Some(header)) if header.file_bytes != content.len() as u64 => {
            format!("it has {} bytes instead of {}", content.len(), header.file_bytes)
        }
        Ok(header) => return Ok(header),
    };
    Err(StorageError::corrupt(path, reason))
}

/// Passes the entries of a file to `each`, and returns the number after that of its last commit.
///
/// A commit is written only after the previous one is synced, so a valid commit after an invalid one proves damage.
fn visit<'a>(
    path: &Path,
    content: &'a [u8],
    header: Header,
    mut each: impl FnMut(Entry<'a>) -> Result<(), StorageError>,
) -> Result<u64, StorageError> {
    let (mut position, mut expected) = (BLOCK_BYTES, header.first_commit);
    while let Some(rest) = content.get(position..) {
        let Some((number, mut entries)) = format::decode_commit(rest, header.salt) else {
            position += BLOCK_BYTES;
            continue;
        };
        if number != expected {
            return Err(missing_commit(path, expected));
        }
        (position, expected) = (position + format::commit_bytes(entries.len()), expected.wrapping_add(1));
        while !entries.is_empty() {
            let malformed = || StorageError::corrupt(path, format!("commit {number} has a malformed entry"));
            each(Entry::decode(&mut entries).ok_or_else(malformed)?)?;
        }
    }
    Ok(expected)
}

fn missing_commit(path: &Path, number: u64) -> StorageError {
    StorageError::corrupt(path, format!("commit {number} is invalid or missing, and was not the last"))
}

fn is_partition(dir_name: &str) -> bool {
    let partition = names::parse_topic_partition(dir_name);
    !dir_name.contains('/') && partition.is_some_and(|partition| &*partition.topic != METADATA_TOPIC)
}
