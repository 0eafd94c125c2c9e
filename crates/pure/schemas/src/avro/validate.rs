//! Checks that a payload is exactly one value of a schema. This runs on the produce path, and allocates only for an
//! error.
//!
//! Nulls and records take no bytes of their own, so a few bytes can stand for any number of values. Fields and items
//! are therefore counted against an allowance that grows with the payload.

use ottla_budget::{Budget, OverBudget};

use super::fault::Fault;
use super::model::{Kind, Record, TypeId, Types};
use super::wire::{self, Cursor};
use crate::limits::{AVRO_VALUES_BASE, AVRO_VALUES_PER_BYTE, PAYLOAD_DEPTH_MAX};

/// The fields and items, and the bytes, that are checked in one step.
const VALUES_PER_STEP: u64 = 3;
const BYTES_PER_STEP: u64 = 32;

/// Returns the verdict, unless the budget ends first.
#[inline]
pub fn validate(types: &Types, payload: &[u8], budget: &Budget) -> Result<Result<(), Fault>, OverBudget> {
    let allowed = AVRO_VALUES_BASE + AVRO_VALUES_PER_BYTE * payload.len() as u64;
    let values = allowed.min(budget.steps_left().saturating_mul(VALUES_PER_STEP));
    let mut validator = Validator { types, cursor: Cursor(payload), values };
    let verdict = validator.any(types.root, 0).and_then(|()| match validator.cursor.0.len() {
        0 => Ok(()),
        rest => Err(Fault::new(format_args!(
            "the value ends after {} of {} bytes",
            payload.len() - rest,
            payload.len()
        ))),
    });
    budget
        .spend(1 + (values - validator.values) / VALUES_PER_STEP + payload.len() as u64 / BYTES_PER_STEP)?;
    Ok(verdict)
}

struct Validator<'a> {
    types: &'a Types,
    cursor: Cursor<'a>,
    /// The fields and items that may still follow.
    values: u64,
}

impl Validator<'_> {
    /// Checks a value within `depth` records, arrays and maps. It is inlined so that only those cost a call.
    #[inline(always)]
    fn any(&mut self, id: TypeId, depth: usize) -> Result<(), Fault> {
        let (types, mut id) = (self.types, id);
        loop {
            return match &types[id].kind {
                Kind::Null => Ok(()),
                Kind::Boolean => self.cursor.boolean().map(drop),
                Kind::Int => self.cursor.int().map(drop),
                Kind::Long => self.cursor.long().map(drop),
                Kind::Float => self.cursor.take(4).map(drop),
                Kind::Double => self.cursor.take(8).map(drop),
                Kind::Bytes(_) => self.cursor.bytes().map(drop),
                Kind::Fixed(size, _) => self.cursor.take(*size).map(drop),
                Kind::String => {
                    let bytes = self.cursor.bytes()?;
                    if bytes.is_ascii() { Ok(()) } else { wire::utf8(bytes).map(drop) }
                }
                Kind::Enum(it) => self.cursor.choice(it.symbols.list(), "enum").map(drop),
                Kind::Union(branches) => {
                    id = *self.cursor.choice(branches, "union")?;
                    continue;
                }
                _ if depth == PAYLOAD_DEPTH_MAX => Err(Fault::too_deep()),
                Kind::Record(record) => self.record(record, depth + 1),
                Kind::Array(item) => self
                    .blocks(|this, index| this.any(*item, depth + 1).map_err(|fault| fault.in_item(index))),
                Kind::Map(item) => self.blocks(|this, _| {
                    let key = this.cursor.string()?;
                    this.any(*item, depth + 1).map_err(|fault| fault.in_entry(key))
                }),
            };
        }
    }

    #[inline]
    fn count(&mut self, values: u64) -> Result<(), Fault> {
        let left = std::mem::take(&mut self.values);
        self.values = left.checked_sub(values).ok_or_else(|| {
            Fault::new(format_args!(
                "the payload has too many values for its size: the limit is {AVRO_VALUES_BASE}, and \
                 {AVRO_VALUES_PER_BYTE} more per byte"
            ))
        })?;
        Ok(())
    }

    #[inline(never)]
    fn record(&mut self, record: &Record, depth: usize) -> Result<(), Fault> {
        self.count(record.fields.len() as u64)?;
        for field in &record.fields {
            self.any(field.id, depth).map_err(|fault| fault.in_field(&field.name))?;
        }
        Ok(())
    }

    /// Calls `item` with the index of each item of an array or a map.
    #[inline(never)]
    fn blocks(&mut self, item: impl Fn(&mut Self, usize) -> Result<(), Fault>) -> Result<(), Fault> {
        let mut index = 0;
        loop {
            let block = self.cursor.block()?;
            if block.count == 0 {
                return Ok(());
            }
            self.count(block.count)?;
            let before = self.cursor.0.len();
            for _ in 0..block.count {
                item(self, index)?;
                index += 1;
            }
            let actual = before - self.cursor.0.len();
            if let Some(stated) = block.bytes.filter(|stated| *stated != actual) {
                return Err(Fault::new(format_args!("a block states {stated} bytes, but has {actual}")));
            }
        }
    }
}
