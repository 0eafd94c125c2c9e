//! The schema id of a record's key or value.
//!
//! It is byte 0 and an i32 in front of the payload. Newer serializers can instead put it in a header, where it may also
//! be byte 1 and a guid. In Protobuf, the path of the message follows the id in either place.

use std::fmt;
use std::str::FromStr;

use crate::format::PayloadError;
use crate::limits::SCHEMA_DEPTH_MAX;

const MAGIC_ID: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// The half of a record that a schema describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// Returns `key` or `value`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// Returns the name of the header that can hold the schema id. The last one of that name counts.
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }
}

/// The MD5 of a schema, which identifies it in every context. It is written like a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guid(pub [u8; 16]);

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

impl FromStr for Guid {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let hex = text.replace('-', "");
        let is_valid = hex.len() == 32 && hex.bytes().all(|it| it.is_ascii_hexdigit());
        u128::from_str_radix(&hex, 16).ok().filter(|_| is_valid).map(|it| Self(it.to_be_bytes())).ok_or(())
    }
}

/// The way in which a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaKey {
    /// The id, which is unique within a context.
    Id(i32),
    /// The guid.
    Guid(Guid),
}

impl fmt::Display for SchemaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

/// A key or value that names a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Framed<'a> {
    /// The schema.
    pub key: SchemaKey,
    /// The bytes after the id, if that is in a header.
    header_rest: Option<&'a [u8]>,
    /// The bytes after the id, or all of them if that is in a header.
    body: &'a [u8],
}

impl<'a> Framed<'a> {
    /// Reads the id from `header`, the value of [`Part::header`], or else from the start of `bytes`. Returns `None` if
    /// it is not there.
    #[inline]
    pub fn parse(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        let (key, rest) = match header.unwrap_or(bytes).split_first()? {
            (&MAGIC_ID, rest) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaKey::Id(i32::from_be_bytes(*id)), rest))?
            }
            (&MAGIC_GUID, rest) if header.is_some() => {
                rest.split_first_chunk().map(|(guid, rest)| (SchemaKey::Guid(Guid(*guid)), rest))?
            }
            _ => return None,
        };
        Some(match header {
            Some(_) => Self { key, header_rest: Some(rest), body: bytes },
            None => Self { key, header_rest: None, body: rest },
        })
    }

    /// Wraps a payload that has no id, and whose schema is known otherwise. In Protobuf it is the first message.
    pub fn bare(key: SchemaKey, payload: &'a [u8]) -> Self {
        Self { key, header_rest: Some(&[]), body: payload }
    }

    /// Returns the payload of a format without message paths.
    pub(crate) fn payload(&self) -> &'a [u8] {
        self.body
    }

    /// Calls `with` for the indexes of a Protobuf message and its payload. It allocates nothing.
    pub(crate) fn with_message<T>(
        &self,
        with: impl FnOnce(&[usize], &'a [u8]) -> Result<T, PayloadError>,
    ) -> Result<T, PayloadError> {
        let invalid = || PayloadError("the indexes of the Protobuf message are invalid".to_owned());
        let mut rest = self.header_rest.unwrap_or(self.body);
        let count = match self.header_rest {
            Some([]) => 0,
            _ => read_index(&mut rest).filter(|count| *count <= SCHEMA_DEPTH_MAX).ok_or_else(invalid)?,
        };
        let mut indexes;
        let path: &[usize] = if count == 0 {
            &[0]
        } else {
            indexes = [0; SCHEMA_DEPTH_MAX];
            for index in &mut indexes[..count] {
                *index = read_index(&mut rest).ok_or_else(invalid)?;
            }
            &indexes[..count]
        };
        with(path, if self.header_rest.is_some() { self.body } else { rest })
    }
}

/// Returns the bytes in front of a payload with this schema id.
pub(crate) fn prefix(id: i32) -> [u8; 5] {
    let [a, b, c, d] = id.to_be_bytes();
    [MAGIC_ID, a, b, c, d]
}

/// Reads a zigzag varint that is not negative.
fn read_index(bytes: &mut &[u8]) -> Option<usize> {
    let mut value = 0u64;
    for shift in (0..35).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return (value & 1 == 0).then_some((value >> 1) as usize);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(bytes: &[u8], header: Option<&[u8]>) -> Option<(SchemaKey, Vec<usize>, Vec<u8>)> {
        let framed = Framed::parse(bytes, header)?;
        framed.with_message(|path, payload| Ok((framed.key, path.to_vec(), payload.to_vec()))).ok()
    }

    #[test]
    fn id_and_message_path_are_read_from_the_prefix() {
        assert_eq!(message(&[0, 0, 0, 1, 2, 0, 9], None), Some((SchemaKey::Id(258), vec![0], vec![9])));
        let nested = [0, 0, 0, 0, 7, 4, 2, 0x80, 1, 9];
        assert_eq!(message(&nested, None), Some((SchemaKey::Id(7), vec![1, 64], vec![9])));
    }

    #[test]
    fn header_takes_precedence_and_leaves_the_payload_whole() {
        let header = [&[1][..], &[5; 16], &[2, 2]].concat();
        let guid = SchemaKey::Guid(Guid([5; 16]));
        assert_eq!(message(&[0, 0, 0, 0, 7], Some(&header)), Some((guid, vec![1], vec![0, 0, 0, 0, 7])));
        assert_eq!(message(&[9], Some(&[0, 0, 0, 0, 3])), Some((SchemaKey::Id(3), vec![0], vec![9])));
    }

    #[test]
    fn short_or_invalid_frames_are_rejected() {
        for bytes in [&[][..], &[0, 0, 0, 7], &[1; 20], b"{\"a\":1}"] {
            assert_eq!(Framed::parse(bytes, None), None);
        }
        for indexes in [&[][..], &[1], &[2], &[2, 1], &[0xff; 9], &[0xfe, 0x7f]] {
            assert_eq!(message(&[&[0, 0, 0, 0, 7], indexes].concat(), None), None, "{indexes:?}");
        }
    }

    #[test]
    fn guid_is_written_and_parsed_like_a_uuid() {
        let text = "00112233-4455-6677-8899-aabbccddeeff";
        assert_eq!(text.parse::<Guid>().unwrap().to_string(), text);
        assert_eq!("+0112233-4455-6677-8899-aabbccddeeff".parse::<Guid>(), Err(()));
    }
}
