//! The records of internal topics and of the metadata log as JSON, in the form of Apache Kafka's generated converters.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_protocol::MessageSchema;
use ottla_protocol::records::group::{GroupRecordKey, GroupRecordValue};
use ottla_protocol::records::share::{ShareRecordKey, ShareRecordValue};
use ottla_protocol::records::transaction::{TransactionRecordKey, TransactionRecordValue};
use ottla_protocol::schema::{DefaultValue, StructSchema, Type};
use ottla_protocol::{DecodeError, Decoder, Tree};
use serde_json::{Map, Value};

use super::java;

type Schemas = &'static [&'static MessageSchema];

/// The schemas of one coordinator's records.
#[derive(Clone, Copy)]
pub struct Coordinator {
    keys: Schemas,
    values: Schemas,
}

/// A decoded record of a coordinator.
pub struct Decoded {
    pub key: Value,
    /// The version and the fields; `None` for a tombstone.
    pub value: Option<(i16, Value)>,
}

impl Coordinator {
    pub const GROUP: Self = Self { keys: GroupRecordKey::SCHEMAS, values: GroupRecordValue::SCHEMAS };
    pub const SHARE: Self = Self { keys: ShareRecordKey::SCHEMAS, values: ShareRecordValue::SCHEMAS };
    pub const TRANSACTION: Self =
        Self { keys: TransactionRecordKey::SCHEMAS, values: TransactionRecordValue::SCHEMAS };

    /// Decodes a record. Returns `None` if its type is unknown.
    pub fn decode(self, key: &[u8], value: Option<&[u8]>) -> Result<Option<Decoded>, DecodeError> {
        let mut key = Decoder::new(Bytes::copy_from_slice(key));
        let record_type = key.i16()?;
        let (Some(keys), Some(values)) =
            (schema_of(self.keys, record_type), schema_of(self.values, record_type))
        else {
            return Ok(None);
        };
        let key = of_struct(keys.body, keys.decode(&mut key, 0)?.tree(0));
        Ok(Some(Decoded { key, value: value.map(|value| of_versioned(values, value)).transpose()? }))
    }
}

/// Returns the type with which the key of a coordinator's record starts.
pub fn record_type(key: &[u8]) -> Result<i16, DecodeError> {
    Decoder::new(Bytes::copy_from_slice(key)).i16()
}

/// Returns the schema of a record type.
pub fn schema_of(schemas: Schemas, record_type: i16) -> Option<&'static MessageSchema> {
    schemas.iter().find(|schema| schema.api_key == Some(record_type)).copied()
}

/// Decodes a version and the message that follows it.
pub fn of_versioned(schema: &MessageSchema, bytes: &[u8]) -> Result<(i16, Value), DecodeError> {
    let mut decoder = Decoder::new(Bytes::copy_from_slice(bytes));
    let version = decoder.i16()?;
    Ok((version, of_struct(schema.body, schema.decode(&mut decoder, version)?.tree(version))))
}

/// Formats JSON on one line, with floating-point numbers as Java prints them.
pub fn text(value: &Value) -> String {
    match value {
        Value::Number(number) if number.is_f64() => java::double(number.as_f64().unwrap_or_default()),
        Value::Array(items) => format!("[{}]", items.iter().map(text).collect::<Vec<_>>().join(",")),
        Value::Object(fields) => {
            let fields =
                fields.iter().map(|(name, value)| format!("{}:{}", Value::from(&**name), text(value)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
        }
        other => other.to_string(),
    }
}

/// Converts a struct to JSON with Java's field names. Tagged fields are omitted if they have their default value.
pub fn of_struct(schema: &StructSchema, tree: Tree) -> Value {
    let Tree::Struct(values) = tree else { return Value::Null };
    let mut fields = Map::new();
    for (name, value) in values {
        let Some(field) = schema.fields.iter().find(|field| field.name == name) else { continue };
        if field.tag.is_none() || !is_default(&value, field.default) {
            let (first, rest) = name.split_at(1);
            fields.insert(first.to_lowercase() + rest, of_value(&field.ty, value));
        }
    }
    Value::Object(fields)
}

fn of_value(ty: &Type, tree: Tree) -> Value {
    match (ty, tree) {
        (Type::Struct(schema), tree) => of_struct(schema, tree),
        (Type::Array(ty), Tree::Array(values)) => {
            values.into_iter().map(|value| of_value(ty, value)).collect()
        }
        (_, Tree::Bool(value)) => value.into(),
        (_, Tree::Int(value)) => value.into(),
        (_, Tree::Float(value)) => value.into(),
        (_, Tree::Uuid(value)) => value.to_string().into(),
        (_, Tree::String(value)) => value.as_str().into(),
        (_, Tree::Bytes(value)) => STANDARD.encode(value).into(),
        (_, Tree::Null | Tree::Array(_) | Tree::Struct(_)) => Value::Null,
    }
}

fn is_default(tree: &Tree, default: DefaultValue) -> bool {
    match (tree, default) {
        (Tree::Null, _) => default == DefaultValue::Null,
        (Tree::Int(value), DefaultValue::Int(default)) => *value == default,
        (Tree::Bool(value), DefaultValue::Bool(default)) => *value == default,
        (_, DefaultValue::Null) => false,
        (Tree::Bool(value), _) => !value,
        (Tree::Int(value), _) => *value == 0,
        (Tree::Float(value), _) => *value == 0.0,
        (Tree::Uuid(value), _) => value.is_zero(),
        (Tree::String(value), _) => value.as_str().is_empty(),
        (Tree::Bytes(value), _) => value.is_empty(),
        (Tree::Array(values), _) => values.is_empty(),
        (Tree::Struct(_), _) => false,
    }
}
