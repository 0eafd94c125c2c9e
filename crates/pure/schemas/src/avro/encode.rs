//! Converts JSON to a payload. It accepts the output of `decode`, and the `{"branch": value}` of Avro's own JSON.
//!
//! A union without a wrapper takes the first branch that would decode to the same JSON, or else the first that fits.
//! The outcome of each such search is remembered, so nested unions are searched once.

use std::collections::{BTreeMap, BTreeSet};

use ottla_budget::{Budget, OverBudget};
use serde_json::{Map, Value};

use super::decimal::{self, Decimal};
use super::fault::Fault;
use super::model::{Kind, Record, TypeId, Types};
use super::source::Source;
use super::wire;
use crate::limits::PAYLOAD_DEPTH_MAX;

/// The work of a value, and of each level of the error of a branch that does not fit.
const VALUE_STEPS: u64 = 8;
const FAILURE_STEPS: u64 = 30;
/// The most bytes that a value is encoded to besides its text, and the memory of each level of a remembered search.
const VALUE_BYTES: usize = 20;
const SEARCH_BYTES: usize = 600;
/// The digits that survive the conversion of a JSON number to binary floating point.
const EXACT_DIGITS_MAX: usize = 15;

pub fn encode(types: &Types, json: &str, budget: &Budget) -> Result<Vec<u8>, Fault> {
    let source = Source::scan(json, budget).map_err(too_large)?;
    let source = source.map_err(|reason| Fault::new(format_args!("the value {reason}")))?;
    let value = source.parse(budget).map_err(too_large)?;
    let value = value.map_err(|error| Fault::new(format_args!("the value is not JSON: {error}")))?;
    let rounded = source.rounded.iter().filter_map(|it| serde_json::from_str(it).map(f64::to_bits).ok());
    let mut encoder = Encoder {
        types,
        budget,
        rounded: rounded.collect(),
        out: Vec::new(),
        changes: 0,
        is_over_limit: false,
        searches: BTreeMap::new(),
    };
    encoder.any(types.root, &value, Place { depth: 0, is_default: false })?;
    Ok(encoder.out)
}

fn too_large(cause: OverBudget) -> Fault {
    Fault::new(format_args!("the value, with its defaults, is too large or too complex to encode: {cause}"))
}

struct Encoder<'a> {
    types: &'a Types,
    budget: &'a Budget,
    /// The bits of the doubles to which numbers of the text were rounded. Only a float or a double may take them.
    rounded: BTreeSet<u64>,
    out: Vec<u8>,
    /// The values in the output that would decode to other JSON, such as a rounded number or a default.
    changes: usize,
    /// Whether the work or the depth has exceeded its limit, which no other branch can fix.
    is_over_limit: bool,
    /// The outcome for a union and the address of an array or an object.
    searches: BTreeMap<(TypeId, usize), Result<Choice, Fault>>,
}

#[derive(Clone, Copy)]
struct Place {
    /// The records, arrays and maps around the value.
    depth: usize,
    /// Whether the value is part of a default. There, a union takes the first branch that fits and has no wrapper, a
    /// decimal is given as bytes, and unknown fields are ignored.
    is_default: bool,
}

/// A branch of a union that may fit a value. Lower ranks are tried first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Choice {
    rank: u8,
    index: usize,
    is_wrapped: bool,
}

/// The rank of a wrapper: after a complete record and a map, which `decode` prints.
const WRAPPER_RANK: u8 = 2;

/// Returns how well a type suits a value, or `None` if it cannot fit.
fn rank(kind: &Kind, value: &Value) -> Option<u8> {
    Some(match (kind, value) {
        (Kind::Null, Value::Null) | (Kind::Boolean, Value::Bool(_)) | (Kind::Array(_), Value::Array(_)) => 0,
        (Kind::Int | Kind::Long, Value::Number(number)) if number.is_f64() => 3,
        (Kind::Int | Kind::Long, Value::Number(_)) => 0,
        (Kind::Double, Value::Number(_)) => 1,
        (Kind::Float, Value::Number(_)) => 2,
        (Kind::Enum(_), Value::String(_)) => 0,
        (Kind::String, Value::String(_)) => 1,
        (Kind::Float | Kind::Double, Value::String(text)) if wire::non_finite(text).is_some() => 2,
        (Kind::Bytes(None) | Kind::Fixed(_, None), Value::String(_)) => 3,
        (Kind::Bytes(Some(_)) | Kind::Fixed(_, Some(_)), Value::String(_) | Value::Number(_)) => 4,
        (Kind::Record(record), Value::Object(object)) if record.fields.len() == object.len() => 0,
        (Kind::Map(_), Value::Object(_)) => 1,
        (Kind::Record(_), Value::Object(_)) => 3,
        _ => return None,
    })
}

