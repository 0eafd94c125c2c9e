//! Writes a `FileDescriptorProto`. The numbers here are those of the fields in `google/protobuf/descriptor.proto`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use ottla_budget::{Budget, OverBudget};

use super::ast::{
    Constant, DependencyKind, EntryForm, Enum, Field, FieldKind, File, Label, Message, Options, Range,
    Reserved, Role, Scalar, Service, Setting, Syntax, Visibility,
};
use super::descriptor::{EDITIONS, UNINTERPRETED_OPTION};
use super::features::{self, Target};
use super::memory::{Buffer, Charge, block_bytes};
use super::wire::{FIXED64, VARINT, Writer};
use crate::format::Origin;

/// Encodes a file that is in its canonical form.
pub fn serialize<'a>(file: &File, origin: Origin, budget: &'a Budget) -> Result<Writer<'a>, OverBudget> {
    let mut out = Writer::new(budget);
    // Confluent's registry has the same name for a schema that was registered as text.
    out.bytes(1, file.name.as_deref().unwrap_or("default"));
    if !file.package.is_empty() {
        out.bytes(2, &file.package);
    }
    let imports = file.imports.iter().filter(|it| it.kind != DependencyKind::Option);
    imports.clone().for_each(|it| out.bytes(3, &it.path));
    file.messages.iter().try_for_each(|it| out.message(4, |out| message(out, it, file.syntax, origin)))?;
    file.enums.iter().for_each(|it| out.message(5, |out| enumeration(out, it)));
    file.services.iter().for_each(|it| out.message(6, |out| service(out, it)));
    file.extensions.iter().for_each(|it| out.message(7, |out| field(out, it, None)));
    options(&mut out, 8, &file.options);
    for (index, import) in (0..).zip(imports) {
        match import.kind {
            DependencyKind::Plain | DependencyKind::Option => {}
            DependencyKind::Public => out.integer(10, index),
            DependencyKind::Weak => out.integer(11, index),
        }
    }
    if file.syntax == Syntax::Proto3 {
        out.bytes(12, file.syntax.name());
    }
    if let Some((_, number)) = EDITIONS.iter().find(|it| it.0 == file.syntax) {
        out.bytes(12, "editions");
        out.integer(14, *number);
    }
    file.imports.iter().filter(|it| it.kind == DependencyKind::Option).for_each(|it| out.bytes(15, &it.path));
    budget.spend(1).map(|()| out)
}

fn message(out: &mut Writer<'_>, it: &Message, syntax: Syntax, origin: Origin) -> Result<(), OverBudget> {
    out.bytes(1, &it.name);
    // In proto3, each `optional` field is the only member of a oneof, and these follow the declared oneofs.
    let mut optional = Buffer::new(out.budget);
    for member in &it.fields {
        let is_optional = syntax == Syntax::Proto3 && member.label == Label::Optional;
        let oneof = if is_optional { Some(it.oneofs.len() + optional.len()) } else { member.oneof };
        if is_optional {
            optional.push(member.name.as_str())?;
        }
        out.message(2, |out| field(out, member, oneof));
    }
    nested(out, it, syntax, origin)?;
    it.enums.iter().for_each(|it| out.message(4, |out| enumeration(out, it)));
    for (numbers, range_options) in it.each_extension_range() {
        out.message(5, |out| {
            range(out, numbers, 1);
            options(out, 3, range_options);
        });
    }
    it.extensions.iter().for_each(|it| out.message(6, |out| field(out, it, None)));
    options(out, 7, &it.options);
    for oneof in &it.oneofs {
        out.message(8, |out| {
            out.bytes(1, &oneof.name);
            options(out, 2, &oneof.options);
        });
    }
    optional_oneofs(out, it, &optional)?;
    reserved(out, 9, &it.reserved, 1);
    visibility(out, 11, it.visibility);
    Ok(())
}

