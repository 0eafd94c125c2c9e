//! The subset of the LZ4 frame format that Kafka uses: one frame of independent blocks, which it writes with 64 KiB.
//!
//! ```text
//! 04 22 4d 18 | FLG | BD | [i64 content size] | HC | ( u32 size | block | [u32 checksum] )* | 0u32 | [u32 checksum]
//! ```
//! Numbers are little-endian. Bit 31 of the size marks a block that is stored uncompressed; a size of zero is the end
//! mark even with that bit. HC is a byte of the xxHash32 of FLG..HC. Like Apache Kafka, this module ignores the content
//! checksum and anything after the end mark.
//!
//! Blocks are read and written by the same C library that Java clients and brokers use, so the output is identical to
//! theirs at every level.

use std::io::Read;
use std::ops::Range;

use lz4::block::{CompressionMode, compress_to_buffer, decompress_to_buffer};
use twox_hash::XxHash32;

use super::{BlockReader, Blocks, Failure, Output};

/// `compression.lz4.level` that means the fast compressor and no level of the high one (KIP-390).
pub(super) const DEFAULT_LEVEL: i32 = 9;

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const FLAG_VERSION: u8 = 0x40;
const FLAG_INDEPENDENT: u8 = 0x20;
const FLAG_BLOCK_CHECKSUM: u8 = 0x10;
const FLAG_CONTENT_SIZE: u8 = 0x08;
const FLAG_RESERVED: u8 = 0x03;
const STORED: u32 = 1 << 31;
const END_MARK: [u8; 4] = [0; 4];
/// Block size 4 of the format: 64 KiB, what Kafka writes.
const BLOCK_BYTES: usize = 64 << 10;
/// FLG: version 1, independent blocks, no checksums; BD: 64 KiB; HC of the two.
const DESCRIPTOR: [u8; 3] = [0x60, 0x40, 0x82];
/// A block of n bytes cannot hold more than 255 n (a length byte stands for at most 255 bytes).
const MAX_RATIO: usize = 255;

struct Frame<'a> {
    rest: &'a [u8],
    block_bytes_max: usize,
    block_checksums: bool,
}

#[derive(PartialEq)]
enum HeaderChecksum {
    Verify,
    Ignore,
}

struct Block<'a> {
    bytes: &'a [u8],
    stored: bool,
}

impl Block<'_> {
    /// How many bytes of `room` hold what was compressed.
    fn decompress(&self, room: &mut [u8]) -> Result<usize, Failure> {
        decompress_to_buffer(self.bytes, Some(room.len() as i32), room).map_err(|_| "corrupt block".into())
    }
}

impl<'a> Frame<'a> {
    fn parse(input: &'a [u8], header_checksum: HeaderChecksum) -> Result<Self, Failure> {
        let rest = input.strip_prefix(&MAGIC).ok_or("missing LZ4 frame magic")?;
        let [flags, descriptor] = *rest.first_chunk::<2>().ok_or("truncated frame header")?;
        if flags & 0xc0 != FLAG_VERSION {
            return Err("unknown frame version".into());
        }
        if flags & FLAG_INDEPENDENT == 0 {
            return Err("dependent blocks are unsupported".into());
        }
        if flags & FLAG_RESERVED != 0 || descriptor & 0x8f != 0 {
            return Err("reserved bits are set".into());
        }
        let size_id = descriptor >> 4;
        if size_id < 4 {
            return Err("unknown block size".into());
        }
        let header = if flags & FLAG_CONTENT_SIZE != 0 { 10 } else { 2 };
        let (hashed, rest) = rest.split_at_checked(header).ok_or("truncated frame header")?;
        let (checksum, rest) = rest.split_first().ok_or("truncated frame header")?;
        if header_checksum == HeaderChecksum::Verify && (xxhash32(hashed) >> 8) as u8 != *checksum {
            return Err("frame header checksum mismatch".into());
        }
        Ok(Self {
            rest,
            block_bytes_max: 1 << (2 * size_id + 8),
            block_checksums: flags & FLAG_BLOCK_CHECKSUM != 0,
        })
    }

    fn next(&mut self) -> Result<Option<Block<'a>>, Failure> {
        let (size, rest) = self.rest.split_first_chunk::<4>().ok_or("truncated block size")?;
        let size = u32::from_le_bytes(*size);
        let stored = size & STORED != 0;
        let size = (size & !STORED) as usize;
        if size == 0 {
            return Ok(None);
        }
        if size > self.block_bytes_max {
            return Err("block larger than the frame's maximum".into());
        }
        let (bytes, mut rest) = rest.split_at_checked(size).ok_or("truncated block")?;
        if self.block_checksums {
            let (checksum, after) = rest.split_first_chunk::<4>().ok_or("truncated block checksum")?;
            if xxhash32(bytes) != u32::from_le_bytes(*checksum) {
                return Err("block checksum mismatch".into());
            }
            rest = after;
        }
        self.rest = rest;
        Ok(Some(Block { bytes, stored }))
    }

    /// The most that a block of this frame can decompress to.
    fn bound(&self, block: &Block<'_>) -> usize {
        self.block_bytes_max.min(block.bytes.len().saturating_mul(MAX_RATIO))
    }
}

