//! Checks a payload in one pass. A valid payload causes no allocation, unless a message has over 64 required fields.

use super::ast::{Label, Scalar};
use super::table::{FieldType, Kind, MessageId, MessageType, Types};
use super::wire::{self, DELIMITED, FIXED32, FIXED64, GROUP_END, GROUP_START, Item};
use crate::format::PayloadError;
use crate::limits::PAYLOAD_DEPTH_MAX;

/// Checks a message that is nested `depth` deep. Returns the number of values that it is decoded to, or somewhat more.
pub fn validate(
    types: &Types,
    id: MessageId,
    mut payload: &[u8],
    depth: usize,
) -> Result<usize, PayloadError> {
    let (message, mut validator) = (&types.messages[id], Validator { types, values: 0 });
    match validator.message(Some(message), &mut payload, None, depth) {
        Ok(()) => Ok(validator.values),
        Err(mut invalid) => {
            invalid.path.truncate(PATH_PARTS_MAX);
            let path =
                invalid.path.iter().rev().fold(message.full_name.clone(), |path, name| path + "." + name);
            Err(PayloadError(format!("{path}: {}", invalid.reason)))
        }
    }
}

/// An error names the innermost fields only, because a payload can be nested deeply.
const PATH_PARTS_MAX: usize = 16;

struct Invalid<'a> {
    /// The fields, from the innermost.
    path: Vec<&'a str>,
    reason: String,
}

type Checked<'a> = Result<(), Box<Invalid<'a>>>;

#[cold]
fn invalid<'a>(reason: impl ToString) -> Box<Invalid<'a>> {
    Box::new(Invalid { path: Vec::new(), reason: reason.to_string() })
}

#[cold]
fn truncated<'a>() -> Box<Invalid<'a>> {
    invalid("a value is truncated or malformed")
}

#[cold]
fn within<'a>(field: &'a FieldType, mut invalid: Box<Invalid<'a>>) -> Box<Invalid<'a>> {
    invalid.path.push(&field.name);
    invalid
}

struct Validator<'a> {
    types: &'a Types,
    values: usize,
}

impl<'a> Validator<'a> {
    /// Reads fields to the end of `bytes`, or to the end of `group`. An unknown group has no `message`.
    fn message(
        &mut self,
        message: Option<&'a MessageType>,
        bytes: &mut &[u8],
        group: Option<u32>,
        depth: usize,
    ) -> Checked<'a> {
        if depth >= PAYLOAD_DEPTH_MAX {
            return Err(invalid(format_args!("the payload is nested more than {PAYLOAD_DEPTH_MAX} deep")));
        }
        let required_count = message.map_or(0, |it| it.required_count);
        let (mut few, mut many) = ([0u64], Vec::new());
        if required_count > 64 {
            many.resize(required_count.div_ceil(64), 0);
        }
        let required = if many.is_empty() { &mut few[..] } else { &mut many[..] };
        while !bytes.is_empty() || group.is_some() {
            let (number, wire_type) = wire::read_tag(bytes).ok_or_else(truncated)?;
            if wire_type == GROUP_END && group == Some(number) {
                break;
            }
            match message.and_then(|it| it.field(number)) {
                Some(field) => {
                    self.field(field, wire_type, bytes, depth).map_err(|it| within(field, it))?;
                    if let Some(index) = field.required_index {
                        required[index / 64] |= 1 << (index % 64);
                    }
                }
                None if wire_type == GROUP_START => self.message(None, bytes, Some(number), depth + 1)?,
                None => self.values += wire::read_value(bytes, wire_type).map(|_| 1).ok_or_else(truncated)?,
            }
        }
        self.values += message.map_or(1, |it| self.weight(it));
        if required_count > 0
            && required.iter().map(|it| it.count_ones() as usize).sum::<usize>() < required_count
        {
            let is_missing = |index: usize| required[index / 64] & (1 << (index % 64)) == 0;
            let mut fields = message.iter().flat_map(|it| &it.fields);
            if let Some(field) = fields.find(|it| it.required_index.is_some_and(is_missing)) {
                return Err(within(field, invalid("the required field is missing")));
            }
        }
        Ok(())
    }

    /// Returns the values of an empty message. The entry of a map has a value even if that is absent.
    #[inline]
    fn weight(&self, message: &MessageType) -> usize {
        let value = if message.is_map_entry { message.fields[1].kind.message() } else { None };
        value.map_or(message.weight, |id| self.types.messages[id].weight)
    }

    #[inline]
    fn field(&mut self, field: &'a FieldType, wire_type: u8, bytes: &mut &[u8], depth: usize) -> Checked<'a> {
        // A field without presence is part of its message's weight.
        self.values += if field.has_presence || field.label == Label::Repeated { field.weight } else { 0 };
        if wire_type != field.wire_type {
            return self.packed(field, wire_type, bytes);
        }
        if let Kind::Group(id) = field.kind {
            return self.message(Some(&self.types.messages[id]), bytes, Some(field.number), depth + 1);
        }
        match (wire::read_value(bytes, wire_type).ok_or_else(truncated)?, field.kind) {
            (Item::Bytes(text), Kind::Scalar(Scalar::String))
                if !text.is_ascii() && str::from_utf8(text).is_err() =>
            {
                Err(invalid("the string is not UTF-8"))
            }
            (Item::Bytes(mut inner), Kind::Message(id)) => {
                self.message(Some(&self.types.messages[id]), &mut inner, None, depth + 1)
            }
            _ => Ok(()),
        }
    }

    /// Reads a field with another wire type than its own, which only packed numbers may have.
    fn packed(&mut self, field: &FieldType, wire_type: u8, bytes: &mut &[u8]) -> Checked<'a> {
        if wire_type != DELIMITED || field.label != Label::Repeated || !field.kind.is_number() {
            let (name, expected) = (self.types.name_of(field.kind), field.wire_type);
            return Err(invalid(format_args!(
                "the wire type is {wire_type}, but that of {name} is {expected}"
            )));
        }
        let Some(Item::Bytes(mut packed)) = wire::read_value(bytes, DELIMITED) else {
            return Err(truncated());
        };
        let count = match field.wire_type {
            FIXED32 if packed.len() % 4 == 0 => packed.len() / 4,
            FIXED64 if packed.len() % 8 == 0 => packed.len() / 8,
            FIXED32 | FIXED64 => return Err(truncated()),
            _ => {
                let mut count = 0;
                while !packed.is_empty() {
                    count += wire::read_varint(&mut packed).map(|_| 1).ok_or_else(truncated)?;
                }
                count
            }
        };
        self.values += count * field.weight;
        Ok(())
    }
}
