//! The binary encoding of Protobuf.

use ottla_budget::{Budget, OverBudget};
use prost_types::field_descriptor_proto::Type as Scalar;

use super::memory::Buffer;

pub const VARINT: u8 = 0;
pub const FIXED64: u8 = 1;
pub const DELIMITED: u8 = 2;
pub const GROUP_START: u8 = 3;
pub const GROUP_END: u8 = 4;
pub const FIXED32: u8 = 5;

/// The value of one field.
#[derive(Clone, Copy, Debug)]
pub enum Item<'a> {
    /// A varint, or the bits of a number of fixed size.
    Number(u64),
    /// A string, a message, packed numbers or the fields of a group.
    Bytes(&'a [u8]),
}

impl<'a> Item<'a> {
    /// Returns the bytes, of which a number has none.
    pub fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes) = self { bytes } else { &[] }
    }

    /// Returns the number, or 0 for bytes.
    pub fn bits(self) -> u64 {
        if let Self::Number(bits) = self { bits } else { 0 }
    }
}

#[inline]
pub fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let first = *bytes.split_off_first()?;
    if first < 0x80 {
        return Some(first.into());
    }
    let mut value = u64::from(first & 0x7f);
    for (index, &byte) in bytes.iter().take(9).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index + 7);
        if byte < 0x80 {
            *bytes = &bytes[index + 1..];
            return (index < 8 || byte < 2).then_some(value);
        }
    }
    None
}

/// Reads the number and the wire type of a field.
#[inline]
pub fn read_tag(bytes: &mut &[u8]) -> Option<(u32, u8)> {
    let tag = u32::try_from(read_varint(bytes)?).ok().filter(|tag| *tag >= 8)?;
    Some((tag >> 3, (tag & 7) as u8))
}

/// Reads a value of any wire type but those of a group.
#[inline]
pub fn read_value<'a>(bytes: &mut &'a [u8], wire_type: u8) -> Option<Item<'a>> {
    Some(match wire_type {
        VARINT => Item::Number(read_varint(bytes)?),
        FIXED64 => Item::Number(u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?)),
        FIXED32 => Item::Number(u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?).into()),
        DELIMITED => {
            let length = usize::try_from(read_varint(bytes)?).ok()?;
            Item::Bytes(bytes.split_off(..length)?)
        }
        _ => return None,
    })
}

/// Reads the number and the value of a field. It does not recurse into groups.
fn read_field<'a>(bytes: &mut &'a [u8]) -> Option<(u32, Item<'a>)> {
    let (number, wire_type) = read_tag(bytes)?;
    if wire_type != GROUP_START {
        return Some((number, read_value(bytes, wire_type)?));
    }
    let (start, mut depth) = (*bytes, 1usize);
    loop {
        let length = start.len() - bytes.len();
        match read_tag(bytes)?.1 {
            GROUP_START => depth += 1,
            GROUP_END if depth == 1 => return Some((number, Item::Bytes(&start[..length]))),
            GROUP_END => depth -= 1,
            other => drop(read_value(bytes, other)?),
        }
    }
}

/// Returns the fields of a message, up to the first malformed one.
pub fn fields(mut bytes: &[u8]) -> impl Iterator<Item = (u32, Item<'_>)> {
    std::iter::from_fn(move || read_field(&mut bytes))
}

/// As [`read_field`], and charges the work. Finding the end of a group takes a pass over it.
#[inline]
pub fn next_field<'a>(bytes: &mut &'a [u8], budget: &Budget) -> Result<Option<(u32, Item<'a>)>, OverBudget> {
    let (is_group, before) = (bytes.first().is_some_and(|tag| tag & 7 == GROUP_START), bytes.len());
    let field = read_field(bytes);
    budget.spend(1 + if is_group { (before - bytes.len()) as u64 / 3 } else { 0 }).map(|()| field)
}

