//! Readable numbers, sizes, periods and times.

use crate::utc::Timestamp;

/// Formats a number with commas between groups of digits.
pub fn count(number: i64) -> String {
    let digits = number.unsigned_abs().to_string();
    let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
    format!("{}{}", if number < 0 { "-" } else { "" }, groups.join(","))
}

/// Formats a count with its noun, which gets an `s` unless the count is one.
pub fn plural(number: usize, noun: &str) -> String {
    format!("{} {noun}{}", count(number as i64), if number == 1 { "" } else { "s" })
}

/// Formats a number with at most three significant digits and the largest unit that fits.
fn scaled(mut value: f64, base: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while value >= base - 0.5 && unit + 1 < units.len() {
        (value, unit) = (value / base, unit + 1);
    }
    let digits = usize::from(value < 99.95) + usize::from(value < 9.995);
    let number = format!("{value:.digits$}");
    let number = if digits > 0 { number.trim_end_matches('0').trim_end_matches('.') } else { &number };
    format!("{number}{}", units[unit])
}

/// Formats a number such as `12.3k`.
pub fn short(value: f64) -> String {
    scaled(value, 1000.0, &["", "k", "M", "B", "T"])
}

/// Formats a size such as `1.5 MiB`.
pub fn bytes(value: f64) -> String {
    scaled(value.round(), 1024.0, &[" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"])
}

/// Formats a period in its two largest units, such as `2 h 5 min`.
pub fn period(ms: i64) -> String {
    const UNITS: [(i64, &str); 5] =
        [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s"), (1, "ms")];
    let Some(at) = UNITS.iter().position(|(size, _)| ms >= *size) else { return format!("{ms} ms") };
    let (size, unit) = UNITS[at];
    match UNITS.get(at + 1).filter(|(next, _)| ms % size >= *next && *next > 1) {
        Some((next, minor)) => format!("{} {unit} {} {minor}", count(ms / size), ms % size / next),
        None => format!("{} {unit}", count(ms / size)),
    }
}

/// Formats a time in UTC, such as `2026-11-22 18:16:52.123`.
pub fn time(ms: i64) -> String {
    if ms < 0 { "none".to_owned() } else { Timestamp(ms).to_string().replace('T', " ").replace('Z', "") }
}

/// Returns the readable form of a config in milliseconds or bytes, or an empty string.
pub fn config(name: &str, value: &str) -> String {
    match (value.parse::<i64>(), name.ends_with(".ms"), name.ends_with(".bytes")) {
        (Ok(-1), ..) if name.contains("retention.") => "unlimited".to_owned(),
        (Ok(i64::MAX), true, _) => "unlimited".to_owned(),
        (Ok(ms @ 1000..), true, _) => period(ms),
        (Ok(size @ 1024..), _, true) => bytes(size as f64),
        _ => String::new(),
    }
}
