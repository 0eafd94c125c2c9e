//! The log of a stopped node, read and copied without changing any of its files.
//!
//! It is interpreted as a start would: a torn write is left out, and so is a log that the newest snapshot replaces.

use std::path::Path;

use ottla_commit_log::disk::read_file;
use ottla_commit_log::names::{self, offset_file};
use ottla_commit_log::{Disk, IoContext, OpenMode, StorageError};
use ottla_model::{LeaderEpoch, NodeId, Offset};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_raft::{LogPosition, VoterHistory, VoterSet};
use ottla_record::Batch;

use super::batches::BatchDataError;
use super::committed::FollowerBatch;
use super::driver::{QuorumError, observe_snapshot};
use super::log_check::{self, LogFiles};
use super::snapshot::{self, SnapshotId};
use super::state_file;

/// Bytes copied at a time.
const COPY_BYTES: u64 = 1 << 20;

/// The valid part of a metadata log and its snapshots. The caller must keep the node from starting.
pub struct StoredLog<'a> {
    /// The end of the valid records, in the log or else in the newest snapshot.
    pub end: LogPosition,
    /// The epoch in `quorum-state`, or 0 if that file is missing or invalid.
    pub election_epoch: LeaderEpoch,
    /// The damage after `end`, unless a torn write explains it. Committed records may follow it.
    pub damage: Option<StorageError>,
    files: LogFiles<'a>,
    /// The valid length of each segment that is in use, from the first on.
    lengths: Vec<u64>,
    /// The snapshots that are in use, oldest first, without the one that formatting wrote.
    snapshots: Vec<SnapshotId>,
    has_bootstrap: bool,
}

/// The records of a [`StoredLog`], committed or not.
#[derive(Debug, Default)]
pub struct StoredRecords {
    /// The records of the newest snapshot.
    pub snapshot: Vec<MetadataRecord>,
    /// The records after that snapshot.
    pub log: Vec<MetadataRecord>,
    pub voters: VoterHistory,
}

impl<'a> StoredLog<'a> {
    /// Checks every batch in `directory`, the `__cluster_metadata-0` of the node `node_id`. It need not exist.
    pub fn scan(disk: &'a dyn Disk, directory: &'a Path, node_id: NodeId) -> Result<Self, QuorumError> {
        let files = LogFiles::list(disk, directory)?;
        let (valid, flaw) = files.scan()?;
        let mut damage = None;
        if let Some(flaw) = flaw
            && let Some(evidence) = log_check::why_not_torn(&files, valid, &flaw, node_id)?
        {
            let place = log_check::describe(valid, &flaw);
            let reason = format!("{place}. This is not an incomplete write, because {evidence}");
            damage = Some(StorageError::Corrupt { path: files.segment_path(valid.segment), reason });
        }
        let mut lengths = Vec::new();
        for segment in 0..files.segments.len().min(valid.segment + 1) {
            lengths.push(if segment == valid.segment { valid.position } else { files.open(segment)?.len });
        }

        let mut snapshots = match disk.list(directory) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            _ => snapshot::list(disk, directory)?,
        };
        let has_bootstrap = snapshots.contains(&SnapshotId::BOOTSTRAP);
        snapshots.retain(|id| *id != SnapshotId::BOOTSTRAP);
        let start = files.segments.first().copied().unwrap_or(Offset::ZERO);
        let mut end = LogPosition { epoch: valid.epoch, offset: valid.offset };
        if let Some(newest) = snapshots.last().copied().filter(|id| id.replaces_log(start, end)) {
            end = LogPosition { epoch: newest.epoch, offset: newest.end };
            (lengths, snapshots) = (Vec::new(), vec![newest]);
        }

        let state = read_file(disk, &directory.join(state_file::FILE)).unwrap_or_default();
        let election_epoch = state_file::parse(&String::from_utf8_lossy(&state)).map_or(0, |it| it.epoch.0);
        let election_epoch = LeaderEpoch(election_epoch);
        Ok(Self { end, election_epoch, damage, files, lengths, snapshots, has_bootstrap })
    }

    /// Decodes the newest snapshot and the records after it. `configured` is `controller.quorum.voters`.
    pub fn read(&self, configured: VoterSet) -> Result<StoredRecords, QuorumError> {
        let LogFiles { disk, directory, segments, .. } = &self.files;
        let mut records = StoredRecords { voters: VoterHistory::new(configured), ..StoredRecords::default() };
        let newest = self.snapshots.last().copied();
        if let Some(id) = newest.or(self.has_bootstrap.then_some(SnapshotId::BOOTSTRAP)) {
            let content = snapshot::read(*disk, &directory.join(id.file_name()))?;
            observe_snapshot(&mut records.voters, id, &content.quorum);
            records.snapshot = if newest.is_some() { content.records } else { Vec::new() };
        }
        let from = newest.map_or(Offset::ZERO, |id| id.end);
        if !self.lengths.is_empty() && segments[0] > from {
            return Err(QuorumError::SnapshotMissing { start: segments[0] });
        }
        for (segment, &length) in self.lengths.iter().enumerate() {
            let (mut reader, mut position) = (self.files.open(segment)?, 0);
            while position < length {
                let header = reader.batch_at(position)?.map_err(BatchDataError::from)?;
                if header.last_offset() >= from {
                    let batch = Batch::parse(&reader.bytes(position, header.size_bytes())?);
                    let batch = FollowerBatch::read(batch.map_err(BatchDataError::from)?)?;
                    batch.control.iter().for_each(|(offset, record)| records.voters.observe(*offset, record));
                    records.log.extend(batch.committed.records);
                }
                position += header.size_bytes() as u64;
            }
        }
        Ok(records)
    }

    /// Copies the snapshots and the valid batches into the directory `to`, and syncs the files but not `to`. A start
    /// rebuilds the indexes and the other files.
    pub fn copy(&self, to: &Path) -> Result<(), StorageError> {
        let LogFiles { disk, directory, segments, .. } = &self.files;
        let segments = segments.iter().zip(&self.lengths).filter(|(_, length)| **length > 0);
        let segments = segments.map(|(base, length)| (offset_file(*base, names::LOG), *length));
        let snapshots = self.snapshots.iter().map(|id| (id.file_name(), u64::MAX));
        let mut files = snapshots.chain(segments);
        files.try_for_each(|(name, length)| copy_file(*disk, &directory.join(&name), &to.join(&name), length))
    }
}

/// Copies at most `bytes_max` bytes of a file, and syncs the copy.
fn copy_file(disk: &dyn Disk, from: &Path, to: &Path, bytes_max: u64) -> Result<(), StorageError> {
    let source = disk.open(from, OpenMode::Read).during("open", || from.into())?;
    let length = source.len().during("read", || from.into())?.min(bytes_max);
    let target = disk.open(to, OpenMode::CreateEmpty).during("create", || to.into())?;
    for position in (0..length).step_by(COPY_BYTES as usize) {
        let mut bytes = vec![0; (length - position).min(COPY_BYTES) as usize];
        source.read_exact_at(&mut bytes, position).during("read", || from.into())?;
        target.write_all_at(&bytes, position).during("write", || to.into())?;
    }
    target.sync().during("sync", || to.into())
}
