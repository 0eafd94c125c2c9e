//! The error for wrong arguments, which `exit` maps to its exit code.

/// A usage error that is found after the arguments were parsed: exit code 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Usage(pub String);

/// Returns a usage error.
pub fn usage<T>(reason: impl Into<String>) -> anyhow::Result<T> {
    Err(Usage(reason.into()).into())
}
