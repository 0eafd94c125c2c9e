//! The common patterns of Java's `SimpleDateFormat`, in UTC and in English.

use jiff::Timestamp;
use jiff::tz::Offset;

/// Formats a time. Fails if the pattern has a letter that is not supported.
pub fn format(pattern: &str, time: Timestamp) -> Result<String, String> {
    let time = Offset::UTC.to_datetime(time);
    let (mut text, mut is_quoted) = (String::new(), false);
    let mut letters = pattern.chars().peekable();
    while let Some(letter) = letters.next() {
        if letter == '\'' && letters.next_if_eq(&'\'').is_none() {
            is_quoted = !is_quoted;
            continue;
        }
        if is_quoted || !letter.is_ascii_alphabetic() {
            text.push(letter);
            continue;
        }
        let width = 1 + std::iter::from_fn(|| letters.next_if_eq(&letter)).count();
        let number = |number: i16| format!("{number:0width$}");
        let name = |directive: &str| time.strftime(directive).to_string();
        let field = match (letter, width) {
            ('y', 2) => number(time.year() % 100),
            ('y', _) => number(time.year()),
            ('M', ..3) => number(time.month().into()),
            ('M', 3) => name("%b"),
            ('M', _) => name("%B"),
            ('d', _) => number(time.day().into()),
            ('E', ..4) => name("%a"),
            ('E', _) => name("%A"),
            ('H', _) => number(time.hour().into()),
            ('h', _) => number(((time.hour() + 11) % 12 + 1).into()),
            ('a', _) => name("%p"),
            ('m', _) => number(time.minute().into()),
            ('s', _) => number(time.second().into()),
            ('S', _) => number(time.millisecond()),
            ('X', _) => "Z".into(),
            ('Z', _) => "+0000".into(),
            ('z', ..4) => "UTC".into(),
            _ => {
                return Err(format!(
                    "the pattern letter '{letter}' is not supported; use y M d E H h a m s S X Z z"
                ));
            }
        };
        text.push_str(&field);
    }
    if is_quoted { Err("a quote is not closed".into()) } else { Ok(text) }
}