/// Returns a short form of a value for a message.
fn shown(value: &Value) -> String {
    match value {
        Value::Array(_) => "an array".to_owned(),
        Value::Object(_) => "an object".to_owned(),
        Value::String(text) => Value::from(format!("{text:.100}")).to_string(),
        _ => value.to_string(),
    }
}

fn expected(what: &str, value: &Value) -> Fault {
    Fault::new(format_args!("expected {what}, found {}", shown(value)))
}

/// Returns a whole number. One such as `1e3` counts as long as floating point represents it exactly.
fn integer(value: &Value) -> Option<i64> {
    let whole = || value.as_f64().filter(|it| it.fract() == 0.0 && it.abs() < 9e15).map(|it| it as i64);
    value.as_i64().or_else(whole)
}

fn double(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| wire::non_finite(value.as_str()?))
}

/// Returns whether a number that fits its type would decode to other JSON.
fn is_changed(kind: &Kind, value: &Value) -> bool {
    match kind {
        Kind::Int | Kind::Long => value.is_f64(),
        Kind::Float => value.as_f64().is_some_and(|it| wire::float_to_json(it as f32) != *value),
        Kind::Double => value.is_number() && !value.is_f64(),
        Kind::Bytes(Some(decimal)) | Kind::Fixed(_, Some(decimal)) => {
            value.as_str().is_none_or(|text| !decimal.is_as_printed(text))
        }
        _ => false,
    }
}

fn too_many_digits() -> Fault {
    Fault::new(format_args!("write a decimal of more than {EXACT_DIGITS_MAX} digits as a string"))
}

fn decimal_bytes(decimal: Decimal, value: &Value) -> Result<Vec<u8>, Fault> {
    match value {
        Value::String(text) => decimal.parse(text).map_err(Fault::new),
        Value::Number(number) => {
            let text = number.to_string();
            if number.is_f64() && decimal::split(&text).is_some_and(|it| it.0.len() > EXACT_DIGITS_MAX) {
                return Err(too_many_digits());
            }
            decimal.parse(&text).map_err(Fault::new)
        }
        _ => Err(expected("a decimal", value)),
    }
}

