//! The timeout of a request that the controller decides, and the failure if it cannot.

use ottla_model::ErrorCode;
use ottla_protocol::Str;

use crate::controller::ControllerError;

/// The error code and message of a request that the controller has not processed.
pub type Failure = (i16, Option<Str>);

/// Runs a controller request that has a timeout. A negative timeout has already expired, so nothing is changed.
pub async fn within<R>(
    timeout_ms: i32,
    decision: impl Future<Output = Result<R, ControllerError>>,
) -> Result<R, Failure> {
    if timeout_ms < 0 {
        let message = Str::from(format!("The request's timeout of {timeout_ms} ms is negative."));
        return Err((ErrorCode::RequestTimedOut.code(), Some(message)));
    }
    decision.await.map_err(|error| (error.error_code().code(), Some(Str::from(error.to_string()))))
}
