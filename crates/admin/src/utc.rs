//! Parses and prints milliseconds since the Unix epoch, in UTC.

use std::fmt;
use std::str::FromStr;

use jiff::SignedDuration;
use jiff::civil::{self, DateTime};
use regex::Regex;

use crate::quantity;

/// A smaller number other than 0 is probably seconds or a date without hyphens, not milliseconds.
const MS_MIN: u64 = 100_000_000_000;
const EPOCH: DateTime = civil::date(1970, 1, 1).at(0, 0, 0, 0);

/// Milliseconds since the epoch. Displayed as `2026-11-22T18:16:52.123Z`, or as a number beyond the year 9999.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Returns the wall-clock time.
    pub fn now() -> Self {
        Self(jiff::Timestamp::now().as_millisecond())
    }

    /// Formats the time without its milliseconds: `2026-11-22T18:16:52Z`.
    pub fn to_seconds(self) -> String {
        let time = EPOCH.checked_add(SignedDuration::from_millis(self.0));
        time.map_or_else(|_| self.0.to_string(), |time| format!("{time:.0}Z"))
    }
}

/// Parses milliseconds since the epoch, an ISO 8601 date or time (UTC unless it has an offset), or a time before now:
/// `-90s`, `-30m`, `-12h`, `-7d`, `-1w`.
impl FromStr for Timestamp {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ms = match (text.parse::<u64>(), text.strip_prefix('-')) {
            (Ok(1..MS_MIN), _) => {
                return Err(format!(
                    "{text} milliseconds since 1970 is before 1974; write seconds as milliseconds, and a date as \
                     2026-11-22"
                ));
            }
            (Ok(ms), _) => i64::try_from(ms).ok(),
            (_, Some(ago)) => quantity::milliseconds(ago).map(|ago| Self::now().0 - ago),
            _ => parse_time(text).map(|since| since.as_millis() as i64),
        };
        ms.map(Self).ok_or_else(|| {
            format!("{text:?} is not a time; expected milliseconds since 1970, 2026-11-22T18:16:52Z, 2026-11-22 or -30m")
        })
    }
}

/// Returns the time since the epoch. The fields are split here because jiff's parser requires leading zeros.
fn parse_time(text: &str) -> Option<SignedDuration> {
    const SYNTAX: &str = r"(?x-u) ^ (\d+)-(\d+)-(\d+)
        (?: [T\ ] (\d+):(\d+) (?: :(\d+) )? (?: \.(\d{1,3})\d* )?
            (?: Z | ([Z+-]) (?: (\d+):(\d+) | (\d\d)(\d+)? ) )? )? $";
    let fields = Regex::new(SYNTAX).expect("the time syntax is valid").captures(text)?;
    let field = |at: usize| fields.get(at).map(|field| field.as_str());
    let small = |at: usize| field(at).unwrap_or("0").parse::<i8>().ok();
    let year = fields[1].parse().ok().filter(|year| *year > 0)?;
    let nanos = format!("{:0<9}", field(7).unwrap_or_default()).parse().ok()?;
    let local = DateTime::new(year, small(2)?, small(3)?, small(4)?, small(5)?, small(6)?, nanos).ok()?;
    let zone = civil::Time::new(small(9)? + small(11)?, small(10)? + small(12)?, 0, 0).ok()?;
    let offset = zone.duration_since(civil::Time::midnight());
    Some(local.duration_since(EPOCH) + if field(8) == Some("-") { offset } else { -offset })
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match EPOCH.checked_add(SignedDuration::from_millis(self.0)) {
            Ok(time) => write!(f, "{time:.3}Z"),
            Err(_) => write!(f, "{}", self.0),
        }
    }
}
