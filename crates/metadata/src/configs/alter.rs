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

/// The list `base` after the entries of `edit` were appended or subtracted.
pub fn edit_list(base: &str, operation: AlterOperation, edit: &str) -> String {
    fn entries(text: &str) -> impl Iterator<Item = &str> {
        text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
    }
    let mut list: Vec<&str> = entries(base).collect();
    if operation == AlterOperation::Append {
        let mut known: HashSet<&str> = list.iter().copied().collect();
        list.extend(entries(edit).filter(|entry| known.insert(entry)));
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
}
