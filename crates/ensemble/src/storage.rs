//! The member's directory, `ottla/` in `dataLogDir`: its records, and the import of ZooKeeper's files.
//!
//! The first start turns ZooKeeper's `version-2/` into a seed snapshot, and writes the file `imported`. It changes
//! nothing in `version-2/`.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::disk::{read_file, write_file_atomically};
use ottla_commit_log::{
    Disk, DiskFile, FileCache, IoContext, LogConfig, LogContext, LogDir, OpenDirError, OpenMode,
    StorageError, TailBudget,
};
use ottla_model::{Millis, NodeId, Now, Offset, Uuid};
use ottla_quorum::snapshot::{self, SnapshotHead, SnapshotId};
use ottla_quorum::{Driver, DriverOptions, KRAFT_VERSIONS, LogRecord, QuorumError, open_log};
use ottla_raft::{Endpoint, Identity, Part, RaftConfig, ReplicaKey, Voter};
use ottla_runtime::random;
use ottla_zk_protocol::{Decode, DecodeError, Encode};
use ottla_znodes::{ImportError, Loader, Tree};
use tracing::{info, warn};

use crate::config::{DIRECTORY, EnsembleConfig, ZOOKEEPER_DIRECTORY};

/// Holds the highest zxid in the names of ZooKeeper's files at the first start, or -1.
const IMPORT_MARKER: &str = "imported";
const LISTENER: &str = "QUORUM";
const SEGMENT_BYTES: u32 = 32 << 20;
const OPEN_FILES_MAX: usize = 64;
/// The end of the log that stays in memory for the followers.
const TAIL_BYTES: usize = 4 << 20;
const ENTRY_VERSION: u8 = 0;

/// A directory that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Directory(#[from] OpenDirError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    #[error("cannot import ZooKeeper's files in {}: {source}", directory.display())]
    Import { directory: PathBuf, source: ImportError },
    #[error(
        "ZooKeeper has written {} since Ottla first ran here. Remove {} on every server to continue with ZooKeeper's \
         data, or move ZooKeeper's files away to continue with Ottla's", file.display(), directory.display()
    )]
    Diverged { file: PathBuf, directory: PathBuf },
    #[error("the newest snapshot is invalid: {0}")]
    Snapshot(#[from] ottla_znodes::SnapshotError),
}

/// A record. In the log it is a version, the id of the client connection that awaits the outcome or 0, and a command.
/// In a snapshot it is a chunk of the tree.
pub struct Entry(pub Bytes);

impl Entry {
    /// Starts a log record in `out`. The caller appends the command.
    pub fn begin(connection: u64, out: &mut Vec<u8>) {
        out.clear();
        (ENTRY_VERSION, connection as i64).encode(out);
    }

    /// Returns the connection and the command of a log record.
    pub fn split(mut record: &[u8]) -> Result<(u64, &[u8]), DecodeError> {
        match <(u8, i64)>::decode(&mut record)? {
            (ENTRY_VERSION, connection) => Ok((connection as u64, record)),
            (version, _) => Err(DecodeError::Type(version.into())),
        }
    }
}

impl LogRecord for Entry {
    type Snapshot = LoadingTree;

    fn read(value: Bytes) -> Result<Self, ottla_protocol::DecodeError> {
        Ok(Self(value))
    }

    fn restore(self, tree: &mut LoadingTree) -> Result<(), String> {
        let loader = tree.0.get_or_insert_with(|| Loader::with_hash_seed(random::u64()));
        loader.push(&self.0).map_err(|error| error.to_string())
    }
}

/// The tree of a snapshot that is being read.
#[derive(Default)]
pub struct LoadingTree(Option<Loader>);

impl LoadingTree {
    /// Returns the tree, which is a new one if there was no snapshot.
    pub fn finish(self) -> Result<Tree, ottla_znodes::SnapshotError> {
        self.0.map_or_else(|| Ok(Tree::with_hash_seed(random::u64())), Loader::finish)
    }
}

impl fmt::Debug for LoadingTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoadingTree")
    }
}

/// The open log, and the state of the newest snapshot.
pub struct Opened {
    pub driver: Driver<Entry>,
    pub snapshot: Option<(SnapshotId, Millis)>,
    pub tree: Tree,
}

/// Locks and opens the directory, and imports ZooKeeper's files at the first start.
pub fn open(config: &EnsembleConfig, disk: &Arc<dyn Disk>, now: Now) -> Result<Opened, OpenError> {
    let files = FileCache::new(Arc::clone(disk), OPEN_FILES_MAX);
    let directory = LogDir::open(
        LogContext { files, tails: TailBudget::new(TAIL_BYTES as _) },
        config.log_dir.join(DIRECTORY),
    )?;
    let voter = |id: NodeId| {
        let address = config.members.get(&id).map(|member| member.quorum.clone());
        let endpoint = address.map(|address| Endpoint {
            listener: LISTENER.into(),
            host: address.host,
            port: address.port,
        });
        Voter {
            key: ReplicaKey::new(id, Uuid::ZERO),
            endpoints: endpoint.into_iter().collect(),
            kraft_version: KRAFT_VERSIONS,
        }
    };
    let Voter { key, endpoints, kraft_version } = voter(config.id);
    let is_observer = config.members.get(&config.id).is_some_and(|member| member.is_observer);
    // A leader resigns after one and a half fetch timeouts without a majority.
    let fetch_timeout_ms = (config.sync_limit_ms * 2 / 3).max(1000);
    let raft = RaftConfig {
        part: if is_observer { Part::Broker } else { Part::Controller },
        listener: LISTENER.into(),
        election_timeout_ms: 500,
        election_backoff_ms_max: 500,
        fetch_timeout_ms,
        request_backoff_ms: 50,
        adopts_leaders_seed: true,
        seed: random::u64(),
        ..RaftConfig::new(Identity { key, endpoints, kraft_version })
    };
    let participants = config.members.iter().filter(|(_, member)| !member.is_observer).map(|(id, _)| *id);
    let configured_voters = participants.chain((!is_observer).then_some(config.id)).map(voter).collect();

    let log_config = LogConfig { segment_bytes: SEGMENT_BYTES, ..LogConfig::metadata_log() };
    let log = open_log(&directory, log_config, &raft, now.wall)?;
    import_once(config, &**disk, directory.path(), log.path(), now)?;
    let options = DriverOptions { config: raft, configured_voters, disk: Arc::clone(disk), log };
    let (driver, recovered) = Driver::<Entry>::open(options, now)?;
    Ok(Opened { driver, snapshot: recovered.snapshot, tree: recovered.records.finish()? })
}

