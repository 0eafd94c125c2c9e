//! The error of a config that cannot be used, and the outcome of a reload.

/// A TLS config that cannot be honoured. The message is one line, names the file if there is one, and has no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{config}: {message}")]
pub struct TlsError {
    /// The config to correct, without a listener prefix.
    pub config: &'static str,
    pub message: String,
}

impl TlsError {
    pub(crate) fn new(config: &'static str, message: impl Into<String>) -> Self {
        Self { config, message: message.into() }
    }
}

/// The result of checking the files. Everything but `Unchanged` has been logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reload {
    /// Nothing is new. That includes files that are still as unusable as at the previous check.
    Unchanged,
    Reloaded,
    Failed(TlsError),
}
