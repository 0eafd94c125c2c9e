//! The reasons why a connection is closed before it is authenticated, and their warnings.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use ottla_runtime::log_limit::LogLimit;
use ottla_tls::Side;
use ottla_transport::HandshakeError;
use tracing::{debug, warn};

use crate::api::EncodedResponse;
use crate::counters::Counter;

/// The minimum interval between a listener's warnings of one [`Cause`]. Rejected clients retry.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The kind of a failure. Each kind has its own rate limit, so that a frequent one does not hide the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The peer left without attempting to log in, as a health check does. This is no warning.
    Probe,
    /// The peer uses another security protocol than the listener, or violates the SASL state machine.
    Protocol,
    Tls,
    Mechanism,
    Credentials,
    /// The peer left in the middle of a login.
    Abandoned,
    /// A limit on the size, duration or number of logins was reached.
    Limit,
    Expired,
}

/// The label of each [`Cause`] in metrics.
const CAUSE_NAMES: [&str; 8] =
    ["probe", "protocol", "tls", "mechanism", "credentials", "abandoned", "limit", "expired"];

/// A failed login.
pub struct Failure {
    pub cause: Cause,
    /// The text for the log. The peer's own text in it is escaped.
    pub detail: String,
    /// The response to send after `connection.failed.authentication.delay.ms`; it may be empty. With `None` the
    /// connection is closed at once.
    pub delayed: Option<EncodedResponse>,
}

impl Failure {
    pub fn new(cause: Cause, detail: impl Display) -> Self {
        Self { cause, detail: detail.to_string(), delayed: None }
    }

    /// Makes the connection wait for the failure delay, and then send `response`.
    pub fn delayed(self, response: EncodedResponse) -> Self {
        Self { delayed: Some(response), ..self }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match ottla_tls::explain_io(&error, Side::Server) {
            Some(failure) => Self::new(Cause::Tls, failure),
            None if error.kind() == io::ErrorKind::InvalidData => Self::new(Cause::Protocol, error),
            None => Self::new(Cause::Probe, error),
        }
    }
}

impl From<HandshakeError> for Failure {
    fn from(error: HandshakeError) -> Self {
        match error {
            HandshakeError::Silent => Self::new(Cause::Probe, "the peer sent nothing"),
            HandshakeError::Closed => Self::new(
                Cause::Abandoned,
                "the client disconnected during the TLS handshake: it has exited, or does not trust the certificate",
            ),
            HandshakeError::Plaintext => Self::new(
                Cause::Protocol,
                "the client sent a plaintext request to a TLS listener; check its security.protocol",
            ),
            HandshakeError::NotTls => {
                Self::new(Cause::Protocol, "the client speaks neither TLS nor Kafka's protocol")
            }
            HandshakeError::Tls(error) => Self::new(Cause::Tls, ottla_tls::explain(&error, Side::Server)),
            HandshakeError::Io(error) => error.into(),
        }
    }
}

/// The rate-limited warnings of one listener, and its count of failures.
pub struct FailureLog {
    warnings: LogLimit<Cause>,
    counts: [Counter; CAUSE_NAMES.len()],
}

impl Default for FailureLog {
    fn default() -> Self {
        Self { warnings: LogLimit::new(WARNING_INTERVAL), counts: Default::default() }
    }
}

impl FailureLog {
    /// Logs a failure as a warning, or at debug level if one with the same cause was logged recently.
    pub fn record(&self, listener: &str, peer: SocketAddr, failure: &Failure) {
        let Failure { cause, detail, .. } = failure;
        self.counts[*cause as usize].add(1);
        match *cause != Cause::Probe && self.warnings.is_due(*cause) {
            true => warn!(%peer, %listener, "authentication failed: {detail}"),
            false => debug!(%peer, %listener, "closing an unauthenticated connection: {detail}"),
        }
    }

    /// Returns the name of each cause with its number of failures.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        CAUSE_NAMES.into_iter().zip(self.counts.iter().map(Counter::get))
    }
}
