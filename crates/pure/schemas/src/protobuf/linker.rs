//! Builds the table of types from a file and its imports. A field that the table cannot hold is left out, so that
//! payloads treat it as unknown. The checks of a new schema report it.

use std::collections::BTreeSet;

use ottla_budget::{Budget, OverBudget};

use super::ast::{
    Constant, EntryForm, Enum, FIELD_NUMBER_MAX, Fault, Field, FieldKind, File, Label, Message, Offset, Role,
    Scalar, Visibility, camel_case, check_length, fail, is_field_number, join, spell,
};
use super::features::{Features, Target};
use super::memory::{Buffer, Charge, TREE_ENTRY_BYTES, TREE_ROOT_BYTES};
use super::table::{
    EnumType, FieldType, GLOBAL_SCOPE, JsonForm, Kind, MessageId, MessageType, Scope, ScopeId, Types,
};
use crate::format::Origin;
use crate::limits::PROTOBUF_PACKAGE_PARTS_MAX;

/// The steps of one declaration, beside those of its memory and its lookups.
const DECLARATION_STEPS: u64 = 10;

/// Returns the table, whose memory stays charged.
pub fn link(root: &File, imported: &[File], origin: Origin, budget: &Budget) -> Result<Types, Fault> {
    let mut linker = Linker {
        types: Types::default(),
        origin,
        budget,
        pending: Buffer::new(budget),
        is_own: Buffer::new(budget),
    };
    let messages = imported.iter().chain([root]).map(|it| count_messages(&it.messages)).sum();
    budget.reserve(&mut linker.types.messages, messages)?;
    linker.add_scope(None)?;
    let mut main = (root, linker.declare_file(root, Source::Own)?);
    for file in imported {
        let top_level =
            linker.declare_file(file, Source::Import).map_err(|fault| Fault { at: None, ..fault })?;
        if root.wrapped().is_some() && root.wrapped() == file.name.as_deref() {
            main = (file, top_level);
        }
    }
    (linker.types.package, linker.types.top_level) = (budget.string(&main.0.package)?, main.1);
    // A message's own fields take precedence over extensions with their numbers.
    let mut pending = std::mem::replace(&mut linker.pending, Buffer::new(budget));
    pending.sort_by_key(0, |it| it.owner.is_none())?;
    pending.iter().try_for_each(|fields| linker.define(fields))?;
    linker.types.messages.iter_mut().try_for_each(|it| index_fields(it, budget))?;
    Ok(linker.types)
}

fn count_messages(messages: &[Message]) -> usize {
    messages.iter().map(|it| 1 + count_messages(&it.messages)).sum()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Own,
    Import,
}

/// A package or a message, in one file.
#[derive(Clone, Copy)]
struct Place<'a> {
    file: &'a File,
    source: Source,
    scope: ScopeId,
    /// Missing for the package.
    message: Option<MessageId>,
    features: Features,
}

/// Fields whose types are resolved once all types are declared.
struct Pending<'a> {
    place: Place<'a>,
    fields: &'a [Field],
    /// Missing for extensions.
    owner: Option<&'a Message>,
}

struct Linker<'a> {
    types: Types,
    origin: Origin,
    budget: &'a Budget,
    pending: Buffer<'a, Pending<'a>>,
    /// For each scope, whether it is a type that the schema's own file declares.
    is_own: Buffer<'a, bool>,
}

impl<'a> Linker<'a> {
    fn add_scope(&mut self, parent: Option<ScopeId>) -> Result<ScopeId, OverBudget> {
        self.budget.push(&mut self.types.scopes, Scope { parent, ..Scope::default() })?;
        self.is_own.push(false).map(|()| self.is_own.len() - 1)
    }

    fn child(&mut self, parent: ScopeId, name: &str) -> Result<ScopeId, OverBudget> {
        if let Some(id) = self.types.descend(parent, name, self.budget)? {
            return Ok(id);
        }
        let id = self.add_scope(Some(parent))?;
        let children = &mut self.types.scopes[parent].children;
        self.budget.search(children.len(), name.len())?;
        self.budget.allocate(if children.is_empty() { TREE_ROOT_BYTES } else { TREE_ENTRY_BYTES })?;
        children.insert(self.budget.string(name)?, id);
        Ok(id)
    }

    fn full_name(&self, place: &Place<'_>, name: &str, at: Offset) -> Result<String, Fault> {
        self.budget.spend(DECLARATION_STEPS)?;
        join(
            place.message.map_or(&place.file.package, |id| &self.types.messages[id].full_name),
            name,
            at,
            self.budget,
        )
    }

