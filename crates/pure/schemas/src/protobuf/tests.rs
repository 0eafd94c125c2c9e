//! Tests of the format through its interface.

mod compatibility;
mod forms;
mod invalid;
mod payloads;

use super::ProtobufSchema;
use crate::format::{Import, Origin};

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
const LEGACY: [&str; 2] = golden!("legacy");
const ORDERS: [&str; 2] = golden!("orders");
const IMPORTS: &[Import<'static>] = &[Import { name: "annotations.proto", text: ANNOTATIONS[0] }];

#[track_caller]
fn parse_with(text: &str, imports: &[Import<'_>]) -> ProtobufSchema {
    ProtobufSchema::parse(text, imports, Origin::New).unwrap_or_else(|error| panic!("{error}\n{text:.3000}"))
}

#[track_caller]
fn parse(text: &str) -> ProtobufSchema {
    parse_with(text, IMPORTS)
}

#[track_caller]
fn proto3(declarations: &str) -> ProtobufSchema {
    parse(&format!("syntax = 'proto3'; {declarations}"))
}
