//! The rows of a table that are not in a data file yet, by partition. All their memory is counted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::encoder::RowEncoder;
use crate::partition::PartitionKey;

/// Chunks grow to this size, so that many small partitions take little memory and a large one is never copied.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// The fixed memory overhead of each partition that has a buffer.
const PARTITION_BYTES: usize = 384;

/// The buffered rows of one layout.
#[derive(Debug, Default)]
pub struct Buffers {
    partitions: BTreeMap<Arc<[u8]>, Buffer>,
    by_size: BTreeSet<(usize, Arc<[u8]>)>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Buffer {
    chunks: Vec<Vec<u8>>,
    bytes: usize,
}

/// The rows of one partition. Their memory is freed as they are converted.
#[derive(Debug)]
pub struct Rows {
    /// Their partition.
    pub partition: PartitionKey,
    /// The encoded rows. Each chunk has at least one row, and no row spans two chunks.
    pub(crate) chunks: VecDeque<Bytes>,
}

impl Rows {
    /// Returns the size of the rows that are left, which is 0 only if there are none.
    pub fn bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }
}

impl Buffers {
    /// Adds the encoder's current row.
    pub fn push(&mut self, encoder: &mut RowEncoder) {
        encoder.finish(|key, row| match self.partitions.get_mut(key).and_then(|it| it.chunks.last_mut()) {
            Some(chunk) if chunk.capacity() - chunk.len() >= row.len() => chunk.extend_from_slice(row),
            _ => self.push_chunk(key, row),
        });
    }

    fn push_chunk(&mut self, key: &[u8], row: &[u8]) {
        let (key, mut buffer) =
            self.partitions.remove_entry(key).unwrap_or_else(|| (key.into(), Buffer::default()));
        // With few distinct sizes, the allocator can reuse what other partitions have freed.
        let size = (buffer.bytes / 8).next_power_of_two().min(CHUNK_BYTES_MAX);
        // An allocator has about four sizes between two powers of two, and its rounding is counted too.
        let alone = row.len().next_multiple_of(row.len().next_power_of_two().div_ceil(8));
        let mut chunk = Vec::with_capacity(if row.len() > size / 4 { alone } else { size });
        chunk.extend_from_slice(row);
        let added = chunk.capacity()
            + if buffer.bytes == 0 { PARTITION_BYTES + key.len() } else { 2 * size_of_val(&chunk) };
        self.by_size.remove(&(buffer.bytes, Arc::clone(&key)));
        buffer.chunks.push(chunk);
        buffer.bytes += added;
        self.bytes += added;
        self.by_size.insert((buffer.bytes, Arc::clone(&key)));
        self.partitions.insert(key, buffer);
    }

    /// Returns the memory of all rows.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Removes and returns the rows of the partition that takes the most memory.
    pub fn take_largest(&mut self) -> Option<Rows> {
        let (bytes, key) = self.by_size.pop_last()?;
        let buffer = self.partitions.remove(&key).expect("invariant: both maps have every partition");
        self.bytes -= bytes;
        Some(Rows {
            partition: PartitionKey(key.to_vec()),
            chunks: buffer.chunks.into_iter().map(Bytes::from).collect(),
        })
    }
}
