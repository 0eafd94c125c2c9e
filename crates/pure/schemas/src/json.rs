//! JSON Schema, drafts 4 to 2020-12. `docs/adr/0023-json-schema-is-validated-here.md` says why no library does this.
//!
//! | module | job |
//! |---|---|
//! | `charge`, `text` | charge a budget, and shorten texts for messages |
//! | `tree`, `parse`, `print`, `number` | JSON that keeps the digits of its numbers |
//! | `graph`, `assertion`, `type_set` | a schema and its imports as numbered subschemas |
//! | `uri`, `meta`, `resolve` | find the target of each `$ref` |
//! | `link`, `chains`, `unevaluated` | check a schema, and build its graph |
//! | `validate`, `formats`, `mismatch` | apply a graph to a value |
//! | `visit` | payloads as typed values |
//! | `compatibility`, `keywords`, `problems`, `equality` | compare two graphs by Confluent's rules |
//! | `covers` | proves a compatibility that the rules miss |

mod assertion;
mod chains;
mod charge;
mod compatibility;
mod covers;
mod equality;
mod formats;
mod graph;
mod keywords;
mod link;
mod meta;
mod mismatch;
mod number;
mod parse;
mod print;
mod problems;
mod resolve;
#[cfg(test)]
mod tests;
mod text;
mod tree;
mod type_set;
mod unevaluated;
mod uri;
mod validate;
mod visit;

use std::sync::OnceLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_budget::{Budget, OverBudget};
use sha2::{Digest, Sha256};

use self::charge::{Fault, heap_bytes};
use self::graph::Graph;
use self::parse::parse;
use self::print::{Style, print};
pub use self::tree::Document;
use self::tree::Value;
use self::validate::{Formats, validate};
pub use self::visit::visit;
use crate::format::{Import, Incompatibility, Origin, PayloadError, Policy, SchemaError, without_bom};
use crate::limits::{JSON_VALIDATION_DEPTH_MAX, PAYLOAD_DEPTH_MAX, SCHEMA_DEPTH_MAX};
use crate::shape::{Builder, Built};

/// A JSON schema. A stored one is linked at its first use, so a lookup costs only the parsing of its JSON.
///
/// [`Self::parse`] and [`Self::prepare`] leave the memory charged that the schema keeps. The other methods leave only a
/// returned `String` charged.
#[derive(Debug)]
pub struct JsonSchema {
    document: Document<'static>,
    /// The name and the text of each import.
    imports: Vec<[Box<str>; 2]>,
    origin: Origin,
    /// The graph, or the fault of the schema that prevents it.
    graph: OnceLock<Result<Graph, String>>,
}

