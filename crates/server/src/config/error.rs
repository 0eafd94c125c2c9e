//! The error for an invalid configuration.

use std::fmt;

use ottla_settings::Unapplied;

/// All problems found in a node's configs, one line each.
#[derive(Debug, PartialEq, Eq)]
pub struct ServerConfigError {
    pub problems: Vec<String>,
}

impl ServerConfigError {
    pub(crate) fn one(problem: String) -> Self {
        Self { problems: vec![problem] }
    }

    /// Fails if there is a protection that would not take effect.
    pub(super) fn check(unapplied: impl IntoIterator<Item = Unapplied>) -> Result<(), Self> {
        let problems: Vec<String> = unapplied.into_iter().map(|problem| problem.to_string()).collect();
        if problems.is_empty() { Ok(()) } else { Err(Self { problems }) }
    }
}

impl fmt::Display for ServerConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problems.join("\n"))
    }
}

impl std::error::Error for ServerConfigError {}
