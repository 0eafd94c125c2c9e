//! Where the bytes of a segment are in its `.log` object, which the plug-in may have compressed chunk by chunk.
//!
//! A manifest's `transformedChunks` is the base64 of a zstd frame. That holds the number of chunks (i32), a base (i32),
//! a width (u8), the size of each chunk but the last less the base in that many bytes, and the last size (i32). With
//! one chunk, it has only the number and the size.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

/// The chunks of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkIndex {
    /// The size of each chunk but the last before compression. It is positive.
    pub(crate) chunk_bytes: u32,
    pub(crate) file_bytes: u32,
    /// The position after each chunk's zstd frame, or `None` if the object is the segment file itself.
    pub(crate) frame_ends: Option<Vec<u64>>,
}

/// The part of an object that holds a range of its segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRange {
    pub stored: Range<u64>,
    /// The most memory that reading and unpacking it takes.
    pub memory_bytes: u64,
    wanted: Range<u64>,
}

impl ChunkIndex {
    /// Returns the index of an uncompressed segment.
    pub fn plain(chunk_bytes: u32, file_bytes: u32) -> Self {
        Self { chunk_bytes: chunk_bytes.max(1), file_bytes, frame_ends: None }
    }

    /// Returns the size of the segment file.
    pub fn file_bytes(&self) -> u32 {
        self.file_bytes
    }

    /// Returns the size of the `.log` object.
    pub fn stored_bytes(&self) -> u64 {
        self.frame_ends.as_ref().map_or(self.file_bytes.into(), |ends| ends.last().copied().unwrap_or(0))
    }

    pub fn memory_bytes(&self) -> usize {
        self.frame_ends.as_ref().map_or(0, |ends| size_of_val(&ends[..]))
    }

    /// Locates a non-empty range within the segment file.
    pub fn locate(&self, wanted: Range<u64>) -> StoredRange {
        let len = wanted.end - wanted.start;
        let Some(ends) = &self.frame_ends else {
            return StoredRange { stored: wanted.clone(), memory_bytes: len, wanted };
        };
        let chunks = self.chunks_of(&wanted);
        let stored = frame(ends, chunks.start).start..frame(ends, chunks.end - 1).end;
        let memory_bytes = stored.end - stored.start + len + u64::from(self.chunk_bytes.min(self.file_bytes));
        StoredRange { stored, memory_bytes, wanted }
    }

    /// Returns the bytes of the segment, given those of [`StoredRange::stored`]. The error describes the damage.
    pub fn unpack(&self, range: &StoredRange, stored: Bytes) -> Result<Bytes, String> {
        let (wanted, expected) = (&range.wanted, range.stored.end - range.stored.start);
        if stored.len() as u64 != expected {
            return Err(format!("the store returned {} bytes instead of {expected}", stored.len()));
        }
        let Some(ends) = &self.frame_ends else { return Ok(stored) };
        let mut unpacked = Vec::with_capacity((wanted.end - wanted.start) as usize);
        for index in self.chunks_of(wanted) {
            let Range { start, end } = frame(ends, index);
            let compressed =
                &stored[(start - range.stored.start) as usize..(end - range.stored.start) as usize];
            let position = index as u64 * u64::from(self.chunk_bytes);
            let len = (u64::from(self.file_bytes) - position).min(self.chunk_bytes.into());
            let chunk = zstd::bulk::decompress(compressed, len as usize)
                .map_err(|error| format!("cannot decompress chunk {index}: {error}"))?;
            if chunk.len() as u64 != len {
                return Err(format!("chunk {index} has {} bytes instead of {len}", chunk.len()));
            }
            let (from, to) = (wanted.start.saturating_sub(position), (wanted.end - position).min(len));
            unpacked.extend_from_slice(&chunk[from as usize..to as usize]);
        }
        Ok(unpacked.into())
    }

    fn chunks_of(&self, range: &Range<u64>) -> Range<usize> {
        let size = u64::from(self.chunk_bytes);
        (range.start / size) as usize..range.end.div_ceil(size) as usize
    }
}

fn frame(ends: &[u64], index: usize) -> Range<u64> {
    index.checked_sub(1).map_or(0, |before| ends[before])..ends[index]
}

/// Decodes a manifest's `transformedChunks`. Returns `None` unless it has the sizes of exactly `count` chunks.
pub(crate) fn decode_sizes(text: &str, count: usize) -> Option<Vec<u32>> {
    let bytes = zstd::bulk::decompress(&STANDARD.decode(text).ok()?, 16 + 4 * count).ok()?;
    let number = |bytes: &[u8]| bytes.iter().fold(0u32, |sum, byte| sum << 8 | u32::from(*byte));
    let (_, rest) = bytes.split_at_checked(4).filter(|(head, _)| number(head) as usize == count)?;
    if count == 0 {
        return Some(Vec::new());
    }
    let (others, last) = rest.split_at_checked(rest.len().checked_sub(4)?)?;
    let mut sizes = Vec::with_capacity(count);
    if count > 1 {
        let (base, width) = (number(others.get(..4)?), usize::from(*others.get(4)?));
        let differences =
            Some(&others[5..]).filter(|it| (1..=4).contains(&width) && it.len() == (count - 1) * width);
        sizes.extend(differences?.chunks(width).map(|it| base.saturating_add(number(it))));
    }
    sizes.push(number(last));
    Some(sizes)
}