pub(super) fn decompress(input: &[u8], output: &mut Output<'_>) -> Result<(), Failure> {
    decode(Frame::parse(input, HeaderChecksum::Verify)?, output)
}

/// For format 0: old clients hashed the magic number as well.
pub(super) fn decompress_unchecked_header(input: &[u8], output: &mut Output<'_>) -> Result<(), Failure> {
    decode(Frame::parse(input, HeaderChecksum::Ignore)?, output)
}

fn decode(mut frame: Frame<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    while let Some(block) = frame.next()? {
        if block.stored {
            output.append(block.bytes)?;
            continue;
        }
        let bound = frame.bound(&block);
        let room = output.room(bound);
        match block.decompress(room) {
            Ok(written) => output.advance(written),
            // The block may be valid but too large for the room. The library reports both cases as the same error.
            Err(_) if room.len() < bound && block.decompress(&mut vec![0; bound]).is_ok() => {
                return Err(Failure::TooLarge);
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

impl Blocks for Frame<'_> {
    fn next_block(&mut self, out: &mut Vec<u8>) -> Result<bool, Failure> {
        let Some(block) = self.next()? else { return Ok(false) };
        if block.stored {
            out.extend_from_slice(block.bytes);
            return Ok(true);
        }
        out.resize(self.bound(&block), 0);
        let written = block.decompress(out)?;
        out.truncate(written);
        Ok(true)
    }
}

/// A frame that reports an invalid header at the first read.
struct Lazy<'a>(Result<Frame<'a>, Option<Failure>>);

impl Blocks for Lazy<'_> {
    fn next_block(&mut self, out: &mut Vec<u8>) -> Result<bool, Failure> {
        match &mut self.0 {
            Ok(frame) => frame.next_block(out),
            Err(failure) => failure.take().map_or(Ok(false), Err),
        }
    }
}

pub(super) fn reader(input: &[u8]) -> impl Read + '_ {
    BlockReader::new(Lazy(Frame::parse(input, HeaderChecksum::Verify).map_err(Some)))
}

/// Writes a frame over what `out` holds from the start of `place` on, and beyond its end only if the frame is longer.
/// The fast compressor at the default level, the high one at others; above 12 that is 12, which is as hard as it tries.
pub(super) fn compress(input: &[u8], level: i32, out: &mut Vec<u8>, place: Range<usize>) {
    let mode = match level {
        DEFAULT_LEVEL => CompressionMode::DEFAULT,
        level => CompressionMode::HIGHCOMPRESSION(level),
    };
    let mut end = put(out, place.start, &MAGIC);
    end = put(out, end, &DESCRIPTOR);
    for chunk in input.chunks(BLOCK_BYTES) {
        let start = end + size_of::<u32>();
        let mut shorten = |room_bytes| {
            let written = compress_to_buffer(chunk, Some(mode), false, room(out, start, room_bytes));
            written.ok().filter(|written| *written < chunk.len())
        };
        // How long it becomes is not known before.
        let written = match place.end.saturating_sub(start + END_MARK.len()) {
            left if (1..chunk.len()).contains(&left) => shorten(left).or_else(|| shorten(chunk.len())),
            _ => shorten(chunk.len()),
        };
        put(out, end, &written.map_or(chunk.len() as u32 | STORED, |written| written as u32).to_le_bytes());
        end = written.map_or_else(|| put(out, start, chunk), |written| start + written);
    }
    end = put(out, end, &END_MARK);
    out.truncate(end);
}

/// So many bytes of `out`, which grows if it has to.
fn room(out: &mut Vec<u8>, at: usize, bytes: usize) -> &mut [u8] {
    out.resize(out.len().max(at + bytes), 0);
    &mut out[at..at + bytes]
}

/// Where the bytes end.
fn put(out: &mut Vec<u8>, at: usize, bytes: &[u8]) -> usize {
    room(out, at, bytes.len()).copy_from_slice(bytes);
    at + bytes.len()
}

/// xxHash32 with seed 0.
fn xxhash32(bytes: &[u8]) -> u32 {
    XxHash32::oneshot(0, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Codec;

    #[test]
    fn an_empty_block_ends_the_frame() {
        let mut frame = Vec::new();
        compress(b"after the end mark", DEFAULT_LEVEL, &mut frame, 0..0);
        frame.splice(7..7, STORED.to_le_bytes());
        assert_eq!(super::super::decompress(Codec::Lz4, &frame, 100), Ok(Vec::new()));
    }

    #[test]
    fn xxhash_known_values() {
        assert_eq!(xxhash32(b""), 0x02cc_5d05);
        assert_eq!(xxhash32(b"a"), 0x550d_7456);
        assert_eq!(xxhash32(b"Nobody inspects the spammish repetition"), 0xe229_3b2f);
        assert_eq!((xxhash32(&DESCRIPTOR[..2]) >> 8) as u8, DESCRIPTOR[2]);
    }
}
