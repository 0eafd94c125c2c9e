//! Walks the offsets, timestamps and keys of a batch's records, in bounded memory however far the batch decompresses.

use std::io::{self, BufRead, BufReader, Read};

use ottla_model::{Millis, Offset};

use crate::error::BatchError;
use crate::header::{BatchHeader, TimestampType};
use crate::{compression, varint};

const BUFFER_BYTES: usize = 4096;
const VARINT_BYTES_MAX: usize = 10;

/// The offset and the timestamp of each record in a batch. After an error it is at its end.
pub struct Timestamps<'a> {
    header: &'a BatchHeader,
    records: BufReader<Box<dyn Read + 'a>>,
    index: i32,
    /// The decompressed bytes that have been read, and the end of the last record.
    position: u64,
    record_end: u64,
}

impl<'a> Timestamps<'a> {
    /// Begins a walk over `payload`, the bytes after the header.
    ///
    /// Errors: those of [`BatchHeader::codec`].
    pub fn new(header: &'a BatchHeader, payload: &'a [u8]) -> Result<Self, BatchError> {
        let records = BufReader::with_capacity(BUFFER_BYTES, compression::reader(header.codec()?, payload));
        Ok(Self { header, records, index: 0, position: 0, record_end: 0 })
    }

    /// Returns the decompressed size of the records so far. The rest of the last one is decompressed only by the next
    /// step, so a caller can stop before that work.
    pub fn size_bytes(&self) -> u64 {
        self.record_end
    }

    /// Passes the key of the last record to `sink`, in pieces, and returns false if it is null. It may be called once
    /// for each record.
    pub fn read_key(&mut self, sink: impl FnMut(&[u8])) -> Result<bool, BatchError> {
        let invalid = BatchError::Record { index: self.index - 1, reason: "Invalid key" };
        match self.varint(varint::read_i32).map(u64::try_from) {
            Ok(Err(_)) => Ok(false),
            Ok(Ok(len)) if self.position + len <= self.record_end => {
                self.pass(len, sink).map(|()| true).or(Err(invalid))
            }
            _ => Err(invalid),
        }
    }

    fn read(&mut self) -> io::Result<(Offset, Millis)> {
        self.skip(self.record_end.checked_sub(self.position).ok_or(io::ErrorKind::InvalidData)?)?;
        let len = u32::try_from(self.varint(varint::read_i32)?).map_err(|_| io::ErrorKind::InvalidData)?;
        self.record_end = self.position + u64::from(len);
        // The attributes.
        self.skip(1)?;
        // A producer may send deltas whose sums wrap around, and validation checked the wrapped values.
        let created = Millis(self.header.base_timestamp.0.wrapping_add(self.varint(varint::read_i64)?));
        let offset = Offset(self.header.base_offset.0.saturating_add(self.varint(varint::read_i32)?.into()));
        Ok(match self.header.timestamp_type() {
            TimestampType::CreateTime => (offset, created),
            TimestampType::LogAppendTime => (offset, self.header.max_timestamp),
        })
    }

    fn skip(&mut self, len: u64) -> io::Result<()> {
        self.pass(len, |_| ())
    }

    fn pass(&mut self, mut len: u64, mut sink: impl FnMut(&[u8])) -> io::Result<()> {
        self.position += len;
        while len > 0 {
            let buffer = self.records.fill_buf()?;
            let step = len.min(buffer.len() as u64);
            sink(&buffer[..step as usize]);
            if step == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.records.consume(step as usize);
            len -= step;
        }
        Ok(())
    }

    fn varint<T>(&mut self, parse: impl Fn(&[u8], &mut usize) -> Option<T>) -> io::Result<T> {
        let mut bytes = [0; VARINT_BYTES_MAX];
        for byte in bytes.chunks_mut(1) {
            self.records.read_exact(byte)?;
            self.position += 1;
            if byte[0] < 0x80 {
                break;
            }
        }
        Ok(parse(&bytes, &mut 0).ok_or(io::ErrorKind::InvalidData)?)
    }
}

impl Iterator for Timestamps<'_> {
    type Item = Result<(Offset, Millis), BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let index = Some(self.index).filter(|index| *index < self.header.record_count)?;
        let read = self.read().map_err(|_| BatchError::Record { index, reason: "Invalid record" });
        self.index = if read.is_ok() { index + 1 } else { self.header.record_count };
        Some(read)
    }
}
