//! Replay: writes the entries of a journal to their segments after a crash, and removes the journal.
//!
//! It needs no metadata, and can be interrupted at any point. The whole journal is checked before the first write. The
//! usual recovery of each log follows.
//!
//! One damaged commit does not stop it, because a `void` is in two. It leaves a hole in its segments, and
//! a marker from which their recovery learns what they have lost.

mod destination;
pub(crate) mod stranded;

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ottla_model::{Offset, TopicPartition, Uuid};
use ottla_record::BatchHeader;
use tracing::warn;

use self::destination::{Destination, StrandedRun};
use crate::claim;
use crate::damage::DamageKind;
use crate::dir_shared::DirShared;
use crate::disk::{DirEntry, Disk, read_file};
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::journal::format::{self, BLOCK_BYTES, Entry, Header, HeaderError};
use crate::journal::segment_sync::sync_segments;
use crate::journal::{JournalConfig, SegmentKey, mark};
use crate::listing::changes::Change;
use crate::names::{self, METADATA_TOPIC};
use crate::segment::remove_if_there;
use crate::text_file::{is_same_topic, read_topic_id};

/// What replay does with a damaged journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnDamage {
    /// Changes nothing, and returns the error.
    Fail,
    /// The same, also for files with commits but without the mark, since no other program can have removed that.
    FailWithoutMarkToo,
    /// Replays only the entries that continue their segments, and sets the journal aside. It overwrites nothing,
    /// because the damage may hide a `void`.
    Discard,
}

/// The result of a replay. In each case the directory is left without a journal and without the mark.
#[derive(Debug)]
pub enum ReplayOutcome {
    /// The directory did not have the mark.
    NoJournal,
    /// This many entries were written, with this many bytes of batches.
    Replayed { writes: u64, bytes: u64 },
    /// All entries were written but those of this damaged commit, whose file was set aside.
    Salvaged { commit: u64 },
    /// The journal was set aside because of this damage.
    Discarded(StorageError),
}

/// Replays the journal of a locked log directory.
pub(crate) fn replay(shared: &DirShared, on_damage: OnDamage) -> Result<ReplayOutcome, StorageError> {
    let (dir, files, disk) = (&shared.path, &shared.context.files, shared.context.files.disk());
    let listed = disk.list(dir).during("list", || dir.to_owned())?;
    let found = listed.iter().filter(|entry| !entry.is_dir && names::is_journal_file(&entry.name));
    let paths: Vec<_> = found.map(|entry| dir.join(&entry.name)).collect();
    let marked = mark::read(disk, dir)?;
    if paths.is_empty() && marked.is_none() {
        return Ok(ReplayOutcome::NoJournal);
    }
    shared.listing.lock().moved_to.retain(|partition, _| !has_deleted_dir(&listed, partition));
    let sync_dir = || disk.sync_dir(dir).during("sync", || dir.to_owned());
    let delete = |path: &PathBuf| remove_if_there(disk, path).and_then(|()| sync_dir());
    // A killed process may have left changes of names that a power failure would still undo.
    sync_dir()?;
    let is_used =
        |path: &PathBuf| !read_file(disk, path).is_ok_and(|content| Header::decode(&content) == Ok(None));
    let set_aside = |path: &PathBuf| {
        if is_used(path) { shared.keep_journal_file(path).and_then(|()| delete(path)) } else { delete(path) }
    };
    let remedy = format!(
        "`ottla journal replay {} --discard` sets the journal aside, which can lose acknowledged records",
        dir.display()
    );
    let Some((meta, count)) = marked else {
        if let Some(path) =
            paths.iter().find(|path| on_damage == OnDamage::FailWithoutMarkToo && is_used(path))
        {
            return Err(StorageError::corrupt(
                path,
                format!("meta.properties has lost its journal mark: restore that file; {remedy}"),
            ));
        }
        warn!(dir = %dir.display(), "removing journal files unread, because meta.properties has no journal mark");
        return paths.iter().try_for_each(set_aside).map(|()| ReplayOutcome::NoJournal);
    };
    let mut survey = Survey::of(disk, dir, &paths, meta.directory_id, count)?;
    match survey.damage.take() {
        Some(damage) if on_damage == OnDamage::Discard => {
            survey.lost = None;
            survey.apply(shared, Writes::Continuing)?;
            if !paths.iter().any(is_used) {
                shared.note_missing_journal()?;
            }
            // The mark goes first, because some of the files could pass for an intact journal.
            mark::clear(disk, dir)?;
            return paths.iter().try_for_each(set_aside).map(|()| ReplayOutcome::Discarded(damage));
        }
        Some(StorageError::Corrupt { path, reason }) => {
            return Err(StorageError::corrupt(path, format!("{reason}; {remedy}")));
        }
        Some(damage) => return Err(damage),
        None => {}
    }
    if let Some(Lost { path, number, .. }) = &survey.lost {
        files.findings().add(
            DamageKind::Batch,
            path,
            format_args!("commit {number} of the journal is damaged; replaying the others"),
        );
        claim::remove(disk, dir)?;
    }
    let outcome = survey.apply(shared, Writes::All)?;
    unless_disk_full(mark::expect_no_files(disk, dir))?;
    let retire = |path: &PathBuf| {
        if survey.lost.as_ref().is_some_and(|it| it.path == *path) { set_aside(path) } else { delete(path) }
    };
    // The header of a free file may not be durable yet, and its entries are the oldest.
    survey.free.iter().rev().chain(survey.used.iter().map(|used| &used.path)).try_for_each(retire)?;
    mark::clear(disk, dir).map(|()| outcome)
}

