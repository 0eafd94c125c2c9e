//! Checks the metadata log for damage: before it is opened, and whenever it is read.
//!
//! Only a torn write is truncated on a controller. Any other damage may be in committed records: the only voter would
//! lose them, and one voter of several could help to elect a leader that lacks them. A controller therefore refuses to
//! start, even as an observer, because the record that makes it a voter may be among the damaged ones. A broker never
//! votes, so it truncates its copy and fetches the rest again.
//!
//! Every batch must have a valid checksum and begin at the offset where the previous one ends, also across segments.
//! The epoch may rise only at a control batch. The first of these that applies classifies the first batch that fails:
//!
//! 1. Corrupt, if it is below the synced end in `.ottla-checks`. So is a log that ends before that offset.
//! 2. Corrupt, if it is below a producer snapshot at which no segment begins.
//! 3. Corrupt, if it looks like a lost write, but this node then appended batches as the leader for a minute.
//! 4. Torn, if it looks like a lost write: the file ends early, or has zeros from the start of the batch or of a
//!    512-byte sector.
//! 5. Corrupt if a valid batch follows it, and otherwise torn.
//!
//! Every truncation of the metadata log is synced before the next append, so old bytes cannot reappear among new ones.

mod lost_write;
mod scan;

use std::path::Path;

use bytes::Bytes;
use ottla_commit_log::disk::read_file;
use ottla_commit_log::names::{self, offset_file};
use ottla_commit_log::{
    Disk, IoContext, Log, LogConfig, LogDir, METADATA_TOPIC, OpenMode, ReadError, StorageError,
};
use ottla_model::{Millis, NodeId, Offset};
use ottla_raft::{Part, RaftConfig};
use ottla_record::{BatchHeader, Batches};

use super::batches::BATCH_BYTES_MAX;
use super::snapshot::SnapshotId;
use super::state_file;
pub(super) use scan::LogFiles;
use scan::{Flaw, ValidEnd, check_follows};

/// A leader syncs within seconds of an append. If it kept appending for this long, the earlier batches were synced.
const UNSYNCED_MS_MAX: i64 = 60_000;
/// The most that the interval between two batches counts towards that time, because the process may have been paused.
const INTERVAL_MS_MAX: i64 = 1000;

/// Checks every batch of the metadata log, truncates a torn write, and opens the log.
///
/// Errors: [`StorageError::Corrupt`] if a controller finds other damage. No file has been changed then.
pub fn open_log(
    log_dir: &LogDir,
    config: LogConfig,
    raft: &RaftConfig,
    now: Millis,
) -> Result<Log, StorageError> {
    let (disk, directory) = (log_dir.shared_disk(), log_dir.path().join(format!("{METADATA_TOPIC}-0")));
    let files = LogFiles::list(&*disk, &directory)?;
    let (end, flaw) = files.scan()?;
    let (synced_end, listing) = (synced_end(log_dir, &files)?, log_dir.path().join(names::CHECKS));
    let is_short = end.offset < synced_end;
    if let Some(flaw) = &flaw {
        let (path, damage) = (files.segment_path(end.segment), describe(end, flaw));
        let evidence = why_not_torn(&files, end, flaw, raft.me.key.id)?;
        match (evidence.or(is_short.then_some("the node synced the log after writing it")), raft.part) {
            (None, _) => {
                tracing::warn!(path = %path.display(), "truncating an incomplete write from the quorum's log {damage}");
            }
            (Some(_), Part::Broker) => tracing::error!(
                path = %path.display(),
                "the quorum's log is corrupt {damage}; truncating it there and fetching the rest from the leader"
            ),
            (Some(evidence), Part::Controller) => {
                let ValidEnd { position, offset, .. } = end;
                let listing = if is_short { format!(" and {}", listing.display()) } else { String::new() };
                let reason = format!(
                    "{damage}. This is not an incomplete write, because {evidence}. The log has not been changed. If \
                     the quorum has other voters, replace this node like one that lost its disk. If it is the \
                     only voter, restore the directory from a backup; or truncate the file to {position} bytes and \
                     delete the later segments{listing}, which loses the changes from offset {offset} on that are in \
                     no snapshot"
                );
                return Err(StorageError::Corrupt { path, reason });
            }
        }
    } else if is_short && raft.part == Part::Controller {
        let reason = format!(
            "the log ends at offset {}, but it was synced up to offset {synced_end}. It has not been changed. If the \
             quorum has other voters, replace this node like one that lost its disk. If it is the only voter, \
             restore the missing segments; or delete {}, which accepts the loss of those changes",
            end.offset,
            listing.display(),
        );
        return Err(StorageError::Corrupt { path: directory, reason });
    }
    log_dir.lower_listed_metadata_end(end.offset)?;
    remove_producer_snapshots_after(&files, end.offset)?;
    if flaw.is_some() {
        truncate(&files, end)?;
    }
    log_dir.open_metadata_log(config, now)
}