impl Encoder<'_> {
    /// Charges work, and room for more output. That is copied once more when it is complete.
    fn spend(&mut self, steps: u64, bytes: usize) -> Result<(), Fault> {
        let (old, needed) =
            (self.out.capacity(), self.out.len().saturating_add(bytes + VALUE_BYTES * PAYLOAD_DEPTH_MAX));
        let mut charged = self.budget.spend(steps + bytes as u64 / 16);
        if charged.is_ok() && needed > old {
            let new = needed.max(2 * old);
            charged =
                self.budget.allocate(2 * (new - old)).map(|()| self.out.reserve_exact(new - self.out.len()));
        }
        self.is_over_limit |= charged.is_err();
        charged.map_err(too_large)
    }

    fn hold(&mut self, bytes: usize) -> Result<(), Fault> {
        self.budget.allocate(bytes).inspect_err(|_| self.is_over_limit = true).map_err(too_large)
    }

    fn any(&mut self, id: TypeId, value: &Value, place: Place) -> Result<(), Fault> {
        self.spend(VALUE_STEPS, value.as_str().map_or(0, |text| 4 * text.len()))?;
        let (types, inner) = (self.types, Place { depth: place.depth + 1, ..place });
        match (&types[id].kind, value) {
            (Kind::Union(branches), _) => self.union(id, branches, value, place),
            (Kind::Record(_) | Kind::Array(_) | Kind::Map(_), _) if place.depth == PAYLOAD_DEPTH_MAX => {
                self.is_over_limit = true;
                Err(Fault::too_deep())
            }
            (Kind::Record(record), Value::Object(object)) => self.record(record, object, inner),
            (Kind::Array(item), Value::Array(items)) => self.array(*item, items, inner),
            (Kind::Map(item), Value::Object(entries)) => self.map(*item, entries, inner),
            _ => self.scalar(id, value, place),
        }
    }

    fn scalar(&mut self, id: TypeId, value: &Value, place: Place) -> Result<(), Fault> {
        let node = &self.types[id];
        let mismatch = || expected(&node.describe(), value);
        self.changes += usize::from(is_changed(&node.kind, value));
        let is_rounded =
            value.is_f64() && value.as_f64().is_some_and(|it| self.rounded.contains(&it.to_bits()));
        match (&node.kind, value) {
            (Kind::Int | Kind::Long, _) if is_rounded => {
                return Err(Fault::new(format_args!(
                    "expected {}, found a number with more digits",
                    node.describe()
                )));
            }
            (Kind::Bytes(Some(_)) | Kind::Fixed(_, Some(_)), _) if is_rounded => {
                return Err(too_many_digits());
            }
            (Kind::Null, Value::Null) => {}
            (Kind::Boolean, Value::Bool(it)) => self.out.push(u8::from(*it)),
            (Kind::Int, _) => {
                let int = integer(value).filter(|it| i32::try_from(*it).is_ok());
                wire::put_long(int.ok_or_else(mismatch)?, &mut self.out);
            }
            (Kind::Long, _) => wire::put_long(integer(value).ok_or_else(mismatch)?, &mut self.out),
            (Kind::Float, _) => {
                let double = double(value).filter(|it| it.is_finite() == (*it as f32).is_finite());
                self.out.extend((double.ok_or_else(mismatch)? as f32).to_le_bytes());
            }
            (Kind::Double, _) => self.out.extend(double(value).ok_or_else(mismatch)?.to_le_bytes()),
            (Kind::String, Value::String(text)) => self.put_bytes(text.as_bytes()),
            (Kind::Enum(it), Value::String(symbol)) => {
                let index = it.symbols.position(symbol);
                let index =
                    index.ok_or_else(|| expected(&format!("a symbol of {}", node.describe()), value))?;
                wire::put_long(index as i64, &mut self.out);
            }
            (Kind::Bytes(Some(decimal)), _) if !place.is_default => {
                let bytes = decimal_bytes(*decimal, value)?;
                self.spend(Decimal::steps(bytes.len()), bytes.len())?;
                self.put_bytes(&bytes);
            }
            (Kind::Fixed(size, Some(decimal)), _) if !place.is_default => {
                // The precision fits the size, so the bytes only need their sign extended.
                let bytes = decimal_bytes(*decimal, value)?;
                self.spend(Decimal::steps(bytes.len()), *size)?;
                let sign = if bytes.first().is_some_and(|byte| *byte >= 0x80) { 0xff } else { 0 };
                self.out.extend(std::iter::repeat_n(sign, size.saturating_sub(bytes.len())).chain(bytes));
            }
            (Kind::Bytes(_) | Kind::Fixed(..), Value::String(text)) => {
                let bytes: Result<Vec<_>, _> = text.chars().map(u8::try_from).collect();
                let bytes = bytes.map_err(|_| expected("bytes as the characters U+0000 to U+00FF", value))?;
                match node.kind {
                    Kind::Fixed(size, _) if size == bytes.len() => self.out.extend(bytes),
                    Kind::Fixed(size, _) => {
                        return Err(Fault::new(format_args!("expected {size} bytes, found {}", bytes.len())));
                    }
                    _ => self.put_bytes(&bytes),
                }
            }
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    fn put_bytes(&mut self, bytes: &[u8]) {
        wire::put_long(bytes.len() as i64, &mut self.out);
        self.out.extend_from_slice(bytes);
    }

    fn record(&mut self, record: &Record, object: &Map<String, Value>, place: Place) -> Result<(), Fault> {
        for key in object.keys().filter(|_| !place.is_default) {
            self.spend(4 + key.len() as u64 / 8, 0)?;
            if !record.positions.contains_key(key) {
                return Err(Fault::new(format_args!("the schema has no field {:?}", format!("{key:.100}"))));
            }
        }
        for field in &record.fields {
            self.spend(2 + field.name.len() as u64 / 8, 0)?;
            let written = match (object.get(&field.name), &field.default) {
                (Some(value), _) => self.any(field.id, value, place),
                (None, Some(default)) => {
                    self.changes += 1;
                    self.any(field.id, default, Place { is_default: true, ..place }).map_err(|fault| {
                        if place.is_default || self.is_over_limit {
                            return fault;
                        }
                        Fault::new("the field is missing, and its default does not fit its type")
                    })
                }
                (None, None) => Err(Fault::new("the field is missing, and has no default")),
            };
            written.map_err(|fault| fault.in_field(&field.name))?;
        }
        Ok(())
    }

    fn array(&mut self, item: TypeId, items: &[Value], place: Place) -> Result<(), Fault> {
        wire::put_long(items.len() as i64, &mut self.out);
        for (index, value) in items.iter().enumerate() {
            self.any(item, value, place).map_err(|fault| fault.in_item(index))?;
        }
        self.out.extend((!items.is_empty()).then_some(0));
        Ok(())
    }

    fn map(&mut self, item: TypeId, entries: &Map<String, Value>, place: Place) -> Result<(), Fault> {
        wire::put_long(entries.len() as i64, &mut self.out);
        for (key, value) in entries {
            self.spend(1, key.len())?;
            self.put_bytes(key.as_bytes());
            self.any(item, value, place).map_err(|fault| fault.in_entry(key))?;
        }
        self.out.extend((!entries.is_empty()).then_some(0));
        Ok(())
    }

    /// Returns the branches that may fit, the best first.
    fn choices(&self, branches: &[TypeId], value: &Value, place: Place) -> Vec<Choice> {
        let wrapper = value.as_object().filter(|it| it.len() == 1 && !place.is_default);
        let wrapper = wrapper.and_then(|it| it.keys().next());
        let mut choices = Vec::new();
        for (index, branch) in branches.iter().map(|id| &self.types[*id]).enumerate() {
            let rank = rank(&branch.kind, value).map(|rank| if place.is_default { 0 } else { rank });
            choices.extend(rank.map(|rank| Choice { rank, index, is_wrapped: false }));
            if wrapper.is_some_and(|key| key == branch.label()) {
                choices.push(Choice { rank: WRAPPER_RANK, index, is_wrapped: true });
            } else if wrapper.is_some_and(|key| key == branch.short_label()) {
                choices.push(Choice { rank: u8::MAX, index, is_wrapped: true });
            }
        }
        choices.sort_unstable();
        choices
    }

    fn branch(
        &mut self,
        branches: &[TypeId],
        choice: Choice,
        value: &Value,
        place: Place,
    ) -> Result<(), Fault> {
        wire::put_long(choice.index as i64, &mut self.out);
        let wrapped = value.as_object().filter(|_| choice.is_wrapped).and_then(|it| it.values().next());
        self.any(branches[choice.index], wrapped.unwrap_or(value), place)
    }

    fn union(&mut self, id: TypeId, branches: &[TypeId], value: &Value, place: Place) -> Result<(), Fault> {
        let key = (id, std::ptr::from_ref(value).addr());
        if let Some(outcome) = self.searches.get(&key) {
            let outcome = outcome.clone();
            self.spend(outcome.as_ref().err().map_or(0, |fault| 4 * fault.depth() as u64), 0)?;
            let choice = outcome?;
            return self.branch(branches, choice, value, place);
        }
        self.spend(4 * branches.len() as u64, 0)?;
        let choices_bytes = 6 * size_of::<Choice>() * branches.len();
        self.hold(choices_bytes)?;
        let choices = self.choices(branches, value, place);
        let outcome = self.search(branches, &choices, value, place);
        self.budget.release(choices_bytes);
        if choices.len() > 1 && (value.is_object() || value.is_array()) {
            self.hold(SEARCH_BYTES * (1 + outcome.as_ref().err().map_or(0, Fault::depth)))?;
            self.searches.insert(key, outcome.clone());
        }
        outcome.map(drop)
    }

    /// Writes the best choice. If none fits, returns the fault of the one that has matched the deepest.
    fn search(
        &mut self,
        branches: &[TypeId],
        choices: &[Choice],
        value: &Value,
        place: Place,
    ) -> Result<Choice, Fault> {
        let (start, changes) = (self.out.len(), self.changes);
        let mut first_fit = None;
        let mut deepest: Option<((usize, bool), Fault)> = None;
        for &choice in choices {
            let is_only_fit = first_fit.is_none() && choices.last() == Some(&choice);
            match self.branch(branches, choice, value, place) {
                Ok(()) if self.changes == changes || is_only_fit || choice.is_wrapped || place.is_default => {
                    return Ok(choice);
                }
                Ok(()) => first_fit = first_fit.or(Some(choice)),
                Err(fault) if self.is_over_limit => return Err(fault),
                Err(fault) => {
                    self.spend(FAILURE_STEPS * (1 + fault.depth() as u64), 0)?;
                    let progress = (fault.depth() + usize::from(choice.is_wrapped), choice.is_wrapped);
                    if deepest.as_ref().is_none_or(|(deepest, _)| progress > *deepest) {
                        deepest = Some((progress, fault));
                    }
                }
            }
            self.out.truncate(start);
            self.changes = changes;
        }
        match first_fit {
            Some(choice) => self.branch(branches, choice, value, place).map(|()| choice),
            None => Err(deepest.map_or_else(|| self.no_branch(branches, value), |(_, fault)| fault)),
        }
    }

    fn no_branch(&self, branches: &[TypeId], value: &Value) -> Fault {
        let labels: Vec<_> =
            branches.iter().take(10).map(|id| format!("{:.100}", self.types[*id].label())).collect();
        let more = if branches.len() > labels.len() { ", …" } else { "" };
        expected(&format!("one of [{}{more}]", labels.join(", ")), value)
    }
}
