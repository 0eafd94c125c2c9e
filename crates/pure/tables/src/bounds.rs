//! The least and the greatest of some values, in Iceberg's binary form of single values.

use ottla_schemas::shape::{Scalar, Value};

/// A range that includes all values that are not null. The default is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// No value is less.
    pub lower: Option<Vec<u8>>,
    /// No value is greater.
    pub upper: Option<Vec<u8>>,
}

impl Bounds {
    /// Extends the range to a value, which must not be NaN.
    pub fn include(&mut self, scalar: Scalar, value: Value<'_>) {
        let order = |bound: &[u8]| match (value, Self::decode(scalar, bound)) {
            // Iceberg sorts -0.0 before 0.0.
            (Value::Real(value), Value::Real(bound)) => Some(value.total_cmp(&bound)),
            (value, bound) => value.partial_cmp(&bound),
        };
        for (bound, beyond) in
            [(&mut self.lower, std::cmp::Ordering::Less), (&mut self.upper, std::cmp::Ordering::Greater)]
        {
            if value != Value::Null && bound.as_deref().is_none_or(|it| order(it) == Some(beyond)) {
                *bound = Some(encode(scalar, value));
            }
        }
    }

    /// Reads a bound, also one from before its column was widened. Returns null if it is malformed.
    pub fn decode(scalar: Scalar, bytes: &[u8]) -> Value<'_> {
        match (scalar, bytes.try_into(), bytes.try_into()) {
            (Scalar::String | Scalar::Binary, ..) => Value::Bytes(bytes),
            (Scalar::Decimal { .. }, ..) => Value::decimal_from(bytes).map_or(Value::Null, Value::Decimal),
            (Scalar::Boolean, ..) => Value::Integer((bytes != [0]).into()),
            (Scalar::Float | Scalar::Double, Ok(four), _) => Value::Real(f32::from_le_bytes(four).into()),
            (Scalar::Float | Scalar::Double, _, Ok(eight)) => Value::Real(f64::from_le_bytes(eight)),
            (_, Ok(four), _) => Value::Integer(i32::from_le_bytes(four).into()),
            (_, _, Ok(eight)) => Value::Integer(i64::from_le_bytes(eight)),
            _ => Value::Null,
        }
    }
}

fn encode(scalar: Scalar, value: Value<'_>) -> Vec<u8> {
    match (scalar, value) {
        (_, Value::Null) => Vec::new(),
        (Scalar::Boolean, Value::Integer(it)) => vec![it as u8],
        (Scalar::Int | Scalar::Date, Value::Integer(it)) => (it as i32).to_le_bytes().into(),
        (_, Value::Integer(it)) => it.to_le_bytes().into(),
        (Scalar::Float, Value::Real(it)) => (it as f32).to_le_bytes().into(),
        (_, Value::Real(it)) => it.to_le_bytes().into(),
        (_, Value::Decimal(it)) => it.to_be_bytes()[16 - signed_bytes(it)..].into(),
        (_, Value::Bytes(it)) => it.into(),
    }
}

pub(crate) fn signed_bytes(value: i128) -> usize {
    (128 - value.max(!value).leading_zeros() as usize) / 8 + 1
}

/// Returns the fewest bytes that hold every decimal of a precision, which is at most 38.
pub fn decimal_bytes(precision: u8) -> usize {
    signed_bytes(10_i128.pow(precision.into()) - 1)
}
