//! The error of a config that cannot be used.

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
