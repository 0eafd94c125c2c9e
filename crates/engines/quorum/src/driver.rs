//! Performs the Raft state machine's actions on its files. Synchronous; owned by the quorum thread or a simulator.
//!
//! The owner passes in events (time, requests and responses from other nodes, records to append), decides when to call
//! [`Driver::flush`], and takes out outgoing messages and committed records. Must not know sockets.

mod replication;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::disk::{read_file, write_file_atomically};
use ottla_commit_log::{
    AppendError, Disk, IoContext, Log, LogView, ReadError, StorageError, SyncJob, SyncKind, SyncOutcome,
};
use ottla_model::{LeaderEpoch, Millis, Monotonic, Now, Offset};
use ottla_protocol::EncodeError;
use ottla_raft::{
    Actions, Append, Body, ControlRecord, Event, Fault, LogPosition, LogShape, Outgoing, QuorumState, Raft,
    RaftConfig, Replicas, Request, StartError, Token, VoterHistory, VoterSet,
};
use ottla_record::{Batch, Batches};

use self::replication::Download;
use super::batches::{self, BatchDataError, ControlData};
use super::committed::{Committed, FollowerBatch};
use super::lineage::{Lineage, OtherLineage};
use super::log_check;
use super::record::LogRecord;
use super::reply::Reply;
use super::snapshot::{self, SnapshotError, SnapshotId};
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
    Lineage(#[from] OtherLineage),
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
    next_space_check: Monotonic,
    lineage: Lineage,
}

impl<R: LogRecord> Driver<R> {
    /// Reads `quorum-state`, the newest snapshot and the log after it. Writes nothing.
    pub fn open(options: DriverOptions, now: Now) -> Result<(Self, Recovered<R::Snapshot>), QuorumError> {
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
            log.truncate_fully_and_start_at(start, now.wall)?;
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
        let mut lineage = Lineage::default();
        if R::CHECKS_LINEAGE {
            let written = undelivered.iter().rfind(|batch: &&Committed<R>| !batch.records.is_empty());
            let begun =
                written.and_then(|batch| log.epochs().entries().iter().find(|it| it.epoch == batch.epoch));
            // An epoch that has begun before the log start offset is listed as beginning there, with any batch.
            let is_cut = |offset| offset > Offset::ZERO && offset <= log.log_start_offset();
            let first_end = begun.map(|it| it.start_offset + i64::from(!is_cut(it.start_offset)));
            lineage.committed = first_end.unwrap_or_default().max(log.listed_end());
        }
        let driver = Self {
            lineage,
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
            next_space_check: now.steady,
        };
        Ok((driver, recovered))
    }

    /// Returns the records in the log that are not known to be committed yet.
    pub fn undelivered_records(&self) -> impl Iterator<Item = &R> + Clone {
        self.undelivered.iter().flat_map(|batch| &batch.records)
    }

    /// Takes part in the quorum from now on; an only voter elects itself.
    pub fn start(&mut self, now: Now) -> Result<(), QuorumError> {
        self.step(now, Event::Start)
    }

    /// When [`Self::tick`] is to be called next.
    pub fn deadline(&self) -> Monotonic {
        self.raft.deadline()
    }

    /// Advances the timers.
    pub fn tick(&mut self, now: Now) -> Result<(), QuorumError> {
        if self.is_disk_full() && now.steady >= self.next_space_check {
            self.next_space_check = now + SPACE_CHECK_INTERVAL_MS;
            self.log.check_space()?;
        }
        if now.steady < self.raft.deadline() {
            return Ok(());
        }
        self.step(now, Event::Tick)
    }

    /// Handles a request from another node or a tool. [`Self::take_replies`] returns the response, now or later.
    pub fn request(&mut self, now: Now, token: Token, request: Request) -> Result<(), QuorumError> {
        self.step(now, Event::Request { token, request })
    }

    /// Takes the responses that are ready.
    pub fn take_replies(&mut self) -> Vec<(Token, Reply)> {
        std::mem::take(&mut self.replies)
    }

