//! Partition specs: as users write them, as tables store them, and their transforms.

use std::str::FromStr;

use ottla_schemas::shape::{Kind, Scalar, Value};
use serde_json::json;

use crate::bounds::signed_bytes;
use crate::error::{Error, Result};
use crate::row::Items;
use crate::schema::{TableSchema, type_name};

const MICROS_PER_HOUR: i64 = 3_600_000_000;
const FIELDS_MAX: usize = 16;
/// Iceberg numbers partition fields from here.
pub(crate) const FIRST_FIELD_ID: i64 = 1000;

/// The partitioning of a new table, such as `(region, day(kafka_timestamp))`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partitioning(pub(crate) Vec<(Transform, String)>);

/// The values that the rows of one partition share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionKey(pub(crate) Vec<u8>);

impl PartitionKey {
    /// Returns the value of each partition field.
    pub fn values(&self) -> impl Iterator<Item = Value<'_>> {
        Items(&self.0).filter_map(|(_, value)| value)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transform {
    Identity,
    Year,
    Month,
    Day,
    Hour,
    /// Only other tools add these three.
    Bucket(i64),
    Truncate(i64),
    Void,
}

impl Transform {
    fn name(self) -> &'static str {
        match self {
            Self::Identity => "identity",
            Self::Year => "year",
            Self::Month => "month",
            Self::Day => "day",
            Self::Hour => "hour",
            Self::Bucket(_) => "bucket",
            Self::Truncate(_) => "truncate",
            Self::Void => "void",
        }
    }

    /// Reads the transform of a table's spec.
    pub fn stored(text: &str) -> Option<Self> {
        let argument = |name: &str| {
            let digits = text.strip_prefix(name)?.strip_prefix('[')?.strip_suffix(']')?;
            digits.parse().ok().filter(|it: &i32| *it > 0).map(i64::from)
        };
        (argument("bucket").map(Self::Bucket).or(argument("truncate").map(Self::Truncate)))
            .or((text == "void").then_some(Self::Void))
            .or(Self::named(text))
    }

    fn named(name: &str) -> Option<Self> {
        [Self::Identity, Self::Year, Self::Month, Self::Day, Self::Hour]
            .into_iter()
            .find(|it| it.name().eq_ignore_ascii_case(name))
    }

    /// Returns the type of the result, if the transform applies to this type.
    pub fn result(self, source: Kind) -> Option<Scalar> {
        let Kind::Scalar(source) = source else { return None };
        match (self, source) {
            (_, Scalar::Float | Scalar::Double) | (Self::Hour, Scalar::Date) => None,
            (Self::Identity | Self::Void, _) => Some(source),
            (Self::Bucket(_), _) => (source != Scalar::Boolean).then_some(Scalar::Int),
            (
                Self::Truncate(_),
                Scalar::Int | Scalar::Long | Scalar::Decimal { .. } | Scalar::String | Scalar::Binary,
            ) => Some(source),
            (Self::Truncate(_), _) => None,
            (_, Scalar::Date | Scalar::Timestamp | Scalar::LocalTimestamp) => {
                Some(if self == Self::Day { Scalar::Date } else { Scalar::Int })
            }
            _ => None,
        }
    }

