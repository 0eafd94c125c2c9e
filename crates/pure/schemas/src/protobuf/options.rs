//! Converts options between text and descriptors.
//!
//! One option has many spellings, so a written option is encoded and then decoded again. One that cannot be encoded
//! stays as it was written. An encoded option that no file declares has no name, and is left out of the text.

use std::sync::LazyLock;

use ottla_budget::{Budget, OverBudget};

use super::ast::{Constant, Fault, Label, Options, Scalar, Setting, deeper, fail};
use super::descriptor::UNINTERPRETED_OPTION;
use super::lexer::is_dotted_name;
use super::memory::{Buffer, Charge, block_bytes};
use super::scalars::{decode_number, encode_number};
use super::table::{FieldType, GLOBAL_SCOPE, JsonForm, Kind, MessageId, ScopeId, Types};
use super::wire::{self, Item, Writer};
use super::{imports, linker};
use crate::format::Origin;

/// The types of the standard options, which need no import.
static STANDARD: LazyLock<Types> = LazyLock::new(|| {
    let budget = Budget::default();
    let file = imports::built_in("google/protobuf/descriptor.proto", &budget).ok().flatten();
    let types = file.and_then(|file| linker::link(&file, &[], Origin::Stored, &budget).ok());
    types.expect("invariant: descriptor.proto is built in and valid")
});

/// Standard options that only describe features to a compiler. Stored texts may have lost them.
const COMPILER_OPTIONS: [&str; 2] = ["feature_support", "edition_defaults"];
/// A message set holds each extension in a group, with these fields for its number and its message.
const SET_ITEM: u32 = 1;
const SET_ITEM_NUMBER: u32 = 2;
const SET_ITEM_MESSAGE: u32 = 3;
/// The steps of converting one value, which may be a float.
const VALUE_STEPS: u64 = 12;

/// Brings the options of a declaration in `scope` into their canonical form. `target` names their message.
pub fn rewrite(
    options: &mut Options,
    target: &str,
    types: &Types,
    scope: ScopeId,
    budget: &Budget,
) -> Result<(), Fault> {
    if options.is_empty() {
        return Ok(());
    }
    let codec = |types, scope| Codec { types, scope, budget };
    let (standard, custom) = (codec(&STANDARD, GLOBAL_SCOPE), codec(types, scope));
    let owners = [
        STANDARD.message_named(target, budget)?.map(|id| (standard, id)),
        types.message_named(target, budget)?.map(|id| (custom, id)),
    ];
    let first_written = encode(options, &owners, budget)?;
    let fields = by_number(&options.encoded, budget)?;
    let mut fields = Buffer::collect(fields.chunk_by(|a, b| a.number == b.number), budget)?;
    // Written options keep their order, after those that were encoded already.
    fields.sort_by_key(0, |same| same.iter().map(|it| it.offset).find(|offset| *offset >= first_written))?;
    let mut selection = Selection { strips: false, has_source_only: false };
    options.decoded = decode(&fields, &owners, &mut selection)?;
    if selection.has_source_only {
        selection.strips = true;
        let retained = decode(&fields, &owners, &mut selection)?;
        budget.allocate(size_of_val(&retained[..]))?;
        options.retained = Some(retained.into());
    }
    Ok(())
}

/// The messages that may have an option as a field: the standard one, and the one that the schema imports.
type Owners<'a> = [Option<(Codec<'a>, MessageId)>; 2];

