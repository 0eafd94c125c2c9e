//! Recognizes the bytes that a write leaves if it did not reach the disk before a power loss.
//!
//! The log is only appended to, and a truncation is synced before the next append. A lost write therefore leaves a file
//! that ends early, or zeros that begin at a batch or at a sector. It never leaves other bytes.

use std::iter::successors;

use ottla_model::Offset;
use ottla_record::crc::crc32c;
use ottla_record::{BatchError, BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES};

/// The smallest unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;
/// The position in a batch from which the checksum covers it.
const CRC_START: usize = 21;
/// The CRC-32C polynomial, with its bits reversed.
const CRC_POLYNOMIAL: u32 = 0x82f6_3b78;

/// Returns whether a lost write explains `damaged`: the bytes from `position`, where a batch with `base_offset` should
/// begin, up to the next valid batch or the end of the file at `file_len`.
pub fn explains(damaged: &[u8], position: u64, file_len: u64, base_offset: Offset) -> bool {
    let ends_file = position + damaged.len() as u64 == file_len;
    let to_boundary = SECTOR_BYTES - (position % SECTOR_BYTES as u64) as usize;
    let (first, later) = damaged.split_at(to_boundary.min(damaged.len()));

    // The first bytes of an offset are zero anyway, so they show no loss. A length is never zero.
    let head = &first[..first.len().min(HEADER_BYTES)];
    let expected = base_offset.0.to_be_bytes();
    if is_zero(head) && (head.len() >= LOG_OVERHEAD_BYTES || !is_zero(&expected[..head.len().min(8)])) {
        return true;
    }
    if later.as_chunks::<SECTOR_BYTES>().0.iter().any(|sector| is_zero(sector)) {
        return true;
    }
    let header = match BatchHeader::parse(damaged) {
        Ok(header) => header,
        Err(BatchError::Truncated { .. }) => return ends_file,
        // The length or the magic byte is wrong. Both come before the checksummed part, and may be in the next sector.
        Err(_) => {
            return to_boundary < CRC_START && is_zero(&later[..later.len().min(HEADER_BYTES - CRC_START)]);
        }
    };
    let syndrome = crc32c(&damaged[CRC_START..]) ^ header.crc;
    if syndrome == 0 {
        // Only a field outside the checksum is wrong.
        return false;
    }
    // Many records end in zeros. Such an ending is no loss if one flipped bit before it accounts for the checksum.
    let tail = &later[later.len() - later.len() % SECTOR_BYTES..];
    let is_tail_lost = !tail.is_empty()
        && is_zero(tail)
        && !is_single_bit_error(syndrome, damaged.len() - CRC_START, tail.len());
    is_tail_lost || (ends_file && header.size_bytes() > damaged.len())
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Returns whether one flipped bit makes the stored and computed checksums of `covered` bytes differ by `syndrome`.
/// The bit may be in the stored checksum, but not in the last `excluded` bytes.
fn is_single_bit_error(syndrome: u32, covered: usize, excluded: usize) -> bool {
    // Flipping the last bit changes the checksum by the polynomial, and each earlier bit by one more step of the CRC.
    let step = |crc: &u32| Some((crc >> 1) ^ ((crc & 1) * CRC_POLYNOMIAL));
    let mut syndromes = successors(Some(CRC_POLYNOMIAL), step).take(8 * covered).skip(8 * excluded);
    syndrome.is_power_of_two() || syndromes.any(|single| single == syndrome)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_model::{LeaderEpoch, Millis};

    use super::*;
    use crate::batches::metadata_batch;

    const OFFSET: Offset = Offset(0x0123);

    /// Returns a batch that ends in zeros, as most metadata batches do.
    fn batch() -> Vec<u8> {
        let value = Bytes::from_static(b"value\0\0\0");
        metadata_batch(OFFSET, LeaderEpoch(3), Millis(1_700_000_000_000), &[value]).to_vec()
    }

    /// Returns the positions at which a sector boundary is `to_boundary` bytes into the batch, with that distance.
    fn alignments() -> impl Iterator<Item = (u64, usize)> {
        (1..=batch().len()).map(|to_boundary| ((SECTOR_BYTES - to_boundary) as u64, to_boundary))
    }

    #[test]
    fn flipped_bit_is_no_lost_write_at_any_alignment() {
        let intact = batch();
        for (position, _) in alignments() {
            for bit in 0..8 * intact.len() {
                let mut damaged = intact.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                // The one exception: the flip clears the only set bit before the boundary.
                let is_cleared = (position, bit) == (505, 48);
                let file_len = position + damaged.len() as u64;
                assert_eq!(
                    explains(&damaged, position, file_len, OFFSET),
                    is_cleared,
                    "bit {bit} at {position}"
                );
            }
        }
    }

    #[test]
    fn loss_of_either_sector_or_of_the_file_end_is_recognized_at_any_alignment() {
        let intact = batch();
        for (position, to_boundary) in alignments() {
            for lost in [0..to_boundary, to_boundary..intact.len(), 0..intact.len()] {
                let mut damaged = intact.clone();
                damaged[lost.clone()].fill(0);
                assert!(
                    damaged == intact || explains(&damaged, position, u64::MAX, OFFSET),
                    "{lost:?} at {position}"
                );
            }
            let len = to_boundary - 1;
            assert!(explains(&intact[..len], 0, len as u64, OFFSET), "{len} bytes");
        }
    }
}
