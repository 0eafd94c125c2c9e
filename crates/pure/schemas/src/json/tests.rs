//! Tests of JSON Schema. They run on the 2 MiB stacks of test threads.

mod budgets;
mod comparison;
mod generated;
mod limits;
mod parsing;
mod syntax;
mod verdicts;

use ottla_budget::Budget;
use serde_json::{Value, json};

use super::JsonSchema;
use crate::format::{Import, Origin, Policy};

const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

fn parse_with(schema: &Value, imports: &[(&str, Value)], origin: Origin) -> Result<JsonSchema, String> {
    let texts: Vec<_> = imports.iter().map(|(name, it)| (*name, it.to_string())).collect();
    let imports: Vec<_> = texts.iter().map(|(name, text)| Import { name, text }).collect();
    JsonSchema::parse(&schema.to_string(), &imports, origin, &Budget::default()).map_err(|it| it.0)
}

#[track_caller]
fn parse(schema: &Value) -> JsonSchema {
    parse_with(schema, &[], Origin::New).unwrap()
}

#[track_caller]
fn assert_rejected(schema: &Value, cause: &str) {
    let error = parse_with(schema, &[], Origin::New).map(drop).unwrap_err();
    assert!(error.contains(cause), "{error}");
}

fn validate(schema: &JsonSchema, value: &Value) -> Result<(), String> {
    validate_text(schema, &value.to_string())
}

fn validate_text(schema: &JsonSchema, text: &str) -> Result<(), String> {
    schema.validate(text.as_bytes(), &Budget::default()).map_err(|it| it.0)
}

#[track_caller]
fn parse_text(text: &str) -> JsonSchema {
    JsonSchema::parse(text, &[], Origin::New, &Budget::default()).unwrap()
}

/// Returns `count` texts with commas between them.
fn list(count: usize, item: impl FnMut(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

/// Returns the rule and the path of each incompatibility.
fn problems(reader: &JsonSchema, writer: &JsonSchema, policy: Policy) -> Vec<String> {
    let found = reader.check_reads(writer, policy, &Budget::default()).unwrap();
    found.iter().map(|it| format!("{} {}", it.rule, it.path)).collect()
}

/// Returns a schema of `count` definitions and then `last`. `link` makes a definition from a `$ref` to the next.
fn chain(count: usize, last: Value, link: impl Fn(Value) -> Value) -> Value {
    let reference = |index: usize| json!({"$ref": format!("#/definitions/{index}")});
    let links = (0..count).map(|index| link(reference(index + 1)));
    let definitions: Value = links.chain([last]).enumerate().map(|(n, it)| (n.to_string(), it)).collect();
    json!({"allOf": [reference(0)], "definitions": definitions})
}

fn nested(depth: usize, innermost: Value, wrap: impl Fn(Value) -> Value) -> Value {
    (0..depth).fold(innermost, |inner, _| wrap(inner))
}
