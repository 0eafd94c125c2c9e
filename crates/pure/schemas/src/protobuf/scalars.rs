//! Converts numbers, bytes and times from their spellings in JSON and in options. An error says why one does not fit.

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::ast::{Constant, Scalar};
use super::table::JsonForm;
use super::wire;

/// The seconds of the years 1 to 9999.
const TIMESTAMP_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The seconds of 10,000 years.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;
/// The longest text of a time, with an offset and nine digits of a fraction, has 35 bytes.
const TIME_BYTES_MAX: usize = 64;

/// Returns the varint or the bits of a number. An integer is computed from its digits, never through a float.
pub fn number(scalar: Scalar, text: &str) -> Result<u64, &'static str> {
    let float = match scalar {
        Scalar::Double => text.parse().map(|it: f64| (it.to_bits(), it.is_finite())),
        Scalar::Float => text.parse().map(|it: f32| (it.to_bits().into(), it.is_finite())),
        _ => return wire::bits_of(scalar, integer(text).ok_or("expected an integer")?).ok_or(OUT_OF_RANGE),
    };
    match float {
        Ok((_, false)) if text.contains(|it: char| it.is_ascii_digit()) => Err(OUT_OF_RANGE),
        Ok((bits, _)) => Ok(bits),
        Err(_) => Err("expected a number"),
    }
}

const OUT_OF_RANGE: &str = "the number is outside the range of its type";

/// Returns the value of a decimal number if it is an integer. One that is too large saturates.
fn integer(text: &str) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let unsigned = mantissa.strip_prefix(['+', '-']).unwrap_or(mantissa);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let mut places =
        i64::from(exponent.parse::<i32>().ok().filter(|_| !whole.is_empty())?) + whole.len() as i64;
    let mut value = 0i128;
    for digit in whole.chars().chain(fraction.chars()) {
        let digit = digit.to_digit(10)?;
        if places > 0 {
            value = value.saturating_mul(10).saturating_add(digit.into());
        } else if digit != 0 {
            return None;
        }
        places -= 1;
    }
    let value = value.saturating_mul(10i128.pow(places.clamp(0, 30) as u32));
    Some(if mantissa.starts_with('-') { -value } else { value })
}

/// Returns whether a number is written as an integer, and a double would change its digits.
pub fn loses_digits(text: &str) -> bool {
    let is_long_integer = text.len() > 15 && !text.contains(['.', 'e', 'E']);
    is_long_integer && text.parse().is_ok_and(|it: f64| it.to_string() != text && format!("{it:.0}") != text)
}

/// Decodes base64 in either alphabet, with or without padding. Returns the length of the bytes.
pub fn bytes(text: &str, out: &mut [u8]) -> Result<usize, &'static str> {
    const CONFIG: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent);
    static ENGINES: [GeneralPurpose; 2] =
        [GeneralPurpose::new(&STANDARD, CONFIG), GeneralPurpose::new(&URL_SAFE, CONFIG)];
    ENGINES.iter().find_map(|it| it.decode_slice(text, out).ok()).ok_or("expected base64")
}

/// Returns the seconds and the nanoseconds of a timestamp or a duration.
pub fn time(form: JsonForm, text: &str) -> Result<(i64, i32), &'static str> {
    let text = Some(text).filter(|it| it.is_ascii() && it.len() <= TIME_BYTES_MAX);
    let (seconds, nanos) = if form == JsonForm::Timestamp {
        let parsed =
            text.filter(|it| is_rfc3339(it)).and_then(|it| it.parse::<prost_types::Timestamp>().ok());
        parsed.map(|it| (it.seconds, it.nanos)).ok_or("expected a timestamp such as 2020-01-02T03:04:05Z")?
    } else {
        let parsed = text.and_then(|it| it.parse::<prost_types::Duration>().ok());
        parsed.map(|it| (it.seconds, it.nanos)).ok_or("expected a duration such as 1.5s")?
    };
    check_time(form, seconds, nanos).map(|()| (seconds, nanos))
}

/// Returns whether a text has the shape of a timestamp. The parser of `prost-types` also accepts other shapes.
fn is_rfc3339(text: &str) -> bool {
    let fits = |text: &str, shape: &str| {
        let is_same = |(byte, expected): (u8, u8)| {
            if expected == b'0' { byte.is_ascii_digit() } else { byte == expected }
        };
        text.len() == shape.len() && text.bytes().zip(shape.bytes()).all(is_same)
    };
    let Some((start, rest)) = text.split_at_checked(19) else { return false };
    let zone =
        rest.strip_prefix('.').map_or(rest, |it| it.trim_start_matches(|it: char| it.is_ascii_digit()));
    fits(start, "0000-00-00T00:00:00") && ["Z", "+00:00", "-00:00"].iter().any(|shape| fits(zone, shape))
}

/// Checks that a timestamp or a duration has a form in JSON.
pub fn check_time(form: JsonForm, seconds: i64, nanos: i32) -> Result<(), &'static str> {
    if form == JsonForm::Timestamp {
        TIMESTAMP_SECONDS.contains(&seconds).then_some(()).ok_or("timestamp out of range")
    } else {
        let fits = seconds.unsigned_abs() <= DURATION_SECONDS_MAX && nanos.unsigned_abs() < 1_000_000_000;
        fits.then_some(()).ok_or("duration out of range")
    }
}

/// Returns the varint or the bits of the value of an option.
pub fn encode_number(scalar: Scalar, value: &Constant) -> Option<u64> {
    let integer = if let Constant::Integer(integer) = value { Some(*integer) } else { None };
    let float = || match value {
        Constant::Float(float) => Some(*float),
        Constant::Word(word) => word.parse().ok(),
        _ => integer.map(|it| it as f64),
    };

    match scalar {
        Scalar::Bool => value.as_bool().map(u64::from),
        Scalar::Double => float().map(f64::to_bits),
        Scalar::Float => float().map(|it| (it as f32).to_bits().into()),
        _ => wire::bits_of(scalar, integer?),
    }
}

/// Returns the value of an option that a varint or these bits stand for.
pub fn decode_number(scalar: Scalar, bits: u64) -> Constant {
    match scalar {
        Scalar::Bool => Constant::Word((bits != 0).to_string()),
        Scalar::Double => Constant::Float(f64::from_bits(bits)),
        Scalar::Float => Constant::Float(wire::widen(f32::from_bits(bits as u32))),
        _ => Constant::Integer(wire::integer_of(scalar, bits)),
    }
}
