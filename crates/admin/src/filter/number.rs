//! Compares decimal numbers of any length by their digits, so that none is rounded.

use std::cmp::Ordering;

/// A number such as `-12.50e3`, without its leading zeros.
struct Decimal<'a> {
    /// -1, 0 or 1.
    sign: i8,
    /// The digits before and after the point.
    digits: [&'a str; 2],
    /// The power of ten of the first digit, plus one.
    magnitude: i128,
}

impl<'a> Decimal<'a> {
    /// Also accepts what people write and JSON does not allow, such as `+5`, `007` and `.5`.
    fn parse(text: &'a str) -> Option<Self> {
        let (sign, text) = split_sign(text);
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let (exponent_sign, exponent) = split_sign(exponent);
        let has_only_digits =
            [whole, fraction, exponent].iter().all(|it| it.bytes().all(|it| it.is_ascii_digit()));
        if !has_only_digits || exponent.is_empty() || whole.len() + fraction.len() == 0 {
            return None;
        }
        let exponent = i128::from(exponent_sign) * i128::from(exponent.parse().unwrap_or(u64::MAX));
        let whole = whole.trim_start_matches('0');
        let rest = if whole.is_empty() { fraction.trim_start_matches('0') } else { fraction };
        Some(Self {
            sign: if whole.is_empty() && rest.is_empty() { 0 } else { sign },
            digits: [whole, rest],
            magnitude: exponent + whole.len() as i128 - (fraction.len() - rest.len()) as i128,
        })
    }

    /// Returns `count` digits, filled up with zeros.
    fn padded(&self, count: usize) -> impl Iterator<Item = u8> {
        self.digits[0].bytes().chain(self.digits[1].bytes()).chain(std::iter::repeat(b'0')).take(count)
    }
}

fn split_sign(text: &str) -> (i8, &str) {
    text.strip_prefix('-').map_or((1, text.strip_prefix('+').unwrap_or(text)), |rest| (-1, rest))
}

/// Returns the order of two numbers, or `None` if either text is not a number.
pub fn compare(left: &str, right: &str) -> Option<Ordering> {
    let count = left.len().max(right.len());
    let (left, right) = (Decimal::parse(left)?, Decimal::parse(right)?);
    if left.sign != right.sign || left.sign == 0 {
        return Some(left.sign.cmp(&right.sign));
    }
    let order =
        left.magnitude.cmp(&right.magnitude).then_with(|| left.padded(count).cmp(right.padded(count)));
    Some(if left.sign < 0 { order.reverse() } else { order })
}
