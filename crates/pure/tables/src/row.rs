//! The form in which rows are buffered. It never leaves the process.
//!
//! A row is a sequence of items that ends with [`END`]. An item is a tag, the position of its column among its
//! siblings, and a value. A struct, a list or a map is followed by its items and [`END`]. Null fields are left out, so
//! a row's size does not depend on the width of its table.

use ottla_schemas::shape::Value;

pub(crate) const END: u8 = 0;
const NULL: u8 = 1;
const NESTED: u8 = 2;
const INTEGER: u8 = 3;
const REAL: u8 = 4;
const DECIMAL: u8 = 5;
const BYTES: u8 = 6;

#[inline]
fn put_head(out: &mut Vec<u8>, tag: u8, position: u16, rest: &[u8]) {
    let [low, high] = position.to_le_bytes();
    out.extend_from_slice(&[tag, low, high]);
    out.extend_from_slice(rest);
}

/// Starts a struct, a list or a map.
#[inline]
pub(crate) fn begin(out: &mut Vec<u8>, position: u16) {
    put_head(out, NESTED, position, &[]);
}

#[inline]
pub(crate) fn put(out: &mut Vec<u8>, position: u16, value: Value<'_>) {
    match value {
        Value::Null => put_head(out, NULL, position, &[]),
        Value::Integer(it) => put_head(out, INTEGER, position, &it.to_le_bytes()),
        Value::Real(it) => put_head(out, REAL, position, &it.to_le_bytes()),
        Value::Decimal(it) => put_head(out, DECIMAL, position, &it.to_le_bytes()),
        Value::Bytes(it) => {
            put_head(out, BYTES, position, &(it.len() as u32).to_le_bytes());
            out.extend_from_slice(it);
        }
    }
}

/// Yields the position and the value of each item up to the next [`END`]. A nested item has no value.
pub(crate) struct Items<'a>(pub &'a [u8]);

impl Items<'_> {
    #[inline]
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let (head, rest) = self.0.split_first_chunk().expect("invariant: a buffered row is complete");
        self.0 = rest;
        *head
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = (usize, Option<Value<'a>>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let tag = *self.0.split_off_first().filter(|tag| **tag != END)?;
        let position = u16::from_le_bytes(self.take()).into();
        let value = match tag {
            NESTED => return Some((position, None)),
            NULL => Value::Null,
            INTEGER => Value::Integer(i64::from_le_bytes(self.take())),
            REAL => Value::Real(f64::from_le_bytes(self.take())),
            DECIMAL => Value::Decimal(i128::from_le_bytes(self.take())),
            _ => {
                let length = u32::from_le_bytes(self.take()) as usize;
                Value::Bytes(self.0.split_off(..length).expect("invariant: a buffered row is complete"))
            }
        };
        Some((position, Some(value)))
    }
}
