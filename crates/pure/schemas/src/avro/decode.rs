//! Converts a payload to JSON. It must have passed `validate`, which bounds its depth.
//!
//! A union has no wrapper. Bytes and fixed values are strings of the code points 0 to 255, as in Avro's own JSON. A
//! decimal is an exact string, and other logical types are their underlying values.

use std::fmt::Write;

use ottla_budget::{Budget, OverBudget};

use super::decimal::Decimal;
use super::fault::Fault;
use super::model::{Kind, Record, TypeId, Types};
use super::wire::{self, Cursor};
use crate::limits::DECODED_VALUES_MAX;

pub fn decode(types: &Types, payload: &[u8], budget: &Budget) -> Result<String, Fault> {
    decode_next(types, types.root, &mut Cursor(payload), budget)
}

/// Converts the value at the cursor, and advances past it.
pub fn decode_next<'a>(
    types: &'a Types,
    id: TypeId,
    cursor: &mut Cursor<'a>,
    budget: &'a Budget,
) -> Result<String, Fault> {
    let mut decoder = Decoder { types, budget, cursor: Cursor(cursor.0), values: 1, out: String::new() };
    decoder.any(id)?;
    *cursor = decoder.cursor;
    Ok(decoder.out)
}

struct Decoder<'a> {
    types: &'a Types,
    budget: &'a Budget,
    cursor: Cursor<'a>,
    /// The values of the output, including those of the records and blocks that have begun.
    values: u64,
    out: String,
}

fn too_large(cause: OverBudget) -> Fault {
    Fault::new(format_args!("the payload is too large to decode: {cause}"))
}

impl Decoder<'_> {
    fn any(&mut self, id: TypeId) -> Result<(), Fault> {
        let types = self.types;
        match &types[id].kind {
            Kind::Null => self.put("null"),
            Kind::Boolean => self.cursor.boolean().and_then(|it| self.number(it)),
            Kind::Int | Kind::Long => self.cursor.long().and_then(|it| self.number(it)),
            Kind::Float => {
                self.cursor.array().and_then(|it| self.number(wire::float_to_json(f32::from_le_bytes(it))))
            }
            Kind::Double => {
                self.cursor.array().and_then(|it| self.number(wire::double_to_json(f64::from_le_bytes(it))))
            }
            Kind::Bytes(decimal) => self.cursor.bytes().and_then(|it| self.binary(it, *decimal)),
            Kind::Fixed(size, decimal) => self.cursor.take(*size).and_then(|it| self.binary(it, *decimal)),
            Kind::String => self.cursor.string().and_then(|it| self.text(it)),
            Kind::Enum(it) => self.cursor.choice(it.symbols.list(), "enum").and_then(|it| self.text(it)),
            Kind::Union(branches) => self.cursor.choice(branches, "union").and_then(|it| self.any(*it)),
            Kind::Record(record) => self.record(record),
            Kind::Array(item) => {
                self.blocks(["[", "]"], |this, index| this.any(*item).map_err(|fault| fault.in_item(index)))
            }
            Kind::Map(item) => self.blocks(["{", "}"], |this, _| {
                let key = this.cursor.string()?;
                this.text(key).and_then(|()| this.put(":"))?;
                this.any(*item).map_err(|fault| fault.in_entry(key))
            }),
        }
    }

    /// Makes room for more output.
    fn reserve(&mut self, bytes: usize) -> Result<(), Fault> {
        self.budget.scan(bytes).map_err(too_large)?;
        let (old, needed) = (self.out.capacity(), self.out.len() + bytes);
        if needed > old {
            let new = needed.max(old + old / 2).max(256);
            self.budget.allocate(new).map_err(too_large)?;
            self.out.reserve_exact(new - self.out.len());
            self.budget.release(old);
        }
        Ok(())
    }

    fn put(&mut self, text: &str) -> Result<(), Fault> {
        self.reserve(text.len()).map(|()| self.out.push_str(text))
    }

    fn number(&mut self, number: impl std::fmt::Display) -> Result<(), Fault> {
        self.budget.spend(8).map_err(too_large)?;
        self.reserve(32).map(|()| write!(self.out, "{number}").expect("invariant: a string takes any text"))
    }

    fn text(&mut self, text: &str) -> Result<(), Fault> {
        if text.bytes().any(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
            return self.escaped(text.chars());
        }
        self.reserve(text.len() + 2).map(|()| self.out.extend(["\"", text, "\""]))
    }

    fn escaped(&mut self, chars: impl Iterator<Item = char>) -> Result<(), Fault> {
        self.put("\"")?;
        for char in chars {
            self.reserve(6)?;
            match "\"\\\u{8}\u{c}\n\r\t".find(char) {
                Some(at) => self.out.extend(['\\', char::from(b"\"\\bfnrt"[at])]),
                None if char < ' ' => {
                    write!(self.out, "\\u{:04x}", u32::from(char))
                        .expect("invariant: a string takes any text");
                }
                None => self.out.push(char),
            }
        }
        self.put("\"")
    }

    fn binary(&mut self, bytes: &[u8], decimal: Option<Decimal>) -> Result<(), Fault> {
        let Some(decimal) = decimal else { return self.escaped(bytes.iter().copied().map(char::from)) };
        self.budget.spend(Decimal::steps(bytes.len())).map_err(too_large)?;
        self.text(&decimal.format(bytes).map_err(Fault::new)?)
    }

    fn count_values(&mut self, values: u64) -> Result<(), Fault> {
        self.values = self.values.saturating_add(values);
        if self.values > DECODED_VALUES_MAX as u64 {
            return Err(Fault::new(format_args!("the payload has more than {DECODED_VALUES_MAX} values")));
        }
        Ok(())
    }

    fn record(&mut self, record: &Record) -> Result<(), Fault> {
        self.count_values(record.fields.len() as u64)?;
        self.put("{")?;
        for (index, field) in record.fields.iter().enumerate() {
            self.put(if index > 0 { "," } else { "" })?;
            self.text(&field.name).and_then(|()| self.put(":"))?;
            self.any(field.id).map_err(|fault| fault.in_field(&field.name))?;
        }
        self.put("}")
    }

    /// Calls `item` with the index of each item of an array or a map.
    fn blocks(
        &mut self,
        [open, close]: [&str; 2],
        item: impl Fn(&mut Self, usize) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.put(open)?;
        let mut index = 0;
        while let count @ 1.. = self.cursor.block()?.count {
            self.count_values(count)?;
            for _ in 0..count {
                self.put(if index > 0 { "," } else { "" })?;
                item(self, index)?;
                index += 1;
            }
        }
        self.put(close)
    }
}