/// Returns the offset that the log must reach. A snapshot may have replaced it, and an operator the whole directory.
fn synced_end(log_dir: &LogDir, files: &LogFiles<'_>) -> Result<Offset, StorageError> {
    let Some(listed) = log_dir.listed_metadata_end() else { return Ok(Offset::ZERO) };
    let entries = match files.disk.list(files.directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        entries => entries.during("list", || files.directory.into())?,
    };
    let has_run = entries.iter().any(|entry| entry.name == state_file::FILE);
    let is_covered =
        entries.iter().filter_map(|entry| SnapshotId::parse(&entry.name)).any(|id| id.end >= listed);
    Ok(if has_run && !is_covered { listed } else { Offset::ZERO })
}

pub(super) fn describe(end: ValidEnd, flaw: &Flaw) -> String {
    format!("at position {} (offset {}): {flaw}", end.position, end.offset)
}

/// Returns the evidence that the damage at `end` is not a torn write, if there is any.
pub(super) fn why_not_torn(
    files: &LogFiles<'_>,
    end: ValidEnd,
    flaw: &Flaw,
    node_id: NodeId,
) -> Result<Option<&'static str>, StorageError> {
    // A roll writes a producer snapshot for the new segment. Any other one was written after the log was synced.
    let is_from_clean_stop = |offset: &Offset| files.segments.binary_search(offset).is_err();
    if files.producer_snapshots.iter().any(|offset| *offset > end.offset && is_from_clean_stop(offset)) {
        return Ok(Some("the node stopped cleanly after writing it"));
    }
    // Unsynced pages reach the disk in any order, so valid batches may follow a lost write.
    if !is_lost_write(files, end, flaw)? {
        return Ok(files.any_batch_after(end, |_| true)?.then_some("valid batches follow it"));
    }
    Ok(has_led_long_after(files, end, node_id)?.then_some("the node synced the log after writing it"))
}

fn is_lost_write(files: &LogFiles<'_>, end: ValidEnd, flaw: &Flaw) -> Result<bool, StorageError> {
    match flaw {
        Flaw::NextSegment(base_offset) => Ok(*base_offset > end.offset),
        Flaw::Epoch { .. } => Ok(false),
        Flaw::Batch(_) | Flaw::BaseOffset(_) => {
            let mut reader = files.open(end.segment)?;
            let next = reader.find_batch(end.position + 1)?.map_or(reader.len, |(position, _)| position);
            let count = (next - end.position).min(2 * BATCH_BYTES_MAX as u64);
            let damaged = reader.bytes(end.position, count as usize)?;
            Ok(lost_write::explains(&damaged, end.position, reader.len, end.offset))
        }
    }
}