    fn declare_file(&mut self, file: &'a File, source: Source) -> Result<Vec<MessageId>, Fault> {
        check_length(&file.package, None)?;
        let mut parts = file.package.split_terminator('.');
        if parts.clone().count() > PROTOBUF_PACKAGE_PARTS_MAX {
            return fail(None, format!("the package has more than {PROTOBUF_PACKAGE_PARTS_MAX} parts"));
        }
        let scope = parts.try_fold(GLOBAL_SCOPE, |scope, part| self.child(scope, part))?;
        let features = Features::of(file.syntax).inside(&file.options, Target::File);
        let place = Place { file, source, scope, message: None, features };
        self.declare_all(&place, &file.messages, &file.enums, &file.extensions)
    }

    fn declare_all(
        &mut self,
        place: &Place<'a>,
        messages: &'a [Message],
        enums: &[Enum],
        extensions: &'a [Field],
    ) -> Result<Vec<MessageId>, Fault> {
        let mut ids = Vec::new();
        self.budget.reserve(&mut ids, messages.len())?;
        for message in messages {
            ids.push(self.declare_message(place, message)?);
        }
        enums.iter().try_for_each(|it| self.declare_enum(place, it))?;
        if !extensions.is_empty() {
            self.pending.push(Pending { place: *place, fields: extensions, owner: None })?;
        }
        Ok(ids)
    }

    /// Adds a type to the tree of names, and returns its scope and its full name.
    fn declare(
        &mut self,
        place: &Place<'a>,
        name: &str,
        (kind, visibility): (Kind, Visibility),
        at: Offset,
    ) -> Result<(ScopeId, String), Fault> {
        let full_name = self.full_name(place, name, at)?;
        let id = self.child(place.scope, name)?;
        if self.origin == Origin::New && self.is_own[id] {
            return fail(at, format!("'{full_name}' is defined twice in the schema and its imports"));
        }
        self.is_own[id] |= place.source == Source::Own;
        let scope = &mut self.types.scopes[id];
        if scope.kind.is_none() {
            scope.kind = Some(kind);
            scope.is_hidden = place.source == Source::Import && visibility == Visibility::Local;
        }
        Ok((id, full_name))
    }

    fn declare_message(&mut self, place: &Place<'a>, message: &'a Message) -> Result<MessageId, Fault> {
        let (id, budget, package) = (self.types.messages.len(), self.budget, &place.file.package);
        let (scope, full_name) =
            self.declare(place, &message.name, (Kind::Message(id), message.visibility), message.at)?;
        let mut declared = MessageType {
            full_name,
            local_name_start: if package.is_empty() { 0 } else { package.len() + 1 },
            is_map_entry: message.role == Role::MapEntry,
            is_group: message.role == Role::Group,
            is_message_set: message.number_max() != FIELD_NUMBER_MAX,
            ..MessageType::default()
        };
        for oneof in &message.oneofs {
            check_length(&oneof.name, message.at)?;
            budget.push(&mut declared.oneofs, budget.string(&oneof.name)?)?;
        }
        budget.reserve(&mut declared.fields, message.fields.len())?;
        budget.push(&mut self.types.messages, declared)?;
        let features = place.features.inside(&message.options, Target::Message);
        let inside = Place { scope, message: Some(id), features, ..*place };
        let nested = self.declare_all(&inside, &message.messages, &message.enums, &message.extensions)?;
        let those = |keep: fn(&Message) -> bool| {
            let kept = nested.iter().zip(&message.messages).filter(|it| keep(it.1));
            Buffer::collect(kept.map(|it| *it.0), budget)?.keep()
        };
        let declared = &mut self.types.messages[id];
        declared.nested_without_entries = those(|it| it.role != Role::MapEntry)?;
        // A new schema is stored with these entries spelled out.
        if (self.origin == Origin::Stored || place.source == Source::Import) && message.hides_entries() {
            declared.nested_in_text = those(|it| !it.is_entry_in(EntryForm::Map))?;
        }
        declared.nested = nested;
        self.pending.push(Pending { place: inside, fields: &message.fields, owner: Some(message) })?;
        Ok(id)
    }

