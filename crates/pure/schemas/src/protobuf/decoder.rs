//! Writes a payload as JSON, by Protobuf's mapping. Fields have the names of the `.proto` file, default values are
//! shown, 64-bit integers are numbers, and the keys of maps are sorted.

use std::cell::Cell;
use std::ops::Range;

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use ottla_budget::Budget;

use super::ast::{Label, Scalar};
use super::json_text::write_string;
use super::memory::Buffer;
use super::table::{FieldType, JsonForm, Kind, MessageId, MessageType, Types};
use super::wire::{self, Item};
use super::{scalars, validator};
use crate::format::PayloadError;
use crate::limits::{DECODED_VALUES_MAX, PAYLOAD_DEPTH_MAX};

/// The steps of finding the shortest digits of a float, or of formatting a time.
const FORMAT_STEPS: u64 = 20;

/// Returns the JSON text of a valid payload, which stays charged.
pub fn decode(types: &Types, id: MessageId, payload: &[u8], budget: &Budget) -> Result<String, PayloadError> {
    let mut decoder = Decoder::new(types, budget);
    decoder.value(Kind::Message(id), &[Occurrence::of(Item::Bytes(payload))], 0)?;
    Ok(decoder.out.keep_text()?)
}

type Decoded = Result<(), PayloadError>;

/// One field of a payload.
#[derive(Clone, Copy)]
pub struct Occurrence<'a> {
    number: u32,
    pub item: Item<'a>,
}

impl<'a> Occurrence<'a> {
    pub fn of(item: Item<'a>) -> Self {
        Self { number: 0, item }
    }
}

/// Returns the occurrences of one field among the sorted ones of a message.
pub fn those<'a, 'p>(all: &'a [Occurrence<'p>], field: &FieldType) -> &'a [Occurrence<'p>] {
    let rest = &all[all.partition_point(|it| it.number < field.number)..];
    &rest[..rest.partition_point(|it| it.number == field.number)]
}

/// Returns the value of a singular scalar field. An absent one is 0, or has no bytes.
pub fn last<'a>(same: &[Occurrence<'a>]) -> Item<'a> {
    same.last().map_or(Item::Number(0), |it| it.item)
}

fn failed(message: &MessageType, reason: &str) -> PayloadError {
    PayloadError(format!("{}: {reason}", message.full_name))
}

pub struct Decoder<'a> {
    pub types: &'a Types,
    pub budget: &'a Budget,
    out: Buffer<'a, u8>,
    values: usize,
    /// Whether a field has been left out, because the schema does not have it.
    pub has_skipped: Cell<bool>,
}

impl<'a> Decoder<'a> {
    pub fn new(types: &'a Types, budget: &'a Budget) -> Self {
        Self { types, budget, out: Buffer::new(budget), values: 0, has_skipped: Cell::new(false) }
    }

