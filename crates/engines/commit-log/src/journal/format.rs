//! The bytes of a journal file, as `docs/formats/journal.md` describes them.

use bytes::{Buf, BufMut};
use ottla_model::{Offset, Uuid};
use ottla_record::crc::{crc32c, crc32c_of_both};

use super::SegmentKey;

/// The header and every commit start at a multiple of this, so that no write touches a block with acknowledged data.
pub const BLOCK_BYTES: usize = 4096;
/// The bytes of a commit before its entries.
pub const COMMIT_HEAD_BYTES: usize = 24;
const HEADER_BYTES: usize = 56;
const MAGIC: &[u8; 8] = b"OTTLAJNL";
const VERSION: u32 = 1;

const LOG: u8 = 1;
const BYTES: u8 = 2;
const VOID: u8 = 3;

/// The start of a file. It is within one sector, so a crash cannot tear it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header {
    pub directory_id: Uuid,
    pub file_bytes: u64,
    /// The number of the file's first commit, or [`Self::FREE`].
    pub first_commit: u64,
    pub salt: u64,
}

/// Why a header cannot be read.
#[derive(PartialEq, Eq, Debug)]
pub enum HeaderError {
    Damaged,
    UnknownVersion(u32),
}

impl Header {
    /// The first commit of a retired file.
    pub const FREE: u64 = 0;

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32(VERSION);
        bytes.put_slice(&self.directory_id.0);
        bytes.put_u64(self.file_bytes);
        bytes.put_u64(self.first_commit);
        bytes.put_u64(self.salt);
        bytes.put_u32(crc32c(&bytes));
        bytes.resize(BLOCK_BYTES, 0);
        bytes
    }

    /// Reads the header of a file. Returns `None` if the file is free or has never been used.
    pub fn decode(file: &[u8]) -> Result<Option<Self>, HeaderError> {
        // A header is synced before the first commit, so zeros in front of a commit are damage.
        if file.chunks(BLOCK_BYTES).all(|block| *block == [0; BLOCK_BYTES][..block.len()]) {
            return Ok(None);
        }
        let (covered, mut crc) =
            file.get(..HEADER_BYTES).ok_or(HeaderError::Damaged)?.split_at(HEADER_BYTES - 4);
        let fields = covered.strip_prefix(MAGIC).filter(|_| crc32c(covered) == crc.get_u32());
        let mut fields = fields.ok_or(HeaderError::Damaged)?;
        match fields.get_u32() {
            VERSION => {}
            version => return Err(HeaderError::UnknownVersion(version)),
        }
        let header = Self {
            directory_id: Uuid::from_u128(fields.get_u128()),
            file_bytes: fields.get_u64(),
            first_commit: fields.get_u64(),
            salt: fields.get_u64(),
        };
        Ok((header.first_commit != Self::FREE).then_some(header))
    }
}

/// Returns the size of a commit with its padding.
pub fn commit_bytes(entry_bytes: usize) -> usize {
    (COMMIT_HEAD_BYTES + entry_bytes).next_multiple_of(BLOCK_BYTES)
}

/// Returns the start of a commit whose entries are `logs` and then `rest`, up to the end of `logs`.
pub fn encode_commit_start(salt: u64, number: u64, logs: &[u8], rest: &[u8]) -> Vec<u8> {
    let mut start = Vec::with_capacity(COMMIT_HEAD_BYTES + logs.len());
    start.put_u32(0);
    start.put_u32((logs.len() + rest.len()) as u32);
    start.put_u64(salt);
    start.put_u64(number);
    start.put_slice(logs);
    let crc = crc32c_of_both(&start[4..], rest);
    start[..4].copy_from_slice(&crc.to_be_bytes());
    start
}

/// Returns the number and the entries of the commit at the start of `bytes`, if it is intact and has this salt.
pub fn decode_commit(bytes: &[u8], salt: u64) -> Option<(u64, &[u8])> {
    let (mut head, rest) = bytes.split_at_checked(COMMIT_HEAD_BYTES)?;
    let (crc, length) = (head.get_u32(), head.get_u32() as usize);
    let entries = rest.get(..length).filter(|_| head.get_u64() == salt)?;
    (crc32c(&bytes[4..COMMIT_HEAD_BYTES + length]) == crc).then(|| (head.get_u64(), entries))
}