    fn declare_enum(&mut self, place: &Place<'a>, it: &Enum) -> Result<(), Fault> {
        let (kind, budget) = (Kind::Enum(self.types.enums.len()), self.budget);
        let mut declared = EnumType {
            full_name: self.declare(place, &it.name, (kind, it.visibility), it.at)?.1,
            default: it.values.first().map_or(0, |value| value.number),
            is_closed: place.features.inside(&it.options, Target::Enum).is_closed,
            ..EnumType::default()
        };
        let mut by_name = Buffer::collect(it.values.iter().enumerate(), budget)?;
        by_name.sort_by_key(it.values.iter().map(|it| it.name.len()).sum(), |it| &it.1.name)?;
        let mut by_number = Buffer::new(budget);
        budget.reserve(&mut declared.values, it.values.len())?;
        for (position, value) in by_name.chunk_by(|a, b| a.1.name == b.1.name).map(|same| same[0]) {
            check_length(&value.name, value.at)?;
            by_number.push((value.number, position, declared.values.len() as u32))?;
            declared.values.push((budget.string(&value.name)?, value.number));
        }
        by_number.sort_by_key(0, |it| *it)?;
        let firsts = by_number.chunk_by(|a, b| a.0 == b.0).map(|same| same[0].2);
        declared.by_number = Buffer::collect(firsts, budget)?.keep()?;
        Ok(budget.push(&mut self.types.enums, declared)?)
    }

    fn define(&mut self, Pending { place, fields, owner }: &Pending<'_>) -> Result<(), Fault> {
        let budget = self.budget;
        let oneofs = owner.iter().flat_map(|it| &it.oneofs);
        let oneofs =
            Buffer::collect(oneofs.map(|it| place.features.inside(&it.options, Target::Oneof)), budget)?;
        for field in *fields {
            let at = field.at.filter(|_| place.source == Source::Own);
            budget.free(self.full_name(place, &field.name, at)?.into_bytes());
            let message = match &field.extendee {
                Some(name) => {
                    check_length(&name.written, at)?;
                    let id =
                        self.types.resolve(place.scope, &name.written, budget, |it| it.kind?.message())?;
                    id.filter(|id| !self.types.messages[*id].is_map_entry)
                }
                None => place.message,
            };
            let (Some(message), Some(kind)) = (message, self.kind_of(field, place.scope)?) else { continue };
            if !is_field_number(field.number) {
                continue;
            }
            let inherited = field.oneof.map_or(place.features, |index| oneofs[index]);
            let features = inherited.inside(&field.options, Target::Field);
            let mut defined = self.field_type(field, message, kind, features)?;
            if owner.is_none() {
                let scope = self.child(place.scope, &field.name)?;
                self.types.scopes[scope].extension.get_or_insert((message, defined.number));
                let full_name = self.full_name(place, &field.name, at)?;
                let name = std::mem::replace(&mut defined.name, budget.concat(&["[", &full_name, "]"])?);
                let json_name = std::mem::take(&mut defined.json_name);
                [full_name, name, json_name].into_iter().for_each(|it| budget.free(it.into_bytes()));
                defined.json_name = budget.string(&defined.name)?;
            }
            // The key and the value have the features of their map. An entry is defined before its owner.
            if let (FieldKind::Map(_), Kind::Message(entry)) = (&field.kind, kind) {
                let members = self.types.messages[entry].fields.iter_mut().take(2);
                members.for_each(|it| {
                    it.checks_utf8 = features.checks_utf8 && it.kind == Kind::Scalar(Scalar::String)
                });
            }
            budget.push(&mut self.types.messages[message].fields, defined)?;
        }
        Ok(())
    }

    fn kind_of(&self, field: &Field, scope: ScopeId) -> Result<Option<Kind>, OverBudget> {
        Ok(match &field.kind {
            FieldKind::Scalar(scalar) => Some(Kind::Scalar(*scalar)),
            FieldKind::Named(name) | FieldKind::Map(name) => {
                self.types.resolve(scope, &name.written, self.budget, |it| it.kind)?
            }
            FieldKind::Group(name) => {
                let id = self.types.resolve(scope, &name.written, self.budget, |it| it.kind?.message())?;
                id.filter(|id| self.types.messages[*id].is_group).map(Kind::Group)
            }
        })
    }

