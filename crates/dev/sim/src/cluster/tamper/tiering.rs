//! Planted bugs in tiered storage. Both have occurred in Apache Kafka.

use std::io;
use std::path::Path;
use std::sync::Mutex;

use bytes::Bytes;
use ottla_commit_log::checkpoint::{LOG_START_CHECKPOINT, OffsetCheckpoint, format_offsets, parse_offsets};
use ottla_commit_log::disk::{read_file, write_file_atomically};
use ottla_commit_log::{Disk, names};
use ottla_model::{LeaderEpoch, Offset};
use ottla_server::api::{Intervention, RequestContext, RequestHook};

use crate::cluster::life::{SharedLife, lock, node};
use crate::cluster::topics::{RETENTION_BYTES, TOPIC};

/// The hook of a node whose first size retention in each leader epoch counts all local segments as untiered. It only
/// raises the log start offset, and the node then deletes the segments.
#[derive(Debug)]
pub struct DoubleCount {
    life: SharedLife,
    /// The last epoch in which that retention has run.
    applied_in: Mutex<LeaderEpoch>,
}

impl DoubleCount {
    pub fn new(life: SharedLife) -> Self {
        Self { life, applied_in: Mutex::new(LeaderEpoch::NONE) }
    }
}

impl RequestHook for DoubleCount {
    fn intervene(&self, _: &RequestContext, _: Bytes) -> Option<Intervention> {
        let handle = node(&self.life)?.broker().partitions.by_name(TOPIC, 0).ok()?;
        let epoch = Some(handle.leader_epoch()).filter(|epoch| *epoch > *lock(&self.applied_in))?;
        let tier = handle.remote()?.tier()?;
        node(&self.life)?.image().configs.topic(TOPIC).get("retention.bytes")?;
        *lock(&self.applied_in) = epoch;
        let mut excess =
            (tier.size_bytes() + handle.view().size_bytes()).checked_sub(RETENTION_BYTES as u64)?;
        let expired = tier.sizes().map_while(|(segment, bytes)| {
            excess = excess.checked_sub(bytes)?;
            Some(segment.end)
        });
        let log_start = expired.last()?;
        handle.submit(move |partition| _ = partition.delete_records(log_start));
        None
    }
}

/// Rewrites the checkpoint of a log directory, so that every log is loaded with its first segment as its start.
pub fn checkpoint_local_starts(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let path = dir.join(LOG_START_CHECKPOINT);
    let text = String::from_utf8(read_file(disk, &path)?).map_err(io::Error::other)?;
    let mut starts: OffsetCheckpoint = parse_offsets(&text).map_err(io::Error::other)?;
    for (partition, start) in &mut starts {
        let files = disk.list(&dir.join(partition.to_string())).unwrap_or_default();
        let first = files.iter().filter_map(|file| names::parse_offset_file(&file.name, names::LOG)).min();
        *start = first.unwrap_or(Offset::ZERO).max(*start);
    }
    let text = format_offsets(starts.iter().map(|(partition, start)| (partition, *start)));
    write_file_atomically(disk, &path, text.as_bytes())?;
    // The node would correct the checkpoint from this file.
    disk.remove_file(&dir.join(names::CHECKS))
}
