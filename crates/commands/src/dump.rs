//! `ottla dump`: prints the files of a log directory, as text or as one JSON object per line.
//!
//! Finds files and identifies their kind by name. It only reads, so it works on a running node too, where a batch that
//! is being written may appear truncated. Corruption is printed where it is found and makes the exit code non-zero.

pub mod content;
mod log_dir;
pub(crate) mod output;
mod partition;
mod segment;
mod side_files;
mod summary;
mod verify;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use ottla_admin::internal_records::InternalTopic;
use ottla_commit_log::checkpoint::LOCK;
use ottla_commit_log::names::{self, PartitionDir};

use content::Topic;
use log_dir::LogDirCheck;
use output::Output;
use partition::{PartitionCheck, name_of};
pub use segment::{Entry, SegmentFile};
pub use side_files::{IndexFile, base_offset};
use summary::Summary;

use crate::exit;
use crate::table::Format;

#[derive(clap::Args)]
pub struct Args {
    /// Files, or directories to search recursively
    #[arg(required = true)]
    paths: Vec<PathBuf>,
    /// The output format: text, or one JSON object per line
    #[arg(long, value_enum, default_value_t = Format::Table, value_name = "FORMAT")]
    output: Format,
    /// Print the records of each batch, decoded for the metadata log and internal topics
    #[arg(long)]
    records: bool,
    /// Print long keys and values in full (implies --records)
    #[arg(long)]
    values: bool,
    /// Check the files against each other: offsets, indexes, leader epochs, topic ids and checkpoints. Ends with a
    /// summary
    #[arg(long)]
    verify: bool,
    /// Print only faults, warnings, skipped paths and the summary
    #[arg(short, long, requires = "verify")]
    quiet: bool,
}

/// How much of each batch is printed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Batches,
    Records,
    /// Records with complete keys and values.
    Values,
}

pub fn run(args: &Args) -> Result<()> {
    let detail = match (args.values, args.records) {
        (true, _) => Detail::Values,
        (false, true) => Detail::Records,
        (false, false) => Detail::Batches,
    };
    let mut dump = Dump { detail, verify: args.verify, output: Output::new(args.output, args.quiet) };
    let dumped = args.paths.iter().try_fold(0, |faults, path| dump.path(path).map(|found| faults + found));
    match dumped {
        // The reader closed the pipe, as `head` does.
        Err(error) if exit::is_broken_pipe(&error) => Ok(()),
        Err(error) => Err(error),
        Ok(0) => Ok(()),
        Ok(1) => bail!("1 fault found"),
        Ok(faults) => bail!("{faults} faults found"),
    }
}

/// The options and the output of one run.
struct Dump {
    detail: Detail,
    verify: bool,
    output: Output,
}

impl Dump {
    /// Prints a path from the command line, and returns the number of faults in it.
    fn path(&mut self, path: &Path) -> Result<u64> {
        if path.is_dir() {
            // A partition is compared with the checkpoints beside it, even if only the partition is named.
            let mut log_dir = LogDirCheck::open(&path.join("..")).filter(|_| self.verify);
            self.directory(path, log_dir.as_mut())?;
            let summary = &self.output.summary;
            let (is_empty, has_log) = (summary.files() + summary.faults == 0, summary.segments > 0);
            if is_empty && !self.verify {
                bail!("{}: found no log, index, snapshot or checkpoint", path.display());
            }
            if self.verify && !has_log {
                self.output.select(path);
                match is_empty {
                    true => self.output.fault(1, "the directory contains no log, so nothing was checked")?,
                    // A node that was formatted and never started has no log yet.
                    false => self.output.warning("the directory contains no log")?,
                }
            }
        } else {
            std::fs::metadata(path).with_context(|| format!("read {}", path.display()))?;
            let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
            let mut check = self.verify.then(|| PartitionCheck::new(dir, &list(dir).unwrap_or_default()));
            self.file(path, check.as_mut())?;
        }
        let summary = std::mem::take(&mut self.output.summary);
        if self.verify {
            self.output.select(path);
            self.output.report("summary", 1, summary.fields())?;
        }
        self.output.flush()?;
        Ok(summary.faults)
    }