    /// Returns the JSON of one value, in place of any earlier output.
    pub fn json(&mut self, kind: Kind, same: &[Occurrence<'_>]) -> Result<&[u8], PayloadError> {
        self.out.truncate(0);
        self.value(kind, same, 0)?;
        Ok(&self.out)
    }

    /// Returns the known fields of all parts of a message, sorted by number. Only the last choice of a oneof remains.
    pub fn read<'p>(
        &self,
        message: &MessageType,
        parts: &[Occurrence<'p>],
    ) -> Result<Buffer<'a, Occurrence<'p>>, PayloadError> {
        self.budget.spend(4 + message.oneofs.len() as u64)?;
        let mut all = Buffer::new(self.budget);
        // For each oneof: the number of its field, and the position from which that has been set.
        let mut choices = Buffer::collect(message.oneofs.iter().map(|_| (0, 0)), self.budget)?;
        for mut rest in parts.iter().map(|it| it.item.bytes()) {
            while let Some((number, item)) = wire::next_field(&mut rest, self.budget)? {
                self.budget.spend(2 * message.field_steps)?;
                let Some(field) = message.field(number) else {
                    self.has_skipped.set(true);
                    continue;
                };
                if self.is_unknown(field.kind, item)? && !message.is_map_entry {
                    continue;
                }
                if let Some(choice) = field.oneof.map(|index| &mut choices[index]).filter(|it| it.0 != number)
                {
                    *choice = (number, all.len());
                }
                all.push(Occurrence { number, item })?;
            }
        }
        if !choices.is_empty() {
            let is_chosen = |(position, it): &(usize, &Occurrence<'_>)| {
                message
                    .field(it.number)
                    .and_then(|it| it.oneof)
                    .is_none_or(|index| *position >= choices[index].1)
            };
            all = Buffer::collect(all.iter().enumerate().filter(is_chosen).map(|it| *it.1), self.budget)?;
        }
        if !all.is_sorted_by_key(|it| it.number) {
            all.sort_by_key(0, |it| it.number)?;
        }
        Ok(all)
    }

    /// Returns whether this is a number that a closed enum does not have.
    pub fn is_unknown(&self, kind: Kind, item: Item<'_>) -> Result<bool, PayloadError> {
        Ok(match (kind, item) {
            (Kind::Enum(id), Item::Number(number)) if self.types.enums[id].is_closed => {
                let is_unknown = self.types.enums[id].name_of(number as i32, self.budget)?.is_none();
                self.has_skipped.update(|it| it || is_unknown);
                is_unknown
            }
            _ => false,
        })
    }

    /// Writes a comma, unless the next value is the first of its list or object.
    fn separate(&mut self) -> Decoded {
        if !matches!(self.out.last(), Some(b'[' | b'{')) {
            self.out.text(",")?;
        }
        Ok(())
    }

    fn count_value(&mut self) -> Decoded {
        self.values += 1;
        if self.values > DECODED_VALUES_MAX {
            return Err(PayloadError(format!("the payload has more than {DECODED_VALUES_MAX} values")));
        }
        Ok(self.budget.spend(1)?)
    }

    /// Writes the one value that all these occurrences merge to, which without any is the default.
    fn value(&mut self, kind: Kind, same: &[Occurrence<'_>], depth: usize) -> Decoded {
        self.count_value()?;
        match kind {
            Kind::Message(id) | Kind::Group(id) => self.message(&self.types.messages[id], same, depth),
            Kind::Scalar(scalar) => self.scalar(scalar, last(same)),
            Kind::Enum(_) if self.types.is_null_value(kind) => Ok(self.out.text("null")?),
            Kind::Enum(id) => {
                let declared = &self.types.enums[id];
                let number = same.last().map_or(declared.default, |it| it.item.bits() as i32);
                match declared.name_of(number, self.budget)? {
                    Some(name) => Ok(write!(self.out, "\"{name}\"")?),
                    None => Ok(write!(self.out, "{number}")?),
                }
            }
        }
    }

    fn scalar(&mut self, scalar: Scalar, item: Item<'_>) -> Decoded {
        let (out, bits) = (&mut self.out, item.bits());
        Ok(match scalar {
            Scalar::String => write_string(out, item.bytes()),
            Scalar::Bytes => {
                self.budget.spend(4 + item.bytes().len() as u64 / 16)?;
                write!(out, "\"{}\"", Base64Display::new(item.bytes(), &BASE64_STANDARD))
            }
            Scalar::Bool => out.text(if bits == 0 { "false" } else { "true" }),
            Scalar::Float | Scalar::Double => {
                self.budget.spend(if scalar == Scalar::Float { FORMAT_STEPS } else { 2 })?;
                let value = if scalar == Scalar::Float {
                    wire::widen(f32::from_bits(bits as u32))
                } else {
                    f64::from_bits(bits)
                };
                match serde_json::Number::from_f64(value) {
                    Some(number) => write!(out, "{number}"),
                    None if value.is_nan() => out.text("\"NaN\""),
                    None => out.text(if value > 0.0 { "\"Infinity\"" } else { "\"-Infinity\"" }),
                }
            }
            _ => write!(out, "{}", wire::integer_of(scalar, bits)),
        }?)
    }

    fn message(&mut self, message: &MessageType, parts: &[Occurrence<'_>], depth: usize) -> Decoded {
        // Default values can be nested more deeply than the payload.
        if depth > PAYLOAD_DEPTH_MAX {
            return Err(PayloadError(format!("the payload is nested more than {PAYLOAD_DEPTH_MAX} deep")));
        }
        let all = self.read(message, parts)?;
        let member = |index: usize| last(those(&all, &message.fields[index]));
        match message.json_form {
            JsonForm::Object | JsonForm::Empty => {
                self.out.text("{")?;
                self.members(message, &all, depth)?;
                Ok(self.out.text("}")?)
            }
            JsonForm::Unwrapped => self.field(&message.fields[0], &all, depth),
            JsonForm::Any => self.any(member(0).bytes(), member(1).bytes(), depth),
            JsonForm::Value => match all.last().and_then(|it| message.field(it.number)) {
                Some(field) if field.number == 2 && !f64::from_bits(member(1).bits()).is_finite() => {
                    Err(failed(message, "JSON has no number that is infinite or NaN"))
                }
                Some(field) => self.field(field, those(&all, field), depth),
                None => Ok(self.out.text("null")?),
            },
            JsonForm::Timestamp | JsonForm::Duration => {
                self.time(message, member(0).bits() as i64, member(1).bits() as i32)
            }
            JsonForm::FieldMask => self.field_mask(message, &all),
        }
    }

    fn members(&mut self, message: &MessageType, mut all: &[Occurrence<'_>], depth: usize) -> Decoded {
        self.budget.spend(message.fields.len() as u64 / 2)?;
        for field in &message.fields {
            let (same, rest) = all.split_at(all.iter().take_while(|it| it.number == field.number).count());
            all = rest;
            if !same.is_empty() || !field.has_presence {
                self.separate()?;
                write!(self.out, "\"{}\":", field.name)?;
                self.field(field, same, depth)?;
            }
        }
        Ok(())
    }

    fn field(&mut self, field: &FieldType, same: &[Occurrence<'_>], depth: usize) -> Decoded {
        if field.label != Label::Repeated {
            return self.value(field.kind, same, depth + 1);
        }
        self.count_value()?;
        if let Some(entry) = self.types.entry_of(field) {
            return self.map(entry, same, depth + 1);
        }
        self.out.text("[")?;
        for occurrence in same {
            match occurrence.item {
                Item::Bytes(mut packed) if field.kind.is_number() => {
                    while let Some(item) = wire::read_value(&mut packed, field.wire_type) {
                        self.item(field.kind, item, depth + 1)?;
                    }
                }
                item => self.item(field.kind, item, depth + 1)?,
            }
        }
        Ok(self.out.text("]")?)
    }

    fn item(&mut self, kind: Kind, item: Item<'_>, depth: usize) -> Decoded {
        if self.is_unknown(kind, item)? {
            return Ok(());
        }
        self.separate()?;
        self.value(kind, &[Occurrence::of(item)], depth)
    }

    fn map(&mut self, entry: &MessageType, same: &[Occurrence<'_>], depth: usize) -> Decoded {
        let (key, value) = (&entry.fields[0], &entry.fields[1]);
        let mut keys = Buffer::new(self.budget);
        let mut entries = Buffer::<(Range<usize>, Occurrence<'_>)>::new(self.budget);
        for occurrence in same {
            let (members, start) = (self.read(entry, &[*occurrence])?, keys.len());
            if let Some(it) = those(&members, value).last()
                && self.is_unknown(value.kind, it.item)?
            {
                continue;
            }
            let item = last(those(&members, key));
            match key.kind {
                Kind::Scalar(Scalar::Bool) => write!(keys, "{}", item.bits() != 0)?,
                Kind::Scalar(scalar) if scalar != Scalar::String => {
                    write!(keys, "{}", wire::integer_of(scalar, item.bits()))?
                }
                _ => keys.append(item.bytes())?,
            }
            entries.push((start..keys.len(), *occurrence))?;
        }
        entries.sort_by_key(keys.len(), |it| &keys[it.0.clone()])?;
        self.out.text("{")?;
        for same in entries.chunk_by(|a, b| keys[a.0.clone()] == keys[b.0.clone()]) {
            let (name, occurrence) = &same[same.len() - 1];
            self.separate()?;
            write_string(&mut self.out, &keys[name.clone()])?;
            self.out.text(":")?;
            let members = self.read(entry, &[*occurrence])?;
            self.value(value.kind, those(&members, value), depth + 1)?;
        }
        Ok(self.out.text("}")?)
    }

    /// Writes `@type` and the fields of an `Any`. If the schema does not have its message, or the bytes cannot be
    /// decoded as that, they stay in `value` as base64.
    fn any(&mut self, url: &[u8], payload: &[u8], depth: usize) -> Decoded {
        self.out.text("{\"@type\":")?;
        write_string(&mut self.out, url)?;
        let start = self.out.len();
        let id = self.types.message_of_url(str::from_utf8(url).unwrap_or_default(), self.budget)?;
        if id.is_none_or(|id| self.contents(id, payload, depth + 1).is_err()) {
            self.out.truncate(start);
            self.count_value()?;
            self.out.text(",\"value\":")?;
            self.scalar(Scalar::Bytes, Item::Bytes(payload))?;
        }
        Ok(self.out.text("}")?)
    }

    fn contents(&mut self, id: MessageId, payload: &[u8], depth: usize) -> Decoded {
        validator::validate(self.types, id, payload, depth, self.budget)?;
        let (message, parts) = (&self.types.messages[id], [Occurrence::of(Item::Bytes(payload))]);
        if message.json_form == JsonForm::Object {
            let all = self.read(message, &parts)?;
            return self.members(message, &all, depth);
        }
        self.out.text(",\"value\":")?;
        self.message(message, &parts, depth)
    }

    fn time(&mut self, message: &MessageType, seconds: i64, nanos: i32) -> Decoded {
        self.budget.spend(FORMAT_STEPS)?;
        scalars::check_time(message.json_form, seconds, nanos).map_err(|reason| failed(message, reason))?;
        if message.json_form == JsonForm::Timestamp {
            Ok(write!(self.out, "\"{}\"", prost_types::Timestamp { seconds, nanos })?)
        } else {
            Ok(write!(self.out, "\"{}\"", prost_types::Duration { seconds, nanos })?)
        }
    }

    fn field_mask(&mut self, message: &MessageType, paths: &[Occurrence<'_>]) -> Decoded {
        let mut joined = Buffer::new(self.budget);
        for mut rest in paths.iter().map(|it| it.item.bytes()) {
            joined.text(if joined.is_empty() { "" } else { "," })?;
            while let Some(&byte) = rest.split_off_first() {
                let letter = match byte {
                    b'_' => rest
                        .split_off_first()
                        .filter(|it| it.is_ascii_lowercase())
                        .map(u8::to_ascii_uppercase),
                    _ => Some(byte).filter(|it| !it.is_ascii_uppercase()),
                };
                joined.append(&[
                    letter.ok_or_else(|| failed(message, "a path has no spelling in camel case"))?
                ])?;
            }
        }
        Ok(write_string(&mut self.out, &joined)?)
    }
}
