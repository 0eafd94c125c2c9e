//! Checks, migrates and restores the directories of one node.
//!
//! A migration has three steps, and each is durable before the next begins: a [`BACKUP`] in every directory, the
//! snapshot, and the new `meta.properties`. The metadata log directory is the first to get its backup and the last to
//! get its `meta.properties`. Until then a node does not start, because that file is missing or is of ZooKeeper mode.
//! A rollback takes the steps in reverse.

use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ottla_commit_log::checkpoint::{LOCK, META_PROPERTIES};
use ottla_commit_log::disk::{DirEntry, read_file, write_file_atomically};
use ottla_commit_log::{Disk, IoContext, MetaProperties, StorageError, names};
use ottla_model::{LeaderEpoch, Millis, NodeId, Offset, Uuid};
use ottla_quorum::snapshot::{self, SnapshotHead, SnapshotId};
use ottla_quorum::state_file;

use crate::{Cluster, Error, Findings, replicas};

/// The copy of a directory's ZooKeeper-mode `meta.properties`. It is empty if the directory had none.
pub const BACKUP: &str = "meta.properties.zookeeper";

const METADATA_LOG: &str = "__cluster_metadata-0";

/// The snapshot's offset is this plus the cluster's zxid. No log that began at offset 0 ever gets this far, so the
/// snapshots of a controller that was formatted as a new cluster cannot replace it.
const BASE_OFFSET: i64 = 1_000_000_000_000;
/// The snapshot's epoch. No leader writes in epoch 0, so the snapshot cannot be mistaken for a part of another log.
const EPOCH: LeaderEpoch = LeaderEpoch(0);

/// What a migration needs to know of a node's KRaft config.
#[derive(Clone, Debug)]
pub struct Node {
    pub id: NodeId,
    pub is_broker: bool,
    pub metadata_log_dir: PathBuf,
    pub log_dirs: Vec<PathBuf>,
}

/// The directories of a node, as they were found.
pub struct Directories<'a> {
    disk: &'a dyn Disk,
    node: &'a Node,
    /// The metadata log directory is the first.
    all: Vec<Directory>,
}

struct Directory {
    path: PathBuf,
    entries: Vec<DirEntry>,
    /// The content of `meta.properties`.
    meta: Option<Vec<u8>>,
    /// Whether a leader's records have reached a metadata log in this directory.
    has_records: bool,
    lock: Option<Box<dyn Send + Sync + Debug>>,
}

impl<'a> Directories<'a> {
    /// Reads the directories, and locks those that have a lock file. Changes nothing.
    pub fn open(disk: &'a dyn Disk, node: &'a Node) -> Result<Self, Error> {
        let mut all: Vec<Directory> = Vec::new();
        for path in std::iter::once(&node.metadata_log_dir).chain(&node.log_dirs) {
            if all.iter().all(|known| known.path != *path) {
                all.push(Directory::open(disk, path)?);
            }
        }
        Ok(Self { disk, node, all })
    }

    /// Returns whether the node was migrated and has run since. There is then nothing left to do.
    pub fn has_started(&self) -> bool {
        let metadata = &self.all[0];
        metadata.has(BACKUP) && metadata.has_records && metadata.is_kraft()
    }

    /// Returns the findings of the cluster together with those of this node.
    pub fn check(&self, cluster: &Cluster) -> Findings {
        let (node, mut findings) = (self.node, cluster.findings.clone());
        for directory in &self.all {
            let obstacle = directory.obstacle(node, &cluster.id);
            findings.obstacles.extend(obstacle.map(|why| format!("{} {why}", directory.path.display())));
        }
        let mut partitions = cluster.image.topics.iter().flat_map(|topic| topic.partitions.values());
        if node.is_broker {
            let data = self.all.iter().filter(|directory| node.log_dirs.contains(&directory.path));
            let entries =
                data.flat_map(|it| it.entries.iter().map(|entry| (it.path.join(&entry.name), entry)));
            replicas::check(self.disk, node.id, entries, &cluster.image, &mut findings);
        } else if partitions.any(|partition| partition.replicas.contains(&node.id)) {
            findings.obstacles.push(format!(
                "node.id {} belongs to a broker that has replicas: add the broker role, or choose another id",
                node.id
            ));
        }
        findings
    }

