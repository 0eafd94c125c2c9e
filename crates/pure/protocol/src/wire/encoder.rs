//! Encoding. The output is a list of segments: small values share one buffer, and large payloads are never copied.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;

use crate::wire::{Wire, WireNullable};
use crate::{Records, Versions};

/// Payloads up to this size are copied into the buffer, which is cheaper than a separate segment.
#[doc(hidden)]
pub const COPIED_BYTES_MAX: usize = 512;

/// The unused room that is not worth shrinking a buffer.
const SPARE_BYTES_MAX: usize = 256;

/// The size of a frame's length prefix.
const FRAME_LENGTH_BYTES: usize = 4;

/// A piece of an encoded message, in sending order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Segment {
    Bytes(Bytes),
    /// `len` bytes that the caller identifies by `id` and sends itself, such as a range of a file.
    External {
        len: u32,
        id: u32,
    },
}

impl Segment {
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::External { len, .. } => *len as usize,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

enum Piece {
    /// A range of the buffer.
    Run(Range<usize>),
    Payload(Bytes),
    External {
        len: u32,
        id: u32,
    },
}

/// An array whose length is written after its elements.
#[derive(Clone, Copy)]
pub(crate) struct OpenArray {
    /// The place of the length in the buffer.
    position: usize,
    pub len: usize,
}

/// Collects an encoded message.
pub struct Encoder {
    buffer: Vec<u8>,
    pieces: Vec<Piece>,
    /// Where the run that is being written begins.
    run_start: usize,
    /// Bytes outside the buffer.
    outside: usize,
    flexible: bool,
    /// Inside a tagged field, whose size is only known afterwards: everything is copied.
    copying: bool,
    buffer_bytes_max: usize,
    string_bytes_max: usize,
    copied_bytes_max: usize,
}

impl Encoder {
    pub fn new() -> Self {
        Self::with_capacity(256)
    }

    /// Reserves `capacity` bytes for everything but large payloads.
    pub fn with_capacity(capacity: usize) -> Self {
        Self::over(Vec::with_capacity(capacity))
    }

    /// Creates an encoder that appends to the existing contents of `buffer`.
    pub fn over(buffer: Vec<u8>) -> Self {
        Self {
            buffer,
            pieces: Vec::new(),
            run_start: 0,
            outside: 0,
            flexible: false,
            copying: false,
            buffer_bytes_max: usize::MAX,
            string_bytes_max: usize::MAX,
            copied_bytes_max: COPIED_BYTES_MAX,
        }
    }

    /// Limits the bytes that are copied, which excludes large payloads. Encoding fails with
    /// [`EncodeErrorKind::TooLong`] after the first array element that exceeds the limit.
    pub fn limit_buffer(&mut self, bytes_max: usize) {
        self.buffer_bytes_max = bytes_max;
    }

    /// Limits compact strings to the length of the old form, as every broker's decoder does.
    pub(crate) fn limit_strings(&mut self) {
        self.string_bytes_max = i16::MAX as usize;
    }

    #[inline]
    pub(crate) fn check_buffer(&self) -> Result<(), EncodeError> {
        if self.buffer.len() > self.buffer_bytes_max {
            return Err(EncodeError::new(EncodeErrorKind::TooLong));
        }
        Ok(())
    }

    /// Starts a frame: its length is filled in by [`Encoder::finish_frame`].
    pub fn frame() -> Self {
        Self::sized_frame(256, COPIED_BYTES_MAX)
    }

    /// As [`Encoder::frame`], for a message of a known size. Payloads of up to `copied_bytes_max` are copied into a
    /// buffer of `capacity` bytes.
    pub fn sized_frame(capacity: usize, copied_bytes_max: usize) -> Self {
        let mut encoder = Self { copied_bytes_max, ..Self::with_capacity(capacity) };
        encoder.raw(&[0; FRAME_LENGTH_BYTES]);
        encoder
    }

