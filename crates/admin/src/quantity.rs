//! Parses sizes and durations with units, such as `1GiB` and `7d`.

use std::time::Duration;

use ottla_metadata::topic_policies;

/// Decimal and binary units. A lone `K`, `M` or `G` is rejected, because tools disagree about its meaning.
const SIZES: &[(&str, u64)] = &[
    ("", 1),
    ("b", 1),
    ("kb", 1000),
    ("mb", 1000_u64.pow(2)),
    ("gb", 1000_u64.pow(3)),
    ("tb", 1000_u64.pow(4)),
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
    ("tib", 1 << 40),
];

const DURATIONS_MS: &[(&str, u64)] = &[
    ("ms", 1),
    ("s", 1000),
    ("m", 60_000),
    ("min", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
    ("w", 604_800_000),
];

/// Returns the number times its unit, if that is a whole number.
fn scaled(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let (_, factor) = units.iter().find(|(name, _)| *name == unit)?;
    let (whole, fraction) = number.trim_end().split_once('.').unwrap_or((number.trim_end(), ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let product = digits.checked_mul(u128::from(*factor)).filter(|product| product % divisor == 0)?;
    u64::try_from(product / divisor).ok()
}

/// Parses a number of bytes: `4096`, `50MB` or `1.5GiB`.
pub fn size(text: &str) -> Result<u64, String> {
    scaled(&text.to_lowercase(), SIZES).ok_or_else(|| "expected a size such as 4096, 50MB or 1.5GiB".into())
}

/// Parses a positive number of bytes per second, with or without `/s`.
pub fn rate(text: &str) -> Result<u64, String> {
    let rate = size(text.strip_suffix("/s").unwrap_or(text)).ok().filter(|rate| *rate > 0);
    rate.ok_or_else(|| "expected bytes per second, such as 1000000 or 50MB".into())
}

/// Returns the milliseconds of a length of time. Its unit is case-sensitive, because `1M` could be a month.
pub(crate) fn milliseconds(text: &str) -> Option<i64> {
    scaled(text, DURATIONS_MS)?.try_into().ok()
}

/// Parses a positive length of time: `500ms`, `90s`, `30m`, `1.5h`, `7d` or `1w`.
pub fn period(text: &str) -> Result<Duration, String> {
    let period = milliseconds(text).filter(|ms| *ms > 0).map(|ms| Duration::from_millis(ms.unsigned_abs()));
    period.ok_or_else(|| "expected a period such as 90s, 30m, 12h or 7d".into())
}

/// Converts a value with a unit to the number that Kafka expects, if the name of the config or quota says that it is in
/// milliseconds or bytes. Any other value is returned as it is, for the broker to judge.
pub fn config_value(name: &str, value: &str) -> String {
    if let Some(config) =
        topic_policies::split_config_name(name).and_then(|(_, key)| key.strip_prefix("config."))
    {
        return Vec::from_iter(value.split("..").map(|bound| config_value(config, bound))).join("..");
    }
    if ["retention.ms", "log.retention.ms"].contains(&name) && value == "forever" {
        return "-1".to_owned();
    }
    let number = if name.ends_with(".ms") {
        milliseconds(value).map(i64::unsigned_abs)
    } else if name.ends_with(".throttled.rate") || name.ends_with("_byte_rate") {
        rate(value).ok()
    } else if name.split('.').any(|word| word == "bytes") {
        size(value).ok()
    } else {
        None
    };
    number.map_or_else(|| value.to_owned(), |number| number.to_string())
}
