//! Replication of the log and its snapshots: the leader's reads and the follower's writes.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::{DamageKind, DiskFile, IoContext, OpenMode, SyncKind};
use ottla_model::{ErrorCode, Now, Offset};
use ottla_protocol::Records;
use ottla_raft::{
    Content, Event, Failure, FetchedSnapshot, LogPosition, RequestId, Response, ResponseBody, SnapshotPiece,
    SnapshotProgress, VoterHistory,
};

use super::{Driver, Installed, QuorumError, prune_snapshots, read_log};
use crate::committed::{FollowerBatch, read_batches};
use crate::lineage::{OtherLineage, follows_recovery};
use crate::log_check;
use crate::record::LogRecord;
use crate::reply::Reply;
use crate::snapshot::{self, SnapshotContent, SnapshotId};

/// A snapshot being fetched from the leader. It has a temporary name until it is complete.
pub(super) struct Download<S> {
    id: SnapshotId,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    /// Read, once the last piece has arrived.
    content: Option<SnapshotContent<S>>,
}

fn id_of(position: LogPosition) -> SnapshotId {
    SnapshotId { end: position.offset, epoch: position.epoch }
}

impl<R: LogRecord> Driver<R> {
    /// Handles the outcome of a request. An unreadable response is logged and treated as no response, so the request is
    /// retried.
    pub fn answered(
        &mut self,
        now: Now,
        id: RequestId,
        result: Result<Reply, Failure>,
    ) -> Result<(), QuorumError> {
        let outcome = self.take_response(now, id, result);
        // A supervisor restarts the node at once, and it must then still know what was committed.
        if matches!(outcome, Err(QuorumError::Lineage(_)))
            && let Err(error) = self.sync(SyncKind::Commit).and_then(|()| self.log.list_end())
        {
            tracing::error!(%error, "cannot store the committed offset; do not restart this node before the recovery");
        }
        outcome
    }

