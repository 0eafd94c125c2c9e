//! Makes a stopped controller the only voter of a quorum that has lost its majority.
//!
//! No existing file is modified or deleted. The new log is built in a directory of its own, and then two renames
//! archive the old log and put the new one in its place. A crash before them changes nothing. After a crash between
//! them the node does not start, and repeating the recovery completes it.

use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ottla_commit_log::checkpoint::LOCK;
use ottla_commit_log::disk::replace_file;
use ottla_commit_log::names::{self, offset_file};
use ottla_commit_log::{Disk, IoContext, MetaProperties, OpenDirError, StorageError, read_meta_properties};
use ottla_metadata::{MetadataDelta, MetadataImage, Provenance, ReplayError};
use ottla_model::{LeaderEpoch, Millis, NodeId};
use ottla_protocol::EncodeError;
use ottla_protocol::records::metadata::{
    AbortTransactionRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord, UnregisterControllerRecord,
};
use ottla_quorum::{EPOCHS_SKIPPED, StoredLog, StoredRecords};
use ottla_raft::{ControlRecord, LogPosition, QuorumState, ReplicaKey, Voter, VoterSet};

use super::layout::{METADATA_PARTITION, is_recovery_interrupted, set_aside, staged_log};
use super::open::{OpenError, inspect};
use crate::config::ServerConfig;
use crate::quorum::batches::{self, ControlData};
use crate::quorum::{KRAFT_VERSIONS, QuorumError, configured_voters, controller_endpoints, state_file};

/// Brokers may have received blocks of producer ids that no remaining log records.
const PRODUCER_IDS_SKIPPED: i64 = 1_000_000;
/// The distance to a partition's new leader epoch and partition epoch. Its replicas, the tier and clients may have seen
/// epochs that no remaining metadata log records, and a follower cannot copy from a leader in a lower epoch.
const PARTITION_EPOCHS_SKIPPED: i32 = 100_000;

/// The lock on a log directory.
type Lock = Box<dyn Send + Sync + Debug>;

/// Why a quorum cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Directory(#[from] OpenDirError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    #[error("cannot encode a record: {0}")]
    Encode(#[from] EncodeError),
    #[error("{} is locked by another process: stop all nodes first", .0.display())]
    Locked(PathBuf),
    #[error("{} has no meta.properties: name a copy of the log directory that contains {METADATA_PARTITION}", .0.display())]
    NoLogDirectory(PathBuf),
    #[error("{} belongs to cluster {found}, but this node belongs to cluster {expected}", path.display())]
    OtherCluster { path: PathBuf, found: String, expected: String },
    #[error(
        "the local log is ahead of the one in {}: it ends at offset {} in epoch {}, and that one at offset {} in epoch {}",
        path.display(), local.offset, local.epoch, other.offset, other.epoch
    )]
    LocalAhead { path: PathBuf, local: LogPosition, other: LogPosition },
    #[error("the metadata log in {} is inconsistent: {source}", path.display())]
    Replay { path: PathBuf, source: ReplayError },
    #[error("{} has no metadata of a running cluster: use the log directory of another node", .0.display())]
    Empty(PathBuf),
    #[error("{0}. Use the log directory of another node, or repair this log first")]
    Damaged(String),
    #[error(
        "node {0} is not a controller: run the command on a controller, with a copy of this node's log directory"
    )]
    NotController(NodeId),
    #[error("{} has no directory.id: start the node once, and stop it again", .0.display())]
    NoDirectoryId(PathBuf),
    #[error("no epoch is left after epoch {0}")]
    NoEpoch(LeaderEpoch),
    #[error("a partition of the metadata log is too large for a batch")]
    RecordTooLarge,
    #[error("the node has run since its log was read: repeat the command")]
    Changed,
}

/// A recovery that has read the logs and has changed nothing yet. It holds the locks of their directories.
#[derive(Debug)]
pub struct Recovery<'a> {
    /// The end of the log that will be adopted.
    pub end: LogPosition,
    /// The damage that hides later records of that log.
    pub damage: Option<String>,
    /// The other voters, according to either log.
    pub other_voters: Vec<Voter>,
    /// Whether an earlier recovery only lacks its last step. `end` then includes the records that it appended.
    pub is_interrupted: bool,
    disk: &'a dyn Disk,
    config: &'a ServerConfig,
    identity: MetaProperties,
    local_end: LogPosition,
    /// The directory of the log that will be adopted, and the node that wrote it.
    source: (PathBuf, NodeId),
    election_epoch: LeaderEpoch,
    image: MetadataImage,
    has_open_transaction: bool,
    lock: Option<Lock>,
    _source_lock: Option<Lock>,
}

