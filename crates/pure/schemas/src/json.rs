//! JSON Schema, drafts 4 to 2020-12.
//!
//! | module | job |
//! |---|---|
//! | `text` | parses and prints JSON within limits |
//! | `graph` | a schema and its imports as numbered subschemas, in the keywords of draft 2020-12 |
//! | `resolve`, `link` | find the target of each `$ref`, and build the graph |
//! | `pattern` | compiles regular expressions within limits |
//! | `validate` | weighs a payload, and then validates it |
//! | `covers`, `keywords`, `compatibility` | compare two graphs |
//!
//! The crate `jsonschema` sees only documents that are printed from a graph. They are shallow, and their references are
//! local, so it has nothing to retrieve.

mod compatibility;
mod covers;
mod graph;
mod keywords;
mod link;
mod pattern;
mod resolve;
#[cfg(test)]
mod tests;
mod text;
mod validate;

use std::sync::OnceLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use sha2::{Digest, Sha256};

use self::graph::Graph;
use self::validate::Validator;
use crate::format::{Import, Incompatibility, Origin, PayloadError, Policy, SchemaError, without_bom};
use crate::limits::{Budget, DECODED_VALUES_MAX, OverBudget, PAYLOAD_DEPTH_MAX, SCHEMA_DEPTH_MAX};

/// A JSON schema. A stored one is linked and compiled at its first use, so a lookup costs only the parsing of its JSON.
#[derive(Debug)]
pub struct JsonSchema {
    document: Value,
    /// The name and the text of each import.
    imports: Vec<(String, String)>,
    origin: Origin,
    graph: OnceLock<Result<Graph, String>>,
    validator: OnceLock<Result<Validator, String>>,
}

impl JsonSchema {
    /// Parses a schema. A stored one only has to be JSON: its other faults are reported by the calls that they affect.
    pub fn parse(text: &str, imports: &[Import<'_>], origin: Origin) -> Result<Self, SchemaError> {
        let schema = Self {
            document: parse_document(text).map_err(|reason| SchemaError(format!("the schema {reason}")))?,
            imports: imports.iter().map(|it| (it.name.to_owned(), it.text.to_owned())).collect(),
            origin,
            graph: OnceLock::new(),
            validator: OnceLock::new(),
        };
        if origin == Origin::New {
            schema.validator().map_err(|reason| SchemaError(reason.to_owned()))?;
        }
        Ok(schema)
    }

    /// Returns a digest of the identity, or nothing for a text that is not JSON.
    pub fn sketch(text: &str) -> String {
        let digest = |document| BASE64_STANDARD.encode(Sha256::digest(text::sorted(document)));
        parse_document(text).map(digest).unwrap_or_default()
    }

    /// Prints compact JSON, with the keys in their given order.
    pub fn text(&self) -> String {
        self.document.to_string()
    }

    /// Prints compact JSON with sorted keys.
    pub fn normalized(&self) -> String {
        text::sorted(self.document.clone())
    }

    /// Returns the normalized text, because some registries sort the keys of the schemas that they store.
    pub fn identity(&self) -> String {
        self.normalized()
    }

    /// Returns the `title`.
    pub fn record_name(&self) -> Option<&str> {
        self.document.get("title")?.as_str()
    }

    /// Returns the reasons why this schema may reject a value that `writer` accepts.
    pub fn check_reads(
        &self,
        writer: &Self,
        policy: Policy,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, OverBudget> {
        if self.document == writer.document && self.imports == writer.imports {
            return Ok(Vec::new());
        }
        let (side, reason) = match (self.graph(), writer.graph()) {
            (Ok(reader), Ok(writer)) => return compatibility::check(reader, writer, policy, budget),
            (Err(reason), _) => ("reader", reason),
            (_, Err(reason)) => ("writer", reason),
        };
        let description = format!("the {side} cannot be compared: {reason}");
        Ok(vec![Incompatibility { rule: keywords::UNKNOWN, path: "#".to_owned(), description }])
    }

    /// Checks that a payload is one JSON value that the schema accepts.
    pub fn validate(&self, payload: &[u8]) -> Result<(), PayloadError> {
        self.check(&self.decode(payload)?)
    }

    /// Parses a payload, without validating it.
    pub fn decode(&self, payload: &[u8]) -> Result<Value, PayloadError> {
        text::parse(payload, PAYLOAD_DEPTH_MAX, DECODED_VALUES_MAX)
            .map_err(|reason| PayloadError(format!("the payload {reason}")))
    }

    /// Validates a value, and appends it to `out` as compact JSON.
    pub fn encode(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), PayloadError> {
        // Validating the printed form applies the limits of a payload too.
        let payload = value.to_string();
        self.validate(payload.as_bytes())?;
        out.extend_from_slice(payload.as_bytes());
        Ok(())
    }

    fn check(&self, value: &Value) -> Result<(), PayloadError> {
        let unusable = |reason| PayloadError(format!("the schema cannot validate records: {reason}"));
        let (graph, validator) = self.validator().map_err(unusable)?;
        validator.check(graph, value).map_err(PayloadError)
    }

    fn graph(&self) -> Result<&Graph, &str> {
        let link = || {
            let mut imports = Vec::new();
            for (name, text) in &self.imports {
                let document = parse_document(without_bom(text));
                imports.push((&**name, document.map_err(|it| format!("the reference {name:.200} {it}"))?));
            }
            link::link(&self.document, &imports, self.origin)
        };
        self.graph.get_or_init(link).as_ref().map_err(String::as_str)
    }

    fn validator(&self) -> Result<(&Graph, &Validator), &str> {
        let graph = self.graph()?;
        let validator = self.validator.get_or_init(|| Validator::compile(graph));
        Ok((graph, validator.as_ref().map_err(String::as_str)?))
    }
}

fn parse_document(text: &str) -> Result<Value, String> {
    text::parse(text.as_bytes(), SCHEMA_DEPTH_MAX, DECODED_VALUES_MAX)
}
