//! The error for a protection that is configured and would not take effect.

use std::fmt;

/// A setting that stops the start. The message has its source, its name and the remedy, but not its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unapplied {
    source: String,
    name: String,
    reason: String,
}

impl Unapplied {
    /// Reports the setting `name` of `source`, which is a variable, an option, or a file with a line.
    pub fn new(source: &str, name: &str, reason: impl fmt::Display) -> Self {
        Self { source: source.to_owned(), name: name.to_owned(), reason: reason.to_string() }
    }

    /// Reports a protection that Ottla does not have.
    pub fn unsupported(source: &str, name: &str, reason: impl fmt::Display) -> Self {
        Self::new(source, name, format!("{reason}; remove the setting to start without it"))
    }

    /// Reports a protection whose value only a shell could determine.
    pub fn computed(source: &str, name: &str) -> Self {
        Self::new(source, name, "the script is not run, and the value depends on it; write one literal value")
    }

    /// Reports a protection that takes effect only under the name `right`, as its source would spell it.
    pub fn misspelt(source: &str, name: &str, right: &str) -> Self {
        Self::new(source, name, format!("this name has no effect; write {right}, or remove the setting"))
    }
}

impl fmt::Display for Unapplied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Escaping shows invisible characters that keep a name from being recognised.
        write!(f, "{}: {}: {}", self.source, self.name.escape_default(), self.reason)
    }
}

impl std::error::Error for Unapplied {}
