//! The errors of both APIs.

use ottla_http::StatusCode;
use ottla_schemas::store::StoreError;

/// The `error_code` of a missing or failed login.
pub(crate) const UNAUTHENTICATED: u32 = 40101;
/// The `error_code` of a caller without the right for its request.
pub(crate) const FORBIDDEN: u32 = 40301;
/// The `error_code` of a failed request to the cluster.
pub(crate) const STORE_FAILED: u32 = 50001;
/// The `error_code` of a request that took too long.
pub(crate) const TIMED_OUT: u32 = 50002;
/// The `error_code` of a service that cannot respond yet, or has too much to do.
pub(crate) const UNAVAILABLE: u32 = 50301;

/// The body of an error response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// `error_code`. Its first three digits are the HTTP status.
    pub code: u32,
    /// `message`.
    pub message: String,
}

impl ApiError {
    pub(crate) fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Returns the error whose code is only a status.
    pub(crate) fn of_status(status: StatusCode) -> Self {
        Self::new(status.as_u16().into(), format!("HTTP {status}"))
    }

    /// Returns the error for a failed request to the cluster. `action` completes "Cannot".
    pub(crate) fn of_client(action: impl std::fmt::Display, error: &ottla_client::Error) -> Self {
        let code = match error {
            _ if error.is_tls_rejection() => UNAVAILABLE,
            ottla_client::Error::TimedOut { .. } => TIMED_OUT,
            _ => STORE_FAILED,
        };
        Self::new(code, format!("Cannot {action}: {error}"))
    }

    pub(crate) fn status(&self) -> StatusCode {
        let status = if self.code >= 10_000 { self.code / 100 } else { self.code };
        StatusCode::from_u16(status as u16).expect("invariant: a code starts with a status")
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        Self::new(error.code as u32, error.message)
    }
}
