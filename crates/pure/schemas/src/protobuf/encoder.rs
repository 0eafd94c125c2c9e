//! Encodes JSON as a payload, by Protobuf's mapping. A field may have either of its names.

use std::fmt;

use ottla_budget::{Budget, OverBudget};

use super::ast::{Label, Scalar};
use super::json_text::{self, Json, Member};
use super::memory::Buffer;
use super::table::{FieldType, JsonForm, Kind, MessageId, MessageType, Types};
use super::wire::{DELIMITED, Writer};
use super::{scalars, validator};
use crate::format::PayloadError;
use crate::limits::PAYLOAD_DEPTH_MAX;

/// The steps of parsing a time.
const TIME_STEPS: u64 = 15;
/// The longest text that a program prints for a double.
const FLOAT_BYTES_USUAL: usize = 24;
/// The steps of a longer one, which takes arithmetic on long numbers if it is close to a tie.
const LONG_FLOAT_STEPS: u64 = 500;
/// An error names the innermost fields only, because a value can be nested deeply.
const PATH_PARTS_MAX: usize = 16;

/// Appends the message that a JSON text stands for.
pub fn encode(
    types: &Types,
    id: MessageId,
    json: &str,
    out: &mut Vec<u8>,
    budget: &Budget,
) -> Result<(), PayloadError> {
    let _scope = budget.scope();
    let (value, mut payload) = (json_text::read(json, budget)?, Writer::new(budget));
    let encoded = Encoder { types, budget }.message(&types.messages[id], &value, 0, &mut payload);
    budget.scan(payload.len())?;
    if let Err(misfit) = encoded {
        let path = misfit.path.iter().rev().fold(types.messages[id].full_name.clone(), |path, it| path + it);
        return Err(PayloadError(format!("{path}: {}", misfit.reason)));
    }
    validator::validate(types, id, &payload, 0, budget)?;
    budget.allocate(payload.len())?;
    out.extend_from_slice(&payload);
    Ok(())
}

/// The reason why a value does not fit.
struct Misfit {
    /// The members and items that lead to it, from the innermost.
    path: Vec<String>,
    reason: String,
}

type Encoded<T = ()> = Result<T, Box<Misfit>>;

impl From<&str> for Box<Misfit> {
    fn from(reason: &str) -> Self {
        Box::new(Misfit { path: Vec::new(), reason: reason.to_owned() })
    }
}

impl From<OverBudget> for Box<Misfit> {
    fn from(cause: OverBudget) -> Self {
        cause.to_string().as_str().into()
    }
}

fn misfit<T>(reason: fmt::Arguments<'_>) -> Encoded<T> {
    Err(reason.to_string().as_str().into())
}

fn expected<T>(kind: &str, found: &Json<'_>) -> Encoded<T> {
    misfit(format_args!("expected {kind}, but found {}", found.kind()))
}

fn within(mut misfit: Box<Misfit>, part: fmt::Arguments<'_>) -> Box<Misfit> {
    if misfit.path.len() < PATH_PARTS_MAX {
        misfit.path.push(part.to_string());
    }
    misfit
}

fn string<'a>(value: &'a Json<'_>) -> Encoded<&'a str> {
    if let Json::String(text) = value { Ok(text) } else { expected("a string", value) }
}

fn object<'a, 'j>(value: &'a Json<'j>) -> Encoded<&'a [Member<'j>]> {
    if let Json::Object(members) = value { Ok(members) } else { expected("an object", value) }
}

/// Whether a default value is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Defaults {
    Written,
    Omitted,
}

#[derive(Clone, Copy)]
struct Encoder<'a> {
    types: &'a Types,
    budget: &'a Budget,
}

