//! How one config of a resource is changed (IncrementalAlterConfigs, KIP-339).

use std::collections::HashSet;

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
/// As in Kafka, an empty `edit` is one empty entry, and only trailing commas are ignored. Appending an empty entry
/// gives a list that fails validation.
pub fn edit_list(base: &str, operation: AlterOperation, edit: &str) -> String {
    fn entries(text: &str) -> impl Iterator<Item = &str> {
        text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
    }
    let mut list: Vec<&str> = entries(base).collect();
    if operation == AlterOperation::Append {
        let mut known: HashSet<&str> = list.iter().copied().collect();
        let appended = edit.trim_end_matches(',').split(',').map(str::trim);
        list.extend(appended.filter(|entry| known.insert(entry)));
    } else {
        let removed: HashSet<&str> = entries(edit).collect();
        list.retain(|entry| !removed.contains(entry));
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
    fn appending_keeps_empty_entries_except_after_a_trailing_comma() {
        assert_eq!(edit_list("delete", AlterOperation::Append, ""), "delete,");
        assert_eq!(edit_list("delete", AlterOperation::Append, "compact,"), "delete,compact");
    }
}