    fn take_response(
        &mut self,
        now: Now,
        id: RequestId,
        mut result: Result<Reply, Failure>,
    ) -> Result<(), QuorumError> {
        self.lineage.compare(id, self.raft.epoch(), result.as_mut().ok(), &self.log)?;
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
                                tracing::error!(%error, "the batches from the quorum's leader are corrupt");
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
            match snapshot::read_of::<R>(&*self.disk, path) {
                Ok(content) => download.content = Some(content),
                Err(error) => {
                    tracing::error!(%error, "the snapshot fetched from the quorum's leader is invalid");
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
    pub(super) fn install(&mut self, now: Now, piece: SnapshotPiece) -> Result<Option<Event>, QuorumError> {
        if piece.progress == SnapshotProgress::More {
            return Ok(None);
        }
        let Some(Download { id, path, file, content: Some(content) }) = self.download.take() else {
            unreachable!("the state machine completes a snapshot only after its last chunk")
        };
        // After a quorum recovery, a snapshot does not show which of this log's records the recovery has given up. That
        // stays unknown until the log has been compared with the leader's.
        let is_unknown =
            follows_recovery(id.epoch, &self.log) && !self.lineage.is_confirmed(self.raft.epoch());
        let keeps_log = R::CHECKS_LINEAGE && (is_unknown || id.end < self.lineage.committed);
        self.check_snapshot(id, &content.records)?;
        file.sync().during("sync", || path.clone())?;
        let named = self.directory.join(id.file_name());
        self.disk.rename(&path, &named).during("rename", || path.clone())?;
        self.disk.sync_dir(&self.directory).during("sync", || self.directory.clone())?;
        log_check::prepare_truncation(&*self.disk, &self.directory, id.end)?;
        if keeps_log {
            self.log.set_aside_from(Offset::ZERO, now.wall)?;
        }
        self.log.truncate_fully_and_start_at(id.end, now.wall)?;
        let others = prune_snapshots(&*self.disk, &self.log)?.into_iter().map(id_of);
        // A longer seed would be the newest snapshot at the next start.
        for seed in others.filter(|other| other.is_seed() && *other != id) {
            snapshot::remove(&*self.disk, &self.directory, seed)?;
            self.disk.sync_dir(&self.directory).during("sync", || self.directory.clone())?;
        }
        self.undelivered.clear();
        tracing::info!(snapshot = id.file_name(), "installed a snapshot from the quorum's leader");
        self.installed =
            Some(Installed { id, timestamp: content.last_contained_log_timestamp, records: content.records });
        Ok(Some(Event::SnapshotInstalled { snapshot: piece.snapshot, control: content.quorum }))
    }

    /// Fails unless a fetched snapshot may replace the log.
    fn check_snapshot(&mut self, id: SnapshotId, new: &R::Snapshot) -> Result<(), QuorumError> {
        if R::CHECKS_LINEAGE && !self.lineage.is_confirmed(self.raft.epoch()) {
            let newest = snapshot::list(&*self.disk, &self.directory)?.pop();
            let old = newest.and_then(|it| {
                snapshot::read_of::<R>(&*self.disk, &self.directory.join(it.file_name())).ok()
            });
            let later = read_log::<R>(
                &*self.disk,
                &self.log,
                newest.map_or(Offset::ZERO, |it| it.end),
                &mut VoterHistory::default(),
            );
            let later: Vec<R> = later.into_iter().flatten().flat_map(|batch| batch.records).collect();
            if R::is_unrelated(new, &old.map(|it| it.records).unwrap_or_default(), &later) {
                return Err(OtherLineage(self.log.log_start_offset()).into());
            }
        }
        self.give_up_from(id.end)
    }

    fn give_up_from(&mut self, offset: Offset) -> Result<(), QuorumError> {
        self.lineage.check_removal(offset, self.raft.epoch(), &self.log)?;
        self.lineage.committed = self.lineage.committed.min(offset);
        Ok(())
    }

    /// Truncates the records that the leader does not have.
    pub(super) fn truncate(&mut self, now: Now, offset: Offset) -> Result<(), QuorumError> {
        self.give_up_from(offset)?;
        tracing::info!(%offset, end = %self.log.log_end_offset(), "truncating the quorum's log to match the leader");
        log_check::prepare_truncation(&*self.disk, &self.directory, offset)?;
        // A recovery may give up committed records, also some that this replica does not know to be committed.
        if R::CHECKS_LINEAGE && follows_recovery(self.raft.epoch(), &self.log) {
            self.log.set_aside_from(offset, now.wall)?;
        }
        self.log.truncate_to(offset, now.wall)?;
        // Otherwise a power loss could mix old batches with new ones, which would look like corruption.
        self.sync(SyncKind::Commit)?;
        while self.undelivered.back().is_some_and(|batch| batch.end > offset) {
            self.undelivered.pop_back();
        }
        Ok(())
    }

    /// Appends the leader's batches as they are.
    pub(super) fn take(
        &mut self,
        now: Now,
        batches: impl Iterator<Item = FollowerBatch<R>>,
    ) -> Result<(), QuorumError> {
        for FollowerBatch { batch, committed, .. } in batches {
            self.log.stage_verbatim(batch, now.wall)?;
            self.undelivered.push_back(committed);
        }
        self.log.write_staged()?;
        Ok(())
    }

    /// Adds the requested log or snapshot bytes to a response.
    pub(super) fn fill(&mut self, mut response: Response) -> Result<Reply, QuorumError> {
        let mut records = Records::EMPTY;
        if response.error.is_ok() {
            match &mut response.body {
                ResponseBody::Fetch(fetched) => {
                    if let Content::Read { from, bytes_max } = fetched.content
                        && bytes_max > 0
                    {
                        match log_check::read(&self.log, from, bytes_max as usize)? {
                            Some(bytes) => records = bytes.into(),
                            None => response.error = self.report_damage(from)?,
                        }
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

    /// Handles damage that a fetch from `from` ran into. One voter of several stops, so that another one takes over.
    /// The only voter keeps running, because its image is intact and it could not start again; the fetch fails.
    fn report_damage(&mut self, from: Offset) -> Result<ErrorCode, QuorumError> {
        let damage = || log_check::locate_damage(&*self.disk, &self.directory, from);
        if self.raft.voters().len() > 1 {
            return Err(damage().into());
        }
        if !self.is_damage_reported {
            tracing::error!(
                error = %damage(),
                "cannot serve the quorum's log; this node will not start again until the file is repaired"
            );
            self.is_damage_reported = true;
        }
        Ok(ErrorCode::CorruptMessage)
    }

    fn read_piece(&mut self, piece: &mut FetchedSnapshot) -> Result<Result<Bytes, ErrorCode>, QuorumError> {
        let id = id_of(piece.snapshot);
        let path = self.directory.join(id.file_name());
        let file = match self.disk.open(&path, OpenMode::Read) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Err(ErrorCode::SnapshotNotFound));
            }
            Err(error) => Err(error).during("open", || path.clone())?,
        };
        if piece.position == 0
            && self.damaged_snapshot != Some(id)
            && let Err(error) = snapshot::verify(Arc::clone(&file), &path)
        {
            self.log.findings().add(
                DamageKind::Checkpoint,
                &path,
                format_args!("{error}; writing a new snapshot"),
            );
            self.damaged_snapshot = Some(id);
        }
        if self.damaged_snapshot == Some(id) {
            return Ok(Err(ErrorCode::SnapshotNotFound));
        }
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

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_commit_log::disk::SimFault;
    use ottla_commit_log::names::DAMAGED;
    use ottla_commit_log::{Disk, FileCache, LogConfig, LogContext, LogDir, SimDisk, TailBudget};
    use ottla_model::{LeaderEpoch, Millis, NodeId, Uuid};
    use ottla_protocol::records::metadata::{MetadataRecord, NoOpRecord};
    use ottla_raft::{Address, Identity, RaftConfig, ReplicaKey, VoterSet};

    use super::*;
    use crate::batches::metadata_batch;
    use crate::snapshot::SnapshotHead;
    use crate::{DriverOptions, EPOCHS_SKIPPED, KRAFT_VERSIONS};

    const DIRECTORY: &str = "/data/__cluster_metadata-0";

    fn open(disk: &SimDisk) -> Driver<MetadataRecord> {
        let files = FileCache::new(Arc::new(disk.clone()), 100);
        let dir = LogDir::open(LogContext { files, tails: TailBudget::new(1 << 20) }, "/data").unwrap();
        let log = dir.open_metadata_log(LogConfig::metadata_log(), Millis(1)).unwrap();
        let key = ReplicaKey::new(NodeId(1), Uuid::from_u128(501));
        let me = Identity { key, endpoints: Vec::new(), kraft_version: KRAFT_VERSIONS };
        let bootstrap = vec![Address { host: "node2".into(), port: 9093 }];
        let config = RaftConfig { bootstrap, ..RaftConfig::new(me) };
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let options = DriverOptions { config, configured_voters: VoterSet::default(), disk, log };
        Driver::open(options, Now::at(1)).unwrap().0
    }

    /// Installs an empty snapshot as if it had been fetched.
    fn install(driver: &mut Driver<MetadataRecord>, disk: &SimDisk, id: SnapshotId) {
        let path = driver.directory.join(id.part_file_name());
        disk.rename(&write_snapshot(disk, id), &path).unwrap();
        let (file, content) =
            (disk.open(&path, OpenMode::ReadWrite).unwrap(), snapshot::read(disk, &path).ok());
        driver.download = Some(Download { id, path, file, content });
        let snapshot = LogPosition { offset: id.end, epoch: id.epoch };
        let piece = SnapshotPiece { snapshot, position: 0, progress: SnapshotProgress::Complete };
        driver.install(Now::at(2), piece).unwrap();
    }

    fn write_snapshot(disk: &SimDisk, id: SnapshotId) -> PathBuf {
        let head =
            SnapshotHead { id, last_contained_log_timestamp: Millis(1), kraft_version: 1, voters: None };
        snapshot::write(disk, Path::new(DIRECTORY), head, Millis(1), std::iter::empty()).unwrap()
    }

    #[test]
    fn log_that_a_snapshot_replaces_is_kept_aside_only_after_a_recovery() {
        for (epoch, kept_count) in [(2, 0), (1 + EPOCHS_SKIPPED, 1)] {
            let disk = SimDisk::new();
            let mut driver = open(&disk);
            let record = MetadataRecord::from(NoOpRecord::default()).encode(0).unwrap();
            let batch = metadata_batch(Offset::ZERO, LeaderEpoch(1), Millis(1), &[record]);
            driver.take(Now::at(1), read_batches(batch).unwrap().into_iter()).unwrap();
            install(&mut driver, &disk, SnapshotId { end: Offset(9), epoch: LeaderEpoch(epoch) });
            let files = disk.list(Path::new(DIRECTORY)).unwrap();
            assert_eq!(files.iter().filter(|it| it.name.ends_with(DAMAGED)).count(), kept_count, "{epoch}");
            drop(driver);
            assert_eq!(open(&disk).log.log_start_offset(), Offset(9));
        }
    }

    #[test]
    fn snapshot_is_served_with_the_last_free_descriptor() {
        let (disk, id) = (SimDisk::new(), SnapshotId { end: Offset(5), epoch: LeaderEpoch(1) });
        let mut driver = open(&disk);
        write_snapshot(&disk, id);
        disk.inject(SimFault::OpenFilesMax(disk.open_files() + 1));
        let snapshot = LogPosition { offset: id.end, epoch: id.epoch };
        let mut piece = FetchedSnapshot { snapshot, position: 0, bytes: 1 << 20, size: 0 };
        assert!(driver.read_piece(&mut piece).unwrap().is_ok());
        assert_eq!(driver.log.findings().count(DamageKind::Checkpoint), 0);
    }

    /// No replica can resume from a snapshot that ends below the log start offset, yet a leader would treat it as its
    /// oldest.
    #[test]
    fn fetched_snapshot_replaces_all_older_ones() {
        let disk = SimDisk::new();
        let [old, new] = [5, 9].map(|end| SnapshotId { end: Offset(end), epoch: LeaderEpoch(1) });
        let list = || snapshot::list(&disk, Path::new(DIRECTORY)).unwrap();
        let mut driver = open(&disk);
        write_snapshot(&disk, old);
        install(&mut driver, &disk, new);
        assert_eq!(list(), [new]);
        drop(driver);
        // The state after a crash just before the log is restarted.
        write_snapshot(&disk, old);
        open(&disk);
        assert_eq!(list(), [new]);
    }
}