impl Encoder<'_> {
    fn message(self, message: &MessageType, value: &Json<'_>, depth: usize, out: &mut Writer<'_>) -> Encoded {
        self.budget.spend(3)?;
        if depth >= PAYLOAD_DEPTH_MAX {
            return misfit(format_args!("the value is nested more than {PAYLOAD_DEPTH_MAX} deep"));
        }
        match message.json_form {
            JsonForm::Object | JsonForm::Empty => self.members(message, object(value)?.iter(), depth, out),
            JsonForm::Unwrapped => self.field(&message.fields[0], value, depth, out),
            JsonForm::Any => self.any(object(value)?, depth, out),
            JsonForm::Value => self.field(&message.fields[self.choice(value)?], value, depth, out),
            JsonForm::Timestamp | JsonForm::Duration => {
                self.budget.spend(TIME_STEPS)?;
                let (seconds, nanos) = scalars::time(message.json_form, string(value)?)?;
                (1..)
                    .zip([seconds, nanos.into()])
                    .filter(|it| it.1 != 0)
                    .for_each(|it| out.integer(it.0, it.1));
                Ok(())
            }
            JsonForm::FieldMask => field_mask(string(value)?, out),
        }
    }

    /// Returns the index of the field of a `google.protobuf.Value` that holds this value.
    fn choice(self, value: &Json<'_>) -> Encoded<usize> {
        Ok(match value {
            Json::Null => 0,
            Json::Number(text) => {
                self.budget.spend(2 * text.len() as u64)?;
                if scalars::loses_digits(text) {
                    return Err(
                        "a google.protobuf.Value would round this integer; write it as a string".into()
                    );
                }
                1
            }
            Json::String(_) => 2,
            Json::Bool(_) => 3,
            Json::Object(_) => 4,
            Json::List(_) => 5,
        })
    }

    /// Returns whether `null` is a value of the field, instead of its absence.
    fn holds_null(self, field: &FieldType) -> bool {
        let is_value =
            field.kind.message().is_some_and(|id| self.types.messages[id].json_form == JsonForm::Value);
        is_value || self.types.is_null_value(field.kind)
    }

    fn members<'m, 'j: 'm>(
        self,
        message: &MessageType,
        members: impl Iterator<Item = &'m Member<'j>>,
        depth: usize,
        out: &mut Writer<'_>,
    ) -> Encoded {
        let (mut fields, mut choices) = (Buffer::new(self.budget), Buffer::new(self.budget));
        for (name, value) in members {
            let Some(field) = message.member_named(name, self.budget)? else {
                return Err(within("the message has no such field".into(), format_args!(".{name:.200}")));
            };
            if !matches!(value, Json::Null) || self.holds_null(field) {
                fields.push((field, name, value))?;
                field.oneof.map_or(Ok(()), |index| choices.push((index, field.number)))?;
            }
        }
        choices.sort_by_key(0, |it| *it)?;
        if let Some(pair) = choices.windows(2).find(|it| it[0].0 == it[1].0 && it[0].1 != it[1].1) {
            return misfit(format_args!(
                "multiple fields of the oneof '{}' are set",
                message.oneofs[pair[0].0]
            ));
        }
        fields.sort_by_key(0, |it| it.0.number)?;
        for same in fields.chunk_by(|a, b| a.0.number == b.0.number) {
            let (field, name, value) = same[same.len() - 1];
            self.field(field, value, depth, out).map_err(|it| within(it, format_args!(".{name:.200}")))?;
        }
        Ok(())
    }

    fn field(self, field: &FieldType, value: &Json<'_>, depth: usize, out: &mut Writer<'_>) -> Encoded {
        if field.label != Label::Repeated {
            let defaults = if field.has_presence { Defaults::Written } else { Defaults::Omitted };
            return self.value(field, value, defaults, depth, out);
        } else if let Some(entry) = self.types.entry_of(field) {
            return object(value)?.iter().try_for_each(|member| {
                let written = out.message(field.number, |out| self.entry(entry, member, depth + 1, out));
                written.map_err(|it| within(it, format_args!("[{:.200}]", member.0)))
            });
        }
        let Json::List(items) = value else { return expected("a list", value) };
        let write = |out: &mut Writer<'_>| {
            for (index, item) in items.iter().enumerate() {
                let written = if field.is_packed {
                    self.bits(field.kind, item).map(|bits| out.packed(field.wire_type, bits))
                } else {
                    self.value(field, item, Defaults::Written, depth, out)
                };
                written.map_err(|it| within(it, format_args!("[{index}]")))?;
            }
            Ok(())
        };
        if field.is_packed && !items.is_empty() {
            out.nested(field.number, DELIMITED, write)
        } else {
            write(out)
        }
    }

    fn entry(
        self,
        entry: &MessageType,
        (name, value): &Member<'_>,
        depth: usize,
        out: &mut Writer<'_>,
    ) -> Encoded {
        let key = match (entry.fields[0].kind, name.parse()) {
            (Kind::Scalar(Scalar::Bool), Ok(key)) => Json::Bool(key),
            _ => Json::String(name.as_ref().into()),
        };
        self.value(&entry.fields[0], &key, Defaults::Written, depth, out)?;
        self.value(&entry.fields[1], value, Defaults::Written, depth, out)
    }

    /// Writes one value with its tag.
    fn value(
        self,
        field: &FieldType,
        value: &Json<'_>,
        defaults: Defaults,
        depth: usize,
        out: &mut Writer<'_>,
    ) -> Encoded {
        let FieldType { number, wire_type, .. } = *field;
        match field.kind {
            Kind::Message(id) | Kind::Group(id) => {
                out.nested(number, wire_type, |out| {
                    self.message(&self.types.messages[id], value, depth + 1, out)
                })?;
            }
            Kind::Scalar(Scalar::String | Scalar::Bytes)
                if string(value)?.is_empty() && defaults == Defaults::Omitted => {}
            Kind::Scalar(Scalar::String) => out.bytes(number, string(value)?),
            Kind::Scalar(Scalar::Bytes) => self.bytes(number, string(value)?, out)?,
            kind => {
                let default = if let Kind::Enum(id) = kind { self.types.enums[id].default as u64 } else { 0 };
                let bits = self.bits(kind, value)?;
                if bits != default || defaults == Defaults::Written {
                    out.number(number, wire_type, bits);
                }
            }
        }
        Ok(self.budget.spend(1)?)
    }

    fn bytes(self, number: u32, text: &str, out: &mut Writer<'_>) -> Encoded {
        self.budget.spend(text.len() as u64 / 8)?;
        let mut bytes =
            Buffer::collect(std::iter::repeat_n(0, base64::decoded_len_estimate(text.len())), self.budget)?;
        let length = scalars::bytes(text, &mut bytes)?;
        out.bytes(number, &bytes[..length]);
        Ok(())
    }

    /// Returns the varint or the bits of a bool, a number or a value of an enum.
    fn bits(self, kind: Kind, value: &Json<'_>) -> Encoded<u64> {
        let number = |scalar, text: &str| {
            let is_long = matches!(scalar, Scalar::Double | Scalar::Float) && text.len() > FLOAT_BYTES_USUAL;
            self.budget.spend(3 + text.len() as u64 / 2 + if is_long { LONG_FLOAT_STEPS } else { 0 })?;
            Ok(scalars::number(scalar, text)?)
        };
        match (kind, value) {
            (Kind::Scalar(Scalar::Bool), Json::Bool(value)) => Ok((*value).into()),
            (Kind::Scalar(Scalar::Bool), _) => expected("a boolean", value),
            (Kind::Scalar(scalar), Json::Number(text)) => number(scalar, text),
            (Kind::Scalar(scalar), Json::String(text)) => number(scalar, text),
            (Kind::Enum(_), Json::Null) if self.types.is_null_value(kind) => Ok(0),
            (Kind::Enum(id), Json::String(name)) => {
                match self.types.enums[id].number_of(name, self.budget)? {
                    Some(number) => Ok(number as u64),
                    None => misfit(format_args!("the enum has no value '{name:.200}'")),
                }
            }
            (Kind::Enum(id), Json::Number(text)) => {
                let (declared, bits) = (&self.types.enums[id], number(Scalar::Int32, text)?);
                if declared.is_closed && declared.name_of(bits as i32, self.budget)?.is_none() {
                    return misfit(format_args!("the enum is closed, and has no value {}", bits as i32));
                }
                Ok(bits)
            }
            (Kind::Enum(_), _) => expected("a name or a number", value),
            _ => expected("a number", value),
        }
    }

    /// Writes an `Any`. As in decoding, the bytes of a message that the schema does not have are base64 in `value`.
    fn any(self, members: &[Member<'_>], depth: usize, out: &mut Writer<'_>) -> Encoded {
        self.budget.spend(members.len() as u64)?;
        let url =
            string(&members.iter().rfind(|it| it.0 == "@type").ok_or("expected the member '@type'")?.1)?;
        let rest = members.iter().filter(|it| it.0 != "@type");
        let only_value =
            rest.clone().next_back().filter(|_| rest.clone().all(|it| it.0 == "value")).map(|it| &it.1);
        out.bytes(1, url);
        match (self.types.message_of_url(url, self.budget)?.map(|id| &self.types.messages[id]), only_value) {
            (Some(message), _) if message.json_form == JsonForm::Object => {
                out.message(2, |out| self.members(message, rest, depth + 1, out))
            }
            (Some(message), Some(value)) => {
                out.message(2, |out| self.message(message, value, depth + 1, out))
            }
            (Some(_), None) => Err("expected only the members '@type' and 'value'".into()),
            (None, Some(Json::String(text))) => self.bytes(2, text, out),
            (None, _) => misfit(format_args!("the schema has no message for '{url:.200}'")),
        }
    }
}

fn field_mask(text: &str, out: &mut Writer<'_>) -> Encoded {
    out.budget.spend(text.len() as u64)?;
    if text.contains('_') {
        return Err("expected paths in camel case".into());
    }
    for path in text.split(',').filter(|it| !it.is_empty()) {
        out.message(1, |out| {
            for byte in path.bytes() {
                out.raw(&[b'_', byte.to_ascii_lowercase()][usize::from(!byte.is_ascii_uppercase())..]);
            }
        });
    }
    Ok(())
}
