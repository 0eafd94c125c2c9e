//! Compares two schemas by the rules of Confluent's registry, and with its names for them.
//!
//! Messages are paired by name, and fields by number. An imported message is compared if a field has it as its type.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::ast::{Label, Scalar};
use super::table::{FieldType, Kind, MessageId, MessageType, Types};
use crate::format::Incompatibility;
use crate::limits::{Budget, INCOMPATIBILITIES_MAX, OverBudget};

/// The steps for one field, oneof or message, whose name is looked up in a tree.
const STEPS_PER_MEMBER: u64 = 10;

pub fn check(
    reader: &Types,
    writer: &Types,
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, OverBudget> {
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
    while let Some((read, written)) =
        it.pending.pop_front().filter(|_| it.found.len() < INCOMPATIBILITIES_MAX)
    {
        it.messages(&reader.messages[read], &writer.messages[written])?;
    }
    Ok(it.found)
}

struct Comparison<'a> {
    reader: &'a Types,
    writer: &'a Types,
    budget: &'a mut Budget,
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

impl Comparison<'_> {
    fn report(&mut self, rule: &'static str, path: String, description: String) {
        if self.found.len() < INCOMPATIBILITIES_MAX {
            self.found.push(Incompatibility { rule, path, description });
        }
    }

    fn report_member(&mut self, rule: &'static str, message: &MessageType, name: &str, description: String) {
        self.report(rule, format!("{}.{name}", message.full_name), description);
    }

    fn enqueue(&mut self, read: MessageId, written: MessageId) {
        if self.seen.insert((read, written)) {
            self.pending.push_back((read, written));
        }
    }

    fn pair_by_name(&mut self, read: &[MessageId], written: &[MessageId]) -> Result<(), OverBudget> {
        self.budget.spend(2 * STEPS_PER_MEMBER * (1 + read.len() + written.len()) as u64)?;
        let by_name: BTreeMap<_, _> =
            read.iter().map(|id| (self.reader.messages[*id].simple_name(), *id)).collect();
        for &id in written {
            let message = &self.writer.messages[id];
            match by_name.get(message.simple_name()) {
                Some(read) => self.enqueue(*read, id),
                None if message.is_group => {}
                None => {
                    let description = "the writer has this message, and the reader does not".to_owned();
                    self.report("MESSAGE_REMOVED", message.full_name.clone(), description);
                }
            }
        }
        Ok(())
    }

    fn messages(&mut self, read: &MessageType, written: &MessageType) -> Result<(), OverBudget> {
        self.budget.spend(
            STEPS_PER_MEMBER * (read.fields.len() + written.fields.len() + read.oneofs.len()) as u64,
        )?;
        let oneofs: BTreeSet<_> = read.oneofs.iter().collect();
        for field in own_fields(written) {
            let number = field.number;
            let oneof = field.oneof.map(|index| &written.oneofs[index]).filter(|name| oneofs.contains(name));
            if let Some(read_field) = own_field(read, number) {
                self.fields(read, read_field, field);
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
            if own_field(written, field.number).is_none() {
                let description =
                    format!("the reader requires field {}, and the writer does not have it", field.number);
                self.report_member("REQUIRED_FIELD_ADDED", read, &field.name, description);
            }
        }
        self.oneofs(read, written);
        self.pair_by_name(&read.nested_without_entries, &written.nested_without_entries)
    }

    /// Checks that no oneof of the reader joins fields that the writer can set together.
    fn oneofs(&mut self, read: &MessageType, written: &MessageType) {
        // For each oneof: its fields that the writer has outside a oneof, and whether the writer has another in one.
        let mut origins = vec![(Vec::new(), false); read.oneofs.len()];
        for field in own_fields(read) {
            match (field.oneof, own_field(written, field.number).map(|it| it.oneof)) {
                (Some(index), Some(None)) => origins[index].0.push(&field.name),
                (Some(index), Some(Some(_))) => origins[index].1 = true,
                _ => {}
            }
        }
        for (oneof, (moved, has_existing)) in read.oneofs.iter().zip(origins) {
            match moved[..] {
                [first, second, ..] => {
                    let description = format!(
                        "the reader has '{first}' and '{second}' in this oneof, and the writer can set both"
                    );
                    self.report_member("MULTIPLE_FIELDS_MOVED_TO_ONEOF", read, oneof, description);
                }
                [field] if has_existing => {
                    let description =
                        format!("the reader has it in the oneof '{oneof}', and the writer outside");
                    self.report_member("FIELD_MOVED_TO_EXISTING_ONEOF", read, field, description);
                }
                _ => {}
            }
        }
    }

    fn fields(&mut self, message: &MessageType, read: &FieldType, written: &FieldType) {
        let kinds = match (class(self.reader, read.kind), class(self.writer, written.kind)) {
            (Class::Map(read), Class::Map(written)) => {
                [0, 1].map(|index| Some((read.fields[index].kind, written.fields[index].kind)))
            }
            _ => [Some((read.kind, written.kind)), None],
        };
        for (read_kind, written_kind) in kinds.into_iter().flatten() {
            if let Some(rule) = self.kinds(read_kind, written_kind) {
                let names = (self.reader.name_of(read_kind), self.writer.name_of(written_kind));
                let description = format!("the reader's type is {} and the writer's {}", names.0, names.1);
                return self.report_member(rule, message, &read.name, description);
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
        }
    }

    /// Returns the rule that a change of a type breaks.
    fn kinds(&mut self, read: Kind, written: Kind) -> Option<&'static str> {
        match (class(self.reader, read), class(self.writer, written)) {
            (Class::Scalar(read), Class::Scalar(written)) => {
                (read != written).then_some("FIELD_SCALAR_KIND_CHANGED")
            }
            (Class::Message(read), Class::Message(written)) | (Class::Group(read), Class::Group(written)) => {
                if self.reader.messages[read].local_name() != self.writer.messages[written].local_name() {
                    return Some("FIELD_NAMED_TYPE_CHANGED");
                }
                self.enqueue(read, written);
                None
            }
            // Only the value of a map gets here, if it names the entry of another map.
            (Class::Map(read), Class::Map(written)) => {
                (read.local_name() != written.local_name()).then_some("FIELD_NAMED_TYPE_CHANGED")
            }
            _ => Some("FIELD_KIND_CHANGED"),
        }
    }
}
