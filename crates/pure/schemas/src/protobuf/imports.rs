//! Reads a file in either form, and collects the files that it imports.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use ottla_budget::{Budget, OverBudget};

use super::ast::{
    DependencyKind, EntryForm, FIELD_NUMBER_MAX, Fault, Field, FieldKind, File, Label, Message, Offset,
    Options, Role, Syntax, TypeName, Visibility, entry_name, fail, is_map_key,
};
use super::memory::{Buffer, Charge, TREE_ENTRY_BYTES};
use super::{built_in, descriptor, parser};
use crate::format::{Import, Origin, without_bom};

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Reads text or a descriptor in base64. Labels, maps and groups come out the same for both.
pub fn read(text: &str, budget: &Budget) -> Result<File, Fault> {
    let text = without_bom(text);
    let file = match decode_base64(text, budget)? {
        Some(bytes) => descriptor::read(&bytes, budget)?,
        None => parser::parse(text, budget)?,
    };
    unified(file, budget)
}

fn decode_base64<'a>(text: &str, budget: &'a Budget) -> Result<Option<Buffer<'a, u8>>, OverBudget> {
    budget.spend(text.len() as u64 / 16)?;
    let text = text.trim();
    if text.is_empty() || text.starts_with("//") || text.bytes().any(|it| matches!(it, b' ' | b';' | b'{')) {
        return Ok(None);
    }
    budget.spend(text.len() as u64 / 8)?;
    let digits = Buffer::collect(text.bytes().filter(|it| !matches!(it, b'\r' | b'\n')), budget)?;
    let mut bytes =
        Buffer::collect(std::iter::repeat_n(0, base64::decoded_len_estimate(digits.len())), budget)?;
    let Ok(length) = BASE64.decode_slice(&digits[..], &mut bytes) else { return Ok(None) };
    bytes.truncate(length);
    Ok(Some(bytes))
}

/// An import that has not been read yet.
struct Wanted {
    path: String,
    /// Clients do not register the files of `import option` as references.
    is_optional: bool,
    /// The import of the schema's own file that leads to it.
    at: Offset,
}