    fn field_type(
        &self,
        field: &Field,
        owner: MessageId,
        kind: Kind,
        features: Features,
    ) -> Result<FieldType, OverBudget> {
        let is_entry = |id: MessageId| self.types.messages[id].is_map_entry;
        let kind = match kind {
            Kind::Message(id) if features.is_delimited && !is_entry(id) && !is_entry(owner) => {
                Kind::Group(id)
            }
            other => other,
        };
        let is_plain = field.label == Label::None && field.oneof.is_none() && field.extendee.is_none();
        let label = if is_plain && !is_entry(owner) { features.presence } else { field.label };
        let is_repeated = label == Label::Repeated;
        let retention = field.options.get("retention");
        Ok(FieldType {
            name: self.budget.string(&field.name)?,
            json_name: match field.options.get("json_name").and_then(Constant::as_str) {
                Some(name) => self.budget.string(name)?,
                None => spell(camel_case(&field.name), field.name.len(), self.budget)?,
            },
            number: field.number as u32,
            label,
            kind,
            wire_type: kind.wire_type(),
            is_packed: is_repeated
                && kind.is_number()
                && field.options.flag("packed", 2).unwrap_or(features.is_packed),
            checks_utf8: features.checks_utf8 && kind == Kind::Scalar(Scalar::String),
            is_source_only: matches!(retention, Some(Constant::Word(word)) if word == "RETENTION_SOURCE")
                || field.options.encoded_number(17) == Some(2),
            has_presence: !is_repeated && (!is_plain || label != Label::None || kind.message().is_some()),
            oneof: field.oneof,
            required_index: None,
        })
    }
}

fn index_fields(message: &mut MessageType, budget: &Budget) -> Result<(), OverBudget> {
    let fields = &mut message.fields;
    let (count, name_bytes) =
        (fields.len(), fields.iter().map(|it| it.name.len() + it.json_name.len()).sum());
    if count > 1 {
        let _scope = budget.scope();
        budget.tree(count, name_bytes)?;
        budget.tree(count, 0)?;
        let (mut names, mut numbers) = (BTreeSet::new(), BTreeSet::new());
        let is_first: Vec<_> =
            fields.iter().map(|it| numbers.insert(it.number) && names.insert(&it.name)).collect();
        let mut is_first = is_first.into_iter();
        fields.retain(|_| is_first.next() == Some(true));
        fields.sort_unstable_by_key(|it| it.number);
    }
    for field in fields.iter_mut().filter(|it| it.label == Label::Required && !it.is_extension()) {
        field.required_index = Some(message.required_count);
        message.required_count += 1;
    }
    let sorted = |key: fn(&FieldType) -> &str| {
        let mut indexes = Buffer::collect(0..fields.len() as u32, budget)?;
        indexes.sort_by_key(name_bytes, |index| key(&fields[*index as usize]))?;
        indexes.keep()
    };
    (message.by_name, message.by_json_name) = (sorted(|it| &it.name)?, sorted(|it| &it.json_name)?);
    message.is_map_entry &= fields.len() == 2;
    message.field_steps = 1 + u64::from((count / 16 + 1).ilog2()) / 2;
    message.json_form = json_form(message);
    Ok(())
}

/// Returns the form of a well-known type. A message that has only the name of one is an ordinary message.
fn json_form(message: &MessageType) -> JsonForm {
    use Scalar::{Bool, Bytes, Double, Int32, Int64, String};
    let Some(name) = message.full_name.strip_prefix("google.protobuf.") else { return JsonForm::Object };
    let is = |number, scalar| message.field(number).is_some_and(|it| it.kind == Kind::Scalar(scalar));
    let repeated = message.fields.iter().filter(|it| it.label == Label::Repeated).count();
    let wrappers = ["Double", "Float", "Int64", "UInt64", "Int32", "UInt32", "Bool", "String", "Bytes"];
    match (name, message.fields.len(), repeated) {
        ("Empty", 0, 0) => JsonForm::Empty,
        ("Any", 2, 0) if is(1, String) && is(2, Bytes) => JsonForm::Any,
        ("Timestamp", 2, 0) if is(1, Int64) && is(2, Int32) => JsonForm::Timestamp,
        ("Duration", 2, 0) if is(1, Int64) && is(2, Int32) => JsonForm::Duration,
        ("FieldMask", 1, 1) if is(1, String) => JsonForm::FieldMask,
        ("Value", 6, 0) if message.fields[5].number == 6 && is(2, Double) && is(3, String) && is(4, Bool) => {
            JsonForm::Value
        }
        ("Struct" | "ListValue", 1, 1) => JsonForm::Unwrapped,
        (_, 1, 0) if name.strip_suffix("Value").is_some_and(|it| wrappers.contains(&it)) => {
            JsonForm::Unwrapped
        }
        _ => JsonForm::Object,
    }
}