    /// Migrates the directories unless [`Self::check`] finds an obstacle. Everything is durable when this returns.
    /// An earlier migration, complete or not, is replaced. `new_id` supplies the missing directory ids.
    pub fn migrate(
        mut self,
        cluster: &Cluster,
        now: Millis,
        mut new_id: impl FnMut() -> Uuid,
    ) -> Result<(), Error> {
        let (disk, Findings { obstacles, .. }) = (self.disk, self.check(cluster));
        if !obstacles.is_empty() {
            return Err(Error::Obstacles(obstacles));
        }
        for directory in &mut self.all {
            if directory.entries.is_empty() {
                create(disk, &directory.path)?;
            }
            directory.lock(disk)?;
        }
        for directory in self.all.iter().filter(|directory| !directory.is_kraft()) {
            write(disk, &directory.path.join(BACKUP), directory.meta.as_deref().unwrap_or_default())?;
        }
        write_snapshot(disk, &self.all[0].path.join(METADATA_LOG), cluster, now)?;
        for directory in self.all.iter().rev() {
            let known_id =
                directory.meta_text().and_then(|text| MetaProperties::parse(&text).ok()?.directory_id);
            let properties = MetaProperties {
                cluster_id: cluster.id.clone(),
                node_id: self.node.id,
                directory_id: Some(known_id.unwrap_or_else(&mut new_id)),
            };
            write(disk, &directory.path.join(META_PROPERTIES), properties.format().as_bytes())?;
        }
        Ok(())
    }

    /// Restores the directories, and returns those that were migrated at least in part.
    ///
    /// Errors: [`Error::Started`] once the node has received metadata from a quorum. A broker loads no log before that.
    pub fn undo(mut self) -> Result<Vec<PathBuf>, Error> {
        let disk = self.disk;
        if let Some(directory) = self.all.iter().find(|directory| directory.has_records) {
            return Err(Error::Started(directory.path.join(METADATA_LOG)));
        }
        // Only the migration's metadata log shows whether the node has run.
        let metadata = &self.all[0];
        let is_foreign = |it: &&Directory| {
            it.has(BACKUP) && (!metadata.has(BACKUP) || it.is_kraft() && !metadata.has(METADATA_LOG))
        };
        if let Some(migrated) = self.all.iter().find(is_foreign) {
            return Err(Error::OtherConfig(migrated.path.clone()));
        }
        // A crash in the first step can leave only the backup's temporary file.
        self.all.retain(|it| it.has(BACKUP) || !it.is_kraft() && it.has(&format!("{BACKUP}.tmp")));
        self.all.iter_mut().try_for_each(|directory| directory.lock(disk))?;
        for Directory { path, .. } in self.all.iter().filter(|directory| directory.is_kraft()) {
            let (backup, meta) = (path.join(BACKUP), path.join(META_PROPERTIES));
            match read_file(disk, &backup).during("read", || backup)? {
                original if original.is_empty() => remove(disk, path, |name| name == META_PROPERTIES)?,
                original => write(disk, &meta, &original)?,
            }
        }
        for Directory { path, .. } in self.all.iter().rev() {
            let is_temporary =
                |name: &str| matches!(name.strip_suffix(".tmp"), Some(META_PROPERTIES | BACKUP));
            remove(disk, path, |name| {
                [METADATA_LOG, names::CHECKS, names::RUNNING].contains(&name)
                    || name.starts_with(names::RESERVE)
                    || name.starts_with(names::OTHER_DIR)
                    || is_temporary(name)
            })?;
            remove(disk, path, |name| name == BACKUP)?;
        }
        Ok(self.all.iter().map(|directory| directory.path.clone()).collect())
    }
}

impl Drop for Directories<'_> {
    fn drop(&mut self) {
        // Remove the lock files that this run has created. One that stays behind does no harm.
        for directory in self.all.iter().filter(|directory| directory.lock.is_some() && !directory.has(LOCK))
        {
            let _ = self.disk.remove_file(&directory.path.join(LOCK));
        }
    }
}

impl Directory {
    fn open(disk: &dyn Disk, path: &Path) -> Result<Self, Error> {
        let entries = list(disk, path)?;
        let is_from_leader = |entry: &DirEntry| match SnapshotId::parse(&entry.name) {
            Some(id) => id.epoch != EPOCH,
            None => entry.name.ends_with(names::LOG) && entry.len > 0,
        };
        let mut directory =
            Self { path: path.to_owned(), entries, meta: None, has_records: false, lock: None };
        if directory.has(LOCK) {
            let file = path.join(LOCK);
            directory.lock = disk.lock(&file).during("lock", || file)?;
        }
        directory.has_records = list(disk, &path.join(METADATA_LOG))?.iter().any(is_from_leader);
        if directory.has(META_PROPERTIES) {
            let file = path.join(META_PROPERTIES);
            directory.meta = Some(read_file(disk, &file).during("read", || file)?);
        }
        Ok(directory)
    }