/// The result of [`Recovery::apply`].
#[derive(Debug)]
pub struct Recovered {
    /// The epoch of the appended records. The first election begins the next one.
    pub epoch: LeaderEpoch,
    /// The directory that now has the old log, unless an earlier, interrupted recovery has archived it.
    pub archive: Option<PathBuf>,
}

impl<'a> Recovery<'a> {
    /// Reads the log of the node of `config`, and the one in the log directory `from` that is to replace it.
    pub fn plan(
        disk: &'a dyn Disk,
        config: &'a ServerConfig,
        from: Option<&Path>,
    ) -> Result<Self, RecoveryError> {
        let home = &config.metadata_log_dir;
        let mut problems = inspect(disk, config).problems.into_iter();
        if let Some(problem) = problems.find(|it| !matches!(it, OpenError::RecoveryInterrupted(_))) {
            return Err(problem.into());
        }
        let identity = read_meta_properties(disk, home)?.ok_or(OpenError::NotFormatted(home.clone()))?;
        let lock = lock_if_used(disk, home)?;
        let is_interrupted = is_recovery_interrupted(disk, home);
        let local_path = if is_interrupted { staged_log(home) } else { home.join(METADATA_PARTITION) };
        let local = StoredLog::scan(disk, &local_path, config.node_id)?;

        let from = from.filter(|_| !is_interrupted);
        let (source, source_lock) = match from {
            Some(from) => {
                let node_id = node_of(disk, from, &identity)?;
                ((from.join(METADATA_PARTITION), node_id), lock_if_used(disk, from)?)
            }
            None => ((local_path.clone(), config.node_id), None),
        };
        let other = from.map(|_| StoredLog::scan(disk, &source.0, source.1)).transpose()?;
        let adopted = other.as_ref().unwrap_or(&local);
        if local.end > adopted.end {
            return Err(RecoveryError::LocalAhead {
                path: source.0.clone(),
                local: local.end,
                other: adopted.end,
            });
        }
        let records = adopted.read(configured_voters(config))?;
        let delta = replay(&records)
            .map_err(|error| RecoveryError::Replay { path: source.0.clone(), source: error })?;

        let mut other_voters: Vec<Voter> = records.voters.latest().iter().cloned().collect();
        // The local log is being replaced, so it need not be readable.
        if other.is_some()
            && let Ok(own) = local.read(configured_voters(config))
        {
            let unknown = own.voters.latest().iter().filter(|voter| !other_voters.contains(voter));
            other_voters.extend(Vec::from_iter(unknown.cloned()));
        }
        other_voters.retain(|voter| voter.key.id != config.node_id);
        Ok(Self {
            end: adopted.end,
            damage: adopted.damage.as_ref().map(ToString::to_string),
            other_voters,
            is_interrupted,
            disk,
            config,
            identity,
            local_end: local.end,
            election_epoch: local.election_epoch.max(adopted.election_epoch),
            source: source.clone(),
            image: delta.apply(Provenance::NONE),
            has_open_transaction: delta.in_transaction(),
            lock,
            _source_lock: source_lock,
        })
    }

    /// Returns the number of topics in the log that will be adopted, including the internal ones.
    pub fn topic_count(&self) -> usize {
        self.image.topics.iter().count()
    }

    /// Returns the error with which [`Self::apply`] would reject the node or the log.
    pub fn check(&self) -> Result<(), RecoveryError> {
        self.voter()?;
        if let Some(damage) = &self.damage {
            return Err(RecoveryError::Damaged(damage.clone()));
        }
        if self.image.features.metadata_version().is_none() {
            return Err(RecoveryError::Empty(self.source.0.clone()));
        }
        self.epoch().map(drop)
    }

