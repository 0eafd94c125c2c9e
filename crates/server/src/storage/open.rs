//! Opens formatted directories: locks them and checks that their identities are consistent.

use std::io;
use std::path::{Path, PathBuf};

use ottla_commit_log::disk::read_file;
use ottla_commit_log::{
    Disk, LogContext, LogDir, MetaProperties, OpenDirError, StorageError, names, read_meta_properties,
};
use ottla_metadata::joining::{self, Obstacle};
use ottla_model::{NodeId, Uuid};
use tracing::{error, warn};

use super::layout::{META_PROPERTIES, METADATA_PARTITION, directories, is_recovery_interrupted};
use crate::config::ServerConfig;

/// A node's directories, locked for this process.
#[derive(Clone, Debug)]
pub struct Directories {
    pub cluster_id: String,
    /// The directory of the metadata log; often also in `data`.
    pub metadata: Directory,
    /// The usable directories of `log.dirs`, in its order.
    pub data: Vec<Directory>,
    /// The unusable directories of `log.dirs`. Their ids are unknown.
    pub offline: Vec<PathBuf>,
}

#[derive(Clone, Debug)]
pub struct Directory {
    pub log_dir: LogDir,
    pub id: Uuid,
}

/// Why a node cannot start on its directories.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{} is not formatted: run `ottla format` first", .0.display())]
    NotFormatted(PathBuf),
    #[error(
        "{} belongs to a broker in ZooKeeper mode: run `ottla migrate-zookeeper` first, or again if it was interrupted",
        .0.display()
    )]
    NotMigrated(PathBuf),
    #[error("the recovery of the quorum in {} was interrupted: run `ottla quorum recover` again", .0.display())]
    RecoveryInterrupted(PathBuf),
    #[error("cannot join the cluster of {}: {obstacle}: {}", path.display(), obstacle.remedy())]
    CannotJoin { path: PathBuf, obstacle: Obstacle },
    #[error("none of the directories in log.dirs can be used")]
    NoneUsable,
    #[error(transparent)]
    Directory(#[from] OpenDirError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("{} belongs to node {found}, but node.id is {expected}", path.display())]
    OtherNode { path: PathBuf, found: NodeId, expected: NodeId },
    #[error("{} belongs to cluster {found}, but {} belongs to cluster {expected}", path.display(), first.display())]
    OtherCluster { path: PathBuf, found: String, first: PathBuf, expected: String },
    #[error("{} and {} have the same directory.id {id}: one is a copy of the other", path.display(), other.display())]
    SameId { path: PathBuf, other: PathBuf, id: Uuid },
    #[error(
        "the metadata log is in {}, but is expected in {}: restore the previous metadata.log.dir or order of log.dirs",
        found.display(), expected.display()
    )]
    MetadataElsewhere { found: PathBuf, expected: PathBuf },
}

