//! Compares two schemas by the rules of Confluent's registry, and with its names for them.
//!
//! Messages are paired by name, and fields by number. An imported message is compared if a field has it as its type.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_budget::{Budget, OverBudget};

use super::ast::{Label, Scalar};
use super::memory::{Charge, TREE_ENTRY_BYTES};
use super::table::{FieldType, Kind, MessageId, MessageType, Types};
use crate::format::Incompatibility;
use crate::limits::INCOMPATIBILITIES_MAX;

/// The steps for one field, oneof or message, whose name is looked up in a tree.
const STEPS_PER_MEMBER: u64 = 10;

pub fn check(reader: &Types, writer: &Types, budget: &Budget) -> Result<Vec<Incompatibility>, OverBudget> {
    let _scope = budget.scope();
    let mut it = Comparison {
        reader,
        writer,
        budget,
        found: Vec::new(),
        seen: BTreeSet::new(),
        pending: VecDeque::new(),
    };
    if reader.package != writer.package {
        let description =
            format!("the reader's package is '{}' and the writer's '{}'", reader.package, writer.package);
        it.report("PACKAGE_CHANGED", "the package".to_owned(), description);
    }
    it.pair_by_name(&reader.top_level, &writer.top_level)?;
    while let Some((read, written)) = it.pending.pop_front().filter(|_| !it.is_full()) {
        it.messages(&reader.messages[read], &writer.messages[written])?;
    }
    Ok(it.found)
}

struct Comparison<'a> {
    reader: &'a Types,
    writer: &'a Types,
    budget: &'a Budget,
    found: Vec<Incompatibility>,
    /// Pairs of a reader's and a writer's message.
    seen: BTreeSet<(MessageId, MessageId)>,
    pending: VecDeque<(MessageId, MessageId)>,
}

/// The types that are compared with each other.
#[derive(Clone, Copy)]
enum Class<'a> {
    /// The first of the scalars that share an encoding.
    Scalar(Scalar),
    Message(MessageId),
    Group(MessageId),
    Map(&'a MessageType),
}

fn class(types: &Types, kind: Kind) -> Class<'_> {
    match kind {
        Kind::Message(id) if types.messages[id].is_map_entry => Class::Map(&types.messages[id]),
        Kind::Message(id) => Class::Message(id),
        Kind::Group(id) => Class::Group(id),
        Kind::Enum(_) => Class::Scalar(Scalar::Int32),
        Kind::Scalar(scalar) => Class::Scalar(match scalar {
            Scalar::Int64 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool => Scalar::Int32,
            Scalar::Sint64 => Scalar::Sint32,
            Scalar::Bytes => Scalar::String,
            Scalar::Sfixed32 => Scalar::Fixed32,
            Scalar::Sfixed64 => Scalar::Fixed64,
            other => other,
        }),
    }
}

fn own_fields(message: &MessageType) -> impl Iterator<Item = &FieldType> {
    message.fields.iter().filter(|it| !it.is_extension())
}

fn own_field(message: &MessageType, number: u32) -> Option<&FieldType> {
    message.field(number).filter(|it| !it.is_extension())
}

/// Returns for each oneof of the writer whether the reader has its name or one of its fields.
fn surviving_oneofs(read: &MessageType, written: &MessageType) -> Vec<bool> {
    let names: BTreeSet<_> = read.oneofs.iter().collect();
    let mut survivors: Vec<_> = written.oneofs.iter().map(|name| names.contains(name)).collect();
    let kept = own_fields(written).filter(|it| own_field(read, it.number).is_some());
    kept.filter_map(|it| it.oneof).for_each(|index| survivors[index] = true);
    survivors
}

