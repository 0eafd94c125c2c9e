//! Performs the Raft state machine's actions on its files. Synchronous; owned by the quorum thread or a simulator.
//!
//! The owner passes in events (time, requests and responses from other nodes, records to append), decides when to call
//! [`Driver::flush`], and takes out outgoing messages and committed records. Must not know sockets.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::disk::{read_file, write_file_atomically};
use ottla_commit_log::{
    AppendError, DamageKind, Disk, DiskFile, IoContext, Log, LogView, OpenMode, ReadError, StorageError,
    SyncJob, SyncKind, SyncOutcome,
};
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Offset};
use ottla_protocol::{EncodeError, Records};
use ottla_raft::{
    Actions, Append, Body, Content, ControlRecord, Event, Failure, Fault, FetchedSnapshot, LogPosition,
    LogShape, Outgoing, QuorumState, Raft, RaftConfig, Replicas, Request, RequestId, Response, ResponseBody,
    SnapshotPiece, SnapshotProgress, StartError, Token, VoterHistory, VoterSet,
};
use ottla_record::{Batch, Batches};

use super::batches::{self, BatchDataError, ControlData};
use super::committed::{Committed, FollowerBatch, read_batches};
use super::log_check;
use super::record::LogRecord;
use super::reply::Reply;
use super::snapshot::{self, SnapshotContent, SnapshotError, SnapshotId};
use super::state_file::{self, StateFileError};

/// Bytes read from the log at a time at the start.
const READ_BYTES: usize = 4 << 20;
/// How often a full disk is checked for free space.
const SPACE_CHECK_INTERVAL_MS: i64 = 1000;

pub struct DriverOptions {
    pub config: RaftConfig,
    /// `controller.quorum.voters`, for a quorum without voters in its log.
    pub configured_voters: VoterSet,
    pub disk: Arc<dyn Disk>,
    /// The log as [`open_log`](super::open_log) returned it.
    pub log: Log,
}