fn import_once(
    config: &EnsembleConfig,
    disk: &dyn Disk,
    directory: &Path,
    log: &Path,
    now: Now,
) -> Result<(), OpenError> {
    let mut files = BTreeMap::new();
    for parent in [&config.data_dir, &config.log_dir].map(|parent| parent.join(ZOOKEEPER_DIRECTORY)) {
        let entries = if_present(disk.list(&parent)).during("list", || parent.clone())?;
        files
            .extend(entries.into_iter().flatten().map(|entry| (entry.name.clone(), parent.join(entry.name))));
    }
    let zxid_of = |name: &str| {
        let zxid = name.strip_prefix("snapshot.").or(name.strip_prefix("log."))?.split('.').next()?;
        i64::from_str_radix(zxid, 16).ok()
    };
    let newest = files.iter().filter_map(|(name, path)| Some((zxid_of(name)?, path))).max();
    let marker = directory.join(IMPORT_MARKER);
    if let Some(imported) = read_number(disk, &marker)? {
        return match newest.filter(|(zxid, _)| *zxid > imported) {
            Some((_, file)) => Err(OpenError::Diverged { file: file.clone(), directory: directory.into() }),
            None => Ok(()),
        };
    }
    // Without its marker, a directory that has taken part in the quorum must not receive a seed.
    let is_used = if_present(disk.open(&log.join(ottla_quorum::state_file::FILE), OpenMode::Read));
    if is_used.during("open", || log.into())?.is_none() {
        import(config, disk, &files, log, now)?;
    }
    // The new directories must be durable too. An ancestor that cannot be opened is not new.
    directory.ancestors().for_each(|ancestor| _ = disk.sync_dir(ancestor));
    let text = format!("{}\n", newest.map_or(-1, |(zxid, _)| zxid));
    Ok(write_file_atomically(disk, &marker, text.as_bytes()).during("write", || marker)?)
}

fn import(
    config: &EnsembleConfig,
    disk: &dyn Disk,
    files: &BTreeMap<String, PathBuf>,
    log: &Path,
    now: Now,
) -> Result<(), OpenError> {
    let names: Vec<String> = files.keys().cloned().collect();
    let open = |name: &str| Ok(FileReader { file: disk.open(&files[name], OpenMode::Read)?, position: 0 });
    let source = config.data_dir.join(ZOOKEEPER_DIRECTORY);
    let imported = ottla_znodes::import(&names, config.trusts_empty_snapshot, open);
    let Some(imported) =
        imported.map_err(|error| OpenError::Import { directory: source.clone(), source: error })?
    else {
        return Ok(());
    };
    imported.warnings.iter().for_each(|warning| warn!("{warning}"));
    let epoch = read_number(disk, &source.join("currentEpoch"))?.unwrap_or(0);
    let zxid = imported.tree.last_zxid();
    let id = SnapshotId::seed(seed_end(epoch, zxid));
    let head = SnapshotHead { id, last_contained_log_timestamp: now.wall, kraft_version: 0, voters: None };
    snapshot::write(disk, log, head, now.wall, imported.tree.snapshot().map(Bytes::from))
        .map_err(QuorumError::from)?;
    let (znodes, sessions) = (imported.tree.counters().znodes, imported.tree.sessions().len());
    info!(directory = %source.display(), znodes, sessions, "imported ZooKeeper's files up to zxid {zxid:#x}");
    Ok(())
}

/// Returns an offset after `zxid` that orders directories like ZooKeeper's election: by `currentEpoch`, then by zxid.
/// Each epoch takes two ranges of offsets, of which the first is for directories without a transaction of that epoch.
fn seed_end(current_epoch: i64, zxid: i64) -> Offset {
    let range = (2 * (zxid >> 32)).max(2 * current_epoch - 1);
    Offset((range << 32) + (zxid & 0xFFFF_FFFF) + 1)
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result
        .map(Some)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

/// Reads a file that holds one decimal number, if it exists.
fn read_number(disk: &dyn Disk, path: &Path) -> Result<Option<i64>, StorageError> {
    let bytes = if_present(read_file(disk, path)).during("read", || path.into())?;
    let invalid = |_| StorageError::Corrupt { path: path.into(), reason: "it does not hold a number".into() };
    bytes.map(|bytes| String::from_utf8_lossy(&bytes).trim().parse().map_err(invalid)).transpose()
}

struct FileReader {
    file: Arc<dyn DiskFile>,
    position: u64,
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.position)?;
        self.position += count as u64;
        Ok(count)
    }
}
