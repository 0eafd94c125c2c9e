//! Checks a payload in one pass. A valid payload causes no allocation, unless a message has over 64 required fields.

use ottla_budget::Budget;

use super::ast::Label;
use super::memory::Buffer;
use super::table::{FieldType, Kind, MessageId, MessageType, Types};
use super::wire::{self, DELIMITED, FIXED32, FIXED64, GROUP_END, GROUP_START, Item};
use crate::format::PayloadError;
use crate::limits::PAYLOAD_DEPTH_MAX;

/// The steps that are counted before they are charged.
const STEPS_PER_CHARGE: u64 = 4096;
/// The bytes of any payload that take one step, because they may be a string in ASCII.
const ASCII_BYTES_PER_STEP: usize = 64;
/// The bytes of a string outside ASCII, or of packed varints, that are checked in one step.
const BYTES_PER_STEP: usize = 4;

/// Checks a message that is nested `depth` deep.
#[inline]
pub fn validate(
    types: &Types,
    id: MessageId,
    mut payload: &[u8],
    depth: usize,
    budget: &Budget,
) -> Result<(), PayloadError> {
    let message = &types.messages[id];
    let mut validator = Validator { types, budget, steps: 1 + (payload.len() / ASCII_BYTES_PER_STEP) as u64 };
    let checked = validator.message(Some(message), &mut payload, None, depth);
    budget.spend(validator.steps)?;
    checked.map_err(|invalid| describe(message, *invalid, budget))
}

#[cold]
fn describe(message: &MessageType, invalid: Invalid<'_>, budget: &Budget) -> PayloadError {
    let names = invalid.path.iter().take(PATH_PARTS_MAX).rev();
    let path = names.fold(message.full_name.clone(), |path, name| path + "." + name);
    match budget.spend(ERROR_STEPS + (4 * invalid.path.len() + path.len() / 8) as u64) {
        Ok(()) => PayloadError(format!("{path}: {}", invalid.reason)),
        Err(cause) => cause.into(),
    }
}

/// An error names the innermost fields only, because a payload can be nested deeply.
const PATH_PARTS_MAX: usize = 16;

/// The steps of formatting an error.
const ERROR_STEPS: u64 = 30;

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
fn zeros(count: usize, budget: &Budget) -> Result<Buffer<'_, u64>, Box<Invalid<'_>>> {
    Buffer::collect(std::iter::repeat_n(0, count), budget).map_err(invalid)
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
    budget: &'a Budget,
    /// The steps that are not charged yet.
    steps: u64,
}

impl<'a> Validator<'a> {
    #[cold]
    fn charge(&mut self) -> Checked<'a> {
        self.budget.spend(std::mem::take(&mut self.steps)).map_err(invalid)
    }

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
        let (required_count, field_steps) = message.map_or((0, 1), |it| (it.required_count, it.field_steps));
        let (mut few, mut many) = ([0u64], None);
        if required_count > 64 {
            many = Some(zeros(required_count.div_ceil(64), self.budget)?);
        }
        let required = many.as_deref_mut().unwrap_or(&mut few);
        while !bytes.is_empty() || group.is_some() {
            self.steps += field_steps;
            if self.steps > STEPS_PER_CHARGE {
                self.charge()?;
            }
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
                None => drop(wire::read_value(bytes, wire_type).ok_or_else(truncated)?),
            }
        }

        if required_count > 0
            && required.iter().map(|it| it.count_ones() as usize).sum::<usize>() < required_count
        {
            let is_missing = |index: usize| required[index / 64] & (1 << (index % 64)) == 0;
            self.steps += message.map_or(0, |it| it.fields.len() as u64 / 4);
            let mut fields = message.iter().flat_map(|it| &it.fields);
            if let Some(field) = fields.find(|it| it.required_index.is_some_and(is_missing)) {
                return Err(within(field, invalid("the required field is missing")));
            }
        }
        Ok(())
    }

    #[inline]
    fn field(&mut self, field: &'a FieldType, wire_type: u8, bytes: &mut &[u8], depth: usize) -> Checked<'a> {
        if wire_type != field.wire_type {
            return self.packed(field, wire_type, bytes);
        }
        if let Kind::Group(id) = field.kind {
            return self.message(Some(&self.types.messages[id]), bytes, Some(field.number), depth + 1);
        }
        match (wire::read_value(bytes, wire_type).ok_or_else(truncated)?, field.kind) {
            (Item::Bytes(text), _) if field.checks_utf8 && !text.is_ascii() => {
                self.steps += (text.len() / BYTES_PER_STEP) as u64;
                str::from_utf8(text).map(drop).map_err(|_| invalid("the string is not UTF-8"))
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
        match field.wire_type {
            FIXED32 if packed.len() % 4 == 0 => {}
            FIXED64 if packed.len() % 8 == 0 => {}
            FIXED32 | FIXED64 => return Err(truncated()),
            _ => {
                self.steps += (packed.len() / BYTES_PER_STEP) as u64;
                while !packed.is_empty() {
                    wire::read_varint(&mut packed).ok_or_else(truncated)?;
                }
            }
        }
        Ok(())
    }
}
