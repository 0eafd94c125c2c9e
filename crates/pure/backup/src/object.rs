//! The frame around the content of every object: a checksum, a format version, a kind and a time.

use std::hash::{DefaultHasher, Hasher};

use bytes::{BufMut, Bytes};
use ottla_model::Millis;
use ottla_protocol::{DecodeError, Decoder, Str};
use ottla_record::crc::crc32c;

const MAGIC: [u8; 4] = *b"OTBK";
const FORMAT_VERSION: i16 = 1;
/// The size of the magic and the checksum. The checksum covers everything after them.
const UNCHECKED_BYTES: usize = 8;

/// The content of one kind of object. A reader ignores bytes after the fields that it knows.
pub trait Content: Sized {
    const KIND: i16;

    fn write(&self, out: &mut Vec<u8>);

    fn read(d: &mut Decoder) -> Result<Self, ObjectError>;
}

/// Encoded content.
pub struct Object {
    kind: i16,
    body: Vec<u8>,
}

/// Why an object cannot be used. The text never quotes its content.
#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    #[error("its checksum is wrong")]
    Checksum,
    #[error("it has format version {0}, which needs a newer version of Ottla")]
    Version(i16),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Replay(#[from] ottla_metadata::ReplayError),
    #[error("{0}")]
    Invalid(&'static str),
}

impl Object {
    pub fn of<T: Content>(content: &T) -> Self {
        let mut body = Vec::new();
        content.write(&mut body);
        Self { kind: T::KIND, body }
    }

    /// Returns a hash of the content, by which a writer recognizes unchanged data. It is valid only in this process.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(&self.body);
        hasher.finish()
    }

    /// Returns the bytes for the store.
    pub fn encode(self, now: Millis) -> Bytes {
        let mut out = Vec::with_capacity(20 + self.body.len());
        out.put_slice(&MAGIC);
        out.put_u32(0);
        out.put_i16(FORMAT_VERSION);
        out.put_i16(self.kind);
        out.put_i64(now.0);
        out.put_slice(&self.body);
        let crc = crc32c(&out[UNCHECKED_BYTES..]);
        out[MAGIC.len()..UNCHECKED_BYTES].copy_from_slice(&crc.to_be_bytes());
        out.into()
    }

    /// Verifies an object, and returns its content and the time at which it was written.
    pub fn decode<T: Content>(bytes: Bytes) -> Result<(T, Millis), ObjectError> {
        if !bytes.starts_with(&MAGIC) || bytes.len() < UNCHECKED_BYTES {
            return Err(ObjectError::Invalid("it does not begin like an object of a backup"));
        }
        let mut d = Decoder::new(bytes.slice(MAGIC.len()..));
        if d.u32()? != crc32c(&bytes[UNCHECKED_BYTES..]) {
            return Err(ObjectError::Checksum);
        }
        let version = d.i16()?;
        if version != FORMAT_VERSION {
            return Err(ObjectError::Version(version));
        } else if d.i16()? != T::KIND {
            return Err(ObjectError::Invalid("its kind does not match its key"));
        }
        let written_at = Millis(d.i64()?);
        Ok((T::read(&mut d)?, written_at))
    }
}

pub(crate) fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(crate) fn read_bytes(d: &mut Decoder) -> Result<Bytes, ObjectError> {
    let len = d.u32()?;
    Ok(d.slice(len as usize)?)
}

pub(crate) fn read_text(d: &mut Decoder) -> Result<Str, ObjectError> {
    Str::from_utf8(read_bytes(d)?).map_err(|_| ObjectError::Invalid("a string is not UTF-8"))
}

/// Reads a count and that many items.
pub(crate) fn read_list<T, C: FromIterator<T>>(
    d: &mut Decoder,
    read_item: impl Fn(&mut Decoder) -> Result<T, ObjectError>,
) -> Result<C, ObjectError> {
    (0..d.u32()?).map(|_| read_item(d)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq)]
    struct Number<const KIND: i16>(i32);

    impl<const KIND: i16> Content for Number<KIND> {
        const KIND: i16 = KIND;

        fn write(&self, out: &mut Vec<u8>) {
            out.put_i32(self.0);
        }

        fn read(d: &mut Decoder) -> Result<Self, ObjectError> {
            Ok(Self(d.i32()?))
        }
    }

    fn encoded() -> Vec<u8> {
        Object::of(&Number::<9>(7)).encode(Millis(5)).into()
    }

    fn with_checksum(mut bytes: Vec<u8>) -> Bytes {
        let crc = crc32c(&bytes[8..]);
        bytes[4..8].copy_from_slice(&crc.to_be_bytes());
        bytes.into()
    }

    #[test]
    fn object_with_any_changed_or_missing_byte_is_rejected() {
        let bytes = encoded();
        assert_eq!(Object::decode(bytes.clone().into()).unwrap(), (Number::<9>(7), Millis(5)));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(Object::decode::<Number<9>>(changed.into()).is_err(), "{at}");
            assert!(Object::decode::<Number<9>>(bytes[..at].to_vec().into()).is_err(), "{at}");
        }
    }

    #[test]
    fn reader_ignores_added_fields_but_rejects_another_version_or_kind() {
        let longer = with_checksum([encoded(), vec![1, 2, 3]].concat());
        assert_eq!(Object::decode::<Number<9>>(longer).unwrap().0, Number(7));
        let mut newer = encoded();
        newer[9] = 2;
        assert!(matches!(Object::decode::<Number<9>>(with_checksum(newer)), Err(ObjectError::Version(2))));
        assert!(matches!(Object::decode::<Number<8>>(encoded().into()), Err(ObjectError::Invalid(_))));
    }
}