    /// Takes the requests to send. Each needs exactly one call of [`Self::answered`].
    pub fn take_requests(&mut self) -> Vec<Outgoing> {
        if R::CHECKS_LINEAGE {
            self.lineage.committed =
                self.lineage.committed.max(self.raft.high_watermark().unwrap_or_default());
            self.requests.iter_mut().for_each(|request| self.lineage.redirect(request, &self.log));
        }
        std::mem::take(&mut self.requests)
    }

    /// Appends the records as one batch and returns the offset of the first. They can be committed after a
    /// [`Self::flush`].
    pub fn append(
        &mut self,
        now: Now,
        records: Vec<R>,
        values: &[Bytes],
    ) -> Result<Result<Offset, NotLeader>, QuorumError> {
        debug_assert_eq!(records.len(), values.len());
        let Actions { append, answers, requests, .. } =
            self.raft.step(now.steady, Event::Propose { records: values.len() as u32 });
        let Some(append) = append.first() else { return Ok(Err(NotLeader)) };
        let batch = batches::metadata_batch(append.base, append.epoch, now.wall, values);
        self.write(now, append, batch, records)?;
        for (token, response) in answers {
            let reply = self.fill(response)?;
            self.replies.push((token, reply));
        }
        self.requests.extend(requests);
        Ok(Ok(append.base))
    }

    /// Raises kraft.version: from then on the voters are in the log.
    pub fn set_kraft_version(&mut self, now: Now, version: i16) -> Result<(), QuorumError> {
        self.step(now, Event::SetKRaftVersion(version))
    }

    /// Syncs the appended records on the calling thread. [`Self::deliver`] returns what that committed.
    pub fn flush(&mut self, now: Now) -> Result<(), QuorumError> {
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

    pub fn synced(&mut self, now: Now, outcome: SyncOutcome) -> Result<(), QuorumError> {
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
    pub fn resign(&mut self, now: Now) -> Result<(), QuorumError> {
        self.step(now, Event::Resign)
    }

    /// Starts a graceful shutdown, in which a leader hands over. [`Raft::may_stop`] reports when it is complete.
    pub fn shutdown(&mut self, now: Now) -> Result<(), QuorumError> {
        self.step(now, Event::Shutdown)
    }

    /// Snapshots were written or removed, or the log's start moved.
    pub fn snapshots_changed(&mut self, now: Now) -> Result<(), QuorumError> {
        let snapshots = prune_snapshots(&*self.disk, &self.log)?;
        self.step(now, Event::SnapshotsChanged { log_start: self.log.log_start_offset(), snapshots })
    }

    /// Stops leading and makes the log durable with its indexes, for a clean stop.
    pub fn close(&mut self, now: Now) -> Result<(), QuorumError> {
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

    pub fn replicas(&self, now: Now) -> Replicas {
        self.raft.progress(now.steady)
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

    fn step(&mut self, now: Now, event: Event) -> Result<(), QuorumError> {
        self.step_with(now, event, Vec::new())
    }

    /// `arrived` holds the batches of the response in `event`.
    fn step_with(
        &mut self,
        now: Now,
        event: Event,
        mut arrived: Vec<FollowerBatch<R>>,
    ) -> Result<(), QuorumError> {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let actions = self.raft.step(now.steady, event);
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
                    let batch = batches::control_batch(append.base, append.epoch, now.wall, &data)?;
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

    fn write(&mut self, now: Now, append: &Append, batch: Bytes, records: Vec<R>) -> Result<(), QuorumError> {
        let size_bytes = batch.len();
        let batch = Batch::parse(&batch).map_err(BatchDataError::from)?;
        let (base, epoch) = (batch.header.base_offset, append.epoch);
        let (end, timestamp) = (batch.header.last_offset() + 1, batch.header.max_timestamp);
        assert_eq!(base, append.base, "the log end offset must match the state machine's");
        self.log.stage_verbatim(batch, now.wall)?;
        self.log.write_staged()?;
        self.undelivered.push_back(Committed { base, end, epoch, timestamp, records, size_bytes });
        Ok(())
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