/// The entries that a replay writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    All,
    /// Only the entries that leave no hole in the segment file and overwrite no non-zero byte with another value.
    Continuing,
}

/// The readable part of a journal.
#[derive(Default)]
struct Survey {
    free: Vec<PathBuf>,
    /// The journal files that are in use, oldest first.
    used: Vec<SurveyedFile>,
    /// The partition directory name and the topic id for each log number, which identifies a log in journal entries.
    /// Omits the numbers that a `void` entry has cancelled, because their entries must not be replayed.
    logs: BTreeMap<u64, (String, Uuid)>,
    /// For each log number, the number of the last commit with its batches, and the offset after those batches.
    ends: BTreeMap<u64, (u64, Offset)>,
    lost: Option<Lost>,
    /// The first damage that is worse than one lost commit.
    damage: Option<StorageError>,
}

/// A damaged commit.
struct Lost {
    path: PathBuf,
    number: u64,
    /// The segments that it seems to have written, each with the position after that. `None` if it may be any.
    writes: Option<BTreeMap<SegmentKey, u64>>,
}

struct SurveyedFile {
    path: PathBuf,
    header: Header,
    /// The number and the position of each commit that is missing, and lastly of the one after the file's last.
    absent: Vec<(u64, usize)>,
}

impl Survey {
    /// Reads and checks the journal files at `paths`. `count` is the number of files according to the journal mark in
    /// `meta.properties`.
    fn of(
        disk: &dyn Disk,
        dir: &Path,
        paths: &[PathBuf],
        directory_id: Option<Uuid>,
        count: Option<usize>,
    ) -> Result<Self, StorageError> {
        let named = || {
            (0..count.unwrap_or(paths.is_empty().into())).map(|index| dir.join(names::journal_file(index)))
        };
        let (mut survey, mut voids) = (Self::default(), BTreeSet::new());
        survey.damage = named().find(|path| !paths.contains(path)).map(|missing| {
            StorageError::corrupt(
                missing,
                "meta.properties has a journal mark, but this file is missing: restore it, for example if a copy has skipped names that begin with a dot",
            )
        });
        for path in paths {
            let added = read_file(disk, path).during("read", || path.clone()).and_then(|content| {
                // A crash can interrupt only the creation of the last file. The first is complete before the mark.
                let is_zeroed =
                    content.first().is_none_or(|byte| *byte == 0) && named().any(|it| it == *path);
                if is_zeroed && Header::decode(&content).is_ok()
                    || content.is_empty()
                        && count.is_none()
                        && (paths.len() == 1 || Some(path) != paths.last())
                {
                    return Err(StorageError::corrupt(path, "it is empty"));
                }
                survey.add_file(path, &content, directory_id, &mut voids)
            });
            survey.note_damage(added)?;
        }
        survey.used.sort_by_key(|used| (used.header.first_commit, used.absent.last().copied()));
        let found = survey.find_lost(disk, dir);
        survey.note_damage(found)?;
        if survey.damage.is_none() && survey.ends.keys().any(|number| !survey.logs.contains_key(number)) {
            let unnamed = StorageError::corrupt(dir, "an entry of the journal names no partition");
            survey.damage =
                Some(survey.lost.as_ref().map_or(unnamed, |it| missing_commit(&it.path, it.number)));
        }
        survey.logs.retain(|number, _| !voids.contains(number));
        Ok(survey)
    }

