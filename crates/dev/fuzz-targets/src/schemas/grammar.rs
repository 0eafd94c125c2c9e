//! Builds schemas and payloads from the choices in a fuzzer's input. When the input ends, every choice is the first.

use ottla_schemas::Format;
use serde_json::{Map, Value, json};

/// The deepest nesting of a schema or a value, and the named types of a schema.
const DEPTH_MAX: usize = 6;
const TYPES: usize = 3;
const NAMES: [&str; 4] = ["a", "b", "c", "key"];
const PATTERNS: [&str; 6] = ["^a", r"^[\w-.]+$", "(a+)+b", "^(?!a).*", r"(?i)\p{L}{2}", r"(.)\1"];

/// The input that has not been used.
pub struct Choices<'a>(pub &'a [u8]);

impl Choices<'_> {
    pub fn schema(&mut self, format: Format) -> String {
        match format {
            Format::Avro => self.avro_record(&mut 0, 0).to_string(),
            Format::Json => {
                let draft = self.pick(&["draft-07/schema#", "draft/2019-09/schema", "draft/2020-12/schema"]);
                let definitions = Map::from_iter((0..TYPES).map(|n| (n.to_string(), self.json_schema(1))));
                let head = format!("https://json-schema.org/{draft}");
                json!({ "$schema": head, "allOf": [self.json_schema(0)], "definitions": definitions })
                    .to_string()
            }
            Format::Protobuf => {
                let (head, label) = self.pick(&[
                    ("syntax = \"proto3\";", ""),
                    ("syntax = \"proto2\";", "optional"),
                    ("edition = \"2023\";", ""),
                    ("edition = \"2024\"; option features.message_encoding = DELIMITED;", ""),
                ]);
                let messages: String = (0..TYPES).map(|n| self.message(&format!("T{n}"), label, 0)).collect();
                format!("{head} package p; {messages} enum E {{ A = 0; B = 1; }}")
            }
        }
    }

    /// Returns a JSON value, or for the binary formats the rest of the input.
    pub fn payload(&mut self, format: Format) -> Vec<u8> {
        match format {
            Format::Json => self.value(0).to_string().into_bytes(),
            Format::Avro => self.0.to_vec(),
            Format::Protobuf => [&[0], self.0].concat(),
        }
    }

    fn below(&mut self, end: usize) -> usize {
        self.0.split_off_first().map_or(0, |byte| usize::from(*byte) % end)
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// Returns the kind of a node. The first `leaves` of `all` kinds contain no others.
    fn kind(&mut self, leaves: usize, all: usize, depth: usize) -> usize {
        self.below(if depth < DEPTH_MAX { all } else { leaves })
    }

    fn several<T>(&mut self, mut item: impl FnMut(&mut Self, &'static str) -> T) -> Vec<T> {
        NAMES[..self.below(NAMES.len() + 1)].iter().map(|name| item(self, name)).collect()
    }

    fn value(&mut self, depth: usize) -> Value {
        match self.kind(5, 7, depth) {
            0 => Value::Null,
            1 => self.pick(&[true, false]).into(),
            2 => self.pick(&[0, 1, 2, -1, i64::MAX]).into(),
            3 => self.pick(&[0.5, 1.0, 1e300]).into(),
            4 => self.pick(&["", "a", "é", "2026-01-02"]).repeat(1 + self.below(20)).into(),
            5 => self.several(|it, _| it.value(depth + 1)).into(),
            _ => Value::from_iter(self.several(|it, name| (name, it.value(depth + 1)))),
        }
    }

    /// `defined` counts the named types so far. A name may be used within its own definition.
    fn avro_record(&mut self, defined: &mut usize, depth: usize) -> Value {
        let name = format!("p.T{}", std::mem::replace(defined, *defined + 1));
        let fields = self.several(|it, name| match it.below(4) {
            0 => json!({ "name": name, "type": it.avro_type(defined, depth + 1) }),
            1 => json!({ "name": name, "type": ["null", it.avro_type(defined, depth + 1)], "default": null }),
            2 => json!({ "name": name, "type": it.avro_type(defined, depth + 1), "aliases": [it.pick(&NAMES)] }),
            _ => json!({ "name": name, "type": it.avro_type(defined, depth + 1), "default": it.value(depth) }),
        });
        json!({ "type": "record", "name": name, "fields": fields })
    }

    fn avro_type(&mut self, defined: &mut usize, depth: usize) -> Value {
        let mut next_name = || format!("p.T{}", std::mem::replace(defined, *defined + 1));
        match self.kind(5, 8, depth) {
            0 => self.pick(&["int", "long", "float", "double", "boolean", "string", "bytes"]).into(),
            1 => json!({ "type": "enum", "name": next_name(), "symbols": self.several(|_, name| name) }),
            2 => json!({ "type": "fixed", "name": next_name(), "size": self.below(3) }),
            3 => json!({ "type": "bytes", "logicalType": "decimal", "precision": 9, "scale": self.below(4) }),
            4 => format!("p.T{}", self.below(*defined)).into(),
            5 => json!({ "type": "array", "items": self.avro_type(defined, depth + 1) }),
            6 => json!({ "type": "map", "values": self.avro_type(defined, depth + 1) }),
            _ => self.avro_record(defined, depth),
        }
    }

    fn json_schema(&mut self, depth: usize) -> Value {
        Value::from_iter(self.several(|it, _| it.json_keyword(depth)))
    }

    fn json_keyword(&mut self, depth: usize) -> (&'static str, Value) {
        match self.kind(9, 13, depth) {
            0 => ("type", self.pick(&["object", "array", "string", "integer", "number", "null"]).into()),
            1 => ("$ref", format!("#/definitions/{}", self.below(TYPES)).into()),
            2 => {
                let names = [
                    "minimum",
                    "maximum",
                    "multipleOf",
                    "minLength",
                    "maxItems",
                    "maxProperties",
                    "minContains",
                ];
                (self.pick(&names), (1 + self.below(4)).into())
            }
            3 => (self.pick(&["const", "default"]), self.value(depth)),
            4 => ("enum", json!([self.value(depth), self.value(depth)])),
            5 => ("required", self.several(|_, name| name).into()),
            6 => ("pattern", self.pick(&PATTERNS).into()),
            7 => ("format", self.pick(&["date", "regex", "uri", "email"]).into()),
            8 => (
                self.pick(&["uniqueItems", "additionalProperties", "unevaluatedProperties"]),
                self.pick(&[false, true]).into(),
            ),
            9 => {
                let names = [
                    "items",
                    "not",
                    "if",
                    "then",
                    "else",
                    "contains",
                    "additionalProperties",
                    "propertyNames",
                    "unevaluatedItems",
                ];
                (self.pick(&names), self.json_schema(depth + 1))
            }
            10 => {
                let name = self.pick(&["anyOf", "oneOf", "allOf", "prefixItems"]);
                (name, json!([self.json_schema(depth + 1), self.json_schema(depth + 1)]))
            }
            11 => ("patternProperties", json!({ self.pick(&PATTERNS): self.json_schema(depth + 1) })),
            _ => {
                let name = self.pick(&["properties", "dependentSchemas"]);
                (name, Value::from_iter(self.several(|it, name| (name, it.json_schema(depth + 1)))))
            }
        }
    }

    fn message(&mut self, name: &str, label: &str, depth: usize) -> String {
        let mut number = 0;
        let members = self.several(|it, name| {
            number += 1 + it.below(2);
            let of = it.pick(&[
                "int32", "sint64", "fixed32", "double", "bool", "string", "bytes", "E", "T0", "T1", "T2",
            ]);
            match it.kind(5, 6, depth) {
                0 => format!("{label} {of} {name} = {number};"),
                1 => format!("repeated {of} {name} = {number};"),
                2 => format!("map<string, {of}> {name} = {number};"),
                3 => {
                    format!("oneof of_{name} {{ {of} {name} = {number}; string other_{name} = 1{number}0; }}")
                }
                4 => format!("reserved {number};"),
                _ => {
                    it.message(&format!("N{name}"), label, depth + 1)
                        + &format!("{label} N{name} {name} = {number};")
                }
            }
        });
        format!("message {name} {{ {} }}", members.concat())
    }
}
