//! The binary encoding of single values, and the JSON of floating-point numbers.

use serde_json::Value;

use super::fault::Fault;

/// The bytes of a payload that have not been read.
pub struct Cursor<'a>(pub &'a [u8]);

/// The header of a block of an array or a map.
pub struct Block {
    /// The number of items. It is 0 after the last block.
    pub count: u64,
    /// The size of the items, if the writer has stated it.
    pub bytes: Option<usize>,
}

#[cold]
fn truncated() -> Fault {
    Fault::new("the payload ends before the value is complete")
}

impl<'a> Cursor<'a> {
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], Fault> {
        self.0.split_off(..length).ok_or_else(truncated)
    }

    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*bytes)
    }

    #[inline]
    pub fn boolean(&mut self) -> Result<bool, Fault> {
        match self.array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            [byte] => Err(Fault::new(format_args!("the byte {byte} is not a boolean"))),
        }
    }

    /// Reads a zigzag varint of at most `BITS` bits.
    #[inline]
    fn varint<const BITS: u32>(&mut self) -> Result<i64, Fault> {
        let (mut value, mut shift) = (0u64, 0);
        loop {
            let [byte] = self.array()?;
            if shift + 7 > BITS && byte >> (BITS - shift) != 0 {
                return Err(Fault::new(format_args!("an integer has more than {BITS} bits")));
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
            shift += 7;
        }
    }

    #[inline]
    pub fn int(&mut self) -> Result<i64, Fault> {
        self.varint::<32>()
    }

    #[inline]
    pub fn long(&mut self) -> Result<i64, Fault> {
        self.varint::<64>()
    }

    #[inline]
    fn length(&mut self) -> Result<usize, Fault> {
        let length = self.long()?;
        usize::try_from(length).map_err(|_| Fault::new(format_args!("the length {length} is invalid")))
    }

    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], Fault> {
        let length = self.length()?;
        self.take(length)
    }

    #[inline]
    pub fn string(&mut self) -> Result<&'a str, Fault> {
        utf8(self.bytes()?)
    }

    /// Reads an index, and returns that branch or symbol. `subject` is `union` or `enum`.
    #[inline]
    pub fn choice<'t, T>(&mut self, choices: &'t [T], subject: &str) -> Result<&'t T, Fault> {
        let index = self.int()?;
        usize::try_from(index).ok().and_then(|index| choices.get(index)).ok_or_else(|| {
            Fault::new(format_args!("the index {index} is not among the {} of the {subject}", choices.len()))
        })
    }

    #[inline]
    pub fn block(&mut self) -> Result<Block, Fault> {
        let count = self.long()?;
        Ok(Block { count: count.unsigned_abs(), bytes: if count < 0 { Some(self.length()?) } else { None } })
    }
}

#[inline]
pub fn utf8(bytes: &[u8]) -> Result<&str, Fault> {
    str::from_utf8(bytes).map_err(|_| Fault::new("a string is not valid UTF-8"))
}

/// Appends an int or a long.
pub fn put_long(value: i64, out: &mut Vec<u8>) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Parses the strings for the numbers that JSON lacks.
pub fn non_finite(text: &str) -> Option<f64> {
    match text {
        "NaN" => Some(f64::NAN),
        "Infinity" => Some(f64::INFINITY),
        "-Infinity" => Some(f64::NEG_INFINITY),
        _ => None,
    }
}

pub fn double_to_json(value: f64) -> Value {
    match value {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        _ if value.is_nan() => "NaN".into(),
        _ => value.into(),
    }
}

/// Returns the number with the fewest digits that converts back to `value`: 0.1, not 0.10000000149011612.
pub fn float_to_json(value: f32) -> Value {
    let shortest = format!("{value:e}").parse().ok().filter(|it: &f64| *it as f32 == value);
    double_to_json(shortest.unwrap_or(value.into()))
}