/// A fatal quorum error. None is retried: the node stops.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    #[error("{}: {source}", path.display())]
    StateFile { path: PathBuf, source: StateFileError },
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("cannot append to the quorum's log: {0}")]
    Append(#[from] AppendError),
    #[error("cannot read the quorum's log: {0}")]
    Read(#[from] ReadError),
    #[error("cannot decode the quorum's log: {0}")]
    Batch(#[from] BatchDataError),
    #[error("cannot encode a batch for the quorum's log: {0}")]
    Encode(#[from] EncodeError),
    #[error("the quorum's log starts at offset {start}, but no snapshot covers the records before it")]
    SnapshotMissing { start: Offset },
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// Only a leader appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotLeader;

/// The state recovered at start: the newest snapshot. The log after it is delivered once it is committed.
#[derive(Debug, Default)]
pub struct Recovered<S> {
    pub snapshot: Option<(SnapshotId, Millis)>,
    pub records: S,
    /// Records of the snapshot that formatting wrote, for a controller that finds its log empty.
    pub bootstrap: S,
}

/// A snapshot fetched from the leader. It replaces everything delivered before.
#[derive(Debug)]
pub struct Installed<S> {
    pub id: SnapshotId,
    pub timestamp: Millis,
    pub records: S,
}

/// Newly committed data, in order.
#[derive(Debug)]
pub struct Delivery<R: LogRecord> {
    pub snapshot: Option<Installed<R::Snapshot>>,
    pub batches: Vec<Committed<R>>,
}

/// One replica of a log of `R` records.
pub struct Driver<R: LogRecord> {
    raft: Raft,
    log: Log,
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// Written and not yet known to be committed.
    undelivered: VecDeque<Committed<R>>,
    installed: Option<Installed<R::Snapshot>>,
    /// The snapshot that is being fetched.
    download: Option<Download<R::Snapshot>>,
    replies: Vec<(Token, Reply)>,
    requests: Vec<Outgoing>,
    /// Whether damage that a fetch ran into has been logged.
    is_damage_reported: bool,
    /// The last snapshot that was not sent because it is damaged.
    pub(crate) damaged_snapshot: Option<SnapshotId>,
    next_space_check: Millis,
}

impl<R: LogRecord> Driver<R> {
    /// Reads `quorum-state`, the newest snapshot and the log after it. Writes nothing.
    pub fn open(options: DriverOptions, now: Millis) -> Result<(Self, Recovered<R::Snapshot>), QuorumError> {
        let DriverOptions { config, configured_voters, disk, mut log } = options;
        let directory = log.path().to_path_buf();
        snapshot::remove_leftovers(&*disk, &directory)?;
        let snapshots = snapshot::list(&*disk, &directory)?;
        let newest = snapshots.last().copied().filter(|id| *id != SnapshotId::BOOTSTRAP);

        let mut history = VoterHistory::new(configured_voters);
        let mut recovered = Recovered::<R::Snapshot>::default();
        if snapshots.contains(&SnapshotId::BOOTSTRAP) {
            let path = directory.join(SnapshotId::BOOTSTRAP.file_name());
            let content = snapshot::read_of::<R>(&*disk, &path)?;
            observe_snapshot(&mut history, SnapshotId::BOOTSTRAP, &content.quorum);
            recovered.bootstrap = content.records;
        }
        if let Some(id) = newest {
            let content = snapshot::read_of::<R>(&*disk, &directory.join(id.file_name()))?;
            observe_snapshot(&mut history, id, &content.quorum);
            recovered.snapshot = Some((id, content.last_contained_log_timestamp));
            recovered.records = content.records;
        }

        let start = newest.map_or(Offset::ZERO, |id| id.end);
        let last_epoch = log.latest_epoch().map_or(LeaderEpoch(0), |entry| entry.epoch);
        let end = LogPosition { epoch: last_epoch, offset: log.log_end_offset() };
        let ahead = newest.is_some_and(|id| id.replaces_log(log.log_start_offset(), end));
        if ahead {
            log_check::prepare_truncation(&*disk, &directory, start)?;
            log.truncate_fully_and_start_at(start, now)?;
        }
        if log.log_start_offset() > start {
            return Err(QuorumError::SnapshotMissing { start: log.log_start_offset() });
        }
        let undelivered = read_log(&*disk, &log, start, &mut history)?;

        let state_path = directory.join(state_file::FILE);
        let stored = match read_file(&*disk, &state_path) {
            Ok(bytes) => state_file::parse(&String::from_utf8_lossy(&bytes))
                .map_err(|source| QuorumError::StateFile { path: state_path, source })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => QuorumState::default(),
            Err(error) => Err(error).during("read", || state_path)?,
        };
        let epoch = if ahead { newest.map_or(last_epoch, |id| id.epoch) } else { last_epoch };
        let shape = LogShape {
            start: log.log_start_offset(),
            end: LogPosition { offset: log.log_end_offset(), epoch },
            flushed: log.synced_offset(),
            epochs: log.epochs().entries().iter().map(|entry| (entry.epoch, entry.start_offset)).collect(),
            snapshots: prune_snapshots(&*disk, &log)?,
        };
        let raft = Raft::new(config, stored, shape, history)?;
        let driver = Self {
            raft,
            log,
            disk,
            directory,
            undelivered,
            installed: None,
            download: None,
            replies: Vec::new(),
            requests: Vec::new(),
            is_damage_reported: false,
            damaged_snapshot: None,
            next_space_check: now,
        };
        Ok((driver, recovered))
    }

    /// Returns the records in the log that are not known to be committed yet.
    pub fn undelivered_records(&self) -> impl Iterator<Item = &R> + Clone {
        self.undelivered.iter().flat_map(|batch| &batch.records)
    }

    /// Takes part in the quorum from now on; an only voter elects itself.
    pub fn start(&mut self, now: Millis) -> Result<(), QuorumError> {
        self.step(now, Event::Start)
    }

    /// When [`Self::tick`] is to be called next.
    pub fn deadline(&self) -> Millis {
        self.raft.deadline()
    }

    /// Advances the timers.
    pub fn tick(&mut self, now: Millis) -> Result<(), QuorumError> {
        if self.is_disk_full() && now >= self.next_space_check {
            self.next_space_check = now + SPACE_CHECK_INTERVAL_MS;
            self.log.check_space()?;
        }
        if now < self.raft.deadline() {
            return Ok(());
        }
        self.step(now, Event::Tick)
    }

    /// Handles a request from another node or a tool. [`Self::take_replies`] returns the response, now or later.
    pub fn request(&mut self, now: Millis, token: Token, request: Request) -> Result<(), QuorumError> {
        self.step(now, Event::Request { token, request })
    }

    /// Takes the responses that are ready.
    pub fn take_replies(&mut self) -> Vec<(Token, Reply)> {
        std::mem::take(&mut self.replies)
    }

    /// Takes the requests to send. Each needs exactly one call of [`Self::answered`].
    pub fn take_requests(&mut self) -> Vec<Outgoing> {
        std::mem::take(&mut self.requests)
    }

    /// Appends the records as one batch and returns the offset of the first. They can be committed after a
    /// [`Self::flush`].
    pub fn append(
        &mut self,
        now: Millis,
        records: Vec<R>,
        values: &[Bytes],
    ) -> Result<Result<Offset, NotLeader>, QuorumError> {
        self.append_with_timestamp(now, now, records, values)
    }

    /// Like [`Self::append`], for a batch whose timestamp comes from another clock than the quorum's timeouts.
    pub fn append_with_timestamp(
        &mut self,
        now: Millis,
        timestamp: Millis,
        records: Vec<R>,
        values: &[Bytes],
    ) -> Result<Result<Offset, NotLeader>, QuorumError> {
        debug_assert_eq!(records.len(), values.len());
        let Actions { append, answers, requests, .. } =
            self.raft.step(now, Event::Propose { records: values.len() as u32 });
        let Some(append) = append.first() else { return Ok(Err(NotLeader)) };
        let batch = batches::metadata_batch(append.base, append.epoch, timestamp, values);
        self.write(now, append, batch, records)?;
        for (token, response) in answers {
            let reply = self.fill(response)?;
            self.replies.push((token, reply));
        }
        self.requests.extend(requests);
        Ok(Ok(append.base))
    }

    /// Raises kraft.version: from then on the voters are in the log.
    pub fn set_kraft_version(&mut self, now: Millis, version: i16) -> Result<(), QuorumError> {
        self.step(now, Event::SetKRaftVersion(version))
    }

    /// Syncs the appended records on the calling thread. [`Self::deliver`] returns what that committed.
    pub fn flush(&mut self, now: Millis) -> Result<(), QuorumError> {
        match self.sync_job() {
            Some(job) => self.synced(now, job.run()),
            None => Ok(()),
        }
    }

    /// Returns a sync job that can run on any thread; pass its outcome to [`Self::synced`]. One job at a time is
    /// enough, because the next one covers everything appended meanwhile.
    pub fn sync_job(&mut self) -> Option<SyncJob> {
        self.log.sync_job(SyncKind::Commit)
    }

    pub fn synced(&mut self, now: Millis, outcome: SyncOutcome) -> Result<(), QuorumError> {
        self.log.complete_sync(outcome)?;
        self.step(now, Event::Flushed { end: self.log.synced_offset() })
    }

    /// Returns the data committed since the last call, or `None` while the high watermark of this epoch is unknown.
    pub fn deliver(&mut self) -> Option<Delivery<R>> {
        let high_watermark = self.raft.high_watermark()?;
        let ready = self.undelivered.partition_point(|batch| batch.end <= high_watermark);
        Some(Delivery { snapshot: self.installed.take(), batches: self.undelivered.drain(..ready).collect() })
    }

    /// Whether something was appended that [`Self::flush`] has not been called for.
    pub fn is_dirty(&self) -> bool {
        self.log.synced_offset() < self.log.log_end_offset()
    }

    /// Stops leading in this epoch; the node takes part in the next election.
    pub fn resign(&mut self, now: Millis) -> Result<(), QuorumError> {
        self.step(now, Event::Resign)
    }

    /// Starts a graceful shutdown, in which a leader hands over. [`Raft::may_stop`] reports when it is complete.
    pub fn shutdown(&mut self, now: Millis) -> Result<(), QuorumError> {
        self.step(now, Event::Shutdown)
    }

    /// Snapshots were written or removed, or the log's start moved.
    pub fn snapshots_changed(&mut self, now: Millis) -> Result<(), QuorumError> {
        let snapshots = prune_snapshots(&*self.disk, &self.log)?;
        self.step(now, Event::SnapshotsChanged { log_start: self.log.log_start_offset(), snapshots })
    }

    /// Stops leading and makes the log durable with its indexes, for a clean stop.
    pub fn close(&mut self, now: Millis) -> Result<(), QuorumError> {
        self.resign(now)?;
        // The next start takes the checkpoint's producer snapshot as proof that the batches before it were synced.
        self.sync(SyncKind::Commit)?;
        Ok(self.sync(SyncKind::Checkpoint)?)
    }

    fn sync(&mut self, kind: SyncKind) -> Result<(), StorageError> {
        self.log.sync_job(kind).map_or(Ok(()), |job| self.log.complete_sync(job.run()))
    }

    /// Returns whether the disk is full, so that the metadata log is using its directory's reserve.
    pub fn is_disk_full(&self) -> bool {
        self.log.is_disk_full()
    }

    /// Returns whether an append of `bytes` would find space, in the directory's reserve if necessary.
    pub fn has_room(&self, priority: ottla_commit_log::Priority, bytes: u64) -> bool {
        self.log.has_room(priority, bytes)
    }

    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub fn replicas(&self, now: Millis) -> Replicas {
        self.raft.progress(now)
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub fn view(&self) -> LogView {
        self.log.view()
    }

    pub(super) fn log_mut(&mut self) -> &mut Log {
        &mut self.log
    }

    fn step(&mut self, now: Millis, event: Event) -> Result<(), QuorumError> {
        self.step_with(now, event, Vec::new())
    }

    /// `arrived` holds the batches of the response in `event`.
    fn step_with(
        &mut self,
        now: Millis,
        event: Event,
        mut arrived: Vec<FollowerBatch<R>>,
    ) -> Result<(), QuorumError> {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let actions = self.raft.step(now, event);
            let Actions { store, truncate, append, take, snapshot, high_watermark, answers, requests, fault } =
                actions;
            if let Some(fault) = fault {
                return Err(fault.into());
            }
            if let Some(state) = store {
                self.store(&state)?;
                events.push_back(Event::Stored);
            }
            if let Some(offset) = truncate {
                self.truncate(now, offset)?;
                events.push_back(Event::Flushed { end: self.log.synced_offset() });
            }
            for append in &append {
                if let Body::Control(records) = &append.body {
                    if matches!(records.first(), Some(ControlRecord::LeaderChange { .. })) {
                        self.log.become_leader(append.epoch);
                    }
                    let data: Vec<ControlData> = records.iter().cloned().map(ControlData::Quorum).collect();
                    let batch = batches::control_batch(append.base, append.epoch, now, &data)?;
                    self.write(now, append, batch, Vec::new())?;
                }
            }
            if take > 0 {
                self.take(now, arrived.drain(..take))?;
            }
            if let Some(piece) = snapshot {
                events.extend(self.install(now, piece)?);
            }
            if let Some(offset) = high_watermark {
                self.log.set_high_watermark(offset);
            }
            for (token, response) in answers {
                let reply = self.fill(response)?;
                self.replies.push((token, reply));
            }
            self.requests.extend(requests);
        }
        Ok(())
    }

    fn store(&self, state: &QuorumState) -> Result<(), QuorumError> {
        let version = self.raft.history().kraft_version();
        let text = state_file::format(state, version, self.raft.voters().ids());
        let path = self.directory.join(state_file::FILE);
        Ok(write_file_atomically(&*self.disk, &path, text.as_bytes()).during("write", || path)?)
    }

    fn write(
        &mut self,
        now: Millis,
        append: &Append,
        batch: Bytes,
        records: Vec<R>,
    ) -> Result<(), QuorumError> {
        let size_bytes = batch.len();
        let batch = Batch::parse(&batch).map_err(BatchDataError::from)?;
        let (base, epoch) = (batch.header.base_offset, append.epoch);
        let (end, timestamp) = (batch.header.last_offset() + 1, batch.header.max_timestamp);
        assert_eq!(base, append.base, "the log end offset must match the state machine's");
        self.log.stage_verbatim(batch, now)?;
        self.log.write_staged()?;
        self.undelivered.push_back(Committed { base, end, epoch, timestamp, records, size_bytes });
        Ok(())
    }
}

/// A snapshot being fetched from the leader. It has a temporary name until it is complete.
struct Download<S> {
    id: SnapshotId,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    /// Read, once the last piece has arrived.
    content: Option<SnapshotContent<S>>,
}

fn id_of(position: LogPosition) -> SnapshotId {
    SnapshotId { end: position.offset, epoch: position.epoch }
}

/// Replication of the log and its snapshots: the leader's reads and the follower's writes.
impl<R: LogRecord> Driver<R> {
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
    fn install(&mut self, now: Millis, piece: SnapshotPiece) -> Result<Option<Event>, QuorumError> {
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
        log_check::prepare_truncation(&*self.disk, &self.directory, id.end)?;
        self.log.truncate_fully_and_start_at(id.end, now)?;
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

    /// Truncates the records that the leader does not have.
    fn truncate(&mut self, now: Millis, offset: Offset) -> Result<(), QuorumError> {
        tracing::info!(%offset, end = %self.log.log_end_offset(), "truncating the quorum's log to match the leader");
        log_check::prepare_truncation(&*self.disk, &self.directory, offset)?;
        self.log.truncate_to(offset, now)?;
        // Otherwise a power loss could mix old batches with new ones, which would look like corruption.
        self.sync(SyncKind::Commit)?;
        while self.undelivered.back().is_some_and(|batch| batch.end > offset) {
            self.undelivered.pop_back();
        }
        Ok(())
    }

    /// Appends the leader's batches as they are.
    fn take(
        &mut self,
        now: Millis,
        batches: impl Iterator<Item = FollowerBatch<R>>,
    ) -> Result<(), QuorumError> {
        for FollowerBatch { batch, committed, .. } in batches {
            self.log.stage_verbatim(batch, now)?;
            self.undelivered.push_back(committed);
        }
        self.log.write_staged()?;
        Ok(())
    }

    /// Adds the requested log or snapshot bytes to a response.
    fn fill(&mut self, mut response: Response) -> Result<Reply, QuorumError> {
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
            && let Err(error) = snapshot::verify(&*self.disk, &path)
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

/// Deletes the snapshots that end below the log start offset, because no replica can resume from them. That includes
/// all snapshots older than a fetched one. Returns the others, oldest first.
fn prune_snapshots(disk: &dyn Disk, log: &Log) -> Result<Vec<LogPosition>, SnapshotError> {
    let mut kept = Vec::new();
    for id in snapshot::list(disk, log.path())? {
        match id {
            SnapshotId::BOOTSTRAP => {}
            id if id.end < log.log_start_offset() => snapshot::remove(disk, log.path(), id)?,
            SnapshotId { end: offset, epoch } => kept.push(LogPosition { epoch, offset }),
        }
    }
    Ok(kept)
}

pub(super) fn observe_snapshot(history: &mut VoterHistory, id: SnapshotId, records: &[ControlRecord]) {
    for record in records {
        history.observe(Offset(id.end.0 - 1), record);
    }
}

/// Reads the log from `start` and treats all of it as uncommitted.
fn read_log<R: LogRecord>(
    disk: &dyn Disk,
    log: &Log,
    start: Offset,
    history: &mut VoterHistory,
) -> Result<VecDeque<Committed<R>>, QuorumError> {
    let end = log.log_end_offset();
    let (mut at, mut read) = (start, VecDeque::new());
    while at < end {
        let bytes = log_check::read(log, at, READ_BYTES)?;
        let bytes = bytes.ok_or_else(|| log_check::locate_damage(disk, log.path(), at))?;
        let before = at;
        for batch in Batches::new(bytes) {
            let batch = batch.map_err(BatchDataError::from)?;
            let last = batch.header.last_offset();
            if last < start {
                continue;
            }
            at = last + 1;
            let FollowerBatch { committed, control, .. } = FollowerBatch::read(batch)?;
            control.iter().for_each(|(offset, record)| history.observe(*offset, record));
            read.push_back(committed);
        }
        assert!(at > before, "a read below the log end offset must return a batch");
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use ottla_commit_log::{FileCache, LogConfig, LogContext, LogDir, SimDisk, TailBudget};
    use ottla_model::{NodeId, Uuid};
    use ottla_protocol::records::metadata::MetadataRecord;
    use ottla_raft::{Address, Identity, ReplicaKey};

    use super::*;
    use crate::KRAFT_VERSIONS;
    use crate::snapshot::SnapshotHead;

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
