//! Replication of the log and its snapshots: the leader's reads and the follower's writes.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::{DiskFile, FirstBatch, IoContext, OpenMode, ReadLimit};
use ottla_model::{ErrorCode, Millis, Offset};
use ottla_protocol::Records;
use ottla_raft::{
    Content, ControlRecord, Event, Failure, FetchedBatch, FetchedSnapshot, LogPosition, RequestId, Response,
    ResponseBody, SnapshotPiece, SnapshotProgress,
};
use ottla_record::{Batch, Batches};

use super::{Committed, Driver, Installed, QuorumError, prune_snapshots};
use crate::quorum::batches::{self, BatchData, BatchDataError, ControlData};
use crate::quorum::snapshot::{self, SnapshotContent, SnapshotId};
use crate::quorum::wire::Reply;

/// A batch from the leader, decoded as far as needed.
pub(super) struct FollowerBatch {
    batch: Batch,
    pub committed: Committed,
    /// The quorum's records, if it is a control batch.
    pub control: Vec<(Offset, ControlRecord)>,
}

impl FollowerBatch {
    pub fn read(batch: Batch) -> Result<Self, BatchDataError> {
        let mut control = Vec::new();
        let records = match batches::read_batch(&batch)? {
            BatchData::Metadata(records) => records.into_iter().map(|(_, record)| record).collect(),
            BatchData::Control(records) => {
                control.extend(records.into_iter().filter_map(|(offset, data)| match data {
                    ControlData::Quorum(record) => Some((offset, record)),
                    _ => None,
                }));
                Vec::new()
            }
        };
        let header = &batch.header;
        let committed = Committed {
            base: header.base_offset,
            end: header.last_offset() + 1,
            epoch: header.leader_epoch,
            timestamp: header.max_timestamp,
            records,
            size_bytes: batch.bytes.len(),
        };
        Ok(Self { batch, committed, control })
    }

    fn fetched(&self) -> FetchedBatch {
        FetchedBatch {
            base: self.committed.base,
            end: self.committed.end,
            epoch: self.committed.epoch,
            control: self.control.clone(),
        }
    }
}

/// A snapshot being fetched from the leader. It has a temporary name until it is complete.
pub(super) struct Download {
    id: SnapshotId,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    /// Read, once the last piece has arrived.
    content: Option<SnapshotContent>,
}

fn id_of(position: LogPosition) -> SnapshotId {
    SnapshotId { end: position.offset, epoch: position.epoch }
}

impl Driver {
    /// Handles the outcome of a request. An unreadable response is logged and treated as no response, so the request is
    /// retried.
    pub fn answered(
        &mut self,
        now: Millis,
        id: RequestId,
        result: Result<Reply, Failure>,
    ) -> Result<(), QuorumError> {
        let Reply { mut response, records } = match result {
            Ok(reply) => reply,
            Err(failure) => return self.step(now, Event::Answered { id, result: Err(failure) }),
        };
        let mut arrived = Vec::new();
        if response.error.is_ok() {
            let bytes = records.to_bytes().unwrap_or_default();
            match &mut response.body {
                ResponseBody::Fetch(fetched) => {
                    if let Content::Batches(batches) = &mut fetched.content {
                        match read_batches(bytes) {
                            Ok(read) => arrived = read,
                            Err(error) => {
                                tracing::error!(%error, "the leader's metadata batches are corrupt");
                                let result = Err(Failure::Unreachable);
                                return self.step(now, Event::Answered { id, result });
                            }
                        }
                        *batches = arrived.iter().map(FollowerBatch::fetched).collect();
                    }
                }
                // The state machine discards the chunks and fetches from the leader again to learn where to start.
                ResponseBody::FetchSnapshot(piece) if !self.receive_piece(piece, &bytes)? => {
                    response.error = ErrorCode::SnapshotNotFound;
                }
                _ => {}
            }
        }
        self.step_with(now, Event::Answered { id, result: Ok(response) }, arrived)
    }

