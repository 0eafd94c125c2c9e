//! Decoding. The decoder never panics, copies no payload, and allocates memory only in proportion to the frame size.

use std::fmt;

use bytes::Bytes;

use crate::wire::{Wire, WireNullable};

/// The most memory reserved for an array before its elements have been decoded.
const RESERVED_BYTES_MAX: usize = 64 * 1024;

/// The memory limit for the elements of all arrays is this minimum plus a multiple of the frame size. An empty string
/// takes one byte on the wire and 32 in memory.
const ELEMENTS_BYTES_MIN: usize = 64 << 20;
const ELEMENTS_BYTES_PER_BYTE: usize = 8;

/// The length of text that counts as one entry. Every valid topic name is shorter.
const STRING_BYTES_PER_ENTRY: usize = 256;

/// A frame and the position of the next unread byte. Strings, bytes and records are slices of the frame.
#[derive(Debug)]
pub struct Decoder {
    frame: Bytes,
    position: usize,
    flexible: bool,
    /// The remaining memory allowance for array elements.
    elements_bytes_left: usize,
    entries: usize,
    entries_max: usize,
    /// The total length of the strings read so far in the current struct and in those that enclose it.
    enclosing_bytes: usize,
}

impl Decoder {
    pub fn new(frame: Bytes) -> Self {
        Self {
            elements_bytes_left: ELEMENTS_BYTES_MIN + ELEMENTS_BYTES_PER_BYTE * frame.len(),
            frame,
            position: 0,
            flexible: false,
            entries: 0,
            entries_max: usize::MAX,
            enclosing_bytes: 0,
        }
    }

    /// Restarts the count of [`entries`](Self::entries) and limits it. Beyond the limit, decoding fails with
    /// [`DecodeErrorKind::TooManyElements`] before it allocates the array.
    #[inline]
    pub fn limit_entries(&mut self, entries_max: usize) {
        (self.entries, self.entries_max, self.enclosing_bytes) = (0, entries_max, 0);
    }

    /// Returns the number of entries read so far, including those that exceeded the limit.
    ///
    /// Each array element, each tagged field and each full 256 bytes of a string is an entry. An array element counts
    /// once more for each full 256 bytes of the strings that precede it in the enclosing structs, because a reader
    /// typically hashes or copies a topic's name for each of its partitions.
    pub fn entries(&self) -> usize {
        self.entries
    }

    /// Returns to an earlier position, without a limit on entries, so that the message there can be decoded again.
    pub fn rewind(&mut self, position: usize) {
        let position = position.min(self.position);
        *self = Self { position, ..Self::new(std::mem::take(&mut self.frame)) };
    }

    #[inline]
    fn count_entries(&mut self, count: usize) -> Result<(), DecodeError> {
        self.entries = self.entries.saturating_add(count);
        if self.entries > self.entries_max {
            Err(self.error(DecodeErrorKind::TooManyElements))
        } else {
            Ok(())
        }
    }

    /// Counts a string that has `len` bytes in memory.
    #[inline]
    pub(crate) fn count_string(&mut self, len: usize) -> Result<(), DecodeError> {
        self.enclosing_bytes += len;
        self.count_entries(len / STRING_BYTES_PER_ENTRY)
    }

    pub fn position(&self) -> usize {
        self.position
    }

    pub fn remaining(&self) -> usize {
        self.frame.len() - self.position
    }

    /// Returns the unread bytes as a slice of the frame.
    pub fn rest(&self) -> Bytes {
        self.frame.slice(self.position..)
    }

    /// Fails if unread bytes remain. Use it for records on disk, where Kafka is strict; requests may have trailing
    /// bytes.
    pub fn finish(&self) -> Result<(), DecodeError> {
        if self.remaining() == 0 { Ok(()) } else { Err(self.error(DecodeErrorKind::TrailingBytes)) }
    }

    #[inline]
    pub fn i8(&mut self) -> Result<i8, DecodeError> {
        self.array().map(i8::from_be_bytes)
    }

    #[inline]
    pub fn i16(&mut self) -> Result<i16, DecodeError> {
        self.array().map(i16::from_be_bytes)
    }

