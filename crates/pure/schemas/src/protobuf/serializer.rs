//! Writes a `FileDescriptorProto`. The numbers here are those of the fields in `google/protobuf/descriptor.proto`.

use std::collections::BTreeSet;

use super::ast::{
    Constant, DependencyKind, Enum, Field, FieldKind, File, Label, Message, Options, Range, Reserved, Role,
    Scalar, Service, Setting, Syntax,
};
use super::descriptor::UNINTERPRETED_OPTION;
use super::wire::{FIXED64, Item, VARINT, Writer};

/// Encodes a file that is in its canonical form.
pub fn serialize(file: &File) -> Vec<u8> {
    let mut out = Writer::default();
    // Confluent's registry has the same name for a schema that was registered as text.
    out.bytes(1, file.name.as_deref().unwrap_or("default"));
    if !file.package.is_empty() {
        out.bytes(2, &file.package);
    }
    file.imports.iter().for_each(|it| out.bytes(3, &it.path));
    file.messages.iter().for_each(|it| out.message(4, |out| message(out, it, file.syntax)));
    file.enums.iter().for_each(|it| out.message(5, |out| enumeration(out, it)));
    file.services.iter().for_each(|it| out.message(6, |out| service(out, it)));
    file.extensions.iter().for_each(|it| out.message(7, |out| field(out, it, None)));
    options(&mut out, 8, &file.options);
    for (index, import) in (0..).zip(&file.imports) {
        match import.kind {
            DependencyKind::Plain => {}
            DependencyKind::Public => out.integer(10, index),
            DependencyKind::Weak => out.integer(11, index),
        }
    }
    if file.syntax == Syntax::Proto3 {
        out.bytes(12, file.syntax.name());
    }
    out.0
}

fn message(out: &mut Writer, it: &Message, syntax: Syntax) {
    out.bytes(1, &it.name);
    // In proto3, each `optional` field is the only member of a oneof, and these follow the declared oneofs.
    let mut optional = Vec::new();
    for member in &it.fields {
        let is_optional = syntax == Syntax::Proto3 && member.label == Label::Optional;
        let oneof = if is_optional { Some(it.oneofs.len() + optional.len()) } else { member.oneof };
        optional.extend(is_optional.then_some(&member.name));
        out.message(2, |out| field(out, member, oneof));
    }
    it.messages.iter().for_each(|it| out.message(3, |out| message(out, it, syntax)));
    it.enums.iter().for_each(|it| out.message(4, |out| enumeration(out, it)));
    for (numbers, range_options) in it.each_extension_range() {
        out.message(5, |out| {
            range(out, numbers, 1);
            options(out, 3, range_options);
        });
    }
    it.extensions.iter().for_each(|it| out.message(6, |out| field(out, it, None)));
    match it.role {
        Role::MapEntry => out.message(7, |out| out.integer(7, true)),
        Role::Declared | Role::Group => options(out, 7, &it.options),
    }
    for oneof in &it.oneofs {
        out.message(8, |out| {
            out.bytes(1, &oneof.name);
            options(out, 2, &oneof.options);
        });
    }
    let names = it.fields.iter().map(|it| &it.name).chain(it.oneofs.iter().map(|it| &it.name));
    let mut names: BTreeSet<_> = names.cloned().collect();
    for field in optional {
        let mut name = if field.starts_with('_') { field.clone() } else { format!("_{field}") };
        while !names.insert(name.clone()) {
            name.insert(0, 'X');
        }
        out.message(8, |out| out.bytes(1, name));
    }
    reserved(out, 9, &it.reserved, 1);
}

fn field(out: &mut Writer, it: &Field, oneof: Option<usize>) {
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
        Some(Constant::Text(bytes)) if scalar == Scalar::Bytes => out.bytes(7, c_escaped(bytes)),
        Some(Constant::Text(bytes)) => out.bytes(7, bytes),
        Some(other) => out.bytes(7, other.to_string()),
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

fn c_escaped(bytes: &[u8]) -> String {
    let escape = |&byte: &u8| match byte {
        b' '..=b'~' | b'\n' | b'\r' | b'\t' => byte.escape_ascii().to_string(),
        _ => format!("\\{byte:03o}"),
    };
    bytes.iter().map(escape).collect()
}

fn enumeration(out: &mut Writer, it: &Enum) {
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
}

fn service(out: &mut Writer, it: &Service) {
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

fn range(out: &mut Writer, (first, last): Range, excess: i32) {
    out.integer(1, first);
    out.integer(2, last.wrapping_add(excess));
}

fn reserved(out: &mut Writer, number: u32, it: &Reserved, excess: i32) {
    it.ranges.iter().for_each(|it| out.message(number, |out| range(out, *it, excess)));
    it.names.iter().for_each(|name| out.bytes(number + 1, name));
}

fn options(out: &mut Writer, number: u32, it: &Options) {
    if !it.is_empty() {
        out.message(number, |out| {
            out.0.extend(&it.encoded);
            it.written.iter().for_each(|it| out.message(UNINTERPRETED_OPTION, |out| uninterpreted(out, it)));
        });
    }
}

fn uninterpreted(out: &mut Writer, setting: &Setting) {
    for part in &setting.name {
        out.message(2, |out| {
            out.bytes(1, part.trim_matches(['(', ')']));
            out.integer(2, part.starts_with('('));
        });
    }
    match &setting.value {
        Constant::Word(word) => out.bytes(3, word),
        Constant::Integer(value) => {
            out.item(if *value < 0 { 5 } else { 4 }, VARINT, Item::Number(*value as u64))
        }
        Constant::Float(value) => out.item(6, FIXED64, Item::Number(value.to_bits())),
        Constant::Text(bytes) => out.bytes(7, bytes),
        Constant::List(_) => out.bytes(8, setting.value.to_string()),
        Constant::Message(_) => {
            let text = setting.value.to_string();
            out.bytes(8, &text[1..text.len() - 1]);
        }
    }
}