    /// Prints a directory recursively. `parent` is the check of the log directory that contains it.
    fn directory(&mut self, dir: &Path, parent: Option<&mut LogDirCheck>) -> Result<()> {
        let paths = list(dir).with_context(|| format!("list {}", dir.display()))?;
        let mut log_dir = self.verify.then(|| LogDirCheck::open(dir)).flatten();
        let mut check = self.verify.then(|| PartitionCheck::new(dir, &paths));
        let is_partition = log_dir.is_none() && check.as_ref().is_some_and(PartitionCheck::has_segments);
        for path in &paths {
            let (name, kind) = (name_of(path).unwrap_or_default(), Kind::of(path));
            let is_foreign = match (path.is_dir(), &log_dir) {
                (true, Some(_)) => PartitionDir::parse(name).is_none(),
                (true, None) => is_partition,
                // A `.log` file beside the partitions is some program's output, not a segment.
                (false, Some(_)) => {
                    name != LOCK
                        && name != names::RUNNING
                        && !name.starts_with(names::CHECKS)
                        && !name.starts_with(names::CHECKSUM)
                        && !name.ends_with(names::DAMAGED)
                        && !name.starts_with(names::RESERVE)
                        && !names::is_journal_file(name)
                        && kind.is_none_or(|kind| kind == Kind::Segment)
                }
                (false, None) => {
                    is_partition
                        && kind.is_none()
                        && ![names::UNSYNCED, names::UNLISTED, names::DAMAGED, names::REPAIR_SPOOL]
                            .iter()
                            .any(|it| name.ends_with(it))
                }
            };
            let dumped = match kind {
                _ if is_foreign => self.output.skip(path),
                _ if path.is_dir() => self.directory(path, log_dir.as_mut()),
                // A repair leaves the damaged segment under such names. A clean shutdown only hides a snapshot so.
                Some(_)
                    if check.is_some()
                        && name.ends_with(names::DELETED)
                        && !name.contains(names::SNAPSHOT) =>
                {
                    Ok(())
                }
                Some(_) => self.file(path, check.as_mut()),
                None => Ok(()),
            };
            match dumped {
                // The other files are still printed.
                Err(error) if !exit::is_broken_pipe(&error) => {
                    self.output.select(path);
                    self.output.fault(0, format!("{}: {error:#}", path.display()))?;
                }
                dumped => dumped?,
            }
        }
        if let Some(check) = check.filter(|_| is_partition) {
            check.finish(parent, &mut self.output)?;
        }
        if let Some(log_dir) = log_dir {
            self.output.summary.log_directories += 1;
            log_dir.finish(&mut self.output)?;
        }
        Ok(())
    }

    /// Prints a file. With `--verify`, `check` is the check of its directory.
    fn file(&mut self, path: &Path, check: Option<&mut PartitionCheck>) -> Result<()> {
        let Some(kind) = Kind::of(path) else {
            bail!("{}: the name is not that of a file in a log directory", path.display())
        };
        let size = std::fs::metadata(path).with_context(|| format!("read {}", path.display()))?.len();
        let (detail, output) = (self.detail, &mut self.output);
        output.begin_file(path, kind.name(), size)?;
        *kind.counter(&mut output.summary) += 1;
        let topic =
            if kind == Kind::Snapshot { Topic::Internal(InternalTopic::Metadata) } else { Topic::of(path) };
        let dump = || match (kind, check) {
            (Kind::Segment | Kind::Snapshot, None) => {
                segment::dump(path, topic, detail, output, |_, _, _| Ok(()))
            }
            (Kind::Segment | Kind::Snapshot, Some(check)) => {
                let faults = output.summary.faults;
                check.begin_file(path, output)?;
                segment::dump(path, topic, detail, output, |entry, is_intact, output| {
                    check.visit(entry, is_intact, output)
                })?;
                // A `.part` file is incomplete by design.
                let is_complete_snapshot =
                    path.extension().is_some_and(|extension| extension == "checkpoint");
                if is_complete_snapshot && output.summary.faults == faults {
                    check.check_metadata_snapshot(path, output)?;
                }
                Ok(())
            }
            (Kind::OffsetIndex, Some(_)) => verify::offset_index(path, output),
            (Kind::TimeIndex, Some(_)) => verify::time_index(path, output),
            (Kind::TxnIndex, Some(_)) => verify::txn_index(path, output),
            (Kind::QuorumState, Some(_)) => verify::quorum_state(path, output),
            _ => side_files::dump(path, kind, output),
        };
        dump().with_context(|| format!("read {}", path.display()))
    }
}