    #[inline]
    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        self.array().map(u16::from_be_bytes)
    }

    #[inline]
    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        self.array().map(i32::from_be_bytes)
    }

    #[inline]
    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_be_bytes)
    }

    #[inline]
    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        self.array().map(i64::from_be_bytes)
    }

    #[inline]
    pub fn f64(&mut self) -> Result<f64, DecodeError> {
        self.array().map(f64::from_be_bytes)
    }

    /// Reads an unsigned LEB128 number of at most five bytes.
    #[inline]
    pub fn uvarint(&mut self) -> Result<u32, DecodeError> {
        let [first] = self.array::<1>()?;
        if first < 0x80 { Ok(u32::from(first)) } else { self.long_uvarint(u32::from(first & 0x7f)) }
    }

    #[inline(never)]
    fn long_uvarint(&mut self, mut value: u32) -> Result<u32, DecodeError> {
        for shift in [7, 14, 21, 28] {
            let [byte] = self.array::<1>()?;
            if shift == 28 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(self.error(DecodeErrorKind::BadVarint))
    }

    /// Reads a record type or version encoded as an unsigned varint.
    pub fn uvarint_i16(&mut self) -> Result<i16, DecodeError> {
        let value = self.uvarint()?;
        i16::try_from(value).map_err(|_| self.error(DecodeErrorKind::BadVarint))
    }

    /// Reads the next `N` bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        match self.frame.get(self.position..).and_then(<[u8]>::first_chunk) {
            Some(chunk) => {
                self.position += N;
                Ok(*chunk)
            }
            None => Err(self.error(DecodeErrorKind::Truncated)),
        }
    }

    /// Reads the next `len` bytes as a slice of the frame.
    #[inline]
    pub fn slice(&mut self, len: usize) -> Result<Bytes, DecodeError> {
        if len > self.remaining() {
            return Err(self.error(DecodeErrorKind::Truncated));
        }
        let start = self.position;
        self.position += len;
        Ok(self.frame.slice(start..self.position))
    }

    /// Reads the length prefix of a string. `None` means null.
    #[inline]
    pub(crate) fn string_len(&mut self) -> Result<Option<usize>, DecodeError> {
        if !self.flexible {
            return self.i16().map(|len| Self::signed_len(len.into()));
        }
        // The compact form could hold more, but Kafka rejects lengths that the old form cannot hold. Records rely on
        // that.
        match self.compact_len()? {
            Some(len) if len > i16::MAX as usize => Err(self.error(DecodeErrorKind::BadLength)),
            len => Ok(len),
        }
    }

    /// Reads the length prefix of bytes, records or an array. `None` means null.
    #[inline(always)]
    pub(crate) fn len(&mut self) -> Result<Option<usize>, DecodeError> {
        if self.flexible { self.compact_len() } else { self.i32().map(Self::signed_len) }
    }

    #[inline(always)]
    fn compact_len(&mut self) -> Result<Option<usize>, DecodeError> {
        let plus_one = self.uvarint()?;
        if plus_one > i32::MAX as u32 {
            return Err(self.error(DecodeErrorKind::BadLength));
        }
        Ok((plus_one as usize).checked_sub(1))
    }

    #[inline]
    fn signed_len(len: i32) -> Option<usize> {
        // -1 is what writers send for null, and Kafka reads every negative length as it.
        usize::try_from(len).ok()
    }

    /// Reads the length prefix of an array, and counts its elements against the limits. `None` means null.
    ///
    /// Every element takes at least one byte, so a count above the remaining bytes is invalid.
    pub(crate) fn array_len(&mut self, element_bytes: usize) -> Result<Option<usize>, DecodeError> {
        let Some(count) = self.len()? else { return Ok(None) };
        if count > self.remaining() {
            return Err(self.error(DecodeErrorKind::Truncated));
        }
        self.count_entries(count.saturating_mul(1 + self.enclosing_bytes / STRING_BYTES_PER_ENTRY))?;
        match self.elements_bytes_left.checked_sub(count.saturating_mul(element_bytes)) {
            Some(left) => self.elements_bytes_left = left,
            None => return Err(self.error(DecodeErrorKind::TooManyElements)),
        }
        Ok(Some(count))
    }

    /// Reads the `count` elements that follow [`Self::array_len`].
    #[inline]
    pub(crate) fn elements<T: Wire>(&mut self, count: usize, version: i16) -> Result<Vec<T>, DecodeError> {
        let enclosing_bytes = self.enclosing_bytes;
        let mut elements = Vec::with_capacity(count.min(RESERVED_BYTES_MAX / size_of::<T>().max(1)));
        while elements.len() < count {
            elements.push(T::read(self, version)?);
            self.enclosing_bytes = enclosing_bytes;
        }
        Ok(elements)
    }

    #[inline]
    pub fn field<T: Wire>(&mut self, name: &'static str, version: i16) -> Result<T, DecodeError> {
        // `map_err` and its closure would be compiled for each of several hundred types.
        match T::read(self, version) {
            Ok(value) => Ok(value),
            Err(error) => Err(error.within(name)),
        }
    }

    #[inline]
    pub fn nullable_field<T: WireNullable>(
        &mut self,
        name: &'static str,
        version: i16,
    ) -> Result<Option<T>, DecodeError> {
        T::read_nullable(self, version).map_err(|error| error.within(name))
    }

    pub fn sometimes_nullable_field<T: WireNullable>(
        &mut self,
        name: &'static str,
        version: i16,
        nullable: bool,
    ) -> Result<Option<T>, DecodeError> {
        if nullable { self.nullable_field(name, version) } else { self.field(name, version).map(Some) }
    }

    pub fn nullable_tagged_field<T: WireNullable>(
        &mut self,
        name: &'static str,
        version: i16,
    ) -> Result<Option<T>, DecodeError> {
        T::read_tagged(self, version).map_err(|error| error.within(name))
    }

    pub fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Selects the flexible encoding (compact lengths, tagged fields) or the old one. Returns the previous selection.
    pub fn set_flexible(&mut self, flexible: bool) -> bool {
        std::mem::replace(&mut self.flexible, flexible)
    }

    /// Reads the number of tagged fields that follow. Returns zero in versions that are not flexible.
    #[inline]
    pub fn tags(&mut self) -> Result<u32, DecodeError> {
        let count = if self.flexible { self.uvarint()? } else { 0 };
        if count > 0 {
            // A count that the frame cannot hold is reported as a truncated frame when the fields are read.
            self.count_entries((count as usize).min(self.remaining()))?;
        }
        Ok(count)
    }

    /// Reads the next tag. Returns it with the position where its data ends.
    pub fn begin_tag(&mut self) -> Result<(u32, usize), DecodeError> {
        let tag = self.uvarint()?;
        let size = self.uvarint()? as usize;
        if size > self.remaining() {
            return Err(self.error(DecodeErrorKind::Truncated));
        }
        Ok((tag, self.position + size))
    }

    pub fn skip_tag(&mut self, end: usize) {
        self.position = end.clamp(self.position, self.frame.len());
    }

    pub fn end_tag(&mut self, end: usize) -> Result<(), DecodeError> {
        if self.position == end { Ok(()) } else { Err(self.error(DecodeErrorKind::BadTagSize)) }
    }

    /// Skips the tagged fields of a struct that defines none.
    #[inline]
    pub fn skip_tags(&mut self) -> Result<(), DecodeError> {
        match self.tags()? {
            0 => Ok(()),
            count => self.skip_unknown(count),
        }
    }

    #[cold]
    fn skip_unknown(&mut self, count: u32) -> Result<(), DecodeError> {
        for _ in 0..count {
            let (_, end) = self.begin_tag()?;
            self.skip_tag(end);
        }
        Ok(())
    }

    /// Creates an error at the current position.
    #[cold]
    pub fn error(&self, kind: DecodeErrorKind) -> DecodeError {
        DecodeError(Box::new(Located { kind, position: self.position, path: Vec::new() }))
    }
}

