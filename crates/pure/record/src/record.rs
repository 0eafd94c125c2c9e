//! Records inside a batch: varints, one after the other.
//!
//! ```text
//! varint length | i8 attributes = 0 | varint timestamp delta (64 bits) | varint offset delta
//! | varint key length | key | varint value length | value
//! | varint header count | ( varint key length | UTF-8 key | varint value length | value )*
//! ```
//! A varint is a zig-zag encoded LEB128 number. The length counts the bytes after it, and a length of -1 means null.
//!
//! [`RecordView`] borrows and allocates nothing; [`RecordIter`] yields [`Record`]s that share the batch's buffer.

use bytes::Bytes;
use ottla_model::{Millis, Offset};

use crate::encode::write_header;
use crate::error::BatchError;
use crate::header::{BatchHeader, TimestampType};
use crate::varint;

/// The encoded headers of a record. They are parsed on demand, because a small compressed batch may hold hundreds of
/// millions of them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Headers<B = Bytes> {
    pub(crate) count: i32,
    pub(crate) bytes: B,
}

impl<B: AsRef<[u8]>> Headers<B> {
    pub fn len(&self) -> usize {
        self.count.max(0) as usize
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn view(&self) -> Headers<&[u8]> {
        Headers { count: self.count, bytes: self.bytes.as_ref() }
    }

    /// Keys and values. Kafka wants the keys to be UTF-8; nothing here checks it.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone {
        read_headers(self.count, self.bytes.as_ref())
    }
}

impl<'a> FromIterator<(&'a [u8], Option<&'a [u8]>)> for Headers {
    fn from_iter<I: IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>>(headers: I) -> Self {
        let mut bytes = Vec::new();
        let mut count = 0;
        for (key, value) in headers {
            write_header(&mut bytes, key, value);
            count += 1;
        }
        Self { count, bytes: bytes.into() }
    }
}

fn read_headers(count: i32, bytes: &[u8]) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone {
    let mut at = 0;
    (0..count).map_while(move |_| {
        let key = read_bytes(bytes, &mut at)??;
        Some((key, read_bytes(bytes, &mut at)?))
    })
}

/// A record with absolute offset and timestamp.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Record {
    pub attributes: i8,
    pub timestamp: Millis,
    pub offset: Offset,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Headers,
}

/// A record in place; offset and timestamp are relative to the batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordView<'a> {
    pub attributes: i8,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Headers<&'a [u8]>,
    /// Size of the record without its length field.
    pub size_bytes: usize,
}

impl<'a> RecordView<'a> {
    /// Reads the record at `*at` and advances `at` past it. The error describes the defect.
    #[inline(always)]
    pub fn read(data: &'a [u8], at: &mut usize) -> Result<Self, &'static str> {
        let size =
            varint::read_i32(data, at).ok_or("Incorrect declared batch size, premature EOF reached")?;
        let size = usize::try_from(size).map_err(|_| "negative record size")?;
        let start = *at;
        let end = start.checked_add(size).filter(|end| *end <= data.len());
        let end = end.ok_or("record extends past the end of the batch")?;
        let body = &data[start..end];
        let record = Self::read_body(body)?;
        *at = end;
        Ok(record)
    }

    #[inline(always)]
    fn read_body(body: &'a [u8]) -> Result<Self, &'static str> {
        const STRUCTURE: &str = "Found invalid record structure";
        let attributes = *body.first().ok_or(STRUCTURE)? as i8;
        let mut at = 1;
        let timestamp_delta = varint::read_i64(body, &mut at).ok_or(STRUCTURE)?;
        let offset_delta = varint::read_i32(body, &mut at).ok_or(STRUCTURE)?;
        let key = read_bytes(body, &mut at).ok_or(STRUCTURE)?;
        let value = read_bytes(body, &mut at).ok_or(STRUCTURE)?;
        let header_count = varint::read_i32(body, &mut at).ok_or(STRUCTURE)?;
        let headers = body.get(at..).ok_or(STRUCTURE)?;
        if header_count != 0 || !headers.is_empty() {
            check_headers(header_count, headers)?;
        }
        Ok(Self {
            attributes,
            timestamp_delta,
            offset_delta,
            key,
            value,
            headers: Headers { count: header_count, bytes: headers },
            size_bytes: body.len(),
        })
    }

    /// Keys and values of the headers.
    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        read_headers(self.headers.count, self.headers.bytes)
    }
}

#[inline(always)]
fn read_bytes<'a>(body: &'a [u8], at: &mut usize) -> Option<Option<&'a [u8]>> {
    let len = varint::read_i32(body, at)?;
    if len < 0 {
        return Some(None);
    }
    let end = at.checked_add(len as usize)?;
    let bytes = body.get(*at..end)?;
    *at = end;
    Some(Some(bytes))
}

