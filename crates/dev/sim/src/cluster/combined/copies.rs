//! Reads what the disks have of each partition. The brokers may be down, and must not notice it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_commit_log::names::{self, PartitionDir};
use ottla_record::Batches;

use crate::cluster::host::Host;
use crate::cluster::session::Partition;

/// The files of one replica.
#[derive(Debug, Default)]
pub struct Copy {
    pub dir: PathBuf,
    pub segments: Vec<SegmentFile>,
    /// Whether this is the target of a move whose source is gone.
    pub is_future: bool,
    /// Whether the cleaner is replacing segments, so that their names prove nothing.
    pub is_swapping: bool,
}

#[derive(Debug)]
pub struct SegmentFile {
    pub path: PathBuf,
    pub base_offset: i64,
    pub bytes: Bytes,
    /// The batches whose checksums are right.
    pub batches: Vec<StoredBatch>,
}

#[derive(Clone, Debug)]
pub struct StoredBatch {
    pub offsets: Range<i64>,
    pub epoch: i32,
    pub positions: Range<u64>,
}

impl Copy {
    /// Returns the copies on a host of the partitions that `is_wanted`.
    pub fn all(host: &Host, is_wanted: impl Fn(Partition) -> bool) -> BTreeMap<Partition, Self> {
        let mut dirs = BTreeMap::<(Partition, bool, PathBuf), Self>::new();
        for (path, ..) in host.disk.files() {
            let (Some(dir), Some(name)) = (path.parent(), path.file_name().and_then(|it| it.to_str())) else {
                continue;
            };
            let Some((partition, is_future)) = parse_dir(dir).filter(|(partition, _)| is_wanted(*partition))
            else {
                continue;
            };
            let new = || Self { dir: dir.to_owned(), is_future, ..Self::default() };
            let copy = dirs.entry((partition, !is_future, dir.to_owned())).or_insert_with(new);
            copy.is_swapping |= name.ends_with(names::SWAP) || name.ends_with(names::CLEANED);
            if let Some(base_offset) =
                names::parse_offset_file(name.trim_end_matches(names::SWAP), names::LOG)
            {
                let bytes = Bytes::from(host.disk.inspect(&path).unwrap_or_default());
                copy.segments.push(SegmentFile {
                    base_offset: base_offset.0,
                    batches: scan(&bytes),
                    bytes,
                    path,
                });
            }
        }
        // A live directory replaces a future one.
        dirs.into_iter().map(|((partition, ..), copy)| (partition, copy)).collect()
    }

    pub fn of(host: &Host, partition: Partition) -> Option<Self> {
        Self::all(host, |other| other == partition).remove(&partition)
    }

    pub fn batches(&self) -> impl Iterator<Item = &StoredBatch> {
        self.segments.iter().flat_map(|segment| &segment.batches)
    }

    pub fn start(&self) -> i64 {
        self.segments.first().map_or(0, |segment| segment.base_offset)
    }

    pub fn end(&self) -> i64 {
        let end = |it: &SegmentFile| it.batches.last().map_or(it.base_offset, |batch| batch.offsets.end);
        self.segments.last().map_or(0, end)
    }

    /// Returns the leader epoch of each batch by its end. The offsets before the first batch get the lowest epoch, so
    /// that another copy's earlier batches do not seem to have diverged.
    pub fn epochs(&self) -> BTreeMap<i64, i32> {
        let earlier = self.batches().next().map(|first| (first.offsets.start, i32::MIN));
        self.batches().map(|batch| (batch.offsets.end, batch.epoch)).chain(earlier).collect()
    }
}

/// Returns the partition of a live or a future directory, and whether it is the latter.
pub fn parse_dir(dir: &Path) -> Option<(Partition, bool)> {
    let (name, is_future) = match PartitionDir::parse(dir.file_name()?.to_str()?)? {
        PartitionDir::Live(name) => (name, false),
        PartitionDir::Future(name) => (name, true),
        PartitionDir::Delete(_) | PartitionDir::Stray(_) => return None,
    };
    Some((Partition::named(&name.topic, name.partition)?, is_future))
}

/// Returns the intact batches of a file, also those after damage.
fn scan(bytes: &Bytes) -> Vec<StoredBatch> {
    let (mut position, mut batches) = (0, Vec::new());
    while position < bytes.len() {
        match Batches::new(bytes.slice(position..))
            .next()
            .and_then(Result::ok)
            .filter(|it| it.verify_crc().is_ok())
        {
            Some(batch) => {
                let offsets = batch.header.base_offset.0..batch.header.next_offset().0;
                let positions = position as u64..(position + batch.bytes.len()) as u64;
                position += batch.bytes.len();
                batches.push(StoredBatch { offsets, epoch: batch.header.leader_epoch.0, positions });
            }
            None => position += 1,
        }
    }
    batches
}
