//! Shortens long lists in messages.

use std::fmt::Display;

/// Joins the first `shown_max` items with commas and counts the others, as in `a, b and 3 more`. The text is empty if
/// there are no items.
pub fn abridged(items: impl IntoIterator<Item = impl Display>, shown_max: usize) -> String {
    let mut items = items.into_iter().fuse();
    let shown: Vec<String> = items.by_ref().take(shown_max).map(|item| item.to_string()).collect();
    shown.join(", ") + &and_more(items.count())
}

/// Returns the end of a shortened list, such as ` and 3 more`. The text is empty if no item was omitted.
pub fn and_more(omitted: usize) -> String {
    if omitted == 0 { String::new() } else { format!(" and {omitted} more") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_counts_only_the_items_past_its_limit() {
        assert_eq!([0, 2, 3].map(|count| abridged(0..count, 2)), ["", "0, 1", "0, 1 and 1 more"]);
    }
}