    /// Writes a chunk of a snapshot. Returns `false` if it does not follow the previous chunk, or completes a corrupt
    /// snapshot.
    fn receive_piece(&mut self, piece: &FetchedSnapshot, bytes: &Bytes) -> Result<bool, QuorumError> {
        let id = id_of(piece.snapshot);
        let Ok(position) = u64::try_from(piece.position) else { return Ok(false) };
        if position == 0 {
            self.give_up_download();
            let path = self.directory.join(id.part_file_name());
            let opened = self.disk.open(&path, OpenMode::CreateEmpty);
            let file = opened.during("create", || path.clone())?;
            self.download = Some(Download { id, path, file, content: None });
        }
        let Some(download) = self.download.as_mut().filter(|download| download.id == id) else {
            return Ok(false);
        };
        let path = &download.path;
        let len = download.file.len().during("read", || path.into())?;
        if position > len {
            return Ok(false);
        }
        let written = download.file.write_all_at(bytes, position);
        written.during("write", || path.into())?;
        if piece.position + bytes.len() as i64 >= piece.size {
            match snapshot::read(&*self.disk, path) {
                Ok(content) => download.content = Some(content),
                Err(error) => {
                    tracing::error!(%error, "the metadata snapshot fetched from the leader is invalid");
                    self.give_up_download();
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Deletes the partial file of a snapshot that is no longer needed.
    fn give_up_download(&mut self) {
        if let Some(Download { path, .. }) = self.download.take() {
            let _ = self.disk.remove_file(&path);
        }
    }

    /// Renames the completely fetched snapshot and restarts the log at its end offset.
    pub(super) fn install(
        &mut self,
        now: Millis,
        piece: SnapshotPiece,
    ) -> Result<Option<Event>, QuorumError> {
        if piece.progress == SnapshotProgress::More {
            return Ok(None);
        }
        let Some(Download { id, path, file, content: Some(content) }) = self.download.take() else {
            unreachable!("the state machine completes a snapshot only after its last chunk")
        };
        file.sync().during("sync", || path.clone())?;
        let named = self.directory.join(id.file_name());
        self.disk.rename(&path, &named).during("rename", || path.clone())?;
        self.disk.sync_dir(&self.directory).during("sync", || self.directory.clone())?;
        self.log.truncate_fully_and_start_at(id.end, now)?;
        prune_snapshots(&*self.disk, &self.log)?;
        self.undelivered.clear();
        tracing::info!(snapshot = id.file_name(), "installed a metadata snapshot from the leader");
        self.installed =
            Some(Installed { id, timestamp: content.last_contained_log_timestamp, records: content.records });
        Ok(Some(Event::SnapshotInstalled { snapshot: piece.snapshot, control: content.quorum }))
    }

    /// Truncates the records that the leader does not have.
    pub(super) fn truncate(&mut self, now: Millis, offset: Offset) -> Result<(), QuorumError> {
        tracing::info!(%offset, end = %self.log.log_end_offset(), "truncating the metadata log to match the leader");
        self.log.truncate_to(offset, now)?;
        while self.undelivered.back().is_some_and(|batch| batch.end > offset) {
            self.undelivered.pop_back();
        }
        Ok(())
    }

    /// Appends the leader's batches as they are.
    pub(super) fn take(
        &mut self,
        now: Millis,
        batches: impl Iterator<Item = FollowerBatch>,
    ) -> Result<(), QuorumError> {
        for FollowerBatch { batch, committed, .. } in batches {
            self.log.stage_verbatim(batch, now)?;
            self.undelivered.push_back(committed);
        }
        self.log.write_staged()?;
        Ok(())
    }

    /// Adds the requested log or snapshot bytes to a response.
    pub(super) fn fill(&self, mut response: Response) -> Result<Reply, QuorumError> {
        let mut records = Records::EMPTY;
        if response.error.is_ok() {
            match &mut response.body {
                ResponseBody::Fetch(fetched) => {
                    if let Content::Read { from, bytes_max } = fetched.content
                        && bytes_max > 0
                    {
                        records = self.read(from, bytes_max as usize)?.into();
                    }
                }
                ResponseBody::FetchSnapshot(piece) => match self.read_piece(piece)? {
                    Ok(bytes) => records = bytes.into(),
                    Err(error) => response.error = error,
                },
                _ => {}
            }
        }
        Ok(Reply { response, records })
    }

    fn read(&self, from: Offset, bytes_max: usize) -> Result<Bytes, QuorumError> {
        let view = self.log.view();
        let plan = view.read(from, view.limit(ReadLimit::LogEnd), bytes_max, FirstBatch::Whole)?;
        Ok(plan.to_bytes().during("read", || self.log.path().into())?)
    }

    fn read_piece(&self, piece: &mut FetchedSnapshot) -> Result<Result<Bytes, ErrorCode>, QuorumError> {
        let path = self.directory.join(id_of(piece.snapshot).file_name());
        let file = match self.disk.open(&path, OpenMode::Read) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Err(ErrorCode::SnapshotNotFound));
            }
            Err(error) => Err(error).during("open", || path.clone())?,
        };
        let len = file.len().during("read", || path.clone())?;
        let position = match u64::try_from(piece.position) {
            Ok(position) if position < len => position,
            _ => return Ok(Err(ErrorCode::PositionOutOfRange)),
        };
        let mut bytes = vec![0; (len - position).min(piece.bytes.into()) as usize];
        file.read_exact_at(&mut bytes, position).during("read", || path.clone())?;
        piece.size = len as i64;
        piece.bytes = bytes.len() as u32;
        Ok(Ok(bytes.into()))
    }
}

/// Reads complete batches and verifies their checksums. A last batch cut short by the byte limit is left for the next
/// fetch.
fn read_batches(bytes: Bytes) -> Result<Vec<FollowerBatch>, BatchDataError> {
    let mut read = Vec::new();
    for batch in Batches::new(bytes) {
        let batch = batch?;
        batch.verify_crc()?;
        read.push(FollowerBatch::read(batch)?);
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_commit_log::{Disk, FileCache, LogConfig, LogContext, LogDir, SimDisk, TailBudget};
    use ottla_model::{LeaderEpoch, NodeId, Uuid};
    use ottla_protocol::records::metadata::{MetadataRecord, NoOpRecord};
    use ottla_raft::{Address, Identity, RaftConfig, ReplicaKey, VoterSet};
    use ottla_record::{BatchBuilder, Compression, StampedBatch};

    use super::*;
    use crate::quorum::snapshot::SnapshotHead;
    use crate::quorum::{DriverOptions, KRAFT_VERSIONS};

    #[test]
    fn corrupt_batch_fails_the_fetch_and_partial_batch_is_left_for_the_next() {
        let batch = |offset| {
            let mut builder = BatchBuilder::new(Compression::NONE);
            let value = MetadataRecord::NoOp(NoOpRecord {}).encode(0).unwrap();
            builder.append(Millis(1), None, Some(&value));
            let batch = Batch::parse(&builder.build()).unwrap();
            StampedBatch::restamp(batch, Offset(offset), LeaderEpoch(1)).to_bytes()
        };
        let two = [&batch(0)[..], &batch(1)].concat();
        assert_eq!(read_batches(two.clone().into()).unwrap().len(), 2);
        assert_eq!(read_batches(two[..two.len() - 1].to_vec().into()).unwrap().len(), 1);
        // Any position after the fields that the checksum does not cover: base offset, length, epoch, magic and
        // checksum.
        for position in batch(0).len() + 21..two.len() {
            let mut wrong = two.clone();
            wrong[position] ^= 1;
            assert!(read_batches(wrong.into()).is_err(), "a wrong byte at {position} was accepted");
        }
    }

    fn open(disk: &SimDisk) -> Driver {
        let files = FileCache::new(Arc::new(disk.clone()), 100);
        let dir = LogDir::open(LogContext { files, tails: TailBudget::new(1 << 20) }, "/data").unwrap();
        let log = dir.open_metadata_log(LogConfig::metadata_log(), Millis(1)).unwrap();
        let key = ReplicaKey::new(NodeId(1), Uuid::from_u128(501));
        let me = Identity { key, endpoints: Vec::new(), kraft_version: KRAFT_VERSIONS };
        let bootstrap = vec![Address { host: "node2".into(), port: 9093 }];
        let config = RaftConfig { bootstrap, ..RaftConfig::new(me) };
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let options = DriverOptions { config, configured_voters: VoterSet::default(), disk, log };
        Driver::open(options, Millis(1)).unwrap().0
    }

    /// No replica can resume from a snapshot that ends below the log start offset, yet a leader would treat it as its
    /// oldest.
    #[test]
    fn fetched_snapshot_replaces_all_older_ones() {
        let disk = SimDisk::new();
        let directory = Path::new("/data/__cluster_metadata-0");
        let [old, new] = [5, 9].map(|end| SnapshotId { end: Offset(end), epoch: LeaderEpoch(1) });
        let write = |id| {
            let head =
                SnapshotHead { id, last_contained_log_timestamp: Millis(1), kraft_version: 1, voters: None };
            snapshot::write(&disk, directory, head, Millis(1), std::iter::empty()).unwrap()
        };
        let list = || snapshot::list(&disk, directory).unwrap();
        let mut driver = open(&disk);
        write(old);
        let path = directory.join(new.part_file_name());
        disk.rename(&write(new), &path).unwrap();
        let (file, content) =
            (disk.open(&path, OpenMode::ReadWrite).unwrap(), snapshot::read(&disk, &path).ok());
        driver.download = Some(Download { id: new, path, file, content });
        let snapshot = LogPosition { offset: new.end, epoch: new.epoch };
        let piece = SnapshotPiece { snapshot, position: 0, progress: SnapshotProgress::Complete };
        driver.install(Millis(2), piece).unwrap();
        assert_eq!(list(), [new]);
        drop(driver);
        // The state after a crash just before the log is restarted.
        write(old);
        open(&disk);
        assert_eq!(list(), [new]);
    }
}