impl JsonSchema {
    /// Parses a schema. A stored one only has to be JSON: its other faults are reported by the calls that they affect.
    pub fn parse(
        text: &str,
        imports: &[Import<'_>],
        origin: Origin,
        budget: &Budget,
    ) -> Result<Self, SchemaError> {
        let temporary = budget.scope();
        let document = match parse(text, SCHEMA_DEPTH_MAX, budget) {
            Ok(document) => document.into_owned(budget)?,
            Err(Fault::Invalid(reason)) => return Err(SchemaError(format!("the schema {reason}"))),
            Err(Fault::OverBudget(cause)) => return Err(cause.into()),
        };
        let import_bytes =
            imports.iter().map(|it| size_of_val(it) + heap_bytes(it.name) + heap_bytes(it.text));
        let import_bytes: usize = import_bytes.sum();
        budget.allocate(import_bytes)?;
        let imports = imports.iter().map(|it| [it.name.into(), it.text.into()]).collect();
        let schema = Self { document, imports, origin, graph: OnceLock::new() };
        let graph_bytes = match origin {
            Origin::New => schema.graph(budget)?.map_err(|reason| SchemaError(reason.to_owned()))?.bytes,
            Origin::Stored => 0,
        };
        drop(temporary);
        budget.allocate(size_of::<Self>() + schema.document.bytes() + import_bytes + graph_bytes)?;
        Ok(schema)
    }

    /// Returns a digest of the identity, or nothing for a text that is not JSON.
    pub fn sketch(text: &str, budget: &Budget) -> Result<String, OverBudget> {
        let temporary = budget.scope();
        let identity = match parse(text, SCHEMA_DEPTH_MAX, budget) {
            Ok(document) => print(document.root(), Style::Canonical, budget)?,
            Err(Fault::Invalid(_)) => return Ok(String::new()),
            Err(Fault::OverBudget(cause)) => return Err(cause),
        };
        charge::read(3 * identity.len(), budget)?;
        let sketch = BASE64_STANDARD.encode(Sha256::digest(identity));
        drop(temporary);
        budget.allocate(sketch.len()).map(|()| sketch)
    }

    /// Links a stored schema and compiles its patterns, unless that is done. A fault of the schema is no error here.
    pub fn prepare(&self, budget: &Budget) -> Result<(), OverBudget> {
        self.graph(budget).map(drop)
    }

    /// Prints compact JSON, with the keys in their given order.
    pub fn text(&self, budget: &Budget) -> Result<String, OverBudget> {
        print(self.document.root(), Style::Given, budget)
    }

    /// Prints compact JSON with sorted keys.
    pub fn normalized(&self, budget: &Budget) -> Result<String, OverBudget> {
        print(self.document.root(), Style::Sorted, budget)
    }

    /// Prints the schema with sorted keys and one spelling for each number, because registries rewrite both.
    pub fn identity(&self, budget: &Budget) -> Result<String, OverBudget> {
        print(self.document.root(), Style::Canonical, budget)
    }

    /// Returns the `title`.
    pub fn record_name(&self) -> Option<&str> {
        self.document.root().get("title")?.as_str()
    }

    /// Returns the names in the root's `properties`, sorted.
    pub fn top_level_fields(&self) -> Vec<&str> {
        self.document.root().get("properties").into_iter().flat_map(Value::members).map(|it| it.0).collect()
    }

    /// Returns the reasons why this schema may reject a value that `writer` accepts.
    pub fn check_reads(
        &self,
        writer: &Self,
        policy: Policy,
        budget: &Budget,
    ) -> Result<Vec<Incompatibility>, OverBudget> {
        let _temporary = budget.scope();
        let (side, reason) = match (self.graph(budget)?, writer.graph(budget)?) {
            (Ok(reader), Ok(writer)) => return compatibility::check(reader, writer, policy, budget),
            (Err(reason), _) => ("reader", reason),
            (_, Err(reason)) => ("writer", reason),
        };
        budget.scan(self.imports.iter().flatten().map(|it| it.len()).sum())?;
        if self.imports == writer.imports && self.identity(budget)? == writer.identity(budget)? {
            return Ok(Vec::new());
        }
        let description = format!("the {side} cannot be compared: {reason}");
        Ok(vec![Incompatibility { rule: problems::UNKNOWN, path: "#".to_owned(), description }])
    }

    /// Checks that a payload is one JSON value that the schema accepts.
    pub fn validate(&self, payload: &[u8], budget: &Budget) -> Result<(), PayloadError> {
        let _temporary = budget.scope();
        self.check(parse_payload(as_text(payload, budget)?, budget)?.root(), Formats::Checked, budget)
    }

    /// Parses and validates a payload, which stays charged. A string need not have its `format`, which most serializers
    /// do not check.
    pub fn validated<'a>(&self, payload: &'a [u8], budget: &Budget) -> Result<Document<'a>, PayloadError> {
        let document = parse_payload(as_text(payload, budget)?, budget)?;
        let check = |formats| self.check(document.root(), formats, budget);
        // A `oneOf` may need the formats to tell its branches apart.
        check(Formats::Ignored).or_else(|error| check(Formats::Checked).map_err(|_| error))?;
        Ok(document)
    }

    pub(crate) fn shape(&self, builder: &mut Builder<'_>) -> Built {
        let graph = self.graph(builder.budget)?.map_err(|reason| SchemaError(reason.to_owned()))?;
        visit::shape(graph, [(graph.root, true)].into(), "value", builder)
    }

    /// Prints a payload as compact JSON with its digits and its order, without validating it.
    pub fn decode(&self, payload: &[u8], budget: &Budget) -> Result<String, PayloadError> {
        let temporary = budget.scope();
        let text = print(parse_payload(as_text(payload, budget)?, budget)?.root(), Style::Given, budget)?;
        drop(temporary);
        budget.allocate(text.len())?;
        Ok(text)
    }

    /// Validates a JSON text, and appends it to `out` as compact JSON with its digits and its order.
    pub fn encode(&self, json: &str, out: &mut Vec<u8>, budget: &Budget) -> Result<(), PayloadError> {
        let _temporary = budget.scope();
        let document = parse_payload(json, budget)?;
        self.check(document.root(), Formats::Checked, budget)?;
        let payload = print(document.root(), Style::Given, budget)?;
        budget.allocate(out.len() + payload.len())?;
        out.extend_from_slice(payload.as_bytes());
        Ok(())
    }

    fn check(&self, value: Value<'_>, formats: Formats, budget: &Budget) -> Result<(), PayloadError> {
        let graph = self.graph(budget)?.and_then(|graph| graph.defect.as_deref().map_or(Ok(graph), Err));
        let graph =
            graph.map_err(|reason| PayloadError(format!("the schema cannot validate records: {reason}")))?;
        match validate((graph, graph.root), value, formats, JSON_VALIDATION_DEPTH_MAX, budget) {
            Ok(None) => Ok(()),
            Ok(Some(mismatch)) => Err(PayloadError(mismatch.describe(budget)?)),
            Err(OverBudget::Depth) => Err(PayloadError(format!(
                "validating the value nests more than {JSON_VALIDATION_DEPTH_MAX} subschemas"
            ))),
            Err(cause) => Err(cause.into()),
        }
    }

    /// Returns the graph. The call that builds it leaves it charged.
    fn graph(&self, budget: &Budget) -> Result<Result<&Graph, &str>, OverBudget> {
        let linked = match self.graph.get() {
            Some(linked) => linked,
            None => {
                let linked = match self.link(budget) {
                    Ok(graph) => Ok(graph),
                    Err(Fault::Invalid(reason)) => Err(reason),
                    Err(Fault::OverBudget(cause)) => return Err(cause),
                };
                budget.allocate(linked.as_ref().map_or_else(String::len, |it| it.bytes))?;
                self.graph.get_or_init(|| linked)
            }
        };
        Ok(linked.as_ref().map_err(String::as_str))
    }

    fn link(&self, budget: &Budget) -> Result<Graph, Fault> {
        let (_temporary, mut imports) = (budget.scope(), Vec::new());
        for [name, text] in &self.imports {
            let document =
                parse(without_bom(text), SCHEMA_DEPTH_MAX, budget).map_err(|fault| match fault {
                    Fault::Invalid(reason) => Fault::Invalid(format!("the reference {name:.200} {reason}")),
                    other => other,
                })?;
            charge::push(&mut imports, (&**name, document), budget)?;
        }
        link::link(self.document.root(), &imports, self.origin, budget)
    }
}

fn as_text<'a>(payload: &'a [u8], budget: &Budget) -> Result<&'a str, PayloadError> {
    budget.scan(payload.len())?;
    str::from_utf8(payload).map_err(|error| PayloadError(format!("the payload is not JSON: {error}")))
}

fn parse_payload<'a>(text: &'a str, budget: &Budget) -> Result<Document<'a>, PayloadError> {
    parse(text, PAYLOAD_DEPTH_MAX, budget).map_err(|fault| match fault {
        Fault::Invalid(reason) => PayloadError(format!("the payload {reason}")),
        Fault::OverBudget(cause) => cause.into(),
    })
}
