//! Jute, ZooKeeper's encoding: big-endian integers, and buffers and lists after a 4-byte length that is -1 for null.

/// The reason why bytes are not a valid frame or value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the data ends in the middle of a value")]
    Truncated,
    #[error("invalid length {0}")]
    Length(i32),
    #[error("a string is not valid UTF-8")]
    Utf8,
    #[error("unknown or misplaced type {0}")]
    Type(i32),
    #[error("the frame length {length} is not between 0 and {bytes_max}")]
    FrameLength { length: i32, bytes_max: usize },
}

/// A value with a Jute encoding.
pub trait Encode {
    /// Appends the value to `out`.
    fn encode(&self, out: &mut Vec<u8>);
}

/// A value that can be decoded from Jute, and may borrow from its input.
pub trait Decode<'a>: Sized {
    /// Decodes a value from the start of `input`, and advances `input` past it.
    fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError>;
}

/// Appends `value` to `out` as a frame.
pub fn write_frame(out: &mut Vec<u8>, value: &impl Encode) {
    with_prefix(out, |out| {
        let start = out.len();
        value.encode(out);
        out.len() - start
    });
}

/// The body of a frame, and the bytes after it.
type Split<'a> = (&'a [u8], &'a [u8]);

/// Returns the body of the first frame in `input` and the bytes after it, or `None` if the frame is incomplete.
///
/// A length above `bytes_max` is an error as soon as the length itself is complete.
pub fn split_frame(mut input: &[u8], bytes_max: usize) -> Result<Option<Split<'_>>, DecodeError> {
    let Ok(length) = i32::decode(&mut input) else { return Ok(None) };
    match usize::try_from(length) {
        Ok(bytes) if bytes <= bytes_max => Ok(input.split_at_checked(bytes)),
        _ => Err(DecodeError::FrameLength { length, bytes_max }),
    }
}

/// Calls `write`, and puts the length or count that it returns before its output.
#[inline]
pub(crate) fn with_prefix(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> usize) {
    let start = out.len();
    0_i32.encode(out);
    let length = to_length(write(out));
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

#[inline]
fn to_length(length: usize) -> i32 {
    i32::try_from(length).expect("a value is shorter than 2 GiB")
}

/// Defines a struct whose encoding is that of its fields, in order.
#[macro_export]
macro_rules! record {
    ($(#[$meta:meta])* $vis:vis struct $name:ident $(<$life:lifetime>)? {
        $($(#[$field_meta:meta])* $field_vis:vis $field:ident: $type:ty,)*
    }) => {
        $(#[$meta])* $vis struct $name $(<$life>)? { $($(#[$field_meta])* $field_vis $field: $type,)* }

        impl $(<$life>)? $crate::Encode for $name $(<$life>)? {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>) {
                $($crate::Encode::encode(&self.$field, out);)*
            }
        }

        impl<'a> $crate::Decode<'a> for $name $(<$life>)? {
            #[inline]
            fn decode(input: &mut &'a [u8]) -> Result<Self, $crate::DecodeError> {
                Ok(Self { $($field: $crate::Decode::decode(input)?,)* })
            }
        }
    };
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Encode for $type {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_be_bytes());
            }
        }

        impl Decode<'_> for $type {
            #[inline]
            fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
                let (bytes, rest) = input.split_first_chunk().ok_or(DecodeError::Truncated)?;
                *input = rest;
                Ok(Self::from_be_bytes(*bytes))
            }
        }
    )*};
}
integers!(u8, i32, i64);

macro_rules! tuples {
    ($(($($index:tt $type:ident),*))*) => {$(
        impl<$($type: Encode),*> Encode for ($($type,)*) {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>) {
                $(self.$index.encode(out);)*
            }
        }

        impl<'a, $($type: Decode<'a>),*> Decode<'a> for ($($type,)*) {
            #[inline]
            fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
                Ok(($($type::decode(input)?,)*))
            }
        }
    )*};
}
tuples!((0 A, 1 B) (0 A, 1 B, 2 C) (0 A, 1 B, 2 C, 3 D));

impl Encode for () {
    fn encode(&self, _: &mut Vec<u8>) {}
}

impl<T: Encode + ?Sized> Encode for &T {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        (**self).encode(out);
    }
}

impl Encode for bool {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }
}

impl Decode<'_> for bool {
    #[inline]
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(u8::decode(input)? != 0)
    }
}

impl Encode for [u8] {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        to_length(self.len()).encode(out);
        out.extend_from_slice(self);
    }
}

/// Null is decoded as an empty buffer.
impl<'a> Decode<'a> for &'a [u8] {
    #[inline]
    fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        Ok(Option::decode(input)?.unwrap_or_default())
    }
}

impl Encode for Option<&[u8]> {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Some(bytes) => bytes.encode(out),
            None => (-1_i32).encode(out),
        }
    }
}

impl<'a> Decode<'a> for Option<&'a [u8]> {
    #[inline]
    fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let Some(length) = decode_length(input)? else { return Ok(None) };
        input.split_off(..length).map(Some).ok_or(DecodeError::Truncated)
    }
}

#[inline]
fn decode_length(input: &mut &[u8]) -> Result<Option<usize>, DecodeError> {
    match i32::decode(input)? {
        -1 => Ok(None),
        length => usize::try_from(length).map(Some).map_err(|_| DecodeError::Length(length)),
    }
}

impl Encode for str {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        self.as_bytes().encode(out);
    }
}

/// Null is decoded as an empty string.
impl<'a> Decode<'a> for &'a str {
    #[inline]
    fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        str::from_utf8(Decode::decode(input)?).map_err(|_| DecodeError::Utf8)
    }
}

/// The items of an iterator, encoded as a list without being collected.
pub struct Items<I>(pub I);

impl<I: Iterator<Item: Encode> + Clone> Encode for Items<I> {
    fn encode(&self, out: &mut Vec<u8>) {
        with_prefix(out, |out| {
            self.0.clone().fold(0, |count, item| {
                item.encode(out);
                count + 1
            })
        });
    }
}

impl<T: Encode> Encode for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        Items(self.iter()).encode(out);
    }
}

/// Null is decoded as an empty list.
impl<'a, T: Decode<'a>> Decode<'a> for Vec<T> {
    fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        (0..decode_length(input)?.unwrap_or(0)).map(|_| T::decode(input)).collect()
    }
}