/// Returns the varint or the bits of an integer, if it is a value of that type.
pub fn bits_of(scalar: Scalar, integer: i128) -> Option<u64> {
    let zigzag = |value: i64| ((value << 1) ^ (value >> 63)) as u64;
    Some(match scalar {
        Scalar::Int32 | Scalar::Sfixed32 => i32::try_from(integer).ok()? as u64,
        Scalar::Int64 | Scalar::Sfixed64 => i64::try_from(integer).ok()? as u64,
        Scalar::Uint32 | Scalar::Fixed32 => u32::try_from(integer).ok()?.into(),
        Scalar::Uint64 | Scalar::Fixed64 => u64::try_from(integer).ok()?,
        Scalar::Sint32 => zigzag(i32::try_from(integer).ok()?.into()),
        Scalar::Sint64 => zigzag(i64::try_from(integer).ok()?),
        _ => return None,
    })
}

/// Returns the integer that a varint or these bits stand for.
pub fn integer_of(scalar: Scalar, bits: u64) -> i128 {
    let zigzag = |bits: u64| (bits >> 1) as i64 ^ -((bits & 1) as i64);
    match scalar {
        Scalar::Int32 | Scalar::Sfixed32 => (bits as i32).into(),
        Scalar::Int64 | Scalar::Sfixed64 => (bits as i64).into(),
        Scalar::Uint32 | Scalar::Fixed32 => (bits as u32).into(),
        Scalar::Sint32 => zigzag((bits as u32).into()).into(),
        Scalar::Sint64 => zigzag(bits).into(),
        _ => bits.into(),
    }
}

/// Converts a float to the double with the same shortest decimal form, so that 0.1 stays 0.1.
pub fn widen(value: f32) -> f64 {
    value.to_string().parse().unwrap_or(value.into())
}

/// An encoded message that fields are appended to. After a failed charge it stays incomplete, so its user must charge
/// the budget once more before relying on it.
pub type Writer<'a> = Buffer<'a, u8>;

/// Returns the bytes of a varint, and how many there are.
fn varint(mut value: u64) -> ([u8; 10], usize) {
    let (mut bytes, mut last) = ([0; 10], 0);
    while value >= 0x80 {
        bytes[last] = value as u8 | 0x80;
        (value, last) = (value >> 7, last + 1);
    }
    bytes[last] = value as u8;
    (bytes, last + 1)
}

impl Writer<'_> {
    /// Appends bytes that are encoded already.
    pub fn raw(&mut self, bytes: &[u8]) {
        let _ = self.append(bytes);
    }

    fn varint(&mut self, value: u64) {
        let (bytes, length) = varint(value);
        self.raw(&bytes[..length]);
    }

    fn tag(&mut self, number: u32, wire_type: u8) {
        self.varint(u64::from(number) << 3 | u64::from(wire_type));
    }

    /// Appends a number without a tag, as in a packed field.
    pub fn packed(&mut self, wire_type: u8, bits: u64) {
        match wire_type {
            FIXED64 => self.raw(&bits.to_le_bytes()),
            FIXED32 => self.raw(&(bits as u32).to_le_bytes()),
            _ => self.varint(bits),
        }
    }

    pub fn number(&mut self, number: u32, wire_type: u8, bits: u64) {
        self.tag(number, wire_type);
        self.packed(wire_type, bits);
    }

    pub fn integer(&mut self, number: u32, value: impl Into<i64>) {
        self.number(number, VARINT, value.into() as u64);
    }

    pub fn bytes(&mut self, number: u32, bytes: impl AsRef<[u8]>) {
        self.tag(number, DELIMITED);
        self.varint(bytes.as_ref().len() as u64);
        self.raw(bytes.as_ref());
    }

    pub fn message<T>(&mut self, number: u32, write: impl FnOnce(&mut Self) -> T) -> T {
        self.nested(number, DELIMITED, write)
    }

    /// Appends a message or a group whose fields `write` appends.
    pub fn nested<T>(&mut self, number: u32, wire_type: u8, write: impl FnOnce(&mut Self) -> T) -> T {
        self.tag(number, wire_type);
        let start = self.len();
        let result = write(self);
        if wire_type == GROUP_START {
            self.tag(number, GROUP_END);
        } else {
            self.insert_length(start);
        }
        result
    }

    fn insert_length(&mut self, start: usize) {
        let end = self.len();
        let (length, size) = varint((end - start) as u64);
        if self.budget.scan(end - start).and_then(|()| self.append(&length[..size])).is_ok() {
            self.copy_within(start..end, start + size);
            self[start..start + size].copy_from_slice(&length[..size]);
        }
    }
}
