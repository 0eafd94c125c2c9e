//! Turns the key and the value of a record into JSON values: by their schema, as numbers, or as an internal record.
//!
//! [`RecordDecoder::decode`] is the one place that does so, for `ottla consume` and for the console.

use std::sync::Arc;

use bytes::Bytes;
use ottla_client::{ConsumerRecord, RecordRef};
use ottla_registry_client::{Lookup, RegistryClient, RegistryError, SchemaCache};
use ottla_schemas::store::Subject;
use ottla_schemas::{Budget, CompactJson, Format, Framed, Part, PayloadError, Schema, SchemaKey};
use serde_json::{Map, Value};

use crate::envelope::{self, Line};
use crate::internal_records::InternalTopic;

/// The key and the value, in the order of all pairs in this module.
pub const PARTS: [Part; 2] = [Part::Key, Part::Value];
/// The field of a printed record that says why it was not decoded.
pub const UNDECODABLE: &str = "undecodable";
/// The size of the magic byte and the schema id in front of a payload.
const ID_BYTES: usize = 5;

/// The parts of a record that decoding reads.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The key and the value.
    pub parts: [Option<&'a [u8]>; 2],
    /// The values of the headers that can hold their schema ids.
    pub headers: [Option<&'a [u8]>; 2],
}

impl<'a> Source<'a> {
    fn new(
        topic: &'a str,
        parts: [Option<&'a [u8]>; 2],
        all: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Self {
        let mut headers = [None; 2];
        for (name, value) in all {
            if let Some(at) = PARTS.iter().position(|part| part.header().as_bytes() == name) {
                headers[at] = value;
            }
        }
        Self { topic, parts, headers }
    }

    /// Returns a part if it names a schema.
    fn framed(&self, at: usize) -> Option<Framed<'a>> {
        Framed::parse(self.parts[at]?, self.headers[at]).filter(|it| !matches!(it.key, SchemaKey::Id(..0)))
    }

    /// Returns the bytes after a part's schema id, unless that is in a header.
    fn after_id(&self, at: usize) -> Option<&'a [u8]> {
        self.parts[at].filter(|_| self.headers[at].is_none())?.get(ID_BYTES..)
    }

    /// Returns the schemas that the key and the value name. Id 0 is left out, as that is how small numbers begin.
    pub fn schemas(&self) -> [Option<SchemaKey>; 2] {
        let is_internal = InternalTopic::named(self.topic).is_some();
        [0, 1]
            .map(|at| self.framed(at).map(|it| it.key).filter(|key| !is_internal && *key != SchemaKey::Id(0)))
    }
}

impl<'a> From<&RecordRef<'a>> for Source<'a> {
    fn from(record: &RecordRef<'a>) -> Self {
        Self::new(record.topic(), [record.key(), record.value()], record.headers())
    }
}

impl<'a> From<&'a ConsumerRecord> for Source<'a> {
    fn from(record: &'a ConsumerRecord) -> Self {
        let headers = record.headers.iter().map(|(name, value)| (&name[..], value.as_deref()));
        Self::new(&record.topic, [record.key.as_deref(), record.value.as_deref()], headers)
    }
}

/// The result of decoding a key or a value.
#[derive(Clone, Debug, PartialEq)]
pub enum Decoded {
    /// It is null, or nothing says how to decode it.
    Raw,
    /// Its JSON value, and the format of its schema if it has one.
    Json(CompactJson, Option<Format>),
    /// The reason why it cannot be decoded.
    Failed(String),
}

/// A big-endian number of a fixed size, as Kafka's serializers write it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Number {
    /// A signed integer of this many bytes.
    Signed(usize),
    /// An unsigned integer of this many bytes.
    Unsigned(usize),
    /// An IEEE 754 number of this many bytes.
    Float(usize),
}