    /// Archives the local log, and replaces it with the adopted one and the records that make this node the only voter.
    /// The caller must have made sure that no other node runs.
    pub fn apply(mut self, now: Millis) -> Result<Recovered, RecoveryError> {
        self.check()?;
        let (disk, home) = (self.disk, &self.config.metadata_log_dir);
        let (live, staged) = (home.join(METADATA_PARTITION), staged_log(home));
        if self.lock.is_none() {
            self.lock = Some(locked(home, disk.lock(&home.join(LOCK)))?);
            let local = if self.is_interrupted { &staged } else { &live };
            if StoredLog::scan(disk, local, self.config.node_id)?.end != self.local_end {
                return Err(RecoveryError::Changed);
            }
        }
        let rename = |from: &Path, to: &Path| {
            disk.rename(from, to).during("rename", || from.into())?;
            disk.sync_dir(home).during("sync", || home.clone())
        };
        let mut recovered = Recovered { epoch: self.end.epoch, archive: None };
        if !self.is_interrupted {
            // A staged log without a live one is taken for complete.
            disk.create_dir(&live).during("create", || live.clone())?;
            disk.sync_dir(home).during("sync", || home.clone())?;
            let epoch = self.stage(&staged, now).inspect_err(|_| drop(disk.remove_dir(&staged)))?;
            let mut archives = (now.0.max(1) as u128..).map(|number| set_aside(home, number));
            let archive = archives.find(|path| disk.list(path).is_err()).expect("the numbers do not end");
            rename(&live, &archive)?;
            recovered = Recovered { epoch, archive: Some(archive) };
        }
        ottla_commit_log::unlist_metadata_log(disk, home)?;
        rename(&staged, &live)?;
        Ok(recovered)
    }

    /// Durably builds the new log in `staged`, and returns its last epoch.
    fn stage(&self, staged: &Path, now: Millis) -> Result<LeaderEpoch, RecoveryError> {
        let (disk, home, epoch) = (self.disk, &self.config.metadata_log_dir, self.epoch()?);
        if disk.list(staged).is_ok() {
            disk.remove_dir(staged).during("remove", || staged.into())?;
            disk.sync_dir(home).during("sync", || home.clone())?;
        }
        disk.create_dir(staged).during("create", || staged.into())?;
        let adopted = StoredLog::scan(disk, &self.source.0, self.source.1)?;
        if adopted.end != self.end {
            return Err(RecoveryError::Changed);
        }
        adopted.copy(staged)?;
        let state = QuorumState { epoch, leader: None, voted: None };
        let state = state_file::format(&state, KRAFT_VERSIONS.max, std::iter::empty());
        for (name, content) in [
            (offset_file(self.end.offset, names::LOG), self.batches(epoch, now)?),
            (state_file::FILE.to_owned(), state.into_bytes()),
        ] {
            let path = staged.join(name);
            replace_file(disk, &path, &content).during("write", || path)?;
        }
        for directory in [staged, home] {
            disk.sync_dir(directory).during("sync", || directory.into())?;
        }
        Ok(epoch)
    }

    /// Returns the batches of the new epoch.
    fn batches(&self, epoch: LeaderEpoch, now: Millis) -> Result<Vec<u8>, RecoveryError> {
        let (me, voters) = (self.config.node_id, VoterSet::from_iter([self.voter()?]));
        let leader_change = ControlRecord::LeaderChange { leader: me, voters: vec![me], granting: vec![me] };
        let mut control = vec![ControlData::Quorum(leader_change)];
        control.extend(batches::quorum_records(Some(&voters), 1));

        let mut records: Vec<MetadataRecord> = Vec::new();
        if self.has_open_transaction {
            // The next controller would abort it, together with the records below.
            records.push(AbortTransactionRecord { reason: Some("Quorum recovery".into()) }.into());
        }
        let next_producer_id = self.image.producer_ids.next_producer_id.saturating_add(PRODUCER_IDS_SKIPPED);
        records.push(ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into());
        // Their registrations would block feature upgrades. A controller that has survived registers again.
        let version = self.image.metadata_version();
        if version.supports_unregister_controller() {
            let others = self.image.cluster.controllers().filter(|controller| controller.id != me);
            records.extend(
                others.map(|it| MetadataRecord::from(UnregisterControllerRecord { controller_id: it.id.0 })),
            );
        }
        for topic in self.image.topics.iter() {
            let partitions = topic.partitions.iter();
            records.extend(
                partitions.map(|(index, it)| with_raised_epochs(it.record(topic.id, *index, version))),
            );
        }
        let values = records.iter().map(|record| record.encode(version.record_version(record)));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let mut bytes = batches::control_batch(self.end.offset, epoch, now, &control)?.to_vec();
        let (mut base, mut rest) = (self.end.offset + control.len() as i64, &values[..]);
        for length in batches::batch_lengths(&values).ok_or(RecoveryError::RecordTooLarge)? {
            let (batch, later) = rest.split_at(length);
            bytes.extend_from_slice(&batches::metadata_batch(base, epoch, now, batch));
            (base, rest) = (base + length as i64, later);
        }
        Ok(bytes)
    }

