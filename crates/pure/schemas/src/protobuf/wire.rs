//! The binary encoding of Protobuf.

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
pub fn read_field<'a>(bytes: &mut &'a [u8]) -> Option<(u32, Item<'a>)> {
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

pub fn read_fields(mut bytes: &[u8]) -> Option<Vec<(u32, Item<'_>)>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        fields.push(read_field(&mut bytes)?);
    }
    Some(fields)
}

/// Converts a float to the double with the same shortest decimal form, so that 0.1 stays 0.1.
pub fn widen(value: f32) -> f64 {
    value.to_string().parse().unwrap_or(value.into())
}

/// An encoded message that fields are appended to.
#[derive(Debug, Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    fn varint(&mut self, value: u64) {
        prost::encoding::encode_varint(value, &mut self.0);
    }

    pub fn item(&mut self, number: u32, wire_type: u8, item: Item<'_>) {
        self.varint(u64::from(number) << 3 | u64::from(wire_type));
        match (item, wire_type) {
            (Item::Number(bits), FIXED64) => self.0.extend(bits.to_le_bytes()),
            (Item::Number(bits), FIXED32) => self.0.extend((bits as u32).to_le_bytes()),
            (Item::Number(value), _) => self.varint(value),
            (Item::Bytes(bytes), GROUP_START) => {
                self.0.extend(bytes);
                self.varint(u64::from(number) << 3 | u64::from(GROUP_END));
            }
            (Item::Bytes(bytes), _) => {
                self.varint(bytes.len() as u64);
                self.0.extend(bytes);
            }
        }
    }

    pub fn integer(&mut self, number: u32, value: impl Into<i64>) {
        self.item(number, VARINT, Item::Number(value.into() as u64));
    }

    pub fn bytes(&mut self, number: u32, bytes: impl AsRef<[u8]>) {
        self.item(number, DELIMITED, Item::Bytes(bytes.as_ref()));
    }

    pub fn message(&mut self, number: u32, write: impl FnOnce(&mut Self)) {
        let mut inner = Self::default();
        write(&mut inner);
        self.bytes(number, inner.0);
    }
}
