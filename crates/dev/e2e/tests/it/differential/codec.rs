//! Converts between JSON with Kafka's field names and the wire format of any API.
//!
//! The encoder also writes what the schema forbids, such as null in a field that is not nullable. Bytes are strings of
//! the form `hex:00ff`, and ids use Kafka's text form. Records may also be an object with the producer's fields of a
//! batch, so that these can hold variables and be mutated.

use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use ottla_e2e::batch::Batch;
use ottla_e2e::wire::{self, Body, Header};
use ottla_model::Uuid;
use ottla_protocol::schema::{DefaultValue, FieldSchema, StructSchema, Type};
use ottla_protocol::{ApiKey, Decoder, Message, ResponseHeader};
use serde_json::{Map, Value, json};

/// A field of this name makes the encoder add a tagged field that no schema has.
pub const UNKNOWN_TAG: &str = "UnknownTag";

pub fn hex(bytes: &[u8]) -> Value {
    bytes.iter().fold("hex:".to_owned(), |text, byte| text + &format!("{byte:02x}")).into()
}

/// Returns the bytes of a string that [`hex`] has returned.
pub fn unhex(text: &str) -> Result<Vec<u8>> {
    let digits = text.strip_prefix("hex:").with_context(|| format!("{text} are not bytes"))?;
    (0..digits.len()).step_by(2).map(|at| Ok(u8::from_str_radix(&digits[at..at + 2], 16)?)).collect()
}

/// The bit of a batch's attributes that marks it as transactional.
pub const TRANSACTIONAL: i16 = 0x10;

/// The fields of records that are given as an object.
pub const BATCH_FIELDS: [(&str, Type); 4] = [
    ("ProducerId", Type::Int64),
    ("ProducerEpoch", Type::Int16),
    ("BaseSequence", Type::Int32),
    ("IsTransactional", Type::Bool),
];

/// Encodes a batch of three records with the given [`BATCH_FIELDS`].
fn batch(given: &Value) -> Result<Vec<u8>> {
    let integer = |name: &str| given[name].as_i64().with_context(|| format!("{given} has no integer {name}"));
    // The state of a producer expires by the timestamps of its records.
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as i64;
    let batch = Batch {
        producer_id: integer("ProducerId")?,
        producer_epoch: integer("ProducerEpoch")?.try_into()?,
        base_sequence: integer("BaseSequence")?.try_into()?,
        attributes: if given["IsTransactional"] == true { TRANSACTIONAL } else { 0 },
        base_timestamp: now,
        max_timestamp: now,
        ..Batch::of(&[b"a", b"b", b"c"])
    };
    Ok(batch.encode())
}

/// Returns the fields that a struct has in `version`.
pub fn fields(schema: &StructSchema, version: i16) -> impl Iterator<Item = &FieldSchema> {
    schema.fields.iter().filter(move |field| field.versions.contains(version))
}

/// Returns `given` with exactly the fields of `version`. Missing fields get their defaults.
pub fn complete(schema: &StructSchema, version: i16, given: &Value) -> Result<Value> {
    fn nested(ty: Type, version: i16, given: &Value) -> Result<Value> {
        match (ty, given) {
            (Type::Struct(schema), Value::Object(_)) => complete(schema, version, given),
            (Type::Array(ty), Value::Array(all)) => all.iter().map(|one| nested(*ty, version, one)).collect(),
            _ => Ok(given.clone()),
        }
    }
    for name in given.as_object().into_iter().flat_map(Map::keys) {
        ensure!(schema.fields.iter().any(|field| field.name == name), "{} has no field {name}", schema.name);
    }
    let mut completed = json!({});
    for field in fields(schema, version) {
        completed[field.name] =
            nested(field.ty, version, given.get(field.name).unwrap_or(&default(field, version)))?;
    }
    Ok(completed)
}

fn default(field: &FieldSchema, version: i16) -> Value {
    match field.default {
        DefaultValue::Null if field.nullable.contains(version) => Value::Null,
        DefaultValue::Int(value) => value.into(),
        DefaultValue::Bool(value) => value.into(),
        DefaultValue::Null | DefaultValue::Zero => empty(field.ty),
    }
}

/// Returns zero, false or the empty value of a type.
pub fn empty(ty: Type) -> Value {
    match ty {
        Type::Bool => json!(false),
        Type::Int8 | Type::Int16 | Type::Uint16 | Type::Int32 | Type::Uint32 | Type::Int64 => json!(0),
        Type::Float64 => json!(0.0),
        Type::Uuid => json!(Uuid::ZERO.to_string()),
        Type::String => json!(""),
        Type::Bytes | Type::Records => hex(&[]),
        Type::Array(_) => json!([]),
        Type::Struct(_) => json!({}),
    }
}

