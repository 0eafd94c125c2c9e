//! The values of `format` that validation checks.
//!
//! `regex` is not among them, so that no record has an expression compiled. Nor are `idn-email` and `idn-hostname`.

mod host;
mod time;
mod uri;

use core::net::{Ipv4Addr, Ipv6Addr};

use ottla_budget::{Budget, OverBudget};

use self::uri::Alphabet;

/// A check that reads its text a few times and does not allocate, or that charges what else it does.
type Check = fn(&str, &Budget) -> Result<bool, OverBudget>;

const FORMATS: [(&str, Check); 16] = [
    ("date", |text, _| Ok(time::is_date(text.as_bytes()))),
    ("date-time", |text, _| Ok(time::is_date_time(text.as_bytes()))),
    ("duration", |text, _| Ok(time::is_duration(text))),
    ("email", host::is_email),
    ("hostname", host::is_hostname),
    ("ipv4", |text, _| Ok(text.parse::<Ipv4Addr>().is_ok())),
    ("ipv6", |text, _| Ok(text.parse::<Ipv6Addr>().is_ok())),
    ("iri", |text, _| Ok(uri::is_absolute(text, Alphabet::Unicode))),
    ("iri-reference", |text, _| Ok(uri::is_reference(text, Alphabet::Unicode))),
    ("json-pointer", |text, _| Ok(is_pointer(text))),
    ("relative-json-pointer", |text, _| Ok(is_relative_pointer(text))),
    ("time", |text, _| Ok(time::is_time(text.as_bytes()))),
    ("uri", |text, _| Ok(uri::is_absolute(text, Alphabet::Ascii))),
    ("uri-reference", |text, _| Ok(uri::is_reference(text, Alphabet::Ascii))),
    ("uri-template", |text, budget| budget.spend(text.len() as u64 / 2).map(|()| uri::is_template(text))),
    ("uuid", |text, _| Ok(is_uuid(text))),
];

/// A known value of `format`.
#[derive(Clone, Copy, Debug)]
pub struct StringFormat(u8);

impl StringFormat {
    /// Returns the format with this name, if it is checked.
    pub fn named(name: &str) -> Option<Self> {
        FORMATS.iter().position(|it| it.0 == name).map(|index| Self(index as u8))
    }

    pub fn name(self) -> &'static str {
        FORMATS[usize::from(self.0)].0
    }

    /// Returns whether a string has this format.
    pub fn accepts(self, text: &str, budget: &Budget) -> Result<bool, OverBudget> {
        budget.spend(6 + text.len() as u64 * 2 / 3)?;
        FORMATS[usize::from(self.0)].1(text, budget)
    }
}

/// Checks a JSON pointer (RFC 6901).
fn is_pointer(text: &str) -> bool {
    (text.is_empty() || text.starts_with('/')) && text.split('~').skip(1).all(|it| it.starts_with(['0', '1']))
}

fn is_relative_pointer(text: &str) -> bool {
    let (levels, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    (levels == "0" || levels.starts_with(|it| it != '0')) && (rest == "#" || is_pointer(rest))
}

fn is_uuid(text: &str) -> bool {
    let fits = |(at, byte): (usize, u8)| match at {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    };
    text.len() == 36 && text.bytes().enumerate().all(fits)
}
