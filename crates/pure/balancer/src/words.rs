//! Lists and quantities in reasons.

use std::fmt::Display;

use ottla_model::lists::abridged;

/// The most items that a sentence names.
const NAMED_MAX: usize = 20;

/// Returns `broker 1`, `brokers 1, 2`, or the first items and the number of the others.
pub fn named(noun: &str, items: impl IntoIterator<Item = impl Display>) -> String {
    let items = Vec::from_iter(items);
    let plural = if items.len() == 1 { "" } else { "s" };
    format!("{noun}{plural} {}", abridged(items, NAMED_MAX))
}

/// Returns `1 move` or `2 moves`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Returns a size such as `1.5 GiB`.
pub fn bytes(bytes: u64) -> String {
    match bytes.checked_ilog2().unwrap_or(0) / 10 {
        0 => format!("{bytes} B"),
        power => {
            let unit = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize - 1];
            format!("{:.1} {unit}", bytes as f64 / (1u64 << (10 * power)) as f64)
        }
    }
}