fn check_headers(count: i32, headers: &[u8]) -> Result<(), &'static str> {
    if count < 0 {
        return Err("Found invalid number of record headers");
    }
    if count as usize > headers.len() {
        return Err("Found invalid number of record headers, larger than the remaining size of the record");
    }
    let mut at = 0;
    for _ in 0..count {
        let key = read_bytes(headers, &mut at).ok_or("Found invalid record structure")?;
        key.ok_or("Invalid negative header key size")?;
        read_bytes(headers, &mut at).ok_or("Found invalid record structure")?;
    }
    if at == headers.len() { Ok(()) } else { Err("Invalid record size") }
}

/// The records of a batch. After an error it is at its end.
#[derive(Clone, Debug)]
pub struct RecordIter {
    data: Bytes,
    at: usize,
    index: i32,
    count: i32,
    base_offset: Offset,
    base_timestamp: Millis,
    /// With LogAppendTime all records have this timestamp.
    append_time: Option<Millis>,
}

impl RecordIter {
    /// Over decompressed records.
    pub fn new(header: &BatchHeader, data: Bytes) -> Self {
        Self {
            data,
            at: 0,
            index: 0,
            count: header.record_count,
            base_offset: header.base_offset,
            base_timestamp: header.base_timestamp,
            append_time: (header.timestamp_type() == TimestampType::LogAppendTime)
                .then_some(header.max_timestamp),
        }
    }

    /// Returns the encoded records, for callers that do not need a `Bytes` for each field.
    pub fn data(&self) -> &Bytes {
        &self.data
    }

    fn read(&mut self) -> Result<Record, &'static str> {
        let view = RecordView::read(&self.data, &mut self.at)?;
        let share = |bytes: &[u8]| self.data.slice_ref(bytes);
        // A producer may send deltas whose sums wrap around, and validation checked the wrapped values.
        let timestamp = Millis(self.base_timestamp.0.wrapping_add(view.timestamp_delta));
        let record = Record {
            attributes: view.attributes,
            timestamp: self.append_time.unwrap_or(timestamp),
            offset: Offset(self.base_offset.0.saturating_add(i64::from(view.offset_delta))),
            key: view.key.map(share),
            value: view.value.map(share),
            headers: Headers { count: view.headers.count, bytes: share(view.headers.bytes) },
        };
        if self.index + 1 == self.count && self.at != self.data.len() {
            return Err("Incorrect declared batch size, records still remaining in file");
        }
        Ok(record)
    }
}

impl Iterator for RecordIter {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.index >= self.count {
            return None;
        }
        let index = self.index;
        match self.read() {
            Ok(record) => {
                self.index += 1;
                Some(Ok(record))
            }
            Err(reason) => {
                self.index = self.count;
                Some(Err(BatchError::Record { index, reason }))
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        // A record takes at least seven bytes, whatever the header claims.
        let most = self.data.len().saturating_sub(self.at) / 7 + 1;
        (0, Some(most.min((self.count - self.index).max(0) as usize)))
    }
}