    /// Records damage, and returns any other error.
    fn note_damage(&mut self, result: Result<(), StorageError>) -> Result<(), StorageError> {
        match result {
            Err(error) if matches!(error, StorageError::Corrupt { .. }) || error.is_failed_disk() => {
                self.damage.get_or_insert(error);
                Ok(())
            }
            result => result,
        }
    }

    fn add_file(
        &mut self,
        path: &Path,
        content: &[u8],
        directory_id: Option<Uuid>,
        voids: &mut BTreeSet<u64>,
    ) -> Result<(), StorageError> {
        let Some(header) = read_header(path, content, directory_id)? else {
            self.free.push(path.to_owned());
            return Ok(());
        };
        let absent = visit(path, content, header, |commit, entry| {
            match entry {
                Entry::Log { number, topic_id, dir_name } if is_partition(dir_name) => {
                    self.logs.insert(number, (dir_name.to_owned(), topic_id));
                }
                Entry::Bytes { segment: (number, _), bytes, .. } => {
                    let end = self.ends.entry(number).or_default();
                    *end = (commit, end_of(bytes)).max(*end);
                }
                Entry::Void { number } => _ = voids.insert(number),
                _ => return Err(StorageError::corrupt(path, "an entry names no partition")),
            }
            Ok(())
        })?;
        self.used.push(SurveyedFile { path: path.to_owned(), header, absent });
        Ok(())
    }

    /// Finds the commit that is missing before a later one. Fails if there are several, which may hide a `void`.
    fn find_lost(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        for (index, SurveyedFile { path, header, absent }) in self.used.iter().enumerate() {
            let end = absent[absent.len() - 1].0;
            let missing =
                match self.used.get(index + 1).map_or(0, |next| next.header.first_commit.wrapping_sub(end)) {
                    0 => &absent[..absent.len() - 1],
                    1 => absent,
                    _ => return Err(missing_commit(path, end)),
                };
            for &(number, position) in missing {
                let content = read_file(disk, path).during("read", || path.clone())?;
                let entries = content
                    .get(position..)
                    .and_then(|bytes| format::guess_entries(bytes, header.salt, number));
                let mut writes = BTreeMap::new();
                for entry in entries.iter().flatten() {
                    match *entry {
                        Entry::Log { number, topic_id, dir_name }
                            if is_partition(dir_name)
                                && read_topic_id(disk, &dir.join(dir_name))
                                    .is_ok_and(|it| it == Some(topic_id)) =>
                        {
                            _ = self.logs.entry(number).or_insert((dir_name.to_owned(), topic_id))
                        }
                        Entry::Bytes { segment, position, bytes } => {
                            _ = writes.insert(segment, position.saturating_add(bytes.len() as u64))
                        }
                        _ => {}
                    }
                }
                let writes = Some(writes)
                    .filter(|it| entries.is_some() && it.keys().all(|(log, _)| self.logs.contains_key(log)));
                if let Some(first) = self.lost.replace(Lost { path: path.clone(), number, writes }) {
                    return Err(missing_commit(&first.path, first.number));
                }
            }
        }
        Ok(())
    }

    /// Leaves a marker in each log that may lack a write of the damaged commit.
    fn mark_losses(&self, lost: &Lost, shared: &DirShared) -> Result<(), StorageError> {
        let disk = shared.context.files.disk();
        let dirs = self.logs.iter().map(|(log, (dir_name, _))| (log, dir_of(shared, dir_name)));
        for (log, dir) in dirs.filter(|(_, dir)| disk.list(dir).is_ok()) {
            let mut may_lack = lost.writes.is_none();
            for (segment, end) in lost.writes.iter().flatten().filter(|((number, _), _)| number == log) {
                may_lack |= self.find(shared, *segment)?.is_some_and(|it| it.len < Some(*end));
            }
            let later = self.ends.get(log).filter(|(commit, _)| *commit > lost.number).map(|(_, end)| *end);
            if let Some(end) = later.or(may_lack.then_some(Offset::MAX)) {
                Change::Journal(end).mark(disk, &dir)?;
            }
        }
        Ok(())
    }

