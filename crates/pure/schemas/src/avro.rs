//! Apache Avro: schemas as Avro for Java 1.12 parses, prints and compares them, and payloads in the binary encoding.
//!
//! | module | job |
//! |---|---|
//! | `model` | the types of a schema and of its imports, in one arena |
//! | `source`, `parse`, `defaults` | text to JSON, JSON to types, and the check of default values |
//! | `print`, `sketch` | types to text, and a digest of a text |
//! | `compatibility` | whether one schema reads what another has written |
//! | `wire`, `fault`, `decimal` | the encodings of single values, and errors that name a field |
//! | `validate`, `decode`, `encode` | payloads |
//!
//! `docs/adr/0015-avro-is-parsed-here.md` says why no library does this.

mod compatibility;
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
mod wire;

use serde_json::Value;

use self::model::Types;
use self::print::Style;
use crate::format::{Import, Incompatibility, Origin, PayloadError, SchemaError};
use crate::limits::{Budget, OverBudget};

/// A parsed Avro schema, with the named types of its imports.
#[derive(Debug)]
pub struct AvroSchema {
    types: Types,
    /// The text that was parsed.
    source: String,
}

impl AvroSchema {
    pub fn parse(text: &str, imports: &[Import<'_>], origin: Origin) -> Result<Self, SchemaError> {
        Ok(Self { types: parse::parse(text, imports, origin)?, source: text.to_owned() })
    }

    pub fn sketch(text: &str) -> String {
        sketch::sketch(text)
    }

    pub fn text(&self) -> String {
        self.parsable(Style::Plain)
    }

    pub fn normalized(&self) -> String {
        self.parsable(Style::Sorted)
    }

    pub fn identity(&self) -> String {
        print::print(&self.types, Style::Identity).text
    }

    pub fn resolved(&self) -> String {
        print::print(&self.types, Style::Resolved).text
    }

    /// Prints each type where it is first used. In rare cases that would nest too deeply or change the meaning of a
    /// name, and the definitions stay where the source has them.
    fn parsable(&self, style: Style) -> String {
        let printed = print::print(&self.types, style);
        if !printed.is_ambiguous && source::without_comments(&printed.text).is_ok() {
            return printed.text;
        }
        source::read(&self.source).map_or_else(|_| self.source.clone(), |json| print::json(&json, style))
    }

    pub fn record_name(&self) -> Option<&str> {
        self.types[self.types.root].named.as_ref().map(|named| named.name.full())
    }

    pub fn check_reads(
        &self,
        writer: &Self,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, OverBudget> {
        compatibility::check(&self.types, &writer.types, budget)
    }

    pub fn validate(&self, payload: &[u8]) -> Result<(), PayloadError> {
        validate::validate(&self.types, payload).map_err(|fault| fault.into_error(&self.types))
    }

    pub fn decode(&self, payload: &[u8]) -> Result<Value, PayloadError> {
        self.validate(payload)?;
        decode::decode(&self.types, payload).map_err(|fault| fault.into_error(&self.types))
    }

    pub fn encode(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), PayloadError> {
        let payload = encode::encode(&self.types, value).map_err(|fault| fault.into_error(&self.types))?;
        // A payload beyond the limits of validation could be written, but not read.
        self.validate(&payload)?;
        out.extend_from_slice(&payload);
        Ok(())
    }
}
