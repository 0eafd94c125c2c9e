//! Builds the table of types from a file and its imports. A field that the table cannot hold is left out, so that
//! payloads treat it as unknown. The checks of a new schema report it.

use std::collections::BTreeSet;

use super::ast::{
    Allowance, Constant, Enum, Fault, Field, FieldKind, File, Label, Message, Offset, Role, Syntax,
    camel_case, fail, is_field_number, join,
};
use super::table::{EnumType, FieldType, GLOBAL_SCOPE, Kind, MessageId, MessageType, Scope, ScopeId, Types};
use crate::format::Origin;
use crate::limits::PROTOBUF_PACKAGE_PARTS_MAX;

/// The bytes of a name that count as one more decoded value.
const NAME_BYTES_PER_VALUE: usize = 64;

pub fn link(
    root: &File,
    imported: &[File],
    origin: Origin,
    allowance: &mut Allowance,
) -> Result<Types, Fault> {
    let types = Types { package: root.package.clone(), scopes: vec![Scope::default()], ..Types::default() };
    let mut linker = Linker { types, origin, allowance, pending: Vec::new(), own_scopes: BTreeSet::new() };
    linker.types.top_level = linker.declare_file(root, Source::Own)?;
    for file in imported {
        linker.declare_file(file, Source::Import).map_err(|fault| Fault { at: None, ..fault })?;
    }
    // A message's own fields take precedence over extensions with their numbers.
    let mut pending = std::mem::take(&mut linker.pending);
    pending.sort_by_key(|it| it.owner.is_none());
    for fields in &pending {
        linker.define(fields)?;
    }
    let mut types = linker.types;
    types.messages.iter_mut().for_each(index_fields);
    Ok(types)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Own,
    Import,
}

/// A package or a message, in one file.
#[derive(Clone)]
struct Place<'a> {
    file: &'a File,
    source: Source,
    scope: ScopeId,
    name: String,
}

/// Fields whose types are resolved once all types are declared.
struct Pending<'a> {
    place: Place<'a>,
    fields: &'a [Field],
    /// Missing for extensions.
    owner: Option<MessageId>,
}

struct Linker<'a> {
    types: Types,
    origin: Origin,
    allowance: &'a mut Allowance,
    pending: Vec<Pending<'a>>,
    /// The scopes of the types that the schema's own file declares.
    own_scopes: BTreeSet<ScopeId>,
}

impl<'a> Linker<'a> {
    fn child(&mut self, parent: ScopeId, name: &str) -> ScopeId {
        let next = self.types.scopes.len();
        let id = *self.types.scopes[parent].children.entry(name.to_owned()).or_insert(next);
        if id == next {
            self.types.scopes.push(Scope { parent: Some(parent), ..Scope::default() });
        }
        id
    }

    fn declare_file(&mut self, file: &'a File, source: Source) -> Result<Vec<MessageId>, Fault> {
        self.allowance.charge(&file.package, None)?;
        let parts = file.package.split_terminator('.');
        if parts.clone().count() > PROTOBUF_PACKAGE_PARTS_MAX {
            return fail(None, format!("the package has more than {PROTOBUF_PACKAGE_PARTS_MAX} parts"));
        }
        let scope = parts.fold(GLOBAL_SCOPE, |scope, part| self.child(scope, part));
        let place = Place { file, source, scope, name: file.package.clone() };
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
        for message in messages {
            ids.push(self.declare_message(place, message)?);
        }
        enums.iter().try_for_each(|it| self.declare_enum(place, it))?;
        if !extensions.is_empty() {
            self.pending.push(Pending { place: place.clone(), fields: extensions, owner: None });
        }
        Ok(ids)
    }