    #[inline]
    pub fn apply(self, source: Kind, value: Value<'_>) -> Value<'_> {
        let hours = |time: i64| {
            if source == Kind::Scalar(Scalar::Date) { time * 24 } else { time.div_euclid(MICROS_PER_HOUR) }
        };
        Value::Integer(match (self, value) {
            (Self::Void, _) => return Value::Null,
            (Self::Year, Value::Integer(time)) => months(hours(time).div_euclid(24)).div_euclid(12),
            (Self::Month, Value::Integer(time)) => months(hours(time).div_euclid(24)),
            (Self::Day, Value::Integer(time)) => hours(time).div_euclid(24),
            (Self::Hour, Value::Integer(time)) => hours(time).clamp(i32::MIN.into(), i32::MAX.into()),
            (Self::Bucket(count), Value::Integer(it)) => hash(&it.to_le_bytes()) % count,
            (Self::Bucket(count), Value::Decimal(it)) => {
                hash(&it.to_be_bytes()[16 - signed_bytes(it)..]) % count
            }
            (Self::Bucket(count), Value::Bytes(it)) => hash(it) % count,
            // Java wraps at the lower end of the type.
            (Self::Truncate(width), Value::Integer(it)) => match it.wrapping_sub(it.rem_euclid(width)) {
                floor if source == Kind::Scalar(Scalar::Int) => (floor as i32).into(),
                floor => floor,
            },
            (Self::Truncate(width), Value::Decimal(it)) => {
                return Value::Decimal(it - it.rem_euclid(width.into()));
            }
            (Self::Truncate(width), Value::Bytes(it)) => {
                let is_start = |at: &usize| source != Kind::Scalar(Scalar::String) || it[*at] & 0xc0 != 0x80;
                return Value::Bytes(
                    &it[..(0..it.len()).filter(is_start).nth(width as usize).unwrap_or(it.len())],
                );
            }
            _ => return value,
        })
    }
}

fn hash(mut bytes: &[u8]) -> i64 {
    (murmur3::murmur3_32(&mut bytes, 0).expect("invariant: a slice can be read") & i32::MAX as u32).into()
}

/// Converts days since 1970 to months since 1970. Years are counted from March, which puts the leap day last.
fn months(days: i64) -> i64 {
    const DAYS_PER_400_YEARS: i64 = 146_097;
    const MARCH_OF_YEAR_0: i64 = -719_468;
    let quarter_days = 4 * (days - MARCH_OF_YEAR_0) + 3;
    let century = quarter_days.div_euclid(DAYS_PER_400_YEARS);
    let in_century = quarter_days.rem_euclid(DAYS_PER_400_YEARS) | 3;
    let (year, day) = (100 * century + in_century / 1461, in_century % 1461 / 4);
    (year - 1970) * 12 + 2 + (5 * day + 2) / 153
}

impl FromStr for Partitioning {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let malformed = || {
            Error(format!(
                "must be a list in parentheses of at most {FIELDS_MAX} top-level columns, each alone or in year(), \
                 month(), day() or hour(), such as (region, day(kafka_timestamp)); () for none"
            ))
        };
        let list = text.trim().strip_prefix('(').and_then(|it| it.strip_suffix(')')).ok_or_else(malformed)?;
        let mut fields = Vec::new();
        for term in list.split(',').map(str::trim).filter(|_| !list.trim().is_empty()) {
            let (name, column) =
                term.strip_suffix(')').and_then(|it| it.split_once('(')).unwrap_or(("identity", term));
            let (transform, column) = (Transform::named(name.trim()).ok_or_else(malformed)?, column.trim());
            if column.is_empty() || column.contains(['(', ')']) || fields.len() == FIELDS_MAX {
                return Err(malformed());
            } else if fields
                .iter()
                .any(|(_, other): &(_, String)| other.to_lowercase() == column.to_lowercase())
            {
                return Err(Error(format!("names the column {column} twice")));
            }
            fields.push((transform, column.to_owned()));
        }
        // A record's value can never add a column that starts with `kafka_`, so these fields can be validated now.
        let fixed = fields.iter().filter(|it| it.1.to_lowercase().starts_with("kafka_"));
        Self(fixed.cloned().collect()).bind(&TableSchema::default()).map(|_| Self(fields))
    }
}

impl Partitioning {
    /// Returns the first of its columns that a schema lacks.
    pub fn missing_column(&self, schema: &TableSchema) -> Option<&str> {
        let is_missing =
            |name: &&str| !schema.fields.iter().any(|it| it.name.to_lowercase() == name.to_lowercase());
        self.0.iter().map(|it| it.1.as_str()).find(is_missing)
    }