/// Whether the directory has been formatted.
pub fn is_formatted(disk: &dyn Disk, directory: &Path) -> io::Result<bool> {
    match disk.list(directory) {
        Ok(entries) => Ok(entries.iter().any(|entry| entry.name == META_PROPERTIES)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// The state of a node's directories, as far as reading them shows it.
#[derive(Debug, Default)]
pub struct Inspection {
    formatted: Vec<(PathBuf, MetaProperties)>,
    /// The directories of `log.dirs` that the node would start without, each with the cause.
    pub offline: Vec<(PathBuf, OpenDirError)>,
    /// The reasons why the node cannot start on these directories.
    pub problems: Vec<OpenError>,
}

/// Checks that the node's directories are formatted, its own, and of a cluster that it can join. Takes no lock and
/// writes nothing.
///
/// A directory with a disk error or an unreadable `meta.properties` is offline, as in Kafka. The metadata log directory
/// must be usable, and on a broker so must one of `log.dirs`.
pub fn inspect(disk: &dyn Disk, config: &ServerConfig) -> Inspection {
    let mut found = Inspection::default();
    match is_recovery_interrupted(disk, &config.metadata_log_dir) {
        true => found.problems.push(OpenError::RecoveryInterrupted(config.metadata_log_dir.clone())),
        false => found.problems.extend(check_migrated(disk, config).err()),
    }
    for path in directories(config) {
        match read_meta_properties(disk, &path) {
            Ok(Some(properties)) => {
                found.problems.extend(found.conflict(config, &path, &properties));
                found.formatted.push((path, properties));
            }
            Ok(None) => found.problems.push(OpenError::NotFormatted(path)),
            Err(error) if path == config.metadata_log_dir => found.problems.push(error.into()),
            Err(error) => found.offline.push((path, error)),
        }
    }
    // Starting with an empty metadata log would lose this node's partitions and its vote.
    let expected = &config.metadata_log_dir;
    let others = found.formatted.iter().filter(|(path, _)| path != expected);
    if let Some(log) =
        others.map(|(path, _)| path.join(METADATA_PARTITION)).find(|log| disk.list(log).is_ok())
    {
        found.problems.push(OpenError::MetadataElsewhere { found: log, expected: expected.clone() });
    }
    // Opening a metadata log that cannot be read either repairs it or fails with the cause.
    if let Ok(records) =
        ottla_quorum::read_excerpt(disk, &expected.join(METADATA_PARTITION), joining::is_relevant)
        && let Err(obstacle) = joining::check_records(&records)
    {
        found.problems.push(OpenError::CannotJoin { path: expected.clone(), obstacle });
    }
    let is_offline = |path: &PathBuf| found.offline.iter().any(|(offline, _)| offline == path);
    if config.roles.broker && config.log_dirs.iter().all(is_offline) {
        found.problems.push(OpenError::NoneUsable);
    }
    found
}

impl Inspection {
    /// Returns how a directory contradicts the config, or the directories before it.
    fn conflict(&self, config: &ServerConfig, path: &Path, properties: &MetaProperties) -> Option<OpenError> {
        let path = path.to_owned();
        if properties.node_id != config.node_id {
            return Some(OpenError::OtherNode { path, found: properties.node_id, expected: config.node_id });
        }
        let (first, of_first) = self.formatted.first()?;
        if of_first.cluster_id != properties.cluster_id {
            let (found, expected) = (properties.cluster_id.clone(), of_first.cluster_id.clone());
            return Some(OpenError::OtherCluster { path, found, first: first.clone(), expected });
        }
        let id = properties.directory_id?;
        let (other, _) = self.formatted.iter().find(|(_, other)| other.directory_id == Some(id))?;
        Some(OpenError::SameId { path, other: other.clone(), id })
    }
}

/// Locks the node's directories, unless [`inspect`] finds a problem or another process has locked one. Directories
/// formatted before directories had ids get one from `new_id`. A directory that is offline is logged.
pub fn open(
    context: &LogContext,
    config: &ServerConfig,
    mut new_id: impl FnMut() -> Uuid,
) -> Result<Directories, OpenError> {
    let Inspection { formatted, mut offline, problems } = inspect(context.files.disk(), config);
    let log_offline = |(path, error): &(PathBuf, OpenDirError)| {
        error!(dir = %path.display(), %error, "the log directory is offline: cannot open it");
    };
    offline.iter().for_each(log_offline);
    if let Some(problem) = problems.into_iter().next() {
        return Err(problem);
    }
    let cluster_id = formatted.first().map(|(_, first)| first.cluster_id.clone()).unwrap_or_default();
    let mut opened: Vec<Directory> = Vec::new();
    for (path, mut properties) in formatted {
        let log_dir = match LogDir::open(context.clone(), &path) {
            Ok(log_dir) => log_dir,
            Err(error) if is_fault(&error) && path != config.metadata_log_dir => {
                let failed = (path, error);
                log_offline(&failed);
                offline.push(failed);
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        if let Err(error) = log_dir.reserve_space() {
            warn!(%error, "cannot reserve disk space; the node may stop if the disk runs full");
        }
        let id = match properties.directory_id {
            Some(id) => id,
            None => {
                let id = new_id();
                properties.directory_id = Some(id);
                log_dir.write_meta_properties(&properties)?;
                id
            }
        };
        opened.push(Directory { log_dir, id });
    }
    let by_path = |path: &PathBuf| opened.iter().find(|directory| directory.log_dir.path() == path).cloned();
    let metadata = by_path(&config.metadata_log_dir)
        .ok_or_else(|| OpenError::NotFormatted(config.metadata_log_dir.clone()))?;
    let data: Vec<Directory> = config.log_dirs.iter().filter_map(by_path).collect();
    if config.roles.broker && data.is_empty() {
        return Err(OpenError::NoneUsable);
    }
    Ok(Directories {
        cluster_id,
        metadata,
        data,
        offline: offline.into_iter().map(|(path, _)| path).collect(),
    })
}

/// Returns whether the node's metadata log has any records.
pub fn has_metadata_log(disk: &dyn Disk, config: &ServerConfig) -> bool {
    let files = disk.list(&config.metadata_log_dir.join(METADATA_PARTITION)).unwrap_or_default();
    files.iter().any(|entry| entry.name.ends_with(names::LOG) && entry.len > 0)
}

/// Rejects the directories of a broker in ZooKeeper mode. They would start a cluster without topics, in which every
/// partition is a stray. A broker that Apache Kafka has migrated may keep such a `meta.properties`, but has a metadata
/// log.
pub(super) fn check_migrated(disk: &dyn Disk, config: &ServerConfig) -> Result<(), OpenError> {
    if has_metadata_log(disk, config) {
        return Ok(());
    }
    // The caller reports a file that is unreadable or invalid.
    let is_of_zookeeper_mode = |path: &PathBuf| {
        let bytes = read_file(disk, &path.join(META_PROPERTIES)).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        MetaProperties::parse(&text).is_ok() && MetaProperties::is_of_zookeeper_mode(&text)
    };
    directories(config)
        .into_iter()
        .find(is_of_zookeeper_mode)
        .map_or(Ok(()), |path| Err(OpenError::NotMigrated(path)))
}

/// Returns whether the directory has failed, as opposed to being locked by another process.
fn is_fault(error: &OpenDirError) -> bool {
    !matches!(error, OpenDirError::Locked(_))
}

/// Returns the output of `ottla info` (and `kafka-storage info`), and whether it found no problems.
pub fn info(disk: &dyn Disk, config: &ServerConfig) -> (String, bool) {
    use std::fmt::Write;
    let (mut found, mut problems, mut metadata) = (Vec::new(), Vec::new(), None::<MetaProperties>);
    for path in directories(config) {
        match disk.list(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                problems.push(format!("{} does not exist", path.display()));
            }
            Err(error) => problems.push(format!("{} cannot be read: {error}", path.display())),
            Ok(_) => {
                match read_meta_properties(disk, &path) {
                    Ok(Some(properties)) => {
                        if let Some(first) = &metadata
                            && (first.cluster_id != properties.cluster_id
                                || first.node_id != properties.node_id)
                        {
                            problems
                                .push(format!("Metadata for {} does not match the others", path.display()));
                        }
                        metadata.get_or_insert(properties);
                    }
                    Ok(None) => problems.push(format!("{} is not formatted.", path.display())),
                    Err(error) => problems.push(error.to_string()),
                }
                found.push(path);
            }
        }
    }
    problems.extend(check_migrated(disk, config).err().map(|error| error.to_string()));
    let mut text = String::new();
    let section = |text: &mut String, title: &str, lines: &[String]| {
        if !lines.is_empty() {
            let plural = match (title.strip_suffix('y'), lines.len()) {
                (_, 1) => title.to_string(),
                (Some(stem), _) => format!("{stem}ies"),
                (None, _) => format!("{title}s"),
            };
            let _ = writeln!(text, "Found {plural}:\n  {}\n", lines.join("\n  "));
        }
    };
    let paths: Vec<String> = found.iter().map(|path| path.display().to_string()).collect();
    section(&mut text, "log directory", &paths);
    if let Some(properties) = metadata {
        let directory = properties.directory_id.map_or(String::new(), |id| format!("directory.id={id}, "));
        let _ = writeln!(
            text,
            "Found metadata: {{cluster.id={}, {directory}node.id={}, version=1}}\n",
            properties.cluster_id, properties.node_id
        );
    }
    section(&mut text, "problem", &problems);
    (text, problems.is_empty())
}
