//! The logical type `decimal`: an integer in big-endian two's complement, divided by a power of ten.

use serde_json::{Map, Value};

use crate::limits::AVRO_DECIMAL_DIGITS_MAX;

/// The bytes that [`AVRO_DECIMAL_DIGITS_MAX`] digits need. A conversion takes quadratic time.
const BYTES_MAX: usize = AVRO_DECIMAL_DIGITS_MAX * 10 / 24 + 1;
/// The digits that are converted at once, and their power of ten.
const GROUP_DIGITS: usize = 16;
const GROUP: u64 = 10u64.pow(GROUP_DIGITS as u32);

/// The parameters of a valid decimal type.
#[derive(Clone, Copy, Debug)]
pub struct Decimal {
    pub precision: u16,
    pub scale: u16,
}

impl Decimal {
    /// Reads the attributes of `bytes`, or of a `fixed` of this size. As the specification demands, an invalid logical
    /// type is ignored. So is one with a precision above the limit.
    pub fn of(object: &Map<String, Value>, size: Option<u64>) -> Option<Self> {
        object.get("logicalType").filter(|it| *it == "decimal")?;
        let precision = object.get("precision")?.as_u64()?;
        let scale = object.get("scale").map_or(Some(0), Value::as_u64)?;
        let fits =
            size.is_none_or(|size| precision as f64 <= std::f64::consts::LOG10_2 * (8.0 * size as f64 - 1.0));
        let is_valid =
            fits && (1..=AVRO_DECIMAL_DIGITS_MAX as u64).contains(&precision) && scale <= precision;
        is_valid.then_some(Self { precision: precision as u16, scale: scale as u16 })
    }

    /// Returns the work of converting a value of this size from or to digits.
    pub fn steps(bytes: usize) -> u64 {
        (40 + bytes + bytes.min(BYTES_MAX).pow(2) / 32) as u64
    }

    /// Prints a value with all digits of the scale, such as `-12.50`.
    pub fn format(self, bytes: &[u8]) -> Result<String, String> {
        let is_negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
        let bytes = shortest(bytes);
        if bytes.len() > BYTES_MAX {
            return Err(format!("a decimal has more than {AVRO_DECIMAL_DIGITS_MAX} digits"));
        }
        let mut magnitude = bytes.to_vec();
        if is_negative {
            negate(&mut magnitude);
        }
        let mut groups = Vec::new();
        while let Some(start) = magnitude.iter().position(|byte| *byte != 0) {
            let mut rest = 0;
            for byte in &mut magnitude[start..] {
                rest = rest << 8 | u64::from(*byte);
                (*byte, rest) = ((rest / GROUP) as u8, rest % GROUP);
            }
            groups.push(format!("{rest:0GROUP_DIGITS$}"));
        }
        let (digits, scale): (String, _) = (groups.into_iter().rev().collect(), usize::from(self.scale));
        let digits = format!("{:0>1$}", digits.trim_start_matches('0'), scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        Ok([if is_negative { "-" } else { "" }, whole, if scale > 0 { "." } else { "" }, fraction].concat())
    }

    /// Returns whether a number has exactly the digits of the scale after its point, as [`Self::format`] prints it.
    pub fn is_as_printed(self, text: &str) -> bool {
        text.split_once('.').map_or(0, |(_, fraction)| fraction.len()) == usize::from(self.scale)
    }

    /// Parses a number such as `-12.5` or `1e-3` to its shortest encoding. It never rounds.
    pub fn parse(self, text: &str) -> Result<Vec<u8>, String> {
        let Self { precision, scale } = self;
        let (digits, exponent) =
            split(text).ok_or_else(|| format!("{:?} is not a decimal", format!("{text:.100}")))?;
        let zeros = if digits.is_empty() { 0 } else { exponent + i64::from(scale) };
        if zeros < 0 {
            return Err(format!("{text:.100} has more than {scale} digits after the point"));
        } else if digits.len() as i64 + zeros > i64::from(precision) {
            return Err(format!("{text:.100} has more than {} digits before the point", precision - scale));
        }
        let digits = digits + &"0".repeat(zeros as usize);
        let mut bytes = vec![0; digits.len() / 2 + 2];
        for group in digits.as_bytes().chunks(GROUP_DIGITS) {
            let factor = 10u64.pow(group.len() as u32);
            let mut carry = group.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
            for byte in bytes.iter_mut().rev() {
                carry += u64::from(*byte) * factor;
                (*byte, carry) = (carry as u8, carry >> 8);
            }
        }
        if text.starts_with('-') {
            negate(&mut bytes);
        }
        Ok(shortest(&bytes).to_vec())
    }
}

/// Returns the significant digits of a number, and the power of ten by which they are multiplied.
pub fn split(text: &str) -> Option<(String, i64)> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let significant = digits.trim_end_matches('0');
    let exponent = i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64 - significant.len() as i64;
    Some((significant.trim_start_matches('0').to_owned(), exponent))
}

/// Strips the bytes that only repeat the sign.
fn shortest(mut bytes: &[u8]) -> &[u8] {
    while let [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes = &bytes[1..];
    }
    bytes
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(carry.into());
    }
}