impl Number {
    /// Every type with its name.
    pub const ALL: [(&str, Self); 10] = [
        ("int8", Self::Signed(1)),
        ("int16", Self::Signed(2)),
        ("int32", Self::Signed(4)),
        ("int64", Self::Signed(8)),
        ("uint8", Self::Unsigned(1)),
        ("uint16", Self::Unsigned(2)),
        ("uint32", Self::Unsigned(4)),
        ("uint64", Self::Unsigned(8)),
        ("float32", Self::Float(4)),
        ("float64", Self::Float(8)),
    ];

    /// Reads a number. One that JSON does not have, such as `NaN`, becomes a string.
    pub fn read(self, bytes: &[u8]) -> Result<Value, String> {
        let (Self::Signed(size) | Self::Unsigned(size) | Self::Float(size)) = self;
        if bytes.len() != size {
            return Err(format!("its length is {}, and that of the number is {size}", bytes.len()));
        }
        let bits = bytes.iter().fold(0u64, |bits, byte| bits << 8 | u64::from(*byte));
        let float = |text: String| text.parse().unwrap_or(Value::String(text));
        Ok(match self {
            Self::Signed(_) => ((bits << (64 - 8 * size)) as i64 >> (64 - 8 * size)).into(),
            Self::Unsigned(_) => bits.into(),
            Self::Float(4) => float(format!("{:?}", f32::from_bits(bits as u32))),
            Self::Float(_) => float(format!("{:?}", f64::from_bits(bits))),
        })
    }
}

/// Decodes records. Clones share the cache of schemas.
#[derive(Clone, Debug, Default)]
pub struct RecordDecoder {
    schemas: Option<Arc<SchemaCache>>,
    /// The types of keys and of values that are numbers. They take precedence over schemas.
    pub numbers: [Option<Number>; 2],
}

impl RecordDecoder {
    /// Returns a decoder. Without a registry, it decodes only numbers and internal topics.
    pub fn new(registry: Option<RegistryClient>) -> Self {
        Self { schemas: registry.map(|client| Arc::new(SchemaCache::new(client))), numbers: [None; 2] }
    }

    /// Returns whether [`Self::decode`] may return anything but [`Decoded::Raw`]. This never blocks.
    pub fn applies_to(&self, source: &Source<'_>) -> bool {
        let applies =
            |at: usize| self.numbers[at].is_some() || self.schemas.as_ref().and(source.framed(at)).is_some();
        applies(0) || applies(1) || InternalTopic::named(source.topic).is_some()
    }

    /// Decodes the key and the value. This blocks while a schema is fetched.
    ///
    /// # Errors
    /// Fails only if the registry cannot be used at all.
    pub fn decode(&self, source: &Source<'_>) -> Result<[Decoded; 2], RegistryError> {
        match InternalTopic::named(source.topic).filter(|_| self.numbers == [None; 2]) {
            Some(topic) => Ok(internal(topic, source)),
            None => Ok([self.part(source, 0)?, self.part(source, 1)?]),
        }
    }

    /// Decodes only the key or only the value, like [`Self::decode`].
    pub fn decode_part(&self, source: &Source<'_>, part: Part) -> Result<Decoded, RegistryError> {
        let at = usize::from(part == Part::Value);
        match InternalTopic::named(source.topic).filter(|_| self.numbers == [None; 2]) {
            Some(topic) => Ok(std::mem::replace(&mut internal(topic, source)[at], Decoded::Raw)),
            None => self.part(source, at),
        }
    }

    fn part(&self, source: &Source<'_>, at: usize) -> Result<Decoded, RegistryError> {
        if let Some((number, bytes)) = self.numbers[at].zip(source.parts[at]) {
            return Ok(number
                .read(bytes)
                .map_or_else(Decoded::Failed, |value| Decoded::Json(CompactJson::of(&value), None)));
        }
        let Some((schemas, framed)) = self.schemas.as_ref().zip(source.framed(at)) else {
            return Ok(Decoded::Raw);
        };
        let failed =
            |reason: &dyn std::fmt::Display| Decoded::Failed(format!("schema {}: {reason}", framed.key));
        Ok(match schemas.get(framed.key, &subject(source.topic, PARTS[at]))? {
            Lookup::Found(schema) => match decode_framed(&schema, &framed, source.after_id(at)) {
                Ok(value) => Decoded::Json(value, Some(schema.format())),
                Err(error) => failed(&error),
            },
            _ if framed.key == SchemaKey::Id(0) => Decoded::Raw,
            Lookup::Unknown => failed(&"the registry does not have it"),
            Lookup::Unusable(reason) => failed(&reason),
        })
    }