    fn lock(&mut self, disk: &dyn Disk) -> Result<(), Error> {
        let file = self.path.join(LOCK);
        // A lock that `open` could not take is not tried again, because its holder may have changed the directory.
        if !self.has(LOCK) {
            self.lock = disk.lock(&file).during("lock", || file)?;
        }
        self.lock.as_ref().map(drop).ok_or_else(|| Error::Locked(self.path.clone()))
    }

    fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.name == name)
    }

    fn meta_text(&self) -> Option<String> {
        self.meta.as_deref().map(ottla_model::text::decode_as_java)
    }

    fn is_kraft(&self) -> bool {
        self.meta_text().is_some_and(|text| !MetaProperties::is_of_zookeeper_mode(&text))
    }

    /// Returns why the directory cannot be migrated, as the rest of a sentence that begins with its path.
    fn obstacle(&self, node: &Node, cluster_id: &str) -> Option<String> {
        let is_own_log = self.has(BACKUP) && self.path == node.metadata_log_dir && !self.has_records;
        Some(match self.meta_text().map(|text| MetaProperties::parse(&text)) {
            _ if self.has(LOCK) && self.lock.is_none() => "is locked by a running broker: stop it first".to_owned(),
            Some(Err(error)) => format!("has an invalid {META_PROPERTIES}: {error}"),
            _ if self.is_kraft() && !self.has(BACKUP) => {
                "was formatted for KRaft, and the migration replaces `ottla format`. If it holds no partitions, empty it"
                    .to_owned()
            }
            Some(Ok(meta)) if meta.cluster_id != cluster_id => format!(
                "belongs to cluster {}, but ZooKeeper has cluster {}. Check the address and its chroot",
                meta.cluster_id.escape_debug(),
                cluster_id.escape_debug()
            ),
            Some(Ok(meta)) if meta.node_id != node.id => {
                format!("belongs to broker {}, but node.id is {}", meta.node_id, node.id)
            }
            _ if self.has(METADATA_LOG) && !is_own_log => {
                format!("already has a metadata log. If the cluster still uses ZooKeeper, delete {METADATA_LOG}")
            }
            _ => return None,
        })
    }
}

/// Makes the cluster's image the only content of the metadata log.
fn write_snapshot(disk: &dyn Disk, directory: &Path, cluster: &Cluster, now: Millis) -> Result<(), Error> {
    let version = cluster.image.metadata_version();
    let records = cluster.image.write(version);
    let values = records.iter().map(|record| record.encode(version.record_version(record)));
    let values = values.collect::<Result<Vec<_>, _>>()?;
    let id = SnapshotId { end: Offset(BASE_OFFSET.saturating_add(cluster.zxid)), epoch: EPOCH };
    let head = SnapshotHead { id, last_contained_log_timestamp: now, kraft_version: 0, voters: None };
    create(disk, directory)?;
    snapshot::write(disk, directory, head, now, values.into_iter())?;
    // A node that was started without a quorum may have voted, and must not vote twice in that epoch.
    Ok(remove(disk, directory, |name| name != id.file_name() && name != state_file::FILE)?)
}

/// Lists a directory. One that does not exist is empty.
fn list(disk: &dyn Disk, path: &Path) -> Result<Vec<DirEntry>, StorageError> {
    let unless_missing =
        |error: io::Error| if error.kind() == ErrorKind::NotFound { Ok(Vec::new()) } else { Err(error) };
    disk.list(path).or_else(unless_missing).during("list", || path.to_owned())
}

/// Creates a directory durably.
fn create(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    disk.create_dir(path).during("create", || path.to_owned())?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    disk.sync_dir(parent).during("sync", || parent.to_owned())
}

fn write(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<(), StorageError> {
    write_file_atomically(disk, path, content).during("write", || path.to_owned())
}

/// Durably removes the entries of a directory that have a matching name.
fn remove(disk: &dyn Disk, directory: &Path, matches: impl Fn(&str) -> bool) -> Result<(), StorageError> {
    for entry in list(disk, directory)?.iter().filter(|entry| matches(&entry.name)) {
        let path = directory.join(&entry.name);
        let removed = if entry.is_dir { disk.remove_dir(&path) } else { disk.remove_file(&path) };
        removed.during("remove", || path)?;
    }
    disk.sync_dir(directory).during("sync", || directory.to_owned())
}