fn nested(out: &mut Writer<'_>, owner: &Message, syntax: Syntax, origin: Origin) -> Result<(), OverBudget> {
    let mut messages = Buffer::collect(&owner.messages, out.budget)?;
    // A stored text is returned unchanged, so the descriptor must count as its readers do.
    if origin == Origin::Stored && owner.hides_entries() {
        messages.sort_by_key(0, |it| it.is_entry_in(EntryForm::Map))?;
    }
    let maps = owner.fields.iter().filter(|_| syntax.is_edition()).filter_map(|it| match &it.kind {
        FieldKind::Map(name) => Some((name.last_part(), &it.options)),
        _ => None,
    });
    let mut maps = Buffer::collect(maps, out.budget)?;
    maps.sort_by_key(maps.iter().map(|it| it.0.len()).sum(), |it| it.0)?;
    for it in messages.iter() {
        if it.role == Role::MapEntry {
            out.budget.search(maps.len(), it.name.len())?;
            let map = maps.binary_search_by_key(&it.name.as_str(), |it| it.0).ok().map(|index| maps[index].1);
            out.budget.spend(map.map_or(0, |it| it.encoded.len() as u64))?;
            out.message(3, |out| entry(out, it, map));
        } else {
            out.message(3, |out| message(out, it, syntax, origin))?;
        }
    }
    Ok(())
}

/// Writes the entry of a map. Its key and value get the features among the options of that field.
fn entry(out: &mut Writer<'_>, it: &Message, map: Option<&Options>) {
    out.bytes(1, &it.name);
    for member in &it.fields {
        out.message(2, |out| {
            field(out, member, None);
            for set in map.into_iter().flat_map(|it| features::encoded(it, Target::Field)) {
                out.message(8, |out| out.bytes(Target::Field as u32, set));
            }
        });
    }
    out.message(7, |out| out.integer(7, true));
}

/// Writes the oneof of each of these fields, with the name that `protoc` gives it.
fn optional_oneofs(out: &mut Writer<'_>, it: &Message, fields: &[&str]) -> Result<(), OverBudget> {
    if fields.is_empty() {
        return Ok(());
    }
    let budget = out.budget;
    let names = it.fields.iter().map(|it| &it.name).chain(it.oneofs.iter().map(|it| &it.name));
    let before = budget.bytes_held();
    budget.tree(names.clone().count() + fields.len(), names.clone().map(String::len).sum())?;
    let mut charged = budget.bytes_held() - before;
    let mut names: BTreeSet<_> = names.map(|it| Cow::Borrowed(it.as_str())).collect();
    for field in fields {
        let mut name = budget.concat(&[if field.starts_with('_') { "" } else { "_" }, field])?;
        while budget.search(names.len(), name.len()).map(|()| names.contains(name.as_str()))? {
            let longer = budget.concat(&["X", &name])?;
            budget.free(std::mem::replace(&mut name, longer).into_bytes());
        }
        out.message(8, |out| out.bytes(1, &name));
        charged += block_bytes(name.len());
        names.insert(name.into());
    }
    budget.release(charged);
    Ok(())
}

fn visibility(out: &mut Writer<'_>, number: u32, it: Visibility) {
    if it != Visibility::Unset {
        out.integer(number, it as i32);
    }
}

/// Writes a string field. A failed charge is reported at the end of the file.
fn formatted(out: &mut Writer<'_>, number: u32, text: fmt::Arguments<'_>) {
    let _ = out.message(number, |out| out.write_fmt(text));
}