    /// Returns the new epoch. A node that is in a higher epoch would never follow this one, and failed elections may
    /// have raised the nodes' epochs far above that of the last record.
    fn epoch(&self) -> Result<LeaderEpoch, RecoveryError> {
        let highest = self.end.epoch.max(self.election_epoch);
        if highest.0 > i32::MAX - 2 * EPOCHS_SKIPPED {
            return Err(RecoveryError::NoEpoch(highest));
        }
        Ok(LeaderEpoch((self.end.epoch.0 + EPOCHS_SKIPPED).max(highest.0 + EPOCHS_SKIPPED / 2)))
    }

    /// Returns this node as a voter.
    fn voter(&self) -> Result<Voter, RecoveryError> {
        let config = self.config;
        if !config.roles.controller {
            return Err(RecoveryError::NotController(config.node_id));
        }
        let directory = self.identity.directory_id;
        let directory =
            directory.ok_or_else(|| RecoveryError::NoDirectoryId(config.metadata_log_dir.clone()))?;
        let (key, endpoints) =
            (ReplicaKey::new(config.node_id, directory), controller_endpoints(config, &[]));
        Ok(Voter { key, endpoints, kraft_version: KRAFT_VERSIONS })
    }
}

/// Returns the record that replaces a partition with the same one in higher epochs. A change record could add only one.
/// An epoch that is close to its limit skips half of the remaining ones, so that it never overflows.
fn with_raised_epochs(partition: PartitionRecord) -> MetadataRecord {
    let raised = |epoch: i32| epoch + PARTITION_EPOCHS_SKIPPED.min(i32::MAX.saturating_sub(epoch) / 2);
    let (leader_epoch, partition_epoch) = (raised(partition.leader_epoch), raised(partition.partition_epoch));
    PartitionRecord { leader_epoch, partition_epoch, ..partition }.into()
}

/// Returns the node of the log directory `from`, which must belong to the cluster of `own`.
fn node_of(disk: &dyn Disk, from: &Path, own: &MetaProperties) -> Result<NodeId, RecoveryError> {
    let other =
        read_meta_properties(disk, from)?.ok_or_else(|| RecoveryError::NoLogDirectory(from.into()))?;
    if other.cluster_id != own.cluster_id {
        let (found, expected) = (other.cluster_id, own.cluster_id.clone());
        return Err(RecoveryError::OtherCluster { path: from.into(), found, expected });
    }
    Ok(other.node_id)
}

fn replay(records: &StoredRecords) -> Result<MetadataDelta, ReplayError> {
    let mut delta = MetadataDelta::from_snapshot(&MetadataImage::default());
    records.snapshot.iter().try_for_each(|record| delta.replay(record))?;
    delta.finish_snapshot()?;
    records.log.iter().try_for_each(|record| delta.replay(record))?;
    Ok(delta)
}

/// Returns the lock that an attempt on `directory` has taken.
fn locked(directory: &Path, attempt: io::Result<Option<Lock>>) -> Result<Lock, RecoveryError> {
    attempt.during("lock", || directory.join(LOCK))?.ok_or_else(|| RecoveryError::Locked(directory.into()))
}

/// Locks a directory without creating a file. No node runs on one that has no lock file, or on a read-only copy.
fn lock_if_used(disk: &dyn Disk, directory: &Path) -> Result<Option<Lock>, RecoveryError> {
    let entries = disk.list(directory).during("list", || directory.into())?;
    if entries.iter().all(|entry| entry.name != LOCK) {
        return Ok(None);
    }
    match disk.lock(&directory.join(LOCK)) {
        Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => Ok(None),
        result => locked(directory, result).map(Some),
    }
}
