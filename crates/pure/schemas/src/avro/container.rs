//! Avro's object container files. They are read with the codecs null, deflate, snappy and zstandard, and written
//! without compression.

use std::collections::BTreeMap;
use std::io::Read;

use md5::{Digest, Md5};
use ottla_budget::Budget;

use super::fault::Fault;
use super::model::{Kind, TypeId, Types};
use super::parse;
use super::wire::{self, Cursor};
use crate::format::{Origin, PayloadError};
use crate::limits::{AVRO_VALUES_BASE, AVRO_VALUES_PER_BYTE, DECODED_VALUES_MAX, PAYLOAD_DEPTH_MAX};

const MAGIC: &[u8] = b"Obj\x01";
const HEADER_ENTRIES_MAX: usize = 1000;
/// The entry of a [`Header`] that holds the schema.
pub const SCHEMA: &str = "avro.schema";
const CODEC: &str = "avro.codec";

/// The metadata at the start of a file.
pub type Header = BTreeMap<String, Vec<u8>>;

/// A decompressed file.
#[derive(Debug)]
pub struct Container {
    /// The metadata, without the codec.
    pub header: Header,
    types: Types,
    count: u64,
    data: Vec<u8>,
}

/// A value of a file. A union is its branch.
#[derive(Clone, Debug, PartialEq)]
pub enum Datum<'a> {
    /// `null`.
    Null,
    /// A boolean, an int, a long, or the index of an enum's symbol.
    Integer(i64),
    /// Bytes, a string, a fixed value, or the encoding of a float or a double.
    Bytes(&'a [u8]),
    /// The items of an array, or the keys and values of a map in turn.
    Items(Vec<Datum<'a>>),
    /// The fields of a record, each with its attribute `field-id`.
    Record(Vec<(Option<i64>, Datum<'a>)>),
}

/// Values in Avro's binary encoding.
#[derive(Clone, Debug, Default)]
pub struct Encoded(pub Vec<u8>);

impl Container {
    /// Reads a file whose values take at most `bytes_max` after decompression.
    pub fn read(file: &[u8], bytes_max: usize) -> Result<Self, PayloadError> {
        Self::read_blocks(Cursor(file), bytes_max).map_err(Fault::into_reason)
    }

    fn read_blocks(mut file: Cursor<'_>, bytes_max: usize) -> Result<Self, Fault> {
        if file.take(MAGIC.len()).ok() != Some(MAGIC) {
            return Err(Fault::new("it is not an Avro container file"));
        }
        let mut header = Header::new();
        while let count @ 1.. = file.block()?.count {
            for _ in 0..count {
                header.insert(file.string()?.to_owned(), file.bytes()?.to_vec());
                if header.len() > HEADER_ENTRIES_MAX {
                    return Err(Fault::new("the header has too many entries"));
                }
            }
        }
        let schema = wire::utf8(header.get(SCHEMA).ok_or_else(|| Fault::new("the header has no schema"))?)?;
        let types = parse::parse(schema, &[], Origin::Stored, &Budget::default()).map_err(Fault::new)?;
        let codec = header.remove(CODEC).unwrap_or_else(|| b"null".into());
        let (marker, mut count, mut data) = (file.array::<16>()?, 0u64, Vec::new());
        while !file.0.is_empty() {
            count = count.saturating_add(file.long()? as u64);
            decompress(wire::utf8(&codec)?, file.bytes()?, &mut data, bytes_max)?;
            if file.array()? != marker {
                return Err(Fault::new("a block does not end with the file's marker"));
            }
        }
        Ok(Self { header, types, count, data })
    }

    /// Calls `each` with every value and its encoding.
    pub fn for_each(
        &self,
        mut each: impl FnMut(&Datum<'_>, &[u8]) -> Result<(), PayloadError>,
    ) -> Result<(), PayloadError> {
        let mut left = AVRO_VALUES_BASE + AVRO_VALUES_PER_BYTE * self.data.len() as u64;
        let mut rest = &self.data[..];
        for _ in 0..self.count {
            let allowed = left.min(DECODED_VALUES_MAX as u64);
            let mut reader = Reader { types: &self.types, cursor: Cursor(rest), values: allowed };
            let datum = reader.any(self.types.root, 0).map_err(Fault::into_reason)?;
            each(&datum, &rest[..rest.len() - reader.cursor.0.len()])?;
            (rest, left) = (reader.cursor.0, left - (allowed - reader.values));
        }
        if rest.is_empty() {
            Ok(())
        } else {
            Err(PayloadError("the file has more values than it states".into()))
        }
    }

    /// Returns a file with `count` values. The header must have their [`SCHEMA`].
    pub fn write(header: &Header, count: i64, values: &Encoded) -> Vec<u8> {
        let mut file = Encoded(MAGIC.to_vec());
        file.long(header.len() as i64 + 1).bytes(CODEC.as_bytes()).bytes(b"null");
        for (name, value) in header {
            file.bytes(name.as_bytes()).bytes(value);
        }
        // The marker must not occur in the values, and their digest does not.
        let marker = Md5::digest(&values.0);
        file.long(0).raw(&marker);
        if count > 0 {
            file.long(count).bytes(&values.0).raw(&marker);
        }
        file.0
    }
}

fn decompress(codec: &str, block: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<(), Fault> {
    let too_large = || Fault::new(format_args!("the values have more than {bytes_max} bytes"));
    let (room, plain) = (bytes_max - out.len(), &mut Vec::new());
    let reader: Box<dyn Read> = match codec {
        "null" => Box::new(block),
        "deflate" => Box::new(flate2::bufread::DeflateDecoder::new(block)),
        "zstandard" => Box::new(zstd::Decoder::with_buffer(block).map_err(Fault::new)?),
        "snappy" => {
            let (block, checksum) =
                block.split_last_chunk().ok_or_else(|| Fault::new("a block is truncated"))?;
            if snap::raw::decompress_len(block).map_err(Fault::new)? > room {
                return Err(too_large());
            }
            *plain = snap::raw::Decoder::new().decompress_vec(block).map_err(Fault::new)?;
            if crc32fast::hash(plain) != u32::from_be_bytes(*checksum) {
                return Err(Fault::new("a block has a wrong checksum"));
            }
            Box::new(&plain[..])
        }
        _ => return Err(Fault::new(format_args!("the codec {codec:.40} is not supported"))),
    };
    let length = reader.take(room as u64 + 1).read_to_end(out).map_err(Fault::new)?;
    if length > room { Err(too_large()) } else { Ok(()) }
}

struct Reader<'a> {
    types: &'a Types,
    cursor: Cursor<'a>,
    /// The values that may still follow.
    values: u64,
}

impl<'a> Reader<'a> {
    fn any(&mut self, id: TypeId, depth: usize) -> Result<Datum<'a>, Fault> {
        self.values = self.values.checked_sub(1).ok_or_else(|| Fault::new("the file has too many values"))?;
        let kind = &self.types[id].kind;
        Ok(match kind {
            _ if depth > PAYLOAD_DEPTH_MAX => return Err(Fault::too_deep()),
            Kind::Null => Datum::Null,
            Kind::Boolean => Datum::Integer(self.cursor.boolean()?.into()),
            Kind::Int | Kind::Enum(_) => Datum::Integer(self.cursor.int()?),
            Kind::Long => Datum::Integer(self.cursor.long()?),
            Kind::Float => Datum::Bytes(self.cursor.take(4)?),
            Kind::Double => Datum::Bytes(self.cursor.take(8)?),
            Kind::Fixed(size, _) => Datum::Bytes(self.cursor.take(*size)?),
            Kind::Bytes(_) | Kind::String => Datum::Bytes(self.cursor.bytes()?),
            Kind::Union(branches) => {
                self.cursor.choice(branches, "union").and_then(|it| self.any(*it, depth))?
            }
            Kind::Record(record) => {
                let fields = record.fields.iter().map(|field| {
                    // Only the first attributes are searched, so that the work per value is bounded.
                    let id = field.properties.0.iter().take(16).find(|it| it.0 == "field-id");
                    Ok((id.and_then(|it| it.1.as_i64()), self.any(field.id, depth + 1)?))
                });
                Datum::Record(fields.collect::<Result<_, Fault>>()?)
            }
            Kind::Array(item) | Kind::Map(item) => {
                let mut items = Vec::new();
                while let count @ 1.. = self.cursor.block()?.count {
                    for _ in 0..count {
                        if let Kind::Map(_) = kind {
                            items.push(Datum::Bytes(self.cursor.bytes()?));
                        }
                        items.push(self.any(*item, depth + 1)?);
                    }
                }
                Datum::Items(items)
            }
        })
    }
}

impl<'a> Datum<'a> {
    /// Returns the field of a record that has this `field-id`, or else null.
    pub fn field(&self, id: i64) -> &Self {
        let Self::Record(fields) = self else { return &Datum::Null };
        fields.iter().find(|it| it.0 == Some(id)).map_or(&Datum::Null, |it| &it.1)
    }

    /// Returns the content of [`Self::Integer`].
    pub fn integer(&self) -> Option<i64> {
        if let Self::Integer(value) = self { Some(*value) } else { None }
    }

    /// Returns the content of [`Self::Bytes`].
    pub fn bytes(&self) -> Option<&'a [u8]> {
        if let Self::Bytes(bytes) = self { Some(bytes) } else { None }
    }
}

impl Encoded {
    /// Appends an int or a long.
    pub fn long(&mut self, value: i64) -> &mut Self {
        wire::put_long(value, &mut self.0);
        self
    }

    /// Appends bytes or a string.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.long(bytes.len() as i64).raw(bytes)
    }

    /// Appends a boolean, a fixed value, or values that are encoded already.
    pub fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// Appends a union of null and another type, in that order.
    pub fn optional<T>(
        &mut self,
        value: Option<T>,
        put: impl FnOnce(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match value {
            Some(value) => put(self.long(1), value),
            None => self.long(0),
        }
    }

    /// Appends an array.
    pub fn array<T>(
        &mut self,
        items: impl Iterator<Item = T> + Clone,
        put: impl Fn(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match items.clone().count() {
            0 => self.long(0),
            count => items.fold(self.long(count as i64), put).long(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(schema: &str, codec: &str, count: i64, block: &[u8]) -> Vec<u8> {
        let mut out = Encoded(MAGIC.to_vec());
        out.array([(SCHEMA, schema), (CODEC, codec)].iter(), |out, it| {
            out.bytes(it.0.as_bytes()).bytes(it.1.as_bytes())
        });
        out.raw(&[7; 16]).long(count).bytes(block).raw(&[7; 16]);
        out.0
    }

    fn sum(file: &[u8], bytes_max: usize) -> Result<i64, PayloadError> {
        let mut sum = 0;
        Container::read(file, bytes_max)?.for_each(|it, _| {
            sum += it.integer().unwrap_or(0);
            Ok(())
        })?;
        Ok(sum)
    }

    #[test]
    fn every_codec_is_read_within_the_limit() {
        let (plain, mut deflated) = (vec![4; 1000], Vec::new());
        flate2::read::DeflateEncoder::new(&plain[..], flate2::Compression::fast())
            .read_to_end(&mut deflated)
            .unwrap();
        let snappy = [
            snap::raw::Encoder::new().compress_vec(&plain).unwrap(),
            crc32fast::hash(&plain).to_be_bytes().into(),
        ];
        let zstd = zstd::encode_all(&plain[..], 1).unwrap();
        for (codec, block) in
            [("null", plain), ("deflate", deflated), ("snappy", snappy.concat()), ("zstandard", zstd)]
        {
            let read = |count, bytes_max| sum(&file("\"int\"", codec, count, &block), bytes_max).ok();
            assert_eq!(
                [read(1000, 1000), read(1000, 999), read(999, 1000), read(1001, 1000)],
                [Some(2000), None, None, None],
                "{codec}"
            );
        }
    }

    #[test]
    fn values_without_bytes_are_limited() {
        assert_eq!(
            sum(&file("\"null\"", "null", i64::MAX, &[]), 0).unwrap_err().0,
            "the file has too many values"
        );
    }
}
