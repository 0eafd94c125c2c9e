//! The errors of a call to a registry.

use ottla_schemas::SchemaError;

/// The reason why a call to a registry has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    /// The client configs for the registry are invalid.
    #[error("{0}")]
    Config(String),
    /// No URL has responded, or none as a registry does.
    #[error("cannot reach a schema registry at {0}")]
    Unreachable(String),
    /// The registry has rejected the credentials, or a certificate is not trusted.
    #[error("authentication with the schema registry failed: {0}")]
    Authentication(String),
    /// The registry has responded with an error.
    #[error("{} (error code {code})", message.trim_end_matches('.'))]
    Rejected {
        /// The HTTP status.
        status: u16,
        /// The `error_code`, or else the status.
        code: i64,
        /// The registry's message.
        message: String,
    },
    /// A response lacks a field of the API.
    #[error("unexpected response from the schema registry: {0}")]
    Malformed(String),
    /// A schema that the registry has returned cannot be parsed.
    #[error("the schema is invalid: {0}")]
    Schema(#[from] SchemaError),
}

impl RegistryError {
    /// Returns the registry's `error_code`, if it has responded with one.
    pub fn code(&self) -> Option<i64> {
        if let Self::Rejected { code, .. } = self { Some(*code) } else { None }
    }

    /// Returns whether the subject, version or schema does not exist, or this registry does not have the call.
    pub fn is_absent(&self) -> bool {
        matches!(self, Self::Rejected { status: 404 | 405 | 501, .. })
    }

    /// Returns whether the error concerns only the subject or schema of the request, so that other requests may work.
    pub fn is_specific(&self) -> bool {
        matches!(
            self,
            Self::Schema(_) | Self::Rejected { status: 400 | 404 | 405 | 409 | 413 | 422 | 501, .. }
        )
    }
}

/// Turns the error for something that does not exist into `None`.
pub(crate) fn optional<T>(result: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    result.map(Some).or_else(|error| if error.is_absent() { Ok(None) } else { Err(error) })
}