    /// Returns the number of bytes encoded so far, including those outside the buffer.
    pub fn len(&self) -> usize {
        self.buffer.len() + self.outside
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn finish(mut self) -> Vec<Segment> {
        if self.pieces.is_empty() {
            return if self.buffer.is_empty() {
                Vec::new()
            } else {
                vec![Segment::Bytes(self.buffer.into())]
            };
        }
        self.end_run();
        let buffer = Bytes::from(self.buffer);
        let segment = |piece| match piece {
            Piece::Run(range) => Segment::Bytes(buffer.slice(range)),
            Piece::Payload(bytes) => Segment::Bytes(bytes),
            Piece::External { len, id } => Segment::External { len, id },
        };
        self.pieces.into_iter().map(segment).collect()
    }

    /// Returns the segments of a frame started by [`Encoder::frame`], including its length prefix.
    pub fn finish_frame(mut self) -> Result<Vec<Segment>, EncodeError> {
        let len = i32::try_from(self.len().saturating_sub(FRAME_LENGTH_BYTES))
            .map_err(|_| EncodeError::new(EncodeErrorKind::TooLong))?;
        if let Some(head) = self.buffer.first_chunk_mut() {
            *head = len.to_be_bytes();
        }
        Ok(self.finish())
    }

    /// Returns the message as one buffer. Fails if it contains external records.
    pub fn finish_bytes(mut self) -> Result<Bytes, EncodeError> {
        self.end_run();
        if let [Piece::Run(_)] | [] = &self.pieces[..] {
            return Ok(self.buffer.into());
        }
        let mut whole = Vec::with_capacity(self.len());
        for segment in self.finish() {
            match segment {
                Segment::Bytes(bytes) => whole.extend_from_slice(&bytes),
                Segment::External { .. } => return Err(EncodeError::new(EncodeErrorKind::External)),
            }
        }
        Ok(whole.into())
    }

    fn end_run(&mut self) {
        if self.run_start < self.buffer.len() {
            self.pieces.push(Piece::Run(self.run_start..self.buffer.len()));
            self.run_start = self.buffer.len();
        }
    }

    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    #[inline]
    pub fn i8(&mut self, value: i8) {
        self.raw(&value.to_be_bytes());
    }

    #[inline]
    pub fn i16(&mut self, value: i16) {
        self.raw(&value.to_be_bytes());
    }

    #[inline]
    pub fn i32(&mut self, value: i32) {
        self.raw(&value.to_be_bytes());
    }

    #[inline]
    pub fn i64(&mut self, value: i64) {
        self.raw(&value.to_be_bytes());
    }

    #[inline]
    pub fn uvarint(&mut self, value: u32) {
        if value < 0x80 {
            self.buffer.push(value as u8);
        } else {
            self.long_uvarint(value);
        }
    }

    #[inline(never)]
    fn long_uvarint(&mut self, value: u32) {
        if value < 0x4000 {
            return self.buffer.extend_from_slice(&[value as u8 | 0x80, (value >> 7) as u8]);
        }
        let (bytes, len) = uvarint_bytes(value);
        self.buffer.extend_from_slice(bytes.get(..len).unwrap_or_default());
    }

    /// Writes bytes without a length prefix. A large payload becomes a separate segment.
    pub fn payload(&mut self, bytes: &Bytes) {
        if bytes.len() <= self.copied_bytes_max || self.copying {
            self.raw(bytes);
        } else {
            self.end_run();
            self.outside += bytes.len();
            self.pieces.push(Piece::Payload(bytes.clone()));
        }
    }

    #[doc(hidden)]
    pub fn records(&mut self, records: &Records) -> Result<(), EncodeError> {
        self.put_len(records.len())?;
        match records {
            Records::Bytes(bytes) => self.payload(bytes),
            Records::Chunks(chunks) => chunks.iter().for_each(|chunk| self.payload(chunk)),
            Records::External { .. } if self.copying => {
                return Err(EncodeError::new(EncodeErrorKind::External));
            }
            Records::External { len, id } => {
                self.end_run();
                self.outside += *len as usize;
                self.pieces.push(Piece::External { len: *len, id: *id });
            }
        }
        Ok(())
    }

    #[inline]
    #[doc(hidden)]
    pub fn string(&mut self, text: &[u8]) -> Result<(), EncodeError> {
        if text.len() > self.string_bytes_max {
            return Err(EncodeError::new(EncodeErrorKind::TooLong));
        } else if self.flexible {
            self.put_len(text.len())?;
        } else {
            let len = i16::try_from(text.len()).map_err(|_| EncodeError::new(EncodeErrorKind::TooLong))?;
            self.i16(len);
        }
        self.raw(text);
        Ok(())
    }

    pub(crate) fn null_string(&mut self) {
        if self.flexible { self.uvarint(0) } else { self.i16(-1) }
    }

    /// Writes the length prefix of bytes, records or an array.
    #[inline(always)]
    pub(crate) fn put_len(&mut self, len: usize) -> Result<(), EncodeError> {
        let len = i32::try_from(len).map_err(|_| EncodeError::new(EncodeErrorKind::TooLong))?;
        if self.flexible {
            self.uvarint(len as u32 + 1)
        } else {
            self.i32(len)
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn null_len(&mut self) {
        if self.flexible { self.uvarint(0) } else { self.i32(-1) }
    }

    /// Leaves room for the length of an array. [`Self::end_array`] must follow, for the innermost array first.
    #[inline]
    pub(crate) fn begin_array(&mut self) -> OpenArray {
        let position = self.buffer.len();
        self.null_len();
        OpenArray { position, len: 0 }
    }

    #[inline]
    pub(crate) fn end_array(&mut self, OpenArray { position, len }: OpenArray) -> Result<(), EncodeError> {
        let len = i32::try_from(len).map_err(|_| EncodeError::new(EncodeErrorKind::TooLong))?;
        match len as u32 + 1 {
            _ if !self.flexible => self.buffer[position..position + 4].copy_from_slice(&len.to_be_bytes()),
            short @ ..0x80 => self.buffer[position] = short as u8,
            long => self.replace_with_uvarint(position, long),
        }
        Ok(())
    }

    /// Replaces the byte at `position` of the buffer by a longer number.
    #[cold]
    fn replace_with_uvarint(&mut self, position: usize, value: u32) {
        let (bytes, len) = uvarint_bytes(value);
        self.buffer.splice(position..=position, bytes.into_iter().take(len));
        let shifted = |at: usize| if at > position { at + len - 1 } else { at };
        self.run_start = shifted(self.run_start);
        let runs = self.pieces.iter_mut().rev().filter_map(|piece| match piece {
            Piece::Run(run) => Some(run),
            Piece::Payload(_) | Piece::External { .. } => None,
        });
        runs.take_while(|run| run.end > position).for_each(|run| *run = shifted(run.start)..shifted(run.end));
    }

    /// Writes an index, the error code 0 and two numbers at once. A partition of a Fetch or Produce response starts so.
    #[inline]
    pub(crate) fn partition_head(&mut self, index: i32, [first, second]: [i64; 2]) {
        let mut head = [0; 22];
        head[..4].copy_from_slice(&index.to_be_bytes());
        head[6..14].copy_from_slice(&first.to_be_bytes());
        head[14..].copy_from_slice(&second.to_be_bytes());
        self.raw(&head);
    }

    /// As [`Self::raw`], but the bytes do not count against [`Self::limit_buffer`].
    #[inline]
    pub(crate) fn raw_beyond_limit(&mut self, bytes: &[u8]) {
        self.buffer_bytes_max = self.buffer_bytes_max.saturating_add(bytes.len());
        self.raw(bytes);
    }

    /// Shrinks a buffer that is much larger than its contents.
    #[inline]
    pub(crate) fn release_spare(&mut self) {
        if self.buffer.capacity() > 2 * self.buffer.len() + SPARE_BYTES_MAX {
            self.buffer.shrink_to_fit();
        }
    }

    #[inline]
    pub fn field<T: Wire>(&mut self, name: &'static str, value: &T, version: i16) -> Result<(), EncodeError> {
        // `map_err` and its closure would be compiled for each of several hundred types.
        match value.write(self, version) {
            Ok(()) => Ok(()),
            Err(error) => Err(error.within(name)),
        }
    }

    #[inline]
    pub fn nullable_field<T: WireNullable>(
        &mut self,
        name: &'static str,
        value: &Option<T>,
        version: i16,
    ) -> Result<(), EncodeError> {
        match value {
            Some(value) => value.write_some(self, version).map_err(|error| error.within(name)),
            None => {
                T::write_null(self);
                Ok(())
            }
        }
    }

    pub fn sometimes_nullable_field<T: WireNullable>(
        &mut self,
        name: &'static str,
        value: &Option<T>,
        version: i16,
        nullable: bool,
    ) -> Result<(), EncodeError> {
        match value {
            _ if nullable => self.nullable_field(name, value, version),
            Some(value) => self.field(name, value, version),
            None => Err(EncodeError::new(EncodeErrorKind::UnexpectedNull(version)).within(name)),
        }
    }

    pub fn tagged_field<T: Wire>(
        &mut self,
        tag: u32,
        name: &'static str,
        value: &T,
        version: i16,
    ) -> Result<(), EncodeError> {
        self.tag(tag, |encoder| encoder.field(name, value, version))
    }

    pub fn nullable_tagged_field<T: WireNullable>(
        &mut self,
        tag: u32,
        name: &'static str,
        value: &Option<T>,
        version: i16,
    ) -> Result<(), EncodeError> {
        self.tag(tag, |encoder| match value {
            Some(value) => value.write_some(encoder, version).map_err(|error| error.within(name)),
            None => {
                T::write_tagged_null(encoder);
                Ok(())
            }
        })
    }

    /// Writes a tagged field. The data is written first, and its size is then inserted before it.
    fn tag(
        &mut self,
        tag: u32,
        write: impl FnOnce(&mut Self) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        self.uvarint(tag);
        let start = self.buffer.len();
        let copying = std::mem::replace(&mut self.copying, true);
        let result = write(self);
        self.copying = copying;
        self.insert_size(start).and(result)
    }

    /// Inserts at `start` the number of bytes that follow it in the buffer.
    fn insert_size(&mut self, start: usize) -> Result<(), EncodeError> {
        let size = u32::try_from(self.buffer.len() - start)
            .map_err(|_| EncodeError::new(EncodeErrorKind::TooLong))?;
        let (bytes, len) = uvarint_bytes(size);
        bytes.into_iter().take(len).rev().for_each(|byte| self.buffer.insert(start, byte));
        Ok(())
    }

    pub fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Selects the flexible encoding (compact lengths, tagged fields) or the old one. Returns the previous selection.
    pub fn set_flexible(&mut self, flexible: bool) -> bool {
        std::mem::replace(&mut self.flexible, flexible)
    }

    /// Writes the empty tag section of a struct that has no tagged fields.
    #[inline]
    pub fn no_tags(&mut self) {
        if self.flexible {
            self.buffer.push(0);
        }
    }
}

impl Default for Encoder {
    fn default() -> Self {
        Self::new()
    }
}

fn uvarint_bytes(mut value: u32) -> ([u8; 5], usize) {
    let mut bytes = [0; 5];
    let mut len = 0;
    for byte in &mut bytes {
        len += 1;
        *byte = (value & 0x7f) as u8;
        value >>= 7;
        if value == 0 {
            break;
        }
        *byte |= 0x80;
    }
    (bytes, len)
}

/// An error in encoding a message in a given version, with its cause and field.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodeError(Box<Located>);

#[derive(Clone, PartialEq, Eq)]
struct Located {
    kind: EncodeErrorKind,
    path: Vec<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EncodeErrorKind {
    #[error("version {0} does not support a field that is set")]
    Absent(i16),
    #[error("version {0} does not allow a null value")]
    UnexpectedNull(i16),
    #[error("a value is too long")]
    TooLong,
    #[error("external records cannot be copied into a buffer")]
    External,
    #[error("record type {0} is unknown")]
    UnknownKey(i16),
    #[error("version {0} is not one of {1}")]
    UnsupportedVersion(i16, Versions),
}

impl EncodeError {
    #[cold]
    pub(crate) fn new(kind: EncodeErrorKind) -> Self {
        Self(Box::new(Located { kind, path: Vec::new() }))
    }

    #[cold]
    pub fn absent(field: &'static str, version: i16) -> Self {
        Self::new(EncodeErrorKind::Absent(version)).within(field)
    }

    pub fn kind(&self) -> EncodeErrorKind {
        self.0.kind
    }

    /// Returns the path to the field in Kafka's names.
    pub fn path(&self) -> String {
        self.0.path.iter().rev().copied().collect::<Vec<_>>().join(".")
    }

    #[cold]
    pub(crate) fn within(mut self, field: &'static str) -> Self {
        self.0.path.push(field);
        self
    }
}

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0.kind, f)?;
        if self.0.path.is_empty() { Ok(()) } else { write!(f, " in {}", self.path()) }
    }
}

impl fmt::Debug for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for EncodeError {}
