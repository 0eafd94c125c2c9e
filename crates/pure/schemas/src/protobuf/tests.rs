//! Tests of the format through its interface.

mod budget;
mod compatibility;
mod editions;
mod forms;
mod generators;
mod indexes;
mod invalid;
mod payloads;

use ottla_budget::Budget;
use ottla_metered::metered;
use serde_json::Value;

use super::ProtobufSchema;
use super::wire::Writer;
use crate::format::{Import, Origin, PayloadError, SchemaError};

/// The text of a schema, and the descriptor that `protoc` makes of it.
macro_rules! golden {
    ($name:literal) => {
        [
            include_str!(concat!("../../testdata/protobuf/", $name, ".proto")),
            include_str!(concat!("../../testdata/protobuf/", $name, ".base64")),
        ]
    };
}

const ANNOTATIONS: [&str; 2] = golden!("annotations");
const EDITION_2023: [&str; 2] = golden!("edition_2023");
const EDITION_2024: [&str; 2] = golden!("edition_2024");
const RARE: [&str; 2] = golden!("rare");
const LEGACY: [&str; 2] = golden!("legacy");
const ORDERS: [&str; 2] = golden!("orders");
const IMPORTS: &[Import<'static>] = &[Import { name: "annotations.proto", text: ANNOTATIONS[0] }];

/// A schema whose operations each run with a budget of their own, which is checked against what they allocate.
#[derive(Debug)]
struct Schema(ProtobufSchema);

impl Schema {
    fn parse(text: &str, imports: &[Import<'_>], origin: Origin) -> Result<Self, SchemaError> {
        load_standard_options();
        metered("parse", |budget| ProtobufSchema::parse(text, imports, origin, budget)).0.map(Self)
    }

    fn text(&self) -> String {
        printed(|budget| self.0.text(budget)).unwrap()
    }

    fn normalized(&self) -> String {
        printed(|budget| self.0.normalized(budget)).unwrap()
    }

    fn identity(&self) -> String {
        printed(|budget| self.0.identity(budget)).unwrap()
    }

    fn serialized(&self) -> String {
        printed(|budget| self.0.serialized(budget)).unwrap()
    }

    fn validate(&self, path: &[usize], payload: &[u8]) -> Result<(), PayloadError> {
        transient(|budget| self.0.validate(path, payload, budget))
    }

    fn decode(&self, path: &[usize], payload: &[u8]) -> Result<Value, PayloadError> {
        printed(|budget| self.0.decode(path, payload, budget))
            .map(|json| serde_json::from_str(&json).unwrap())
    }

    fn encode(&self, json: impl ToString) -> Result<Vec<u8>, String> {
        let (json, mut out) = (json.to_string(), Vec::new());
        transient(|budget| self.0.encode(&json, &mut out, budget)).map(|()| out).map_err(|it| it.0)
    }
}

/// Builds the table that all schemas share, which no budget is charged for.
fn load_standard_options() {
    ProtobufSchema::parse("option deprecated = true;", &[], Origin::New, &Budget::default()).unwrap();
}

/// Runs work that must leave only its string charged.
fn printed<E>(work: impl FnOnce(&Budget) -> Result<String, E>) -> Result<String, E> {
    let (result, budget) = metered("printing", work);
    assert_eq!(budget.bytes_held(), super::block_bytes(result.as_ref().map_or(0, String::capacity)));
    result
}

/// Runs work that must leave nothing charged.
fn transient<T>(work: impl FnOnce(&Budget) -> T) -> T {
    let (result, budget) = metered("checking", work);
    assert_eq!(budget.bytes_held(), 0);
    result
}

fn sketch(text: &str) -> String {
    printed(|budget| ProtobufSchema::sketch(text, budget)).unwrap()
}

fn written(write: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let budget = Budget::new(u64::MAX, usize::MAX);
    let mut out = Writer::new(&budget);
    write(&mut out);
    out.to_vec()
}

fn wrapped(number: u32, inner: &[u8]) -> Vec<u8> {
    written(|out| out.bytes(number, inner))
}

#[track_caller]
fn parse_with(text: &str, imports: &[Import<'_>]) -> Schema {
    Schema::parse(text, imports, Origin::New).unwrap_or_else(|error| panic!("{error}\n{text:.3000}"))
}

#[track_caller]
fn parse(text: &str) -> Schema {
    parse_with(text, IMPORTS)
}

#[track_caller]
fn stored(text: &str) -> Schema {
    Schema::parse(text, IMPORTS, Origin::Stored).unwrap()
}

#[track_caller]
fn proto3(declarations: &str) -> Schema {
    parse(&format!("syntax = 'proto3'; {declarations}"))
}

#[track_caller]
fn assert_rejected(text: &str, reason: &str) {
    let error = Schema::parse(text, IMPORTS, Origin::New).map(drop).expect_err(reason).0;
    assert!(error.contains(reason), "{error}");
}

fn findings(writer: &Schema, reader: &Schema) -> Vec<String> {
    let found = transient(|budget| reader.0.check_reads(&writer.0, budget)).unwrap();
    found.iter().map(|it| format!("{} {}", it.rule, it.path)).collect()
}