impl Comparison<'_> {
    fn is_full(&self) -> bool {
        self.found.len() >= INCOMPATIBILITIES_MAX
    }

    fn report(&mut self, rule: &'static str, path: String, description: String) {
        if !self.is_full() {
            self.found.push(Incompatibility { rule, path, description });
        }
    }

    fn report_member(&mut self, rule: &'static str, message: &MessageType, name: &str, description: String) {
        self.report(rule, format!("{}.{name}", message.full_name), description);
    }

    fn enqueue(&mut self, read: MessageId, written: MessageId) -> Result<(), OverBudget> {
        self.budget.search(self.seen.len(), 0)?;
        if !self.seen.contains(&(read, written)) {
            self.budget.allocate(TREE_ENTRY_BYTES)?;
            self.seen.insert((read, written));
            self.pending.push_back((read, written));
        }
        Ok(())
    }

    /// Charges a temporary tree of names, and returns its memory.
    fn charge_names(&self, count: usize, name_bytes: usize) -> Result<usize, OverBudget> {
        let before = self.budget.bytes_held();
        self.budget.tree(count, name_bytes)?;
        Ok(self.budget.bytes_held() - before)
    }

    fn pair_by_name(&mut self, read: &[MessageId], written: &[MessageId]) -> Result<(), OverBudget> {
        if written.is_empty() {
            return Ok(());
        }
        let names = read
            .iter()
            .map(|id| &self.reader.messages[*id])
            .chain(written.iter().map(|id| &self.writer.messages[*id]));
        let name_bytes: usize = names.map(|it| it.full_name.len()).sum();
        self.budget.spend(name_bytes as u64 / 16)?;
        let charged = self.charge_names(read.len() + written.len(), name_bytes)?;
        let by_name: BTreeMap<_, _> =
            read.iter().map(|id| (self.reader.messages[*id].simple_name(), *id)).collect();
        for &id in written {
            let message = &self.writer.messages[id];
            match by_name.get(message.simple_name()) {
                Some(read) => self.enqueue(*read, id)?,
                None if message.is_group || self.is_full() => {}
                None => {
                    let description = "the writer has this message, and the reader does not".to_owned();
                    self.report("MESSAGE_REMOVED", message.full_name.clone(), description);
                }
            }
        }
        self.budget.release(charged);
        Ok(())
    }

    fn messages(&mut self, read: &MessageType, written: &MessageType) -> Result<(), OverBudget> {
        self.budget.spend(STEPS_PER_MEMBER * (1 + read.fields.len() + written.fields.len()) as u64)?;
        let names = read.oneofs.iter().chain(&written.oneofs);
        let charged = self.charge_names(names.clone().count(), names.map(String::len).sum())?;
        let survivors = surviving_oneofs(read, written);
        for field in own_fields(written) {
            let number = field.number;
            let oneof = field.oneof.filter(|index| survivors[*index]).map(|index| &written.oneofs[index]);
            if self.is_full() {
                return Ok(());
            } else if let Some(read_field) = own_field(read, number) {
                self.fields(read, read_field, field)?;
            } else if field.label == Label::Required {
                let description =
                    format!("the writer requires field {number}, and the reader does not have it");
                self.report_member("REQUIRED_FIELD_REMOVED", written, &field.name, description);
            } else if let Some(oneof) = oneof {
                let description =
                    format!("the writer has field {number} in the oneof '{oneof}', and the reader does not");
                self.report_member("ONEOF_FIELD_REMOVED", written, &field.name, description);
            }
        }
        for field in own_fields(read).filter(|it| it.label == Label::Required) {
            if own_field(written, field.number).is_none() && !self.is_full() {
                let description =
                    format!("the reader requires field {}, and the writer does not have it", field.number);
                self.report_member("REQUIRED_FIELD_ADDED", read, &field.name, description);
            }
        }
        self.oneofs(read, written);
        self.budget.release(charged);
        self.pair_by_name(&read.nested_without_entries, &written.nested_without_entries)
    }

    /// Checks that no oneof of the reader joins fields that the writer can set together.
    fn oneofs(&mut self, read: &MessageType, written: &MessageType) {
        // For each oneof: its first two fields that the writer has outside a oneof, and in different oneofs.
        let mut origins = vec![([None; 2], [None; 2]); read.oneofs.len()];
        for field in own_fields(read) {
            let (Some(index), Some(old)) = (field.oneof, own_field(written, field.number)) else { continue };
            let (plain, members) = &mut origins[index];
            let firsts: &mut [Option<&FieldType>; 2] = if old.oneof.is_none() { plain } else { members };
            match firsts {
                [None, _] => firsts[0] = Some(old),
                [Some(first), None] if old.oneof.is_none() || first.oneof != old.oneof => {
                    firsts[1] = Some(old)
                }
                _ => {}
            }
        }
        let name = |old: &FieldType| read.field(old.number).map_or("", |it| &it.name);
        for (oneof, origin) in read.oneofs.iter().zip(origins) {
            match origin {
                _ if self.is_full() => return,
                ([Some(first), Some(second)], _) | (_, [Some(first), Some(second)]) => {
                    let (first, second) = (name(first), name(second));
                    let description = format!(
                        "the reader has '{first}' and '{second}' in this oneof, and the writer can set both"
                    );
                    self.report_member("MULTIPLE_FIELDS_MOVED_TO_ONEOF", read, oneof, description);
                }
                ([Some(field), None], [Some(_), None]) => {
                    let description =
                        format!("the reader has it in the oneof '{oneof}', and the writer outside");
                    self.report_member("FIELD_MOVED_TO_EXISTING_ONEOF", read, name(field), description);
                }
                _ => {}
            }
        }
    }

    fn fields(
        &mut self,
        message: &MessageType,
        read: &FieldType,
        written: &FieldType,
    ) -> Result<(), OverBudget> {
        let kinds = match (class(self.reader, read.kind), class(self.writer, written.kind)) {
            (Class::Map(read), Class::Map(written)) => {
                [0, 1].map(|index| Some((read.fields[index].kind, written.fields[index].kind)))
            }
            _ => [Some((read.kind, written.kind)), None],
        };
        for (read_kind, written_kind) in kinds.into_iter().flatten() {
            if let Some(rule) = self.kinds(read_kind, written_kind)? {
                let names = (self.reader.name_of(read_kind), self.writer.name_of(written_kind));
                let description = format!("the reader's type is {} and the writer's {}", names.0, names.1);
                self.report_member(rule, message, &read.name, description);
                return Ok(());
            }
        }
        let labels = [read.label, written.label];
        let is_same =
            labels[0] == labels[1] || (labels.contains(&Label::None) && !labels.contains(&Label::Repeated));
        if read.kind.is_number() && !is_same {
            let [read_label, written_label] = labels.map(|label| match label {
                Label::None | Label::Optional => "optional",
                Label::Required => "required",
                Label::Repeated => "repeated",
            });
            let description = format!("the reader's field is {read_label} and the writer's {written_label}");
            self.report_member("FIELD_NUMERIC_LABEL_CHANGED", message, &read.name, description);
        } else if read.label == Label::Required && written.label != Label::Required {
            let description =
                format!("the reader requires field {}, and the writer may omit it", read.number);
            self.report_member("REQUIRED_FIELD_ADDED", message, &read.name, description);
        }
        Ok(())
    }

    /// Returns the rule that a change of a type breaks.
    fn kinds(&mut self, read: Kind, written: Kind) -> Result<Option<&'static str>, OverBudget> {
        self.budget.scan(self.reader.name_of(read).len())?;
        Ok(match (class(self.reader, read), class(self.writer, written)) {
            (Class::Scalar(read), Class::Scalar(written)) => {
                (read != written).then_some("FIELD_SCALAR_KIND_CHANGED")
            }
            (Class::Message(read), Class::Message(written)) | (Class::Group(read), Class::Group(written)) => {
                if self.reader.messages[read].local_name() != self.writer.messages[written].local_name() {
                    return Ok(Some("FIELD_NAMED_TYPE_CHANGED"));
                }
                self.enqueue(read, written)?;
                None
            }
            // Only the value of a map gets here, if it names the entry of another map.
            (Class::Map(read), Class::Map(written)) => {
                (read.local_name() != written.local_name()).then_some("FIELD_NAMED_TYPE_CHANGED")
            }
            _ => Some("FIELD_KIND_CHANGED"),
        })
    }
}