/// Returns the entries of a damaged commit, if they are well-formed. Any of their bytes may be wrong.
pub fn guess_entries(bytes: &[u8], salt: u64, number: u64) -> Option<Vec<Entry<'_>>> {
    let (mut head, rest) = bytes.split_at_checked(COMMIT_HEAD_BYTES)?;
    let (_, length, found_salt, found_number) =
        (head.get_u32(), head.get_u32() as usize, head.get_u64(), head.get_u64());
    let mut input =
        rest.get(..length).filter(|_| length > 0 && (found_salt == salt || found_number == number))?;
    std::iter::from_fn(|| (!input.is_empty()).then(|| Entry::decode(&mut input))).collect()
}

/// An entry of a commit.
#[derive(PartialEq, Eq, Debug)]
pub enum Entry<'a> {
    /// Precedes the first `Bytes` with this log number in each file.
    Log { number: u64, topic_id: Uuid, dir_name: &'a str },
    /// These bytes are at this position of the segment's `.log` file.
    Bytes { segment: SegmentKey, position: u64, bytes: &'a [u8] },
    /// No entry with this log number may be replayed.
    Void { number: u64 },
}

impl<'a> Entry<'a> {
    /// Removes the first entry from `input`. Returns `None` if it is malformed.
    pub fn decode(input: &mut &'a [u8]) -> Option<Self> {
        let (kind, number) = (input.try_get_u8().ok()?, input.try_get_u64().ok()?);
        let sized = |input: &mut &'a [u8]| {
            let length = input.try_get_u32().ok()? as usize;
            input.split_off(..length)
        };
        Some(match kind {
            LOG => {
                let topic_id = Uuid::from_u128(input.try_get_u128().ok()?);
                Self::Log { number, topic_id, dir_name: str::from_utf8(sized(input)?).ok()? }
            }
            BYTES => {
                let (base_offset, position) = (Offset(input.try_get_i64().ok()?), input.try_get_u64().ok()?);
                Self::Bytes { segment: (number, base_offset), position, bytes: sized(input)? }
            }
            VOID => Self::Void { number },
            _ => return None,
        })
    }
}

pub fn put_log(out: &mut Vec<u8>, number: u64, topic_id: Uuid, dir_name: &str) {
    out.put_u8(LOG);
    out.put_u64(number);
    out.put_slice(&topic_id.0);
    out.put_u32(dir_name.len() as u32);
    out.put_slice(dir_name.as_bytes());
}

/// Writes a `bytes` entry without its `length` bytes, which must follow.
pub fn put_bytes_head(out: &mut Vec<u8>, (number, base_offset): SegmentKey, position: u64, length: usize) {
    out.put_u8(BYTES);
    out.put_u64(number);
    out.put_i64(base_offset.0);
    out.put_u64(position);
    out.put_u32(length as u32);
}

pub fn put_void(out: &mut Vec<u8>, number: u64) {
    out.put_u8(VOID);
    out.put_u64(number);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn header_has_the_documented_bytes_and_detects_any_change() {
        let header = Header { directory_id: Uuid::from_u128(7), file_bytes: 8192, first_commit: 2, salt: 9 };
        let bytes = header.encode();
        assert_eq!(
            hex(&bytes[..HEADER_BYTES]),
            "4f54544c414a4e4c000000010000000000000000000000000000000700000000\
             00002000000000000000000200000000000000093122796c"
        );
        assert_eq!(Header::decode(&bytes), Ok(Some(header)));
        for at in 0..HEADER_BYTES {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(Header::decode(&damaged), Err(HeaderError::Damaged));
        }
    }

    #[test]
    fn commit_has_the_documented_bytes_and_needs_its_salt() {
        let (mut logs, mut rest) = (Vec::new(), Vec::new());
        put_log(&mut logs, 3, Uuid::from_u128(7), "t-0");
        put_bytes_head(&mut rest, (3, Offset(4)), 5, 2);
        rest.put_slice(b"ab");
        put_void(&mut rest, 6);
        let commit = [encode_commit_start(9, 2, &logs, &rest), rest].concat();
        assert_eq!(
            hex(&commit),
            "5108fef800000048000000000000000900000000000000020100000000000000\
             030000000000000000000000000000000700000003742d300200000000000000\
             0300000000000000040000000000000005000000026162030000000000000006"
        );
        assert_eq!(decode_commit(&commit, 8), None);
        assert!((0..commit.len()).all(|length| decode_commit(&commit[..length], 9).is_none()));
        let (number, mut entries) = decode_commit(&commit, 9).unwrap();
        let expected = vec![
            Entry::Log { number: 3, topic_id: Uuid::from_u128(7), dir_name: "t-0" },
            Entry::Bytes { segment: (3, Offset(4)), position: 5, bytes: b"ab" },
            Entry::Void { number: 6 },
        ];
        assert_eq!((number, std::iter::from_fn(|| Entry::decode(&mut entries)).collect()), (2, expected));
    }
}