/// An error in decoding a message, with its cause, byte position and field.
#[derive(Clone, PartialEq, Eq)]
pub struct DecodeError(Box<Located>);

#[derive(Clone, PartialEq, Eq)]
struct Located {
    kind: DecodeErrorKind,
    position: usize,
    /// Kafka's field names, innermost first.
    path: Vec<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeErrorKind {
    #[error("the frame ends too early")]
    Truncated,
    #[error("a length is negative or too large")]
    BadLength,
    #[error("the message has too many array elements or tagged fields")]
    TooManyElements,
    #[error("a variable-length number is too long")]
    BadVarint,
    #[error("a non-nullable value is null")]
    UnexpectedNull,
    #[error("a tagged field does not match its declared size")]
    BadTagSize,
    #[error("unexpected bytes follow the end of the message")]
    TrailingBytes,
    #[error("API key or record type {0} is unknown")]
    UnknownKey(i16),
    #[error("version {0} is not supported")]
    UnsupportedVersion(i16),
    #[error("frame version {0} is not supported")]
    UnsupportedFrameVersion(u32),
}

impl DecodeError {
    pub fn kind(&self) -> DecodeErrorKind {
        self.0.kind
    }

    /// Returns the byte position in the frame at which decoding stopped.
    pub fn position(&self) -> usize {
        self.0.position
    }

    /// Returns the path to the field in Kafka's names, such as `TopicData.PartitionData.Records`.
    pub fn path(&self) -> String {
        self.0.path.iter().rev().copied().collect::<Vec<_>>().join(".")
    }

    #[cold]
    pub(crate) fn within(mut self, field: &'static str) -> Self {
        self.0.path.push(field);
        self
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at byte {}", self.0.kind, self.0.position)?;
        if self.0.path.is_empty() { Ok(()) } else { write!(f, " in {}", self.path()) }
    }
}

impl fmt::Debug for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for DecodeError {}
