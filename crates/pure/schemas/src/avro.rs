//! Apache Avro: schemas as Avro for Java 1.12 parses, prints and compares them, and payloads in the binary encoding.
//!
//! | module | job |
//! |---|---|
//! | `model` | the types of a schema and of its imports, in one arena |
//! | `source`, `parse`, `defaults` | text to JSON, JSON to types, and the check of default values |
//! | `print`, `sketch` | types to text, and a digest of a text |
//! | `compatibility` | whether one schema reads what another has written |
//! | `wire`, `fault`, `decimal` | the encodings of single values, and errors that name a field |
//! | `validate`, `decode`, `encode`, `visit` | payloads |
//! | `container` | files of values with their schema |
//!
//! `docs/adr/0015-avro-is-parsed-here.md` says why no library does this.

mod compatibility;
pub mod container;
mod decimal;
mod decode;
mod defaults;
mod encode;
mod fault;
mod model;
mod parse;
mod print;
mod sketch;
mod source;
#[cfg(test)]
mod tests;
mod validate;
mod visit;
mod wire;

use ottla_budget::{Budget, OverBudget};

use self::fault::Fault;
use self::model::{Kind, Types};
use self::print::Style;
use self::source::Source;
use crate::format::{Import, Incompatibility, Origin, PayloadError, SchemaError};
use crate::shape::{Builder, Built, Shape, Visitor};

/// A parsed Avro schema, with the named types of its imports.
#[derive(Debug)]
pub struct AvroSchema {
    types: Types,
    /// The text that was parsed.
    source: String,
}

impl AvroSchema {
    pub fn parse(
        text: &str,
        imports: &[Import<'_>],
        origin: Origin,
        budget: &Budget,
    ) -> Result<Self, SchemaError> {
        budget.allocate(text.len())?;
        Ok(Self { types: parse::parse(text, imports, origin, budget)?, source: text.to_owned() })
    }

    pub fn sketch(text: &str, budget: &Budget) -> Result<String, OverBudget> {
        keeping_text(budget, || sketch::sketch(text, budget))
    }

    pub fn text(&self, budget: &Budget) -> Result<String, OverBudget> {
        keeping_text(budget, || self.parsable(Style::Plain, budget))
    }

    pub fn normalized(&self, budget: &Budget) -> Result<String, OverBudget> {
        keeping_text(budget, || self.parsable(Style::Sorted, budget))
    }

    pub fn identity(&self, budget: &Budget) -> Result<String, OverBudget> {
        self.canonical(Style::Identity, budget)
    }

    pub fn resolved_identity(&self, budget: &Budget) -> Result<String, OverBudget> {
        self.canonical(Style::ResolvedIdentity, budget)
    }

    pub fn resolved(&self, budget: &Budget) -> Result<String, OverBudget> {
        keeping_text(budget, || Ok(print::print(&self.types, Style::Resolved, budget)?.text))
    }

    /// As in Avro for Java, a fraction counts by its nearest double. An integer counts by all its digits.
    fn canonical(&self, style: Style, budget: &Budget) -> Result<String, OverBudget> {
        keeping_text(budget, || {
            let mut text = print::print(&self.types, style, budget)?.text;
            text.extend(
                self.types.rounded.iter().filter(|it| !it.contains(['.', 'e', 'E'])).flat_map(|it| [" ", it]),
            );
            Ok(text)
        })
    }

    /// Prints each type where it is first used. In rare cases that would nest too deeply, change the meaning of a name
    /// or round a number, and the definitions stay as the source has them.
    fn parsable(&self, style: Style, budget: &Budget) -> Result<String, OverBudget> {
        if self.types.rounded.is_empty() {
            let printed = print::print(&self.types, style, budget)?;
            if !printed.is_ambiguous && Source::scan(&printed.text, budget)?.is_ok() {
                return Ok(printed.text);
            }
        }
        budget.allocate(4 * self.source.len())?;
        Ok(Source::scan(&self.source, budget)?
            .ok()
            .and_then(|it| it.compact())
            .unwrap_or_else(|| self.source.clone()))
    }

    pub fn record_name(&self) -> Option<&str> {
        self.types[self.types.root].named.as_ref().map(|named| named.name.full())
    }

    pub fn top_level_fields(&self) -> Vec<&str> {
        let Kind::Record(record) = &self.types[self.types.root].kind else { return Vec::new() };
        record.fields.iter().map(|field| field.name.as_str()).collect()
    }

    pub fn non_ascii_name(&self) -> Option<&str> {
        self.types.non_ascii_name.as_deref()
    }

    pub fn check_reads(&self, writer: &Self, budget: &Budget) -> Result<Vec<Incompatibility>, OverBudget> {
        let _temporary = budget.scope();
        compatibility::check(&self.types, &writer.types, budget)
    }

    pub fn validate(&self, payload: &[u8], budget: &Budget) -> Result<(), PayloadError> {
        validate::validate(&self.types, payload, budget)?.map_err(|fault| self.error(fault))
    }

    pub fn decode(&self, payload: &[u8], budget: &Budget) -> Result<String, PayloadError> {
        self.validate(payload, budget)?;
        decode::decode(&self.types, payload, budget).map_err(|fault| self.error(fault))
    }

    pub fn encode(&self, json: &str, out: &mut Vec<u8>, budget: &Budget) -> Result<(), PayloadError> {
        let _temporary = budget.scope();
        let payload = encode::encode(&self.types, json, budget).map_err(|fault| self.error(fault))?;
        // A payload beyond the limits of validation could be written, but not read.
        self.validate(&payload, budget)?;
        out.extend_from_slice(&payload);
        Ok(())
    }

    pub(crate) fn shape(&self, builder: &mut Builder<'_>) -> Built {
        visit::shape(&self.types, self.types.root, "value", builder)
    }

    pub fn visit(
        &self,
        payload: &[u8],
        shape: &Shape,
        visitor: &mut impl Visitor,
        budget: &Budget,
    ) -> Result<(), PayloadError> {
        let mut visit = visit::Visit { types: &self.types, cursor: wire::Cursor(payload), budget, visitor };
        visit.any(self.types.root, shape).map_err(|fault| self.error(fault))
    }

    fn error(&self, fault: Fault) -> PayloadError {
        fault.into_error(&self.types)
    }
}

/// Runs `print`, and leaves only its result charged.
fn keeping_text(
    budget: &Budget,
    print: impl FnOnce() -> Result<String, OverBudget>,
) -> Result<String, OverBudget> {
    let temporary = budget.scope();
    let mut text = print()?;
    text.shrink_to_fit();
    drop(temporary);
    budget.allocate(text.len()).map(|()| text)
}
