//! Tests through the interface of the format. The black-box suite `avro` compares it with Avro for Java.

mod evolution;
mod generated;
mod payloads;
mod properties;
mod texts;

use ottla_budget::{Budget, OverBudget};
use serde_json::{Value, json};

use super::AvroSchema;
use crate::format::{Origin, PayloadError};

fn try_parse(text: &str, origin: Origin) -> Result<AvroSchema, String> {
    AvroSchema::parse(text, &[], origin, &Budget::default()).map_err(|error| error.0)
}

/// Returns the text that `print` returns within a budget of its own.
fn printed(schema: &AvroSchema, print: fn(&AvroSchema, &Budget) -> Result<String, OverBudget>) -> String {
    print(schema, &Budget::default()).unwrap()
}

fn sketch(text: &str) -> String {
    AvroSchema::sketch(text, &Budget::default()).unwrap()
}

fn validate(schema: &AvroSchema, payload: &[u8]) -> Result<(), PayloadError> {
    schema.validate(payload, &Budget::default())
}

fn decode(schema: &AvroSchema, payload: &[u8]) -> Result<Value, PayloadError> {
    schema.decode(payload, &Budget::default()).map(|text| text.parse().unwrap())
}

fn encode(schema: &AvroSchema, value: &(impl ToString + ?Sized)) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    schema.encode(&value.to_string(), &mut out, &Budget::default()).map(|()| out).map_err(|error| error.0)
}

fn parse(json: &Value) -> AvroSchema {
    try_parse(&json.to_string(), Origin::New).unwrap()
}

fn record(name: &str, fields: &[Value]) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

fn field(name: &str, of: impl Into<Value>) -> Value {
    json!({"name": name, "type": of.into()})
}

fn optional(name: &str, of: impl Into<Value>, default: impl Into<Value>) -> Value {
    json!({"name": name, "type": of.into(), "default": default.into()})
}

fn array(items: impl Into<Value>) -> Value {
    json!({"type": "array", "items": items.into()})
}

fn symbols(name: &str, symbols: &[&str]) -> Value {
    json!({"type": "enum", "name": name, "symbols": symbols})
}

fn fixed(name: &str, size: usize) -> Value {
    json!({"type": "fixed", "name": name, "size": size})
}

/// Returns an object with one more attribute.
fn with(mut object: Value, key: &str, value: impl Into<Value>) -> Value {
    object[key] = value.into();
    object
}

/// Returns a record whose field `top` has the type `T0`. Each `Tn` has the fields that `link` returns for the name of
/// the next type, and the last one has a field of the type `end`. The definitions are in an empty array.
fn chain(length: usize, end: &str, link: impl Fn(&str) -> Vec<Value>) -> Value {
    let mut types: Vec<_> =
        (0..length).map(|n| record(&format!("T{n}"), &link(&format!("T{}", n + 1)))).collect();
    types.push(record(&format!("T{length}"), &[field("end", end)]));
    record("Chain", &[optional("types", array(types), json!([])), field("top", "T0")])
}
