//! How one config of a resource is changed (IncrementalAlterConfigs, KIP-339).

use std::collections::{HashMap, HashSet};

/// What is done to a config; the numbers are the request's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum AlterOperation {
    Set = 0,
    Delete = 1,
    Append = 2,
    Subtract = 3,
}

impl AlterOperation {
    pub fn from_number(number: i8) -> Option<Self> {
        [Self::Set, Self::Delete, Self::Append, Self::Subtract].into_iter().find(|op| *op as i8 == number)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Set => "SET",
            Self::Delete => "DELETE",
            Self::Append => "APPEND",
            Self::Subtract => "SUBTRACT",
        }
    }
}

/// Returns the list `base` with the entries of `edit` appended or subtracted.
///
/// As in Kafka, each entry of `edit` subtracts only its first occurrence. An empty `edit` is one empty entry, and only
/// trailing commas are ignored. Appending an empty entry gives a list that fails validation. Unlike in Kafka, the
/// spaces around an entry do not make it a different one.
pub fn edit_list(base: &str, operation: AlterOperation, edit: &str) -> String {
    let mut list: Vec<&str> = base.split(',').filter(|entry| !entry.trim().is_empty()).collect();
    let significant = edit.trim_end_matches(',');
    let edits = significant.split(',').filter(|_| edit.is_empty() || !significant.is_empty());
    if operation == AlterOperation::Append {
        let mut known: HashSet<&str> = list.iter().map(|entry| entry.trim()).collect();
        list.extend(edits.filter(|entry| known.insert(entry.trim())));
    } else {
        let mut removals: HashMap<&str, usize> = HashMap::new();
        edits.for_each(|entry| *removals.entry(entry.trim()).or_default() += 1);
        list.retain(|entry| match removals.get_mut(entry.trim()) {
            Some(left @ 1..) => {
                *left -= 1;
                false
            }
            _ => true,
        });
    }
    list.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_edited_without_duplicates() {
        assert_eq!(edit_list("", AlterOperation::Append, "compact"), "compact");
        assert_eq!(edit_list("delete", AlterOperation::Append, "compact,delete"), "delete,compact");
        assert_eq!(edit_list("delete,compact", AlterOperation::Subtract, "delete,x"), "compact");
    }

    #[test]
    fn each_subtracted_entry_removes_its_first_occurrence() {
        assert_eq!(edit_list("compact,compact", AlterOperation::Subtract, "compact"), "compact");
        assert_eq!(edit_list("a,b, a,a", AlterOperation::Subtract, "a,a"), "b,a");
    }

    #[test]
    fn appending_keeps_empty_entries_except_after_a_trailing_comma() {
        assert_eq!(edit_list("delete", AlterOperation::Append, ""), "delete,");
        assert_eq!(edit_list("delete", AlterOperation::Append, ","), "delete");
        assert_eq!(edit_list("delete", AlterOperation::Append, "compact,"), "delete,compact");
    }
}
