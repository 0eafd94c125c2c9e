//! The errors of an outbound connection.

use std::io;
use std::time::Duration;

use ottla_model::ErrorCode;
use ottla_protocol::{ApiKey, DecodeError, EncodeError};

/// The reason why a connection could not be set up or a request has no response.
///
/// After [`Self::UnsupportedVersion`] and [`Self::Encode`] nothing was sent and the connection remains usable. After
/// any other error the caller must drop it.
#[derive(Debug, thiserror::Error)]
pub enum RpcError {
    /// The connection could not be opened or was lost, or the peer does not speak Kafka's protocol.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// No response arrived within the request timeout.
    #[error("no response within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The peer accepted the connection but did not respond to ApiVersions.
    #[error(
        "connected, but received no ApiVersions response within {} ms: is this the port of a Kafka broker, or of an \
         HTTP server?",
        .0.as_millis()
    )]
    HandshakeTimedOut(Duration),
    /// The two sides have no version of this API in common.
    #[error("the peer supports no version of {0:?} that this node supports")]
    UnsupportedVersion(ApiKey),
    /// The request has a value that the chosen version cannot represent.
    #[error("cannot encode the request: {0}")]
    Encode(#[from] EncodeError),
    /// The response is malformed.
    #[error("cannot decode the response: {0}")]
    Decode(#[from] DecodeError),
    /// The response does not belong to the oldest request that expects one.
    #[error("received a response with correlation id {found}, expected {expected}")]
    Correlation {
        /// The correlation id of that request, or -1 if there is none.
        expected: i32,
        /// The correlation id of the response.
        found: i32,
    },
    /// The peer responded to ApiVersions with this error.
    #[error("the peer rejected ApiVersions: {0}")]
    Refused(ErrorCode),
    /// One side has rejected the other in the TLS handshake or in a SASL authentication. Another attempt fails in the
    /// same way until a config or a credential changes. Contains the cause and the config to check.
    #[error("{0}")]
    Authentication(String),
}

impl RpcError {
    /// Returns whether this is an [`RpcError::Authentication`].
    pub fn is_authentication(&self) -> bool {
        matches!(self, Self::Authentication(_))
    }
}