fn field(out: &mut Writer<'_>, it: &Field, oneof: Option<usize>) {
    out.bytes(1, &it.name);
    if let Some(extendee) = &it.extendee {
        out.bytes(2, extendee.qualified());
    }
    out.integer(3, it.number);
    let label = match it.label {
        Label::None | Label::Optional => 1,
        Label::Required => 2,
        Label::Repeated => 3,
    };
    out.integer(4, label);
    let (scalar, name) = match &it.kind {
        FieldKind::Scalar(scalar) => (*scalar, None),
        FieldKind::Named(name) if name.is_enum => (Scalar::Enum, Some(name)),
        FieldKind::Named(name) | FieldKind::Map(name) => (Scalar::Message, Some(name)),
        FieldKind::Group(name) => (Scalar::Group, Some(name)),
    };
    out.integer(5, scalar as i32);
    if let Some(name) = name {
        out.bytes(6, name.qualified());
    }
    match &it.default {
        Some(Constant::Text(bytes)) if scalar == Scalar::Bytes => out.message(7, |out| c_escaped(out, bytes)),
        Some(Constant::Text(bytes)) => out.bytes(7, bytes),
        Some(other) => formatted(out, 7, format_args!("{other}")),
        None => {}
    }
    options(out, 8, &it.options);
    if let Some(index) = oneof {
        out.integer(9, index as i64);
    }
    if let Some(name) = &it.json_name {
        out.bytes(10, name);
    }
    if oneof.is_some() && it.label == Label::Optional {
        out.integer(17, true);
    }
}

fn c_escaped(out: &mut Writer<'_>, bytes: &[u8]) {
    for &byte in bytes {
        match byte {
            b' '..=b'~' | b'\n' | b'\r' | b'\t' => byte.escape_ascii().for_each(|it| out.raw(&[it])),
            _ => out.raw(&[b'\\', b'0' + (byte >> 6), b'0' + (byte >> 3 & 7), b'0' + (byte & 7)]),
        }
    }
}

fn enumeration(out: &mut Writer<'_>, it: &Enum) {
    out.bytes(1, &it.name);
    for value in &it.values {
        out.message(2, |out| {
            out.bytes(1, &value.name);
            out.integer(2, value.number);
            options(out, 3, &value.options);
        });
    }
    options(out, 3, &it.options);
    reserved(out, 4, &it.reserved, 0);
    visibility(out, 6, it.visibility);
}

fn service(out: &mut Writer<'_>, it: &Service) {
    out.bytes(1, &it.name);
    for method in &it.methods {
        out.message(2, |out| {
            out.bytes(1, &method.name);
            (2..).zip(&method.messages).for_each(|(number, it)| out.bytes(number, it.0.qualified()));
            options(out, 4, &method.options);
            (5..).zip(&method.messages).filter(|it| it.1.1).for_each(|it| out.integer(it.0, true));
        });
    }
    options(out, 3, &it.options);
}

fn range(out: &mut Writer<'_>, (first, last): Range, excess: i32) {
    out.integer(1, first);
    out.integer(2, last.wrapping_add(excess));
}

fn reserved(out: &mut Writer<'_>, number: u32, it: &Reserved, excess: i32) {
    it.ranges.iter().for_each(|it| out.message(number, |out| range(out, *it, excess)));
    it.names.iter().for_each(|name| out.bytes(number + 1, name));
}

fn options(out: &mut Writer<'_>, number: u32, it: &Options) {
    if !it.is_empty() {
        out.message(number, |out| {
            out.raw(&it.encoded);
            it.written.iter().for_each(|it| out.message(UNINTERPRETED_OPTION, |out| uninterpreted(out, it)));
        });
    }
}

fn uninterpreted(out: &mut Writer<'_>, setting: &Setting) {
    for part in &setting.name {
        out.message(2, |out| {
            out.bytes(1, part.trim_matches(['(', ')']));
            out.integer(2, part.starts_with('('));
        });
    }
    match &setting.value {
        Constant::Word(word) => out.bytes(3, word),
        Constant::Integer(value) => out.number(if *value < 0 { 5 } else { 4 }, VARINT, *value as u64),
        Constant::Float(value) => out.number(6, FIXED64, value.to_bits()),
        Constant::Text(bytes) => out.bytes(7, bytes),
        Constant::List(_) => formatted(out, 8, format_args!("{}", setting.value)),
        Constant::Message(members) => {
            let _ = out.message(8, |out| {
                members.iter().try_for_each(|(name, value)| write!(out, "{name}: {value} "))
            });
        }
    }
}
