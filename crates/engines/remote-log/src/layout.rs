//! What a reader keeps of a segment's manifest and indexes: where its blocks begin, and its aborted transactions.
//!
//! The indexes have no checksum. Their entries are checked for order here, and against the batches by each block.

use std::ops::Range;

use ottla_commit_log::AbortedTxn;
use ottla_commit_log::index::{IndexEntry, OffsetEntry, TimeEntry};
use ottla_commit_log::producer_state::decode_snapshot;
use ottla_model::{Millis, Offset};
use ottla_tier::{ChunkIndex, Manifest, RemoteSegment};
use parking_lot::Mutex;

use crate::cache::Cached;

pub(crate) struct Layout {
    pub chunks: ChunkIndex,
    /// Ascending in position and offset. The first is at position 0. Loaded blocks refine them.
    starts: Mutex<Vec<BlockStart>>,
    /// About one entry of the time index for each block.
    times: Vec<TimeEntry>,
    /// The transactions whose abort markers are in the segment, or why they are unknown.
    pub aborted: Result<Vec<AbortedTxn>, &'static str>,
    /// No transaction that began below this offset is open at the end of the segment.
    pub stable_offset: Offset,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockStart {
    pub position: u64,
    /// The first offset that is looked up in this block. It is in its first batch, or in a gap before it.
    from: Offset,
    /// The last offset of one of its first batches, according to the offset index.
    pub indexed: Option<Offset>,
}

impl Layout {
    /// Builds the layout with blocks of about `block_bytes`. `indexes` must have the size that the manifest states. The
    /// error describes their damage.
    pub fn new(
        segment: &RemoteSegment,
        manifest: Manifest,
        indexes: &[u8],
        block_bytes: u64,
    ) -> Result<Self, &'static str> {
        let (ranges, offsets) = (&manifest.indexes, segment.start..segment.end);
        let part = |range: &Range<u64>| &indexes[range.start as usize..range.end as usize];
        let is_inside = |it: &OffsetEntry| offsets.contains(&it.offset) && it.position < segment.size_bytes;
        let entries =
            decode(part(&ranges.offset), segment.start, is_inside).ok_or("its offset index is invalid")?;
        let mut starts = vec![BlockStart { position: 0, from: segment.start, indexed: None }];
        for OffsetEntry { offset, position } in entries {
            if u64::from(position) >= starts[starts.len() - 1].position + block_bytes {
                starts.push(BlockStart { position: position.into(), from: offset, indexed: Some(offset) });
            }
        }
        // Without a valid time index, a search starts at the first block.
        let times =
            decode(part(&ranges.timestamp), segment.start, |it: &TimeEntry| offsets.contains(&it.offset));
        let mut times = times.unwrap_or_default();
        times.dedup_by_key(|it| starts.partition_point(|start| start.from <= it.offset));
        times.shrink_to_fit();
        let aborted = decode(part(&ranges.transactions), segment.start, |it: &AbortedTxn| {
            offsets.contains(&it.last_offset) && (0..=it.last_offset.0).contains(&it.first_offset.0)
        });
        let stable_offset =
            decode_snapshot(part(&ranges.producer_snapshot)).map_or(Offset::ZERO, |producers| {
                let open = producers.iter().map(|it| Offset(it.current_txn_first_offset));
                open.filter(|first| *first >= Offset::ZERO).fold(segment.end, Offset::min)
            });
        Ok(Self {
            chunks: manifest.chunks,
            starts: Mutex::new(starts),
            times,
            aborted: aborted.ok_or("its transaction index is invalid"),
            stable_offset,
        })
    }

    /// Returns the position of the block in which `offset` is looked up first.
    pub fn position_of(&self, offset: Offset) -> u64 {
        let starts = self.starts.lock();
        starts[starts.partition_point(|it| it.from <= offset).max(1) - 1].position
    }

    /// Returns the block at `position` and its end, unless no block begins there.
    pub fn block_at(&self, position: u64) -> Option<(BlockStart, u64)> {
        let starts = self.starts.lock();
        let at = starts.binary_search_by_key(&position, |it| it.position).ok()?;
        Some((starts[at], starts.get(at + 1).map_or(self.chunks.file_bytes().into(), |next| next.position)))
    }

    /// Records that a loaded block ends at `position` and before `offset`, where the next one begins.
    pub fn set_boundary(&self, position: u64, offset: Offset) {
        let mut starts = self.starts.lock();
        match starts.binary_search_by_key(&position, |it| it.position) {
            Ok(at) => starts[at].from = offset,
            Err(at) => starts.insert(at, BlockStart { position, from: offset, indexed: None }),
        }
    }

    /// Returns an offset below which every record is older than `timestamp`.
    pub fn offset_before(&self, timestamp: Millis) -> Offset {
        self.times.iter().rfind(|it| it.timestamp < timestamp).map_or(Offset::ZERO, |it| it.offset)
    }
}

impl Cached for Layout {
    fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.chunks.memory_bytes()
            + size_of_val(&self.starts.lock()[..])
            + size_of_val(&self.times[..])
            + self.aborted.as_deref().map_or(0, size_of_val)
    }

    fn is_damaged(&self) -> bool {
        self.aborted.is_err()
    }
}

/// Returns the entries of an index, unless one is incomplete, out of order or not valid.
fn decode<E: IndexEntry>(bytes: &[u8], base_offset: Offset, is_valid: impl Fn(&E) -> bool) -> Option<Vec<E>> {
    // Kafka preallocates an index with zeros, and does not always trim it.
    let used = bytes.chunks(E::BYTES).rposition(|it| it.iter().any(|byte| *byte != 0)).map_or(0, |at| at + 1);
    let entries = bytes.get(..used * E::BYTES)?.chunks(E::BYTES);
    let entries: Vec<_> = entries.map(|it| E::read_from(base_offset, it)).collect();
    (entries.iter().all(is_valid) && entries.is_sorted_by(E::precedes)).then_some(entries)
}
