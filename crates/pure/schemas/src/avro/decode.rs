//! Converts a payload to JSON. It must have passed `validate`, which bounds its depth.
//!
//! A union has no wrapper. Bytes and fixed values are strings of the code points 0 to 255, as in Avro's own JSON. A
//! decimal is an exact string, and other logical types are their underlying values.

use serde_json::{Map, Value};

use super::decimal::Decimal;
use super::fault::Fault;
use super::model::{Kind, Record, TypeId, Types};
use super::wire::{self, Cursor};
use crate::limits::{DECODED_BYTES_MAX, DECODED_VALUES_MAX};

pub fn decode(types: &Types, payload: &[u8]) -> Result<Value, Fault> {
    Decoder { types, cursor: Cursor(payload), values: 1, bytes: 0 }.any(types.root)
}

struct Decoder<'a> {
    types: &'a Types,
    cursor: Cursor<'a>,
    /// The values of the output, including those of the records and blocks that have begun.
    values: u64,
    /// The bytes of the output's strings and keys.
    bytes: usize,
}

impl Decoder<'_> {
    fn any(&mut self, id: TypeId) -> Result<Value, Fault> {
        let types = self.types;
        Ok(match &types[id].kind {
            Kind::Null => Value::Null,
            Kind::Boolean => self.cursor.boolean()?.into(),
            Kind::Int | Kind::Long => self.cursor.long()?.into(),
            Kind::Float => wire::float_to_json(f32::from_le_bytes(self.cursor.array()?)),
            Kind::Double => wire::double_to_json(f64::from_le_bytes(self.cursor.array()?)),
            Kind::Bytes(decimal) => self.cursor.bytes().and_then(|it| self.binary(it, *decimal))?,
            Kind::Fixed(size, decimal) => self.cursor.take(*size).and_then(|it| self.binary(it, *decimal))?,
            Kind::String => self.cursor.string().and_then(|it| self.text(it))?.into(),
            Kind::Enum(it) => {
                self.cursor.choice(it.symbols.list(), "enum").and_then(|it| self.text(it))?.into()
            }
            Kind::Union(branches) => self.cursor.choice(branches, "union").and_then(|it| self.any(*it))?,
            Kind::Record(record) => self.record(record)?,
            Kind::Array(item) => self.array(*item)?,
            Kind::Map(item) => self.map(*item)?,
        })
    }

    fn count_values(&mut self, values: u64) -> Result<(), Fault> {
        self.values = self.values.saturating_add(values);
        if self.values > DECODED_VALUES_MAX as u64 {
            return Err(Fault::new(format_args!("the payload has more than {DECODED_VALUES_MAX} values")));
        }
        Ok(())
    }

    fn count_bytes(&mut self, bytes: usize) -> Result<(), Fault> {
        self.bytes += bytes;
        if self.bytes > DECODED_BYTES_MAX {
            return Err(Fault::new(format_args!("the decoded payload exceeds {DECODED_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    fn text(&mut self, text: &str) -> Result<String, Fault> {
        self.count_bytes(text.len()).map(|()| text.to_owned())
    }

    fn binary(&mut self, bytes: &[u8], decimal: Option<Decimal>) -> Result<Value, Fault> {
        if let Some(decimal) = decimal {
            let text = decimal.format(bytes).map_err(Fault::new)?;
            return self.count_bytes(text.len()).map(|()| text.into());
        }
        self.count_bytes(bytes.len() + bytes.iter().filter(|byte| !byte.is_ascii()).count())?;
        Ok(bytes.iter().copied().map(char::from).collect::<String>().into())
    }

    fn record(&mut self, record: &Record) -> Result<Value, Fault> {
        self.count_values(record.fields.len() as u64)?;
        let mut object = Map::with_capacity(record.fields.len());
        for field in &record.fields {
            let name = self.text(&field.name)?;
            object.insert(name, self.any(field.id).map_err(|fault| fault.in_field(&field.name))?);
        }
        Ok(object.into())
    }

    /// Reads the header of a block, and returns the number of its items.
    fn block(&mut self) -> Result<u64, Fault> {
        let count = self.cursor.block()?.count;
        self.count_values(count).map(|()| count)
    }

    fn array(&mut self, item: TypeId) -> Result<Value, Fault> {
        let mut items = Vec::new();
        while let count @ 1.. = self.block()? {
            for _ in 0..count {
                items.push(self.any(item).map_err(|fault| fault.in_item(items.len()))?);
            }
        }
        Ok(items.into())
    }

    fn map(&mut self, item: TypeId) -> Result<Value, Fault> {
        let mut entries = Map::new();
        while let count @ 1.. = self.block()? {
            for _ in 0..count {
                let key = self.cursor.string()?;
                entries.insert(self.text(key)?, self.any(item).map_err(|fault| fault.in_entry(key))?);
            }
        }
        Ok(entries.into())
    }
}