    /// Adds a type to the tree of names, and returns the place inside it.
    fn declare(&mut self, place: &Place<'a>, name: &str, kind: Kind, at: Offset) -> Result<Place<'a>, Fault> {
        let full_name = join(&place.name, name);
        self.allowance.charge(&full_name, at)?;
        let scope = self.child(place.scope, name);
        if self.origin == Origin::New && self.own_scopes.contains(&scope) {
            return fail(at, format!("'{full_name}' is defined twice in the schema and its imports"));
        }
        self.own_scopes.extend((place.source == Source::Own).then_some(scope));
        self.types.scopes[scope].kind.get_or_insert(kind);
        Ok(Place { scope, name: full_name, ..*place })
    }

    fn declare_message(&mut self, place: &Place<'a>, message: &'a Message) -> Result<MessageId, Fault> {
        let id = self.types.messages.len();
        let inside = self.declare(place, &message.name, Kind::Message(id), message.at)?;
        let package = &place.file.package;
        self.types.messages.push(MessageType {
            full_name: inside.name.clone(),
            local_name_start: if package.is_empty() { 0 } else { package.len() + 1 },
            scope: inside.scope,
            is_map_entry: message.role == Role::MapEntry,
            is_group: message.role == Role::Group,
            oneofs: message.oneofs.iter().map(|it| it.name.clone()).collect(),
            ..MessageType::default()
        });
        message.oneofs.iter().try_for_each(|it| self.allowance.charge(&it.name, message.at))?;
        let nested = self.declare_all(&inside, &message.messages, &message.enums, &message.extensions)?;
        let declared = nested.iter().copied().filter(|id| !self.types.messages[*id].is_map_entry).collect();
        self.types.messages[id].nested_without_entries = declared;
        self.types.messages[id].nested = nested;
        self.pending.push(Pending { place: inside, fields: &message.fields, owner: Some(id) });
        Ok(id)
    }

    fn declare_enum(&mut self, place: &Place<'a>, it: &Enum) -> Result<(), Fault> {
        let full_name = self.declare(place, &it.name, Kind::Enum(self.types.enums.len()), it.at)?.name;
        let default = it.values.first().map_or(0, |value| value.number);
        let mut declared = EnumType { full_name, default, ..EnumType::default() };
        for value in &it.values {
            self.allowance.charge(&value.name, value.at)?;
            if !declared.numbers.contains_key(&value.name) {
                declared.numbers.insert(value.name.clone(), value.number);
                declared.names.entry(value.number).or_insert_with(|| value.name.clone());
                declared.name_bytes_max = declared.name_bytes_max.max(value.name.len());
            }
        }
        self.types.enums.push(declared);
        Ok(())
    }

    fn define(&mut self, Pending { place, fields, owner }: &Pending<'_>) -> Result<(), Fault> {
        for field in *fields {
            let at = field.at.filter(|_| place.source == Source::Own);
            let full_name = join(&place.name, &field.name);
            self.allowance.charge(&full_name, at)?;
            field.extendee.iter().try_for_each(|it| self.allowance.charge(&it.written, at))?;
            let extendee = field.extendee.as_ref().and_then(|name| {
                let id = self.types.resolve(place.scope, &name.written, |it| it.kind?.message())?;
                Some(id).filter(|id| !self.types.messages[*id].is_map_entry)
            });
            let (Some(message), Some(kind)) = (owner.or(extendee), self.kind_of(field, place.scope)) else {
                continue;
            };
            self.allowance.charge(self.types.name_of(kind), at)?;
            if !is_field_number(field.number) {
                continue;
            }
            let mut defined = self.field_type(field, kind, place.file.syntax);
            if owner.is_none() {
                self.allowance.charge(&self.types.messages[message].full_name, at)?;
                let scope = self.child(place.scope, &field.name);
                self.types.scopes[scope].extension.get_or_insert((message, defined.number));
                defined.name = format!("[{full_name}]");
                defined.json_name = defined.name.clone();
            }
            self.types.messages[message].fields.push(defined);
        }
        Ok(())
    }

    fn kind_of(&self, field: &Field, scope: ScopeId) -> Option<Kind> {
        match &field.kind {
            FieldKind::Scalar(scalar) => Some(Kind::Scalar(*scalar)),
            FieldKind::Named(name) | FieldKind::Map(name) => {
                self.types.resolve(scope, &name.written, |it| it.kind)
            }
            FieldKind::Group(name) => {
                let id = self.types.resolve(scope, &name.written, |it| it.kind?.message())?;
                self.types.messages[id].is_group.then_some(Kind::Group(id))
            }
        }
    }

    fn field_type(&self, field: &Field, kind: Kind, syntax: Syntax) -> FieldType {
        let is_repeated = field.label == Label::Repeated;
        let is_plain = field.label == Label::None && field.oneof.is_none() && field.extendee.is_none();
        let json_name = field.options.get("json_name").and_then(Constant::as_str);
        let value_name_bytes =
            if let Kind::Enum(id) = kind { self.types.enums[id].name_bytes_max } else { 0 };
        FieldType {
            name: field.name.clone(),
            json_name: json_name.map_or_else(|| camel_case(&field.name), str::to_owned),
            number: field.number as u32,
            label: field.label,
            kind,
            wire_type: kind.wire_type(),
            is_packed: is_repeated
                && kind.is_number()
                && field.options.flag("packed", 2).unwrap_or(syntax == Syntax::Proto3),
            has_presence: !is_repeated && (!is_plain || kind.message().is_some()),
            oneof: field.oneof,
            required_index: None,
            weight: 1 + value_name_bytes / NAME_BYTES_PER_VALUE,
        }
    }
}

fn index_fields(message: &mut MessageType) {
    let (mut names, mut numbers) = (BTreeSet::new(), BTreeSet::new());
    message.fields.retain(|it| numbers.insert(it.number) && names.insert(it.name.clone()));
    message.fields.sort_by_key(|it| it.number);
    message.is_map_entry &= message.fields.len() == 2;
    let mut oneof_sizes = vec![0; message.oneofs.len()];
    message.fields.iter().filter_map(|it| it.oneof).for_each(|index| oneof_sizes[index] += 1);
    // Decoding visits every field, and those without presence appear even if they are absent.
    message.weight = message.fields.len() / 32;
    for (index, field) in message.fields.iter_mut().enumerate() {
        message.fields_by_name.insert(field.name.clone(), index);
        if field.label == Label::Required && !field.is_extension() {
            field.required_index = Some(message.required_count);
            message.required_count += 1;
        }
        // Setting a field of a oneof clears each of the others.
        field.weight +=
            field.name.len() / NAME_BYTES_PER_VALUE + field.oneof.map_or(0, |it| oneof_sizes[it] / 32);
        message.weight += if field.has_presence { 0 } else { field.weight };
    }
}
