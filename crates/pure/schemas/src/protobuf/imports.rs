//! Reads a file in either form, and collects the files that it imports.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::ast::{
    Fault, Field, FieldKind, File, Label, Message, Options, Role, Syntax, TypeName, entry_name, fail,
    is_map_key,
};
use super::{built_in, descriptor, parser};
use crate::format::{Import, Origin, without_bom};

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Reads text or a descriptor in base64. Labels, maps and groups come out the same for both.
pub fn read(text: &str) -> Result<File, Fault> {
    let text = without_bom(text);
    let mut file = match decode_base64(text) {
        Some(bytes) => descriptor::read(&bytes)?,
        None => parser::parse(text)?,
    };
    unify(&mut [], &mut file.extensions, &mut file.messages, file.syntax)?;
    Ok(file)
}

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim();
    if text.is_empty() || text.starts_with("//") || text.contains([' ', ';', '{']) {
        return None;
    }
    BASE64.decode(text.replace(['\r', '\n'], "")).ok()
}

/// Returns the files that `root` imports, directly or through others. A reference takes precedence over a built-in
/// file, because it may be a newer version of that.
pub fn collect(root: &File, references: &[Import<'_>], origin: Origin) -> Result<Vec<File>, Fault> {
    let texts: BTreeMap<_, _> = references.iter().rev().map(|it| (it.name, it.text)).collect();
    let mut pending: VecDeque<_> = root.imports.iter().map(|it| (it.path.clone(), it.at)).collect();
    let (mut seen, mut files, mut is_complete) = (BTreeSet::new(), Vec::new(), true);
    while let Some((path, at)) = pending.pop_front() {
        if !seen.insert(path.clone()) {
            continue;
        }
        let file = match texts.get(path.as_str()) {
            Some(text) => Some(read(text).or_else(|fault| {
                fail(
                    at,
                    format!("the import '{path:.200}' is invalid: {}", fault.describe(without_bom(text))),
                )
            })?),
            None => built_in(&path),
        };
        match file {
            Some(file) => {
                pending.extend(file.imports.iter().map(|it| (it.path.clone(), at)));
                files.push(file);
            }
            None if origin == Origin::New => {
                return fail(
                    at,
                    format!("the import '{path:.200}' is not the name of one of the references"),
                );
            }
            // Another registry may have accepted a reference whose name is not the import path.
            None if std::mem::take(&mut is_complete) => {
                pending.extend(references.iter().map(|it| (it.name.to_owned(), at)));
            }
            None => {}
        }
    }
    Ok(files)
}

pub fn built_in(path: &str) -> Option<File> {
    let mut file = built_in::file(path)?;
    unify(&mut [], &mut file.extensions, &mut file.messages, file.syntax).ok().map(|()| file)
}

/// Gives the fields of one scope their canonical labels, and finds the messages of its maps and groups.
fn unify(
    fields: &mut [Field],
    extensions: &mut [Field],
    messages: &mut [Message],
    syntax: Syntax,
) -> Result<(), Fault> {
    let indexes: BTreeMap<_, _> =
        messages.iter().enumerate().map(|(index, it)| (it.name.clone(), index)).collect();
    for field in fields.iter_mut().chain(extensions) {
        field.label = match (field.label, syntax) {
            (Label::None, Syntax::Proto2) if field.oneof.is_none() => Label::Optional,
            (Label::Optional, Syntax::Proto3) if field.extendee.is_some() => Label::None,
            (label, _) => label,
        };
        let (FieldKind::Named(name) | FieldKind::Group(name)) = &field.kind else { continue };
        let sibling = indexes.get(name.last_part()).map(|index| &mut messages[*index]);
        match (&field.kind, sibling) {
            (FieldKind::Group(_), _) if field.at.is_some() => {}
            (FieldKind::Group(_), Some(it))
                if it.role == Role::Declared && it.name.to_ascii_lowercase() == field.name =>
            {
                it.role = Role::Group;
                field.kind = FieldKind::Group(TypeName::new(it.name.clone()));
            }
            (FieldKind::Group(_), _) => {
                return fail(None, format!("the group '{:.200}' has no message of its name", field.name));
            }
            (_, Some(it)) if is_entry_of(it, field) => {
                (it.role, it.options) = (Role::MapEntry, Options::default());
                for member in &mut it.fields {
                    (member.label, member.options) = (Label::None, Options::default());
                }
                field.kind = FieldKind::Map(TypeName::new(it.name.clone()));
            }
            _ => {}
        }
    }
    for it in messages.iter_mut().filter(|it| it.role != Role::MapEntry) {
        unify(&mut it.fields, &mut it.extensions, &mut it.messages, syntax)?;
    }
    Ok(())
}

/// Returns whether a `map` declares exactly this message and field. Descriptors spell a map out, as does the text that
/// Confluent's Java serializer registers.
fn is_entry_of(message: &Message, field: &Field) -> bool {
    let is_member = |it: &Field, name, number| {
        let is_plain =
            matches!(it.label, Label::None | Label::Optional) && !matches!(it.kind, FieldKind::Group(_));
        it.name == name && it.number == number && is_plain
    };
    let [key, value] = &message.fields[..] else { return false };
    message.role == Role::Declared
        && field.label == Label::Repeated
        && field.extendee.is_none()
        && message.name == entry_name(&field.name)
        && message.options.written.len() + message.options.encoded.len() <= 2
        && message.options.flag("map_entry", 7) == Some(true)
        && is_member(key, "key", 1)
        && is_member(value, "value", 2)
        && is_map_key(&key.kind)
        && message.messages.len() + message.enums.len() + message.oneofs.len() + message.extensions.len() == 0
}
