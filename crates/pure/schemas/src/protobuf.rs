//! Protocol Buffers, in proto2, proto3, or the editions 2023 and 2024.
//!
//! | module | job |
//! |---|---|
//! | `memory` | allocating, sorting and searching on a budget |
//! | `ast`, `wire` | the declarations of one file; the binary encoding |
//! | `lexer`, `parser`, `printer` | `.proto` text, in and out |
//! | `descriptor`, `serializer` | a `FileDescriptorProto`, in and out |
//! | `imports`, `built_in` | the files that a schema consists of |
//! | `table`, `linker`, `features` | the table of the messages and enums of all those files |
//! | `canonical`, `options` | the checks of a file, and the one form that its text and its descriptor share |
//! | `compatibility`, `validator` | the comparison of two schemas; the check of a payload |
//! | `digests` | the sketch of a file, and the numbering of its messages |
//! | `decoder`, `encoder`, `json_text`, `scalars` | payloads as JSON |
//! | `visit` | payloads as typed values |
//!
//! The parser is as lenient as those of other registries, because it must read what they have stored.
//!
//! All work is charged to the caller's budget. `parse` leaves the memory of the schema charged, a method that returns
//! a string leaves that, and the others leave nothing. A schema never grows after it is parsed.

mod ast;
mod built_in;
mod canonical;
mod compatibility;
mod decoder;
mod descriptor;
mod digests;
mod encoder;
mod features;
mod imports;
mod json_text;
mod lexer;
mod linker;
mod memory;
mod options;
mod parser;
mod printer;
mod scalars;
mod serializer;
mod table;
#[cfg(test)]
mod tests;
mod validator;
mod visit;
mod wire;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_budget::{Budget, OverBudget};

use self::ast::{Fault, File};
use self::memory::block_bytes;
use self::printer::Style;
use self::table::{Counting, Kind, MessageId, Types};
use crate::format::{Import, Incompatibility, Origin, PayloadError, SchemaError, without_bom};
use crate::shape::{Builder, Built, Shape, Visitor};

/// A parsed Protobuf schema.
#[derive(Debug)]
pub struct ProtobufSchema {
    file: File,
    types: Types,
    origin: Origin,
    numbering: Option<[u8; 32]>,
}

