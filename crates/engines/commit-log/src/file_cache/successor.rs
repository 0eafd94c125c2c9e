//! Keeps the writes to an open segment file whose name somebody has removed or has given to another file.
//!
//! `rsync` and editors replace a file by a rename. Appends do not check for that, so they continue in a file that no
//! start would find. Each sync therefore checks the name, and copies what the file with that name lacks. The log's
//! writer then [reopens](super::FileHandle::reopen_if_replaced) the name.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ottla_record::{Batch, BatchHeader, HEADER_BYTES};

use crate::disk::DiskFile;
use crate::error::is_missing_or_unreadable;

const CHUNK_BYTES: u64 = 1 << 20;

/// The file that has the name of an open one.
#[derive(Debug)]
pub(super) struct Successor {
    pub file: Arc<dyn DiskFile>,
    /// The bytes that it is known to have. `None` until it has been compared.
    complete_bytes: Option<u64>,
}

impl Successor {
    pub fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, complete_bytes: None }
    }

    /// Durably gives this file the content of `original`, which may grow meanwhile. Since the last call, `original` has
    /// not been truncated below `untruncated_bytes`. Returns whether anything differed.
    pub fn catch_up(&mut self, original: &dyn DiskFile, untruncated_bytes: u64) -> io::Result<bool> {
        let (own_len, len) = (self.file.len()?, original.len()?);
        let shared = own_len.min(len).min(untruncated_bytes);
        let wrong_from = match self.complete_bytes {
            Some(_) => None,
            None => self.first_difference(original, shared)?.filter(|at| self.is_wrong_at(original, *at)),
        };
        let from = wrong_from.or(self.complete_bytes).map_or(shared, |from| from.min(shared));
        let copied_to = self.copy(original, from..len)?;
        // Without such evidence, further bytes may be the batches that an operator has restored.
        let has_surplus = own_len > copied_to && (wrong_from.is_some() || untruncated_bytes < own_len);
        if has_surplus {
            self.file.set_len(copied_to)?;
        }
        self.file.sync()?;
        self.complete_bytes = Some(copied_to);
        Ok(from < len || has_surplus)
    }

    /// Returns whether `original` has an intact batch at `position` that this file lacks. Otherwise an operator may
    /// have restored a copy of a damaged file, whose damage need not be in the checksummed part of a batch.
    fn is_wrong_at(&self, original: &dyn DiskFile, position: u64) -> bool {
        checksum_at(original, position).is_some_and(|crc| checksum_at(&*self.file, position) != Some(crc))
    }

    /// Returns the first position below `end` at which the files differ. It is `None` if `original` is unreadable.
    fn first_difference(&self, original: &dyn DiskFile, end: u64) -> io::Result<Option<u64>> {
        for start in (0..end).step_by(CHUNK_BYTES as usize) {
            let bytes = start..end.min(start + CHUNK_BYTES);
            let expected = match read(original, bytes.clone()) {
                Err(error) if is_missing_or_unreadable(&error) => return Ok(None),
                expected => expected?,
            };
            let found = read(&*self.file, bytes)?;
            if found != expected {
                let same = found.iter().zip(&expected).take_while(|(found, expected)| found == expected);
                return Ok(Some(start + same.count() as u64));
            }
        }
        Ok(None)
    }

    /// Copies `bytes`, and returns the position after them. That is lower if `original` is truncated meanwhile.
    fn copy(&self, original: &dyn DiskFile, bytes: Range<u64>) -> io::Result<u64> {
        let mut buffer = vec![0; (bytes.end - bytes.start).min(CHUNK_BYTES) as usize];
        let mut position = bytes.start;
        while position < bytes.end {
            let wanted = (bytes.end - position).min(CHUNK_BYTES) as usize;
            let count = original.read_at(&mut buffer[..wanted], position)?;
            if count == 0 {
                break;
            }
            self.file.write_all_at(&buffer[..count], position)?;
            position += count as u64;
        }
        Ok(position)
    }
}

fn read(file: &dyn DiskFile, bytes: Range<u64>) -> io::Result<Vec<u8>> {
    let mut content = vec![0; (bytes.end - bytes.start) as usize];
    file.read_exact_at(&mut content, bytes.start).map(|()| content)
}

/// Returns the checksum of the batch that has the byte at `position`, if that is right and no header before is invalid.
fn checksum_at(file: &dyn DiskFile, position: u64) -> Option<u32> {
    let (mut bytes, len) = (0..0, file.len().ok()?);
    while bytes.end <= position {
        let header =
            BatchHeader::parse(&read(file, bytes.end..bytes.end + HEADER_BYTES as u64).ok()?).ok()?;
        bytes = Some(bytes.end..bytes.end + header.size_bytes() as u64).filter(|next| next.end <= len)?;
    }
    let batch = Batch::parse(&read(file, bytes).ok()?.into()).ok()?;
    batch.verify_crc().ok().map(|()| batch.header.crc)
}