/// Returns the paths in a directory, sorted.
fn list(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut paths =
        std::fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// The kind of a file, by its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Segment,
    OffsetIndex,
    TimeIndex,
    TxnIndex,
    ProducerSnapshot,
    /// A snapshot of the metadata, or bootstrap records: batches, as in a segment.
    Snapshot,
    OffsetCheckpoint,
    EpochCheckpoint,
    PartitionMetadata,
    MetaProperties,
    QuorumState,
    CleanShutdown,
}

impl Kind {
    fn of(path: &Path) -> Option<Self> {
        let name = name_of(path)?;
        // A file that is being swapped in or deleted is read by its original extension.
        let name = [".deleted", ".cleaned", ".swap", ".part"]
            .into_iter()
            .find_map(|suffix| name.strip_suffix(suffix))
            .unwrap_or(name);
        let kind = match name {
            "leader-epoch-checkpoint" => Self::EpochCheckpoint,
            "partition.metadata" => Self::PartitionMetadata,
            "meta.properties" => Self::MetaProperties,
            "quorum-state" => Self::QuorumState,
            ".kafka_cleanshutdown" => Self::CleanShutdown,
            _ if name.ends_with("-offset-checkpoint") => Self::OffsetCheckpoint,
            _ => match name.rsplit_once('.')?.1 {
                "log" => Self::Segment,
                "index" => Self::OffsetIndex,
                "timeindex" => Self::TimeIndex,
                "txnindex" => Self::TxnIndex,
                "snapshot" => Self::ProducerSnapshot,
                "checkpoint" => Self::Snapshot,
                _ => return None,
            },
        };
        Some(kind)
    }

    /// Returns the count of the files of this kind.
    fn counter(self, summary: &mut Summary) -> &mut u64 {
        match self {
            Self::Segment => &mut summary.segments,
            Self::OffsetIndex => &mut summary.offset_indexes,
            Self::TimeIndex => &mut summary.time_indexes,
            Self::TxnIndex => &mut summary.transaction_indexes,
            Self::ProducerSnapshot => &mut summary.producer_snapshots,
            Self::Snapshot => &mut summary.metadata_snapshots,
            Self::OffsetCheckpoint => &mut summary.offset_checkpoints,
            Self::EpochCheckpoint => &mut summary.leader_epoch_checkpoints,
            Self::PartitionMetadata => &mut summary.partition_metadata_files,
            Self::MetaProperties | Self::QuorumState | Self::CleanShutdown => &mut summary.other_files,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Segment => "segment",
            Self::OffsetIndex => "offset index",
            Self::TimeIndex => "time index",
            Self::TxnIndex => "transaction index",
            Self::ProducerSnapshot => "producer snapshot",
            Self::Snapshot => "metadata snapshot",
            Self::OffsetCheckpoint => "offset checkpoint",
            Self::EpochCheckpoint => "leader epoch checkpoint",
            Self::PartitionMetadata => "partition metadata",
            Self::MetaProperties => "meta properties",
            Self::QuorumState => "quorum state",
            Self::CleanShutdown => "clean shutdown marker",
        }
    }
}