    /// Returns the line of `ottla consume --decode`: that of [`envelope`] with the decoded key and value, or for an
    /// internal topic the record's fields. A part that cannot be decoded stays as it is, and [`UNDECODABLE`] says why.
    pub fn line(&self, record: &ConsumerRecord) -> Result<Line, RegistryError> {
        if let Some(topic) = InternalTopic::named(&record.topic).filter(|_| self.numbers == [None; 2]) {
            let mut object = Map::new();
            object.insert("topic".into(), (*record.topic).into());
            object.insert("partition".into(), record.partition.into());
            object.insert("timestamp".into(), record.timestamp.0.into());
            if let Value::Object(fields) =
                topic.decode(record.offset.0, record.key.clone(), record.value.clone())
            {
                object.extend(fields);
            }
            return Ok(object.into());
        }
        let (source, mut line, mut reasons) =
            (Source::from(record), Line::from(envelope::head(record)), Vec::new());
        for ((part, bytes), decoded) in PARTS.into_iter().zip(source.parts).zip(self.decode(&source)?) {
            if let Decoded::Failed(reason) = &decoded {
                reasons.push(format!("{}: {reason}", part.name()));
            }
            match decoded {
                Decoded::Json(json, _) => {
                    line.fields.insert(part.name().into(), Value::Null);
                    line.decoded.push((part.name(), json));
                }
                Decoded::Raw | Decoded::Failed(_) => envelope::put(&mut line.fields, part.name(), bytes),
            }
        }
        line.fields
            .extend((!reasons.is_empty()).then(|| (UNDECODABLE.to_owned(), reasons.join("; ").into())));
        Ok(line)
    }
}

/// Decodes a key or a value. If Protobuf fails, `after_id` is tried as the schema's first message, because
/// `@kafkajs/confluent-schema-registry` writes no message indexes.
///
/// This fallback cannot accept an invalid payload that has up to three message indexes. Their count would be read as
/// the field number 0, which Protobuf rejects.
fn decode_framed(
    schema: &Schema,
    framed: &Framed<'_>,
    after_id: Option<&[u8]>,
) -> Result<CompactJson, PayloadError> {
    let budget = Budget::default();
    schema.decode(framed, &budget).or_else(|error| {
        let bare = after_id.filter(|_| schema.format() == Format::Protobuf);
        bare.and_then(|bytes| schema.decode(&Framed::bare(framed.key, bytes), &budget).ok()).ok_or(error)
    })
}

/// Returns the subject that serializers use for a topic by default.
pub fn subject(topic: &str, part: Part) -> Subject {
    Subject::new(&format!("{topic}-{}", part.name()))
}

/// Returns the record's name with the fields of its key, and the fields of its value.
fn internal(topic: InternalTopic, source: &Source<'_>) -> [Decoded; 2] {
    let [key, value] = source.parts.map(|part| part.map(Bytes::copy_from_slice));
    let mut record = topic.decode(0, key, value);
    if let Some(reason) = record[UNDECODABLE].as_str() {
        return [Decoded::Raw, Decoded::Failed(reason.to_owned())];
    }
    let mut key = Map::from_iter([("record".to_owned(), record["record"].take())]);
    key.extend(record["key"].as_object().cloned().unwrap_or_default());
    let value =
        source.parts[1].map_or(Decoded::Raw, |_| Decoded::Json(CompactJson::of(&record["fields"]), None));
    [Decoded::Json(CompactJson::of(&key), None), value]
}