impl ProtobufSchema {
    /// Parses `.proto` text, or a `FileDescriptorProto` in base64.
    pub fn parse(
        text: &str,
        imports: &[Import<'_>],
        origin: Origin,
        budget: &Budget,
    ) -> Result<Self, SchemaError> {
        let (text, before) = (without_bom(text), budget.bytes_held());
        Self::compile(text, imports, origin, budget).map_err(|fault| {
            budget.release(budget.bytes_held().saturating_sub(before));
            budget.failure().map_or_else(|| SchemaError(fault.describe(text)), SchemaError::from)
        })
    }

    fn compile(text: &str, imports: &[Import<'_>], origin: Origin, budget: &Budget) -> Result<Self, Fault> {
        let mut file = imports::read(text, budget)?;
        let before = budget.bytes_held();
        let imported = imports::collect(&file, imports, origin, budget)?;
        let imported_bytes = budget.bytes_held() - before;
        let types = linker::link(&file, &imported, origin, budget)?;
        drop(imported);
        budget.release(imported_bytes);
        canonical::rewrite(&mut file, &types, origin, budget)?;
        // This also reports a failed charge that was taken for an invalid option.
        budget.allocate(size_of::<Self>())?;
        Ok(Self { numbering: digests::numbering(&file), file, types, origin })
    }

    /// Returns a digest of the package and the top-level messages, or nothing for an invalid text. It reads no imports.
    pub fn sketch(text: &str, budget: &Budget) -> Result<String, OverBudget> {
        let scope = budget.scope();
        let digest =
            imports::read(text, budget).ok().map(|file| digests::sketch(&file, budget)).transpose()?;
        drop(scope);
        base64(digest.as_ref().map_or(&[], |it| &it[..]), budget)
    }

    /// Prints `.proto` text in which every message has the indexes that it has in `protoc`'s descriptor of the source.
    pub fn text(&self, budget: &Budget) -> Result<String, OverBudget> {
        printer::print(&self.file, Style::AsDeclared, budget)
    }

    /// Prints `.proto` text with qualified names, and with imports, options and fields sorted.
    pub fn normalized(&self, budget: &Budget) -> Result<String, OverBudget> {
        printer::print(&self.file, Style::Normalized, budget)
    }

    /// Prints the parts of the schema that no registry's printer and no compiler changes.
    pub fn identity(&self, budget: &Budget) -> Result<String, OverBudget> {
        printer::print(&self.file, Style::Identity, budget)
    }

    /// Returns a digest of the indexes of the nested messages, which depend on the places of the maps among them.
    ///
    /// Two schemas with one [identity](Self::identity) must not share an id if both have a numbering and those differ.
    /// A text has none if a `map<…>` precedes a nested message, because other printers move maps there.
    pub fn numbering(&self) -> Option<[u8; 32]> {
        self.numbering
    }

    /// Returns the `FileDescriptorProto` in base64.
    pub fn serialized(&self, budget: &Budget) -> Result<String, OverBudget> {
        let scope = budget.scope();
        let text = base64(&serializer::serialize(&self.file, self.origin, budget)?, budget)?;
        drop(scope);
        budget.allocate(block_bytes(text.len())).map(|()| text)
    }

    /// Returns the full name of the message with these indexes.
    pub fn message_name(&self, path: &[usize]) -> Result<&str, PayloadError> {
        Ok(&self.types.messages[self.message(path)?].full_name)
    }

    /// Returns the names of the fields of the top-level messages, without groups and the fields of oneofs.
    pub fn top_level_fields(&self) -> Vec<&str> {
        let messages = &self.types.messages;
        let is_group = |kind| matches!(kind, Kind::Group(id) if messages[id].is_group);
        let top_level = self.types.top_level.iter().map(|id| &messages[*id]).filter(|it| !it.is_group);
        let fields = top_level.flat_map(|it| &it.fields);
        let plain = fields.filter(|it| it.oneof.is_none() && !it.is_extension() && !is_group(it.kind));
        plain.map(|it| it.name.as_str()).collect()
    }

    /// Returns the reasons why this schema cannot read what `writer` has written.
    pub fn check_reads(&self, writer: &Self, budget: &Budget) -> Result<Vec<Incompatibility>, OverBudget> {
        compatibility::check(&self.types, &writer.types, budget)
    }

    /// Checks that `payload` is the message with these indexes.
    pub fn validate(&self, path: &[usize], payload: &[u8], budget: &Budget) -> Result<(), PayloadError> {
        self.validated(path, payload, budget).map(drop)
    }

    /// Returns the message with these indexes as compact JSON.
    pub fn decode(&self, path: &[usize], payload: &[u8], budget: &Budget) -> Result<String, PayloadError> {
        decoder::decode(&self.types, self.validated(path, payload, budget)?, payload, budget)
    }

    /// Appends a JSON text as the first message.
    pub fn encode(&self, json: &str, out: &mut Vec<u8>, budget: &Budget) -> Result<(), PayloadError> {
        encoder::encode(&self.types, self.message(&[0])?, json, out, budget)
    }

    pub(crate) fn shape(&self, id: MessageId, builder: &mut Builder<'_>) -> Built {
        visit::shape(&self.types, Kind::Message(id), "value", builder)
    }

    /// Visits a payload for which [`Self::validated`] has returned `id`.
    pub fn visit(
        &self,
        id: MessageId,
        payload: &[u8],
        shape: &Shape,
        visitor: &mut impl Visitor,
        budget: &Budget,
    ) -> Result<(), PayloadError> {
        let mut visit = visit::Visit { decoder: decoder::Decoder::new(&self.types, budget), visitor };
        visit.value(Kind::Message(id), &[decoder::Occurrence::of(wire::Item::Bytes(payload))], shape)?;
        if visit.decoder.has_skipped.get() {
            visit.visitor.skip();
        }
        Ok(())
    }

    /// Returns the message that a valid payload is. If a stored text hides entries, some of its writers count those,
    /// so a payload that is not the message of the text may be that of `protoc`'s descriptor.
    pub fn validated(
        &self,
        path: &[usize],
        payload: &[u8],
        budget: &Budget,
    ) -> Result<MessageId, PayloadError> {
        let validate = |id| validator::validate(&self.types, id, payload, 0, budget).map(|()| id);
        let id = self.message(path)?;
        validate(id).or_else(|error| {
            let other = self.types.message_at(path, Counting::Descriptor).filter(|other| *other != id);
            other.and_then(|other| validate(other).ok()).ok_or(error)
        })
    }

    fn message(&self, path: &[usize]) -> Result<MessageId, PayloadError> {
        let missing = || PayloadError(format!("the schema has no message with the indexes {path:?}"));
        self.types.message_at(path, Counting::Text).ok_or_else(missing)
    }
}

fn base64(bytes: &[u8], budget: &Budget) -> Result<String, OverBudget> {
    budget.allocate(block_bytes(bytes.len().div_ceil(3) * 4))?;
    budget.spend(bytes.len() as u64 / 16).map(|()| BASE64_STANDARD.encode(bytes))
}