    /// Returns the JSON of the spec for a table with this schema.
    pub(crate) fn bind(&self, schema: &TableSchema) -> Result<serde_json::Value> {
        let find = |name: &str| schema.fields.iter().find(|it| it.name.to_lowercase() == name.to_lowercase());
        let mut fields = Vec::new();
        for (id, (transform, column)) in (FIRST_FIELD_ID..).zip(&self.0) {
            let source = find(column).ok_or_else(|| Error(format!("the table has no column {column}")))?;
            if let Some(kind) = source.kind.as_ref().ok().filter(|it| transform.result(**it).is_none()) {
                let (transform, kind) = (transform.name(), type_name(*kind));
                return Err(Error(format!("cannot partition by {transform}({column}): its type is {kind}")));
            }
            let mut name = source.name.clone();
            while *transform != Transform::Identity && find(&name).is_some() {
                name = format!("{name}_{}", transform.name());
            }
            fields.push(
                json!({"name": name, "transform": transform.name(), "source-id": source.id, "field-id": id}),
            );
        }
        Ok(json!({"spec-id": 0, "fields": fields}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_follow_the_calendar_before_and_after_1970() {
        // 1570 is 400 years before 1970.
        let mut day = -146_097;
        for month in -4800..6000_i64 {
            let year = 1970 + month.div_euclid(12);
            let leap = i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0));
            let length =
                [31, 28 + leap, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31][month.rem_euclid(12) as usize];
            assert_eq!((months(day), months(day + length - 1)), (month, month));
            day += length;
        }
    }

    #[test]
    fn transforms_round_down_and_fit_an_int() {
        for transform in [Transform::Year, Transform::Month, Transform::Day, Transform::Hour] {
            let apply = |time| transform.apply(Kind::Scalar(Scalar::Timestamp), Value::Integer(time));
            assert_eq!([apply(-1), apply(0)], [Value::Integer(-1), Value::Integer(0)]);
            assert!(
                apply(i64::MAX) <= Value::Integer(i32::MAX.into())
                    && apply(i64::MIN) >= Value::Integer(i32::MIN.into())
            );
        }
    }

    /// The hashes are the examples of Iceberg's specification.
    #[test]
    fn bucket_and_truncate_follow_the_specification() {
        let apply = |name, scalar, value| Transform::stored(name).unwrap().apply(Kind::Scalar(scalar), value);
        let decimal = Scalar::Decimal { precision: 9, scale: 2 };
        for (scalar, value, hash) in [
            (Scalar::Int, Value::Integer(34), 2_017_239_379_i32),
            (decimal, Value::Decimal(1420), -500_754_589),
            (Scalar::String, Value::Bytes(b"iceberg"), 1_210_000_089),
            (Scalar::Binary, Value::Bytes(&[0, 1, 2, 3]), -188_683_207),
        ] {
            assert_eq!(apply("bucket[2147483647]", scalar, value), Value::Integer((hash & i32::MAX).into()));
        }
        assert_eq!(apply("truncate[10]", Scalar::Long, Value::Integer(-1)), Value::Integer(-10));
        assert_eq!(apply("truncate[50]", decimal, Value::Decimal(1065)), Value::Decimal(1050));
        let (text, start) = (Value::Bytes("äöü".as_bytes()), Value::Bytes("äö".as_bytes()));
        assert_eq!(
            [Scalar::String, Scalar::Binary].map(|it| apply("truncate[2]", it, text) == start),
            [true, false]
        );
        assert_eq!(
            [apply("void", Scalar::String, text), apply("bucket[4]", Scalar::Int, Value::Null)],
            [Value::Null; 2]
        );
    }

    #[test]
    fn spec_is_rejected_unless_it_lists_usable_columns() {
        for valid in ["()", "( )", " ( region , DAY( kafka_timestamp ) ) ", "(identity(a))"] {
            valid.parse::<Partitioning>().unwrap();
        }
        let invalid = [
            "",
            "day(a)",
            "(a,)",
            "(bucket(4,a))",
            "(a,day(A))",
            "(day(kafka_key))",
            "(kafka_time)",
            "(day())",
        ];
        assert_eq!(invalid.iter().find(|it| it.parse::<Partitioning>().is_ok()), None);
    }
}
