//! Dates, times and durations of RFC 3339.

const MINUTES_PER_DAY: i32 = 24 * 60;

/// Checks a `full-date`.
pub fn is_date(text: &[u8]) -> bool {
    let &[y1, y2, y3, y4, b'-', m1, m2, b'-', d1, d2] = text else { return false };
    let (Some(year), Some(month), Some(day)) = (number([y1, y2, y3, y4]), number([m1, m2]), number([d1, d2]))
    else {
        return false;
    };
    let days = match month {
        2 => 28 + i32::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
        4 | 6 | 9 | 11 => 30,
        1..=12 => 31,
        _ => 0,
    };
    (1..=days).contains(&day)
}

/// Checks a `full-time`, which has an offset.
pub fn is_time(text: &[u8]) -> bool {
    let Some((clock, &[b':', s1, s2, ref rest @ ..])) = text.split_at_checked(5) else { return false };
    let fraction =
        rest.strip_prefix(b".").map_or(0, |it| it.iter().take_while(|it| it.is_ascii_digit()).count());
    let offset = match &rest[if fraction == 0 { 0 } else { 1 + fraction }..] {
        [b'Z' | b'z'] => Some(0),
        [b'+', offset @ ..] => minutes(offset),
        [b'-', offset @ ..] => minutes(offset).map(|it| -it),
        _ => None,
    };
    match (minutes(clock), number([s1, s2]), offset) {
        (Some(_), Some(0..60), Some(_)) => true,
        // A leap second ends a day in UTC.
        (Some(clock), Some(60), Some(offset)) => (clock - offset + 1).rem_euclid(MINUTES_PER_DAY) == 0,
        _ => false,
    }
}

/// Checks a `date-time`.
pub fn is_date_time(text: &[u8]) -> bool {
    matches!(text.split_at_checked(10), Some((date, [b'T' | b't', time @ ..])) if is_date(date) && is_time(time))
}

/// Checks a `duration` of appendix A.
pub fn is_duration(text: &str) -> bool {
    match text.strip_prefix('P').map(|rest| rest.split_once('T').ok_or(rest)) {
        Some(Ok((date, time))) => (date.is_empty() || has_units(date, "YMD")) && has_units(time, "HMS"),
        Some(Err(date)) => has_units(date, "YMD") || has_units(date, "W"),
        None => false,
    }
}

/// Returns whether a text is one or more numbers whose units are consecutive ones of `units`.
fn has_units(text: &str, units: &str) -> bool {
    let first = text.chars().find(|it| !it.is_ascii_digit()).and_then(|it| units.find(it));
    let Some(mut units) = first.map(|at| units[at..].chars()) else { return false };
    text.split_inclusive(|it: char| !it.is_ascii_digit())
        .all(|part| part.len() > 1 && units.next().is_some_and(|it| part.ends_with(it)))
}

/// Converts `HH:MM` to minutes.
fn minutes(text: &[u8]) -> Option<i32> {
    let &[h1, h2, b':', m1, m2] = text else { return None };
    Some(number([h1, h2]).filter(|it| *it < 24)? * 60 + number([m1, m2]).filter(|it| *it < 60)?)
}

fn number<const N: usize>(digits: [u8; N]) -> Option<i32> {
    digits.iter().try_fold(0, |all, it| it.is_ascii_digit().then(|| all * 10 + i32::from(it - b'0')))
}
