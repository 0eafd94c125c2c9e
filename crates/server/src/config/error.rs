//! The error for an invalid configuration.

use std::fmt;

/// All problems found in a node's configs, one line each.
#[derive(Debug, PartialEq, Eq)]
pub struct ServerConfigError {
    pub problems: Vec<String>,
}

impl ServerConfigError {
    pub(crate) fn one(problem: String) -> Self {
        Self { problems: vec![problem] }
    }
}

impl fmt::Display for ServerConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problems.join("\n"))
    }
}

impl std::error::Error for ServerConfigError {}