/// Encodes a [complete] request as a frame.
pub fn encode(key: ApiKey, version: i16, correlation_id: i32, request: &Value) -> Result<Vec<u8>> {
    let writer = Writer { version, is_flexible: key.is_flexible(version) };
    let header = if writer.is_flexible { Header::Flexible } else { Header::Plain };
    let body = writer.fields(Body::new(), key.request_schema().body, request)?;
    Ok(wire::framed(&wire::request(key as i16, version, correlation_id, header, body)))
}

/// Decodes a response frame without its length.
pub fn decode(key: ApiKey, version: i16, frame: Vec<u8>) -> Result<Value> {
    let mut decoder = Decoder::new(Bytes::from(frame));
    ResponseHeader::decode(&mut decoder, key.response_header_version(version))?;
    let response = key.response_schema().decode(&mut decoder, version)?;
    decoder.finish()?;
    Ok(serde_json::from_str(&response.tree(version).to_string())?)
}

struct Writer {
    version: i16,
    is_flexible: bool,
}

impl Writer {
    fn fields(&self, mut body: Body, schema: &StructSchema, given: &Value) -> Result<Body> {
        let mut tagged = Vec::new();
        for field in fields(schema, self.version) {
            let value = &given[field.name];
            let is_nullable = field.nullable.contains(self.version);
            let write = |body| self.value(body, field.ty, is_nullable, value).context(field.name);
            match field.tag {
                None => body = write(body)?,
                Some(_) if *value == default(field, self.version) => {}
                Some(tag) => tagged.push((tag, write(Body::new())?.0)),
            }
        }
        if !self.is_flexible {
            return Ok(body);
        }
        tagged.extend(given.get(UNKNOWN_TAG).map(|_| (77, vec![1, 2, 3])));
        tagged.sort();
        body = body.varint(tagged.len() as u32);
        Ok(tagged
            .iter()
            .fold(body, |body, (tag, bytes)| body.varint(*tag).varint(bytes.len() as u32).raw(bytes)))
    }

    fn value(&self, body: Body, ty: Type, is_nullable: bool, value: &Value) -> Result<Body> {
        let integer = || value.as_i64().with_context(|| format!("{value} is not an integer"));
        Ok(match (ty, value) {
            (Type::Bool, Value::Bool(value)) => body.i8(i8::from(*value)),
            (Type::Int8, _) => body.i8(integer()?.try_into()?),
            (Type::Int16, _) => body.i16(integer()?.try_into()?),
            (Type::Uint16, _) => body.raw(&u16::try_from(integer()?)?.to_be_bytes()),
            (Type::Int32, _) => body.i32(integer()?.try_into()?),
            (Type::Uint32, _) => body.raw(&u32::try_from(integer()?)?.to_be_bytes()),
            (Type::Int64, _) => body.i64(integer()?),
            (Type::Float64, _) => body.raw(&value.as_f64().context("not a number")?.to_be_bytes()),
            (Type::Uuid, Value::String(text)) => body.raw(&text.parse::<Uuid>()?.0),
            (Type::Struct(_), Value::Null) => body.i8(-1),
            (Type::Struct(schema), _) => {
                self.fields(if is_nullable { body.i8(1) } else { body }, schema, value)?
            }
            (Type::String | Type::Bytes | Type::Records | Type::Array(_), Value::Null) => {
                self.length(body, ty, -1)
            }
            (Type::String, Value::String(text)) => {
                self.length(body, ty, text.len() as i32).raw(text.as_bytes())
            }
            (Type::Bytes | Type::Records, Value::String(text)) => {
                let bytes = unhex(text)?;
                self.length(body, ty, bytes.len() as i32).raw(&bytes)
            }
            (Type::Records, Value::Object(_)) => {
                let bytes = batch(value)?;
                self.length(body, ty, bytes.len() as i32).raw(&bytes)
            }
            (Type::Array(element), Value::Array(all)) => {
                let body = self.length(body, ty, all.len() as i32);
                all.iter().try_fold(body, |body, one| self.value(body, *element, false, one))?
            }
            _ => bail!("{value} does not have the field's type"),
        })
    }

    /// Writes the length of a value, or -1 for null.
    fn length(&self, body: Body, ty: Type, length: i32) -> Body {
        match ty {
            _ if self.is_flexible => body.varint((length + 1) as u32),
            Type::String => body.i16(length as i16),
            _ => body.i32(length),
        }
    }
}