/// Returns the files that `root` imports, directly or through others, with their paths as their names. A reference
/// takes precedence over a built-in file, because it may be a newer version of that.
pub fn collect(
    root: &File,
    references: &[Import<'_>],
    origin: Origin,
    budget: &Budget,
) -> Result<Vec<File>, Fault> {
    budget.tree(references.len(), references.iter().map(|it| it.name.len()).sum())?;
    let texts: BTreeMap<_, _> = references.iter().rev().map(|it| (it.name, it.text)).collect();
    let (mut wanted, mut next) = (Vec::new(), 0);
    let want = |wanted: &mut Vec<Wanted>, path: &str, kind, at| {
        let is_optional = kind == DependencyKind::Option;
        budget.push(wanted, Wanted { path: budget.string(path)?, is_optional, at })
    };
    root.imports.iter().try_for_each(|it| want(&mut wanted, &it.path, it.kind, it.at))?;
    let (mut seen, mut files, mut is_complete) = (BTreeSet::new(), Vec::new(), true);
    while let Some(Wanted { path, is_optional, at }) = wanted.get_mut(next) {
        let (path, is_optional, at) = (std::mem::take(path), *is_optional, *at);
        next += 1;
        budget.search(seen.len() + texts.len(), path.len())?;
        if seen.contains(&path) {
            continue;
        }
        let file = match texts.get(path.as_str()) {
            Some(text) => Some(read(text, budget).or_else(|fault| {
                fail(
                    at,
                    format!("the import '{path:.200}' is invalid: {}", fault.describe(without_bom(text))),
                )
            })?),
            None => built_in(&path, budget)?,
        };
        match file {
            Some(file) => {
                file.imports.iter().try_for_each(|it| want(&mut wanted, &it.path, it.kind, at))?;
                budget.push(&mut files, File { name: Some(budget.string(&path)?), ..file })?;
                budget.allocate(TREE_ENTRY_BYTES)?;
                seen.insert(path);
            }
            None if is_optional => {}
            None if origin == Origin::New => {
                return fail(
                    at,
                    format!("the import '{path:.200}' is not the name of one of the references"),
                );
            }
            // Another registry may have accepted a reference whose name is not the import path.
            None if std::mem::take(&mut is_complete) => {
                references.iter().try_for_each(|it| want(&mut wanted, it.name, DependencyKind::Plain, at))?;
            }
            None => {}
        }
    }
    Ok(files)
}

pub fn built_in(path: &str, budget: &Budget) -> Result<Option<File>, Fault> {
    budget.spend(10)?;
    built_in::text(path).map(|text| unified(parser::parse(&text, budget)?, budget)).transpose()
}

fn unified(mut file: File, budget: &Budget) -> Result<File, Fault> {
    unify(&mut [], &mut file.extensions, &mut file.messages, file.syntax, budget)?;
    // Only edition 2024 has a syntax for visibility.
    if file.syntax != Syntax::Edition2024 {
        file.enums.iter_mut().for_each(|it| it.visibility = Visibility::Unset);
    }
    Ok(file)
}

/// Gives the fields of one scope their canonical labels, and finds the messages of its maps and groups.
fn unify(
    fields: &mut [Field],
    extensions: &mut [Field],
    messages: &mut [Message],
    syntax: Syntax,
    budget: &Budget,
) -> Result<(), Fault> {
    let mut by_name = Buffer::collect(0..messages.len(), budget)?;
    by_name.sort_by_key(messages.iter().map(|it| it.name.len()).sum(), |index| &messages[*index].name)?;
    for field in fields.iter_mut().chain(extensions) {
        field.label = match (field.label, syntax) {
            (Label::None, Syntax::Proto2) if field.oneof.is_none() => Label::Optional,
            (Label::Optional, Syntax::Proto3) if field.extendee.is_some() => Label::None,
            (label, _) => label,
        };
        let (FieldKind::Named(name) | FieldKind::Group(name)) = &field.kind else { continue };
        let (simple_name, is_qualified) = (name.last_part(), name.written.starts_with('.'));
        budget.search(by_name.len(), simple_name.len())?;
        let end = by_name.partition_point(|index| *messages[*index].name <= *simple_name);
        let sibling =
            by_name[..end].last().map(|index| &mut messages[*index]).filter(|it| it.name == simple_name);
        match (&field.kind, sibling) {
            (FieldKind::Group(_), _) if field.at.is_some() => {}
            (FieldKind::Group(_), Some(it))
                if it.role == Role::Declared
                    && it.name.bytes().map(|it| it.to_ascii_lowercase()).eq(field.name.bytes()) =>
            {
                it.role = Role::Group;
                field.kind = FieldKind::Group(TypeName::new(&it.name, budget)?);
            }
            (FieldKind::Group(_), _) => {
                return fail(None, format!("the group '{:.200}' has no message of its name", field.name));
            }
            (_, Some(it)) if is_entry_of(it, field) => {
                (it.role, it.options) = (Role::MapEntry, Options::default());
                it.entry_form =
                    if is_qualified && field.at.is_some() { EntryForm::Java } else { EntryForm::Message };
                for member in &mut it.fields {
                    (member.label, member.options) = (Label::None, Options::default());
                }
                field.kind = FieldKind::Map(TypeName::new(&it.name, budget)?);
            }
            _ => {}
        }
    }
    for it in messages.iter_mut().filter(|it| it.role != Role::MapEntry) {
        unify_ranges(it);
        if syntax != Syntax::Edition2024 {
            it.visibility = Visibility::Unset;
            it.enums.iter_mut().for_each(|it| it.visibility = Visibility::Unset);
        }
        unify(&mut it.fields, &mut it.extensions, &mut it.messages, syntax, budget)?;
    }
    Ok(())
}

/// Corrects the ends that were written as `max`, whose value depends on an option of the message.
fn unify_ranges(message: &mut Message) {
    let max = message.number_max();
    let extensions = message.extension_ranges.iter_mut().flat_map(|it| &mut it.0);
    let ranges = extensions.chain(&mut message.reserved.ranges);
    ranges.filter(|it| it.1 == FIELD_NUMBER_MAX && it.0 != it.1).for_each(|it| it.1 = max);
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
        && message.name.chars().eq(entry_name(&field.name))
        && message.options.written.len() + message.options.encoded.len() <= 2
        && message.options.flag("map_entry", 7) == Some(true)
        && is_member(key, "key", 1)
        && is_member(value, "value", 2)
        && is_map_key(&key.kind)
        && message.messages.len() + message.enums.len() + message.oneofs.len() + message.extensions.len() == 0
}