/// Returns whether this node, as the leader, appended batches after `end` for longer than a sync is ever delayed. The
/// timestamps of another leader's batches say nothing about when this node wrote them.
fn has_led_long_after(files: &LogFiles<'_>, end: ValidEnd, node_id: NodeId) -> Result<bool, StorageError> {
    // The driver reports a state file that cannot be read.
    let bytes = read_file(files.disk, &files.directory.join(state_file::FILE)).unwrap_or_default();
    let state = state_file::parse(&String::from_utf8_lossy(&bytes)).ok();
    let Some(state) = state.filter(|state| state.leader == Some(node_id)) else { return Ok(false) };
    let (mut previous, mut led_ms) = (None, 0);
    files.any_batch_after(end, |batch| {
        if batch.leader_epoch == state.epoch
            && let Some(previous) = previous.replace(batch.max_timestamp)
        {
            led_ms += (batch.max_timestamp - previous).clamp(0, INTERVAL_MS_MAX);
        }
        led_ms >= UNSYNCED_MS_MAX
    })
}

/// Durably removes the evidence of clean stops after `offset`. Call it before the log is truncated there.
pub(super) fn prepare_truncation(
    disk: &dyn Disk,
    directory: &Path,
    offset: Offset,
) -> Result<(), StorageError> {
    remove_producer_snapshots_after(&LogFiles::list(disk, directory)?, offset)
}

fn remove_producer_snapshots_after(files: &LogFiles<'_>, offset: Offset) -> Result<(), StorageError> {
    let kept = files.producer_snapshots.partition_point(|snapshot| *snapshot <= offset);
    remove_files(files, &files.producer_snapshots[kept..], names::SNAPSHOT)
}

/// Durably removes everything after `end`. Later segments go first, so that a repeated start still finds the damage.
fn truncate(files: &LogFiles<'_>, end: ValidEnd) -> Result<(), StorageError> {
    remove_files(files, &files.segments[end.segment + 1..], names::LOG)?;
    let path = files.segment_path(end.segment);
    let file = files.disk.open(&path, OpenMode::ReadWrite);
    file.and_then(|file| file.set_len(end.position).and_then(|()| file.sync())).during("truncate", || path)
}

fn remove_files(files: &LogFiles<'_>, offsets: &[Offset], suffix: &str) -> Result<(), StorageError> {
    if offsets.is_empty() {
        return Ok(());
    }
    for offset in offsets.iter().rev() {
        let path = files.directory.join(offset_file(*offset, suffix));
        files.disk.remove_file(&path).during("remove", || path)?;
    }
    files.disk.sync_dir(files.directory).during("sync", || files.directory.into())
}

/// Reads from the batch that holds `from`, and checks the batches. The last one may be cut off at `bytes_max`. Returns
/// `None` if the log is damaged there; [`locate_damage`] then says where.
pub(super) fn read(log: &Log, from: Offset, bytes_max: usize) -> Result<Option<Bytes>, ReadError> {
    let end = log.log_end_offset();
    let bytes = match log.read_bytes(from, end, bytes_max) {
        Err(ReadError::Storage(StorageError::Corrupt { .. })) => return Ok(None),
        bytes => bytes?,
    };
    let mut previous: Option<BatchHeader> = None;
    for batch in Batches::new(bytes.clone()) {
        let Ok(header) = batch.and_then(|batch| batch.verify_crc().map(|()| batch.header)) else {
            return Ok(None);
        };
        let is_in_order = match previous.replace(header) {
            Some(previous) => check_follows(&previous, &header).is_ok(),
            None => (header.base_offset..header.next_offset()).contains(&from),
        };
        if !is_in_order {
            return Ok(None);
        }
    }
    Ok((previous.is_some() || from == end).then_some(bytes))
}

/// Scans the files of an open log after a [`read`] at `from` has failed. Returns an error that names the damage.
pub(super) fn locate_damage(disk: &dyn Disk, directory: &Path, from: Offset) -> StorageError {
    let locate = || {
        let files = LogFiles::list(disk, directory)?;
        Ok(match files.scan()? {
            (end, Some(flaw)) => (files.segment_path(end.segment), describe(end, &flaw)),
            (_, None) => (
                directory.to_owned(),
                format!("the batches read from offset {from} are invalid, although the segments are intact"),
            ),
        })
    };
    locate().map_or_else(|error| error, |(path, reason)| StorageError::Corrupt { path, reason })
}