/// Moves the written options that have a declaration to the encoded ones. Returns the offset of the first.
fn encode(options: &mut Options, owners: &Owners<'_>, budget: &Budget) -> Result<usize, OverBudget> {
    let mut out = Writer::new(budget);
    options.written.retain(|setting| {
        let start = out.len();
        let is_encoded = owners.iter().flatten().any(|(codec, id)| {
            out.truncate(start);
            codec.encode_path(*id, &setting.name, &setting.value, &mut out).is_some()
                && wire::read_tag(&mut &out[start..]).is_some_and(|tag| tag.0 != UNINTERPRETED_OPTION)
        });
        if is_encoded {
            budget.release(setting.heap_bytes())
        } else {
            out.truncate(start)
        }
        !is_encoded
    });
    if options.written.is_empty() {
        budget.free(std::mem::take(&mut options.written));
    }
    // This also reports a charge that failed above.
    budget.scan(out.len())?;
    budget.reserve(&mut options.encoded, out.len())?;
    options.encoded.extend_from_slice(&out);
    Ok(options.encoded.len() - out.len())
}

fn decode(
    fields: &[&[Occurrence<'_>]],
    owners: &Owners<'_>,
    selection: &mut Selection,
) -> Result<Vec<Setting>, Fault> {
    let mut settings = Vec::new();
    for same in fields {
        let mut owners = owners.iter().flatten();
        let found = owners
            .clone()
            .find_map(|(codec, id)| Some((codec, codec.types.messages[*id].field(same[0].number)?)));
        let Some((mut codec, mut field)) = found else { continue };
        // Only the imported message knows the extensions that are the features of a language.
        if let Some((custom, id)) = owners.next_back().filter(|_| field.name == "features")
            && let Some(features) = custom.types.messages[*id].field_named("features", codec.budget)?
            && features.number == field.number
        {
            (codec, field) = (custom, features);
        }
        if selection.skips(field.is_source_only || COMPILER_OPTIONS.contains(&field.name.as_str())) {
            continue;
        }
        let budget = codec.budget;
        let mut add = |path: &[&str], value| {
            let mut name = Vec::new();
            for part in path {
                let parts = if part.starts_with('[') {
                    ["(", part.trim_matches(['[', ']']), ")"]
                } else {
                    ["", part, ""]
                };
                budget.push(&mut name, budget.concat(&parts)?)?;
            }
            budget.push(&mut settings, Setting { name, value })
        };
        let mut values = codec.decode_field(field, same, 0, selection)?;
        for value in values.drain(..) {
            match value {
                // Each feature is an option of its own, as people write them.
                Constant::Message(mut members) if field.name == "features" => {
                    for (name, value) in members.drain(..) {
                        if !matches!(&value, Constant::Message(inner) if inner.is_empty()) {
                            add(&["features", &name], value)?;
                        }
                    }
                    budget.free(members);
                }
                value => add(&[&field.name], value)?,
            }
        }
        budget.free(values);
    }
    Ok(settings)
}

/// Returns the canonical form of a field's default value, if it is a value of that type.
pub fn default_value(
    types: &Types,
    kind: Kind,
    value: &Constant,
    budget: &Budget,
) -> Result<Option<Constant>, OverBudget> {
    budget.spend(VALUE_STEPS)?;
    Ok(match (kind, value) {
        (Kind::Enum(id), Constant::Word(name)) if types.enums[id].number_of(name, budget)?.is_some() => {
            Some(Constant::Word(budget.string(name)?))
        }
        (Kind::Scalar(Scalar::String), _) if value.as_str().is_none() => None,
        (Kind::Scalar(Scalar::String | Scalar::Bytes), Constant::Text(bytes)) => {
            Some(Constant::Text(budget.copy(bytes)?))
        }
        (Kind::Scalar(scalar), _) => encode_number(scalar, value).map(|bits| decode_number(scalar, bits)),
        _ => None,
    })
}

/// The choice of whether to decode the options that only the source has.
struct Selection {
    strips: bool,
    has_source_only: bool,
}

impl Selection {
    fn skips(&mut self, is_source_only: bool) -> bool {
        self.has_source_only |= is_source_only;
        is_source_only && self.strips
    }
}

/// The encoder and decoder of the options in one scope. To the encoder, a failed charge is an option that does not fit.
#[derive(Clone, Copy)]
struct Codec<'a> {
    types: &'a Types,
    scope: ScopeId,
    budget: &'a Budget,
}

impl Codec<'_> {
    fn field(&self, id: MessageId, name: &str) -> Option<&FieldType> {
        let (message, budget) = (&self.types.messages[id], self.budget);
        if name.starts_with(['(', '[']) {
            let name = &name[1..name.len() - 1];
            // An item of a message set may go by the name of its message.
            if message.is_message_set
                && let Some(kind) = self.types.resolve(self.scope, name, budget, |it| it.kind).ok()?
            {
                budget.spend(message.fields.len() as u64).ok()?;
                return message.fields.iter().find(|it| it.kind == kind);
            }
            let extension =
                self.types.resolve(self.scope, name, budget, |it| it.extension.filter(|it| it.0 == id));
            // Of two extensions with one number, the message has only the first.
            let suffix = name.trim_start_matches('.');
            return message
                .field(extension.ok()??.1)
                .filter(|it| it.name.trim_end_matches(']').ends_with(suffix));
        }
        // A group goes by the name of its message.
        let group = || {
            let _scope = budget.scope();
            let mut name = budget.string(name).ok()?;
            name.make_ascii_lowercase();
            message.field_named(&name, budget).ok()?.filter(|it| matches!(it.kind, Kind::Group(_)))
        };
        message.field_named(name, budget).ok()?.or_else(group)
    }

    /// Encodes a message in which only the field at `path` is set.
    fn encode_path(
        &self,
        id: MessageId,
        path: &[String],
        value: &Constant,
        out: &mut Writer<'_>,
    ) -> Option<()> {
        let (name, rest) = path.split_first()?;
        if self.types.messages[id].json_form == JsonForm::Any && name.contains('/') {
            return self.encode_any(name.trim_matches(['[', ']']), value, out);
        }
        let field = self.field(id, name)?;
        if self.types.messages[id].is_message_set {
            return out.nested(SET_ITEM, wire::GROUP_START, |out| {
                out.integer(SET_ITEM_NUMBER, field.number);
                self.encode_rest(field, SET_ITEM_MESSAGE, rest, value, out)
            });
        }
        self.encode_rest(field, field.number, rest, value, out)
    }

    /// Encodes the fields of an `Any` that is written as `[url] { … }`.
    fn encode_any(&self, url: &str, value: &Constant, out: &mut Writer<'_>) -> Option<()> {
        let (id, Constant::Message(members)) = (self.types.message_of_url(url, self.budget).ok()??, value)
        else {
            return None;
        };
        out.bytes(1, url);
        out.message(2, |out| self.encode_members(id, members, out))
    }

    fn encode_members(
        &self,
        id: MessageId,
        members: &[(String, Constant)],
        out: &mut Writer<'_>,
    ) -> Option<()> {
        members
            .iter()
            .try_for_each(|(name, value)| self.encode_path(id, std::slice::from_ref(name), value, out))
    }

    /// Encodes a field under this number, in which only the field at `rest` is set.
    fn encode_rest(
        &self,
        field: &FieldType,
        number: u32,
        rest: &[String],
        value: &Constant,
        out: &mut Writer<'_>,
    ) -> Option<()> {
        if rest.is_empty() {
            return self.encode_field(field, number, value, out);
        }
        let inner = field.kind.message()?;
        out.nested(number, field.wire_type, |out| self.encode_path(inner, rest, value, out))
    }

    fn encode_field(
        &self,
        field: &FieldType,
        number: u32,
        value: &Constant,
        out: &mut Writer<'_>,
    ) -> Option<()> {
        self.budget.spend(2).ok()?;
        let wire_type = field.wire_type;
        match (field.kind, value) {
            (_, Constant::List(values)) if field.label == Label::Repeated => {
                values.iter().try_for_each(|value| self.encode_field(field, number, value, out))?;
            }
            (Kind::Message(id) | Kind::Group(id), Constant::Message(members)) => {
                out.nested(number, wire_type, |out| self.encode_members(id, members, out))?
            }
            (Kind::Enum(id), Constant::Word(name)) => {
                out.integer(number, self.types.enums[id].number_of(name, self.budget).ok()??)
            }
            (Kind::Enum(_), _) => out.number(number, wire_type, encode_number(Scalar::Int32, value)?),
            (Kind::Scalar(Scalar::String), _) => out.bytes(number, value.as_str()?),
            (Kind::Scalar(Scalar::Bytes), Constant::Text(bytes)) => out.bytes(number, bytes),
            (Kind::Scalar(scalar), _) => out.number(number, wire_type, encode_number(scalar, value)?),
            _ => return None,
        }
        Some(())
    }

    /// Decodes all occurrences of a field. Unless it is repeated, the result has one value.
    fn decode_field(
        &self,
        field: &FieldType,
        same: &[Occurrence<'_>],
        depth: usize,
        selection: &mut Selection,
    ) -> Result<Vec<Constant>, Fault> {
        let (mut merged, mut values) = (Buffer::new(self.budget), Vec::new());
        let mut add = |item| {
            Ok::<_, Fault>(self.budget.push(&mut values, self.decode_value(field, item, depth, selection)?)?)
        };
        if field.label == Label::Repeated {
            for occurrence in same {
                match occurrence.item {
                    Item::Bytes(mut packed) if field.kind.is_number() => {
                        while !packed.is_empty() {
                            add(wire::read_value(&mut packed, field.wire_type).map_or_else(malformed, Ok)?)?;
                        }
                    }
                    item => add(item)?,
                }
            }
        } else if same.len() == 1 || field.kind.message().is_none() {
            add(same[same.len() - 1].item)?;
        } else {
            same.iter().try_for_each(|it| merged.append(it.item.bytes()))?;
            add(Item::Bytes(&merged))?;
        }
        if self.types.entry_of(field).is_some() {
            self.sort_entries(&mut values)?;
        }
        Ok(values)
    }

    /// Sorts the entries of a map by the text of their keys.
    fn sort_entries(&self, entries: &mut [Constant]) -> Result<(), OverBudget> {
        fn key(entry: &Constant) -> Option<&Constant> {
            let Constant::Message(members) = entry else { return None };
            members.iter().find(|it| it.0 == "key").map(|it| &it.1)
        }
        let _scope = self.budget.scope();
        // An escape has four bytes, and a string may double its size while it grows.
        let bytes = entries.iter().filter_map(key).map(|it| 64 + 12 * it.as_str().map_or(0, str::len)).sum();
        self.budget.allocate(bytes)?;
        self.budget.tree(entries.len(), bytes)?;
        entries.sort_by_cached_key(|entry| key(entry).map(Constant::to_string));
        Ok(())
    }

    fn decode_value(
        &self,
        field: &FieldType,
        item: Item<'_>,
        depth: usize,
        selection: &mut Selection,
    ) -> Result<Constant, Fault> {
        self.budget.spend(VALUE_STEPS)?;
        if field.kind == Kind::Scalar(Scalar::Bool) {
            self.budget.allocate(block_bytes("false".len()))?;
        }
        Ok(match (field.kind, item) {
            (Kind::Message(id) | Kind::Group(id), Item::Bytes(bytes)) => {
                self.decode_message(id, bytes, deeper(depth, None)?, selection)?
            }
            (Kind::Enum(id), Item::Number(number)) => {
                match self.types.enums[id].name_of(number as i32, self.budget)? {
                    Some(name) => Constant::Word(self.budget.string(name)?),
                    None => decode_number(Scalar::Int32, number),
                }
            }
            (Kind::Scalar(Scalar::String), Item::Bytes(bytes)) if str::from_utf8(bytes).is_err() => {
                malformed()?
            }
            (Kind::Scalar(Scalar::String | Scalar::Bytes), Item::Bytes(bytes)) => {
                Constant::Text(self.budget.copy(bytes)?)
            }
            (Kind::Scalar(scalar), Item::Number(bits)) if field.kind.is_number() => {
                decode_number(scalar, bits)
            }
            _ => malformed()?,
        })
    }

    /// Decodes an `Any` as `[url] { … }`, if that is possible. Its bytes depend on the order in which it was written.
    fn decode_any(
        &self,
        fields: &[Occurrence<'_>],
        depth: usize,
        selection: &mut Selection,
    ) -> Option<(String, Constant)> {
        let bytes =
            |number| fields.iter().rfind(|it| it.number == number).map_or(&[][..], |it| it.item.bytes());
        self.budget.spend(bytes(1).len() as u64 / 4).ok()?;
        let url = str::from_utf8(bytes(1))
            .ok()
            .filter(|it| it.contains('/') && it.split('/').all(is_dotted_name))?;
        let id = self.types.message_of_url(url, self.budget).ok()??;
        let value = self.decode_message(id, bytes(2), deeper(depth, None).ok()?, selection).ok()?;
        Some((self.budget.concat(&["[", url, "]"]).ok()?, value))
    }

    fn decode_message(
        &self,
        id: MessageId,
        bytes: &[u8],
        depth: usize,
        selection: &mut Selection,
    ) -> Result<Constant, Fault> {
        let (mut members, budget) = (Vec::new(), self.budget);
        let (message, mut fields) = (&self.types.messages[id], by_number(bytes, budget)?);
        if message.is_message_set {
            unwrap_items(&mut fields)?;
        } else if message.json_form == JsonForm::Any
            && let Some(member) = self.decode_any(&fields, depth, selection)
        {
            budget.push(&mut members, member)?;
            return Ok(Constant::Message(members));
        }
        for same in fields.chunk_by(|a, b| a.number == b.number) {
            // Stored texts may have lost the items of a message set.
            let is_kept = |it: &&FieldType| !selection.skips(it.is_source_only || message.is_message_set);
            let Some(field) = message.field(same[0].number).filter(is_kept) else { continue };
            let mut values = self.decode_field(field, same, depth, selection)?;
            let is_default = matches!(same[same.len() - 1].item, Item::Number(0) | Item::Bytes([]));
            let value = if field.label == Label::Repeated {
                (!values.is_empty()).then_some(Constant::List(values))
            } else {
                let value = values.pop().filter(|_| field.has_presence || !is_default);
                budget.free(values);
                value
            };
            if let Some(value) = value {
                budget.push(&mut members, (budget.string(&field.name)?, value))?;
            }
        }
        Ok(Constant::Message(members))
    }
}

fn malformed<T>() -> Result<T, Fault> {
    fail(None, "the value of an option in the descriptor does not fit its type")
}

/// One field of an encoded message.
struct Occurrence<'a> {
    number: u32,
    offset: usize,
    item: Item<'a>,
}

fn by_number<'a>(bytes: &'a [u8], budget: &'a Budget) -> Result<Buffer<'a, Occurrence<'a>>, Fault> {
    let (mut fields, mut rest) = (Buffer::new(budget), bytes);
    while !rest.is_empty() {
        let offset = bytes.len() - rest.len();
        let (number, item) = wire::next_field(&mut rest, budget)?.map_or_else(malformed, Ok)?;
        fields.push(Occurrence { number, offset, item })?;
    }
    fields.sort_by_key(0, |it| it.number)?;
    Ok(fields)
}

/// Replaces each item of a message set by the extension that it holds.
fn unwrap_items(fields: &mut Buffer<'_, Occurrence<'_>>) -> Result<(), OverBudget> {
    let budget = fields.budget;
    for field in fields.iter_mut().filter(|it| it.number == SET_ITEM) {
        budget.spend(field.item.bytes().len() as u64 / 3)?;
        for (number, item) in wire::fields(field.item.bytes()) {
            match number {
                SET_ITEM_NUMBER => field.number = item.bits() as u32,
                SET_ITEM_MESSAGE => field.item = item,
                _ => {}
            }
        }
    }
    fields.sort_by_key(0, |it| it.number)
}
