//! Writes one node's share of a plan to its directories.
//!
//! Each step is durable before the next begins: a [`RESTORE_MARKER`] in every directory, the logs, and the formatting,
//! which ends with the `meta.properties` of the metadata log directory. Until then the node neither starts nor can be
//! formatted in another way, and a later restore replaces what the marked directories hold.

use std::fmt::Debug;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_backup::RESTORE_MARKER;
use ottla_commit_log::checkpoint::{CLEAN_SHUTDOWN, META_PROPERTIES};
use ottla_commit_log::disk::DirEntry;
use ottla_commit_log::names::PartitionDir;
use ottla_commit_log::{
    Disk, FileCache, IoContext, LogConfig, LogContext, LogDir, OpenDirError, StorageError, TailBudget,
    Tiering, leftovers,
};
use ottla_model::{BrokerEpoch, Millis, Monotonic, NodeId, Offset};
use ottla_record::{Batch, StampedBatch};

use crate::error::Error;
use crate::plan::{PartitionPlan, Plan};

const OPEN_FILES_MAX: usize = 64;

/// What a restore needs to know of a node's config.
#[derive(Clone, Debug)]
pub struct Node {
    pub id: NodeId,
    pub metadata_log_dir: PathBuf,
    /// Not empty.
    pub log_dirs: Vec<PathBuf>,
}

impl Node {
    /// Returns the distinct directories, starting with the metadata log directory.
    fn directories(&self) -> Vec<&Path> {
        let others = self.log_dirs.iter().filter(|path| **path != self.metadata_log_dir);
        std::iter::once(&self.metadata_log_dir).chain(others).map(PathBuf::as_path).collect()
    }
}

/// Checks that no directory is formatted or has logs, except from an interrupted restore. Changes nothing.
pub fn check_directories(disk: &dyn Disk, node: &Node) -> Result<(), Error> {
    let has = |entries: &[DirEntry], name: &str| entries.iter().any(|entry| entry.name == name);
    // A marker in another directory may have outlived a complete restore.
    let metadata = list(disk, &node.metadata_log_dir)?;
    let is_interrupted = has(&metadata, RESTORE_MARKER) && !has(&metadata, META_PROPERTIES);
    for path in node.directories() {
        let entries = list(disk, path)?;
        if is_interrupted && has(&entries, RESTORE_MARKER) {
            continue;
        } else if has(&entries, META_PROPERTIES) {
            return Err(Error::Formatted(path.to_owned()));
        } else if let Some(log) = entries.into_iter().find(is_log) {
            return Err(Error::NotEmpty { path: path.to_owned(), log: log.name });
        }
    }
    Ok(())
}

/// Writes the node's replicas, and then calls `format`, which must write the metadata log and `meta.properties`.
/// Everything is durable when this returns.
pub fn write_node<E: From<Error>>(
    disk: &Arc<dyn Disk>,
    node: &Node,
    plan: &Plan,
    now: Millis,
    format: impl FnOnce() -> Result<(), E>,
) -> Result<(), E> {
    check_directories(&**disk, node)?;
    let directories = node.directories();
    let _locks = directories.iter().map(|path| mark(&**disk, path)).collect::<Result<Vec<_>, _>>()?;
    directories.iter().try_for_each(|path| clear(&**disk, path)).map_err(Error::from)?;
    write_logs(disk, node, plan, now)?;
    format()?;
    for path in directories.iter().rev() {
        let removed = disk.remove_file(&path.join(RESTORE_MARKER)).and_then(|()| disk.sync_dir(path));
        removed.during("remove", || path.join(RESTORE_MARKER)).map_err(Error::from)?;
    }
    Ok(())
}

/// Creates a directory and its marker. The lock on the marker excludes a concurrent restore.
fn mark(disk: &dyn Disk, path: &Path) -> Result<Box<dyn Send + Sync + Debug>, Error> {
    disk.create_dir(path).during("create", || path.to_owned())?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    disk.sync_dir(parent).during("sync", || parent.to_owned())?;
    let marker = path.join(RESTORE_MARKER);
    let lock = disk.lock(&marker).during("lock", || marker)?;
    disk.sync_dir(path).during("sync", || path.to_owned())?;
    Ok(lock.ok_or_else(|| OpenDirError::Locked(path.to_owned()))?)
}

/// Removes what an interrupted restore has written, and the dot files of a former node.
fn clear(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    for entry in list(disk, directory)? {
        let path = directory.join(&entry.name);
        if is_log(&entry) {
            disk.remove_dir(&path).during("remove", || path)?;
        } else if [META_PROPERTIES, CLEAN_SHUTDOWN].contains(&&*entry.name)
            || entry.name.ends_with("-checkpoint")
        {
            disk.remove_file(&path).during("remove", || path)?;
        }
    }
    leftovers::remove(disk, directory)?;
    disk.sync_dir(directory).during("sync", || directory.to_owned())
}

/// Deals the node's replicas out to its log directories, and leaves those as a clean shutdown does.
fn write_logs(disk: &Arc<dyn Disk>, node: &Node, plan: &Plan, now: Millis) -> Result<(), Error> {
    let own: Vec<_> = plan.partitions.iter().filter(|it| it.replicas.contains(&node.id)).collect();
    let context =
        LogContext { files: FileCache::new(disk.clone(), OPEN_FILES_MAX), tails: TailBudget::new(0) };
    for (first, path) in node.log_dirs.iter().enumerate().take(own.len()) {
        let dir = LogDir::open(context.clone(), path)?;
        own.iter().skip(first).step_by(node.log_dirs.len()).try_for_each(|it| write_log(&dir, it, now))?;
        dir.close_clean(BrokerEpoch::NONE)?;
    }
    Ok(())
}

fn write_log(dir: &LogDir, plan: &PartitionPlan, now: Millis) -> Result<(), Error> {
    let tiering = plan.start.as_ref().map(|_| Tiering::ReadOnly);
    let config = LogConfig { tiering, file_delete_delay_ms: 0, ..LogConfig::default() };
    let mut log = dir.create_log(&plan.name, plan.topic_id, config, now)?;
    match &plan.start {
        Some(start) => log.restart_after_tier(start, now)?,
        None if plan.offsets.end > Offset::ZERO => log.truncate_fully_and_start_at(plan.offsets.end, now)?,
        None => {}
    }
    log.delete_job(Monotonic::MAX).map_or(Ok(()), |job| job.run())?;
    let parse = |bytes: &_| Batch::parse(bytes).expect("invariant: the plan has built the batch");
    for bytes in &plan.batches {
        let batch = parse(bytes);
        let offset = batch.header.base_offset.max(log.log_end_offset());
        let stamped = StampedBatch::restamp(batch, offset, plan.leader_epoch);
        log.append_as_follower([parse(&stamped.to_bytes())], now)?;
    }
    log.set_high_watermark(log.log_end_offset());
    Ok(log.close()?)
}

fn is_log(entry: &DirEntry) -> bool {
    entry.is_dir && PartitionDir::parse(&entry.name).is_some()
}

/// Lists a directory. One that does not exist is empty.
fn list(disk: &dyn Disk, path: &Path) -> Result<Vec<DirEntry>, StorageError> {
    match disk.list(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        result => result.during("list", || path.to_owned()),
    }
}
