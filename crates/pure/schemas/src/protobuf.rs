//! Protocol Buffers, in proto2 or proto3 syntax.
//!
//! | module | job |
//! |---|---|
//! | `ast`, `wire` | the declarations of one file; the binary encoding |
//! | `lexer`, `parser`, `printer` | `.proto` text, in and out |
//! | `descriptor`, `serializer` | a `FileDescriptorProto`, in and out |
//! | `imports`, `built_in` | the files that a schema consists of |
//! | `table`, `linker` | the table of the messages and enums of all those files |
//! | `canonical`, `options` | the checks of a file, and the one form that its text and its descriptor share |
//! | `compatibility`, `validator` | the comparison of two schemas; the check of a payload |
//! | `pool`, `json` | payloads as JSON |
//!
//! The parser is as lenient as those of other registries, because it must read what they have stored. `prost-reflect`
//! maps payloads to JSON. It only sees descriptors that are generated from the table, and payloads that are validated.

mod ast;
mod built_in;
mod canonical;
mod compatibility;
mod descriptor;
mod imports;
mod json;
mod lexer;
mod linker;
mod options;
mod parser;
mod pool;
mod printer;
mod serializer;
mod table;
#[cfg(test)]
mod tests;
mod validator;
mod wire;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use self::ast::{Allowance, Fault, File};
use self::json::JsonMapping;
use self::printer::Style;
use self::table::{MessageId, Types};
use crate::format::{Import, Incompatibility, Origin, PayloadError, SchemaError, without_bom};
use crate::limits::{Budget, OverBudget};

/// A parsed Protobuf schema.
#[derive(Debug)]
pub struct ProtobufSchema {
    file: File,
    types: Types,
    json: JsonMapping,
}

impl ProtobufSchema {
    /// Parses `.proto` text, or a `FileDescriptorProto` in base64.
    pub fn parse(text: &str, imports: &[Import<'_>], origin: Origin) -> Result<Self, SchemaError> {
        let text = without_bom(text);
        Self::compile(text, imports, origin).map_err(|fault| SchemaError(fault.describe(text)))
    }

    fn compile(text: &str, imports: &[Import<'_>], origin: Origin) -> Result<Self, Fault> {
        let mut file = imports::read(text)?;
        let mut allowance = Allowance::default();
        let imported = imports::collect(&file, imports, origin)?;
        let types = linker::link(&file, &imported, origin, &mut allowance)?;
        canonical::rewrite(&mut file, &types, origin, &mut allowance)?;
        Ok(Self { file, types, json: JsonMapping::default() })
    }

    /// Returns the package, and the top-level messages with the names of their fields. It reads no imports.
    pub fn sketch(text: &str) -> String {
        let Ok(file) = imports::read(text) else { return String::new() };
        let mut sketch = file.package.clone();
        for message in &file.messages {
            let mut fields: Vec<_> = message.fields.iter().map(|it| it.name.as_str()).collect();
            fields.sort_unstable();
            sketch.extend([" ", &message.name, ":", &fields.join(",")]);
        }
        sketch
    }

    /// Prints `.proto` text in which every message has the indexes that it had.
    pub fn text(&self) -> String {
        printer::print(&self.file, Style::AsDeclared)
    }

    /// Prints `.proto` text with qualified names, and with imports, options and fields sorted.
    pub fn normalized(&self) -> String {
        printer::print(&self.file, Style::Normalized)
    }

    /// Prints the parts of the schema that no registry's printer changes.
    pub fn identity(&self) -> String {
        printer::print(&self.file, Style::Identity)
    }

    /// Returns the `FileDescriptorProto` in base64.
    pub fn serialized(&self) -> String {
        BASE64_STANDARD.encode(serializer::serialize(&self.file))
    }

    /// Returns the full name of the message with these indexes.
    pub fn message_name(&self, path: &[usize]) -> Result<&str, PayloadError> {
        Ok(&self.types.messages[self.message(path)?].full_name)
    }

    /// Returns the reasons why this schema cannot read what `writer` has written.
    pub fn check_reads(
        &self,
        writer: &Self,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, OverBudget> {
        compatibility::check(&self.types, &writer.types, budget)
    }

    /// Checks that `payload` is the message with these indexes.
    pub fn validate(&self, path: &[usize], payload: &[u8]) -> Result<(), PayloadError> {
        validator::validate(&self.types, self.message(path)?, payload, 0).map(drop)
    }

    /// Decodes the message with these indexes.
    pub fn decode(&self, path: &[usize], payload: &[u8]) -> Result<Value, PayloadError> {
        self.json.decode(&self.types, self.message(path)?, payload)
    }

    /// Appends `value` as the first message.
    pub fn encode(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), PayloadError> {
        out.extend(self.json.encode(&self.types, self.message(&[0])?, value)?);
        Ok(())
    }

    fn message(&self, path: &[usize]) -> Result<MessageId, PayloadError> {
        let missing = || PayloadError(format!("the schema has no message with the indexes {path:?}"));
        self.types.message_at(path).ok_or_else(missing)
    }
}