    /// Writes the entries in order, and syncs their segments.
    fn apply(&self, shared: &DirShared, allowed: Writes) -> Result<ReplayOutcome, StorageError> {
        let files = &shared.context.files;
        let mut segments = BTreeMap::<SegmentKey, Option<Destination>>::new();
        self.visit_bytes(files.disk(), |segment, position, bytes| {
            let destination = match segments.entry(segment) {
                btree_map::Entry::Occupied(known) => known.into_mut(),
                btree_map::Entry::Vacant(new) => new.insert(self.find(shared, segment)?),
            };
            let overwritten = destination.as_mut().filter(|_| allowed == Writes::All);
            overwritten.map_or(Ok(()), |it| it.check_same_log(bytes, position))
        })?;
        self.lost.iter().try_for_each(|lost| self.mark_losses(lost, shared))?;
        let (mut writes, mut written_bytes) = (0, 0);
        // For each segment that has rejected an entry, its new segments, or `None` if the entries are skipped.
        let mut stranded = BTreeMap::<SegmentKey, Option<Vec<StrandedRun>>>::new();
        self.visit_bytes(files.disk(), |segment, position, bytes| {
            let Some(destination) = segments.get_mut(&segment).and_then(Option::as_mut) else {
                return Ok(());
            };
            // A damaged commit leaves a hole, which recovery finds.
            if destination.len.is_some_and(|len| len >= position || self.lost.is_some())
                && (allowed == Writes::All || destination.is_continued_by(bytes, position))
            {
                destination.write(bytes, position, &shared.reserve)?;
            } else {
                let Some(first) = BatchHeader::parse(bytes).ok().filter(|_| allowed == Writes::All) else {
                    return Ok(());
                };
                if let btree_map::Entry::Vacant(new) = stranded.entry(segment) {
                    new.insert(self.is_stranded(shared, segment, &first)?.then(Vec::new));
                }
                let Some(Some(runs)) = stranded.get_mut(&segment) else { return Ok(()) };
                let run =
                    StrandedRun::continued_at(runs, position, || destination.after_gap(first.base_offset))?;
                run.append(bytes, &shared.reserve)?;
            }
            (writes, written_bytes) = (writes + 1, written_bytes + bytes.len() as u64);
            Ok(())
        })?;
        let new = stranded.values().flatten().flatten().map(|run| &run.destination);
        let handles: Vec<_> =
            segments.values().flatten().chain(new).map(|destination| &destination.file).collect();
        sync_segments(&handles, JournalConfig::default().sync_threads_max)?;
        Ok(self.lost.as_ref().map_or(ReplayOutcome::Replayed { writes, bytes: written_bytes }, |lost| {
            ReplayOutcome::Salvaged { commit: lost.number }
        }))
    }

    /// Returns whether the entries from the batch `first` on become a new segment, since their own cannot take them.
    fn is_stranded(
        &self,
        shared: &DirShared,
        (number, base_offset): SegmentKey,
        first: &BatchHeader,
    ) -> Result<bool, StorageError> {
        let (dir_name, topic_id) = &self.logs[&number];
        let (dir, disk) = (dir_of(shared, dir_name), shared.context.files.disk());
        match names::parse_topic_partition(dir_name) {
            Some(partition) if read_topic_id(disk, &dir)? == Some(*topic_id) => {
                stranded::is_stranded(shared, (&partition, &dir), base_offset, first)
            }
            _ => Ok(false),
        }
    }

