//! Reads the files of replicas without their brokers, which may be down and must not notice it.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_commit_log::checkpoint::{RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT, parse_offsets};
use ottla_commit_log::disk::read_file;
use ottla_commit_log::{Disk, OpenMode, names};
use ottla_model::{Offset, TopicPartition};
use ottla_record::Batches;

use crate::cluster::host::Host;
use crate::cluster::layout::BROKERS;
use crate::cluster::session::Partition;
use crate::cluster::world::World;

pub struct SegmentFile {
    pub path: PathBuf,
    /// Up to the next segment, or to [`Offset::MAX`].
    pub offsets: Range<Offset>,
}

pub struct StoredBatch {
    pub offsets: Range<Offset>,
    pub position: u64,
    pub bytes: Bytes,
    pub is_control: bool,
}

/// Returns the offset below which the checkpoints of all replicas show a partition as synced and committed.
pub fn stored_end(world: &World, partition: Partition) -> Offset {
    let checkpointed = |host: &Host, name| {
        let bytes = read_file(&host.disk, &host.directory(partition)?.with_file_name(name)).ok()?;
        parse_offsets(str::from_utf8(&bytes).ok()?)
            .ok()?
            .remove(&TopicPartition::new(partition.topic, partition.index))
    };
    let offsets = world.hosts[..BROKERS as usize].iter().flat_map(|host| {
        [RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT].map(|name| checkpointed(host, name))
    });
    offsets.min().flatten().unwrap_or(Offset::ZERO)
}

/// Returns the segments of a replica. Fails if a swap is unfinished, because their names then prove nothing.
pub fn segments(host: &Host, partition: Partition) -> io::Result<Vec<SegmentFile>> {
    let dir = host.directory(partition).ok_or(io::ErrorKind::NotFound)?;
    let files = host.disk.list(&dir)?;
    if files.iter().any(|file| file.name.ends_with(names::SWAP)) {
        return Err(io::Error::other("a swap is unfinished"));
    }
    let bases = files.iter().filter_map(|file| names::parse_offset_file(&file.name, names::LOG));
    let bases: Vec<_> = bases.chain([Offset::MAX]).collect();
    let segment = |pair: &[Offset]| SegmentFile {
        path: dir.join(names::offset_file(pair[0], names::LOG)),
        offsets: pair[0]..pair[1],
    };
    Ok(bases.windows(2).map(segment).collect())
}

/// Reads a file past the page cache.
pub fn read(host: &Host, path: &Path) -> io::Result<Bytes> {
    let file = host.disk.open(path, OpenMode::Direct)?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_at(&mut bytes, 0)?;
    Ok(bytes.into())
}

impl SegmentFile {
    /// Returns the batches. Fails unless all have the right checksums and are in order.
    pub fn batches(&self, host: &Host) -> io::Result<Vec<StoredBatch>> {
        let (bytes, mut batches) = (read(host, &self.path)?, Vec::new());
        let (mut position, mut next) = (0, self.offsets.start);
        for batch in Batches::new(bytes.clone()).map_while(Result::ok) {
            let offsets = batch.header.base_offset..batch.header.next_offset();
            if batch.verify_crc().is_err() || offsets.start < next || offsets.end > self.offsets.end {
                break;
            }
            next = offsets.end;
            batches.push(StoredBatch {
                offsets,
                position,
                bytes: batch.bytes.clone(),
                is_control: batch.header.is_control(),
            });
            position += batch.bytes.len() as u64;
        }
        match position == bytes.len() as u64 {
            true => Ok(batches),
            false => {
                Err(io::Error::other(format!("{} is damaged at position {position}", self.path.display())))
            }
        }
    }
}

impl StoredBatch {
    pub fn end(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }
}

/// Returns all batches of an intact replica, each with its file.
pub fn batches(host: &Host, partition: Partition) -> Result<Vec<(PathBuf, StoredBatch)>, String> {
    let failed = |error| format!("{partition} on host {}: {error}", host.id);
    let mut all = Vec::new();
    for segment in segments(host, partition).map_err(failed)? {
        all.extend(segment.batches(host).map_err(failed)?.into_iter().map(|it| (segment.path.clone(), it)));
    }
    Ok(all)
}