    /// Passes the segment, the position and the bytes of each `bytes` entry to `each`, in order.
    fn visit_bytes(
        &self,
        disk: &dyn Disk,
        mut each: impl FnMut(SegmentKey, u64, &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        for SurveyedFile { path, header, absent } in &self.used {
            let content = read_file(disk, path).during("read", || path.clone())?;
            let reached = visit(path, &content, *header, |_, entry| match entry {
                Entry::Bytes { segment, position, bytes } => each(segment, position, bytes),
                Entry::Log { .. } | Entry::Void { .. } => Ok(()),
            })?;
            if reached != *absent {
                return Err(missing_commit(path, reached[0].0));
            }
        }
        Ok(())
    }

    /// Returns the file of a segment, unless its log has a `void` or its directory belongs to another topic.
    fn find(
        &self,
        shared: &DirShared,
        (number, base_offset): SegmentKey,
    ) -> Result<Option<Destination>, StorageError> {
        let Some((dir_name, topic_id)) = self.logs.get(&number) else { return Ok(None) };
        let (dir, files) = (dir_of(shared, dir_name), &shared.context.files);
        if read_topic_id(files.disk(), &dir)?
            .is_some_and(|found| !is_same_topic(found, *topic_id) && *topic_id != Uuid::ZERO)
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
        Destination::open(files.handle(dir.join(names::offset_file(base_offset, names::LOG)))).map(Some)
    }
}

/// Returns whether the broker itself has deleted a partition's log in this directory. A log of that partition in
/// another directory is then the copy that a move has made, and its segments differ. The journal alone may not show the
/// deletion, because the crash may have come before its `void` entry.
fn has_deleted_dir(entries: &[DirEntry], partition: &TopicPartition) -> bool {
    entries.iter().any(|entry| {
        names::number_of(&entry.name)
            .is_some_and(|it| entry.name == names::suffixed_dir(partition, it, "-delete"))
    })
}

/// Returns the directory of a partition, which an operator may have moved to another log directory.
fn dir_of(shared: &DirShared, dir_name: &str) -> PathBuf {
    let moved = names::parse_topic_partition(dir_name)
        .and_then(|it| shared.listing.lock().moved_to.get(&it).cloned());
    moved.as_ref().unwrap_or(&shared.path).join(dir_name)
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

/// Passes the entries of a file to `each`, with the numbers of their commits. Returns [`SurveyedFile::absent`].
///
/// A commit is written only after the previous one is synced, so a valid commit after an invalid one proves damage.
fn visit<'a>(
    path: &Path,
    content: &'a [u8],
    header: Header,
    mut each: impl FnMut(u64, Entry<'a>) -> Result<(), StorageError>,
) -> Result<Vec<(u64, usize)>, StorageError> {
    let mut absent = vec![(header.first_commit, BLOCK_BYTES)];
    let (mut position, mut expected) = (BLOCK_BYTES, header.first_commit);
    while let Some(rest) = content.get(position..) {
        let Some((number, mut entries)) = format::decode_commit(rest, header.salt) else {
            position += BLOCK_BYTES;
            continue;
        };
        match number.wrapping_sub(expected) {
            0 => _ = absent.pop(),
            1 => {}
            // A second number is enough to show that several are missing.
            _ if number > expected => absent.push((expected + 1, position)),
            _ => return Err(missing_commit(path, expected)),
        }
        (position, expected) = (position + format::commit_bytes(entries.len()), number.wrapping_add(1));
        absent.push((expected, position));
        while !entries.is_empty() {
            let malformed = || StorageError::corrupt(path, format!("commit {number} has a malformed entry"));
            each(number, Entry::decode(&mut entries).ok_or_else(malformed)?)?;
        }
    }
    Ok(absent)
}

/// Returns the offset after the batches in `bytes`.
fn end_of(mut bytes: &[u8]) -> Offset {
    let mut end = Offset::ZERO;
    while let Ok(header) = BatchHeader::parse(bytes) {
        (end, bytes) = (header.next_offset(), bytes.get(header.size_bytes()..).unwrap_or_default());
    }
    end
}

fn missing_commit(path: &Path, number: u64) -> StorageError {
    StorageError::corrupt(path, format!("commit {number} is invalid or missing, and was not the last"))
}

fn is_partition(dir_name: &str) -> bool {
    let partition = names::parse_topic_partition(dir_name);
    !dir_name.contains('/') && partition.is_some_and(|partition| &*partition.topic != METADATA_TOPIC)
}
