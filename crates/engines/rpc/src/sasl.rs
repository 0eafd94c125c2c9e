//! The client's side of a SASL session: the first authentication, and re-authentication before it expires (KIP-368).
//!
//! A broker closes the connection only when it reads a request after the session has expired, and accepts SaslHandshake
//! at any time. A session is therefore renewed just before the next request, and an idle connection costs nothing.

use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use ottla_login::{ClientExchange, ClientLogin, ClientStep, LoginError};
use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_protocol::api::sasl_authenticate::SaslAuthenticateRequest;
use ottla_protocol::api::sasl_handshake::SaslHandshakeRequest;
use ottla_protocol::{ApiKey, Segment, Str, Versions, decode_response, encode_request};
use ottla_transport::Pending;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::diagnosis;
use crate::error::RpcError;
use crate::security::ConfigNames;
use crate::versions::common_version;

/// The version after which the exchange continues in SaslAuthenticate requests. Apache Kafka has it since 1.0.
const HANDSHAKE_VERSION: i16 = 1;
/// A broker ignores a re-authentication that begins sooner than this after the previous one.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The least time left in a session when a request is sent, unless that is more than half of the session. The broker
/// reads a request only after it has responded to the earlier ones.
const MARGIN_MIN: Duration = Duration::from_secs(5);

/// The SASL state of one connection.
pub(crate) struct Session {
    login: ClientLogin,
    host: String,
    names: ConfigNames,
    authenticate_version: i16,
    state: State,
    /// The earliest start of the next re-authentication. `None` until the first authentication has completed.
    earliest_renewal: Option<Instant>,
}

enum State {
    /// Authenticated. Requests from `renew_at` on wait for a re-authentication.
    Valid { renew_at: Option<Instant> },
    /// An authentication is due. The timer is created by the first poll, which runs inside a runtime.
    Due(Option<Pin<Box<Sleep>>>),
    /// SaslHandshake is in flight.
    Handshake { correlation_id: i32 },
    /// The mechanism is computing its next message. The mutex is never locked; it only makes the connection `Sync`.
    Computing { step: Mutex<Pending<'static, Stepped>>, renew_at: Option<Instant> },
    /// SaslAuthenticate is in flight.
    Authenticate { correlation_id: i32, exchange: Box<ClientExchange>, sent_at: Instant },
}

type Stepped = (Box<ClientExchange>, Result<ClientStep, LoginError>);

/// The next thing that an authentication needs from its connection.
pub(crate) enum Action {
    /// Sends this request ahead of all withheld ones.
    Send(Vec<Segment>),
    /// Releases the withheld requests.
    Finish,
}

impl Session {
    /// Creates a session whose first authentication is due.
    pub fn new(
        login: ClientLogin,
        host: &str,
        names: ConfigNames,
        peer: &ApiVersionsResponse,
    ) -> Result<Box<Self>, RpcError> {
        let version_of = |key, ours| common_version(&peer.api_keys, key, ours);
        let authenticate_version =
            version_of(ApiKey::SaslHandshake, Versions::new(HANDSHAKE_VERSION, HANDSHAKE_VERSION))
                .and(version_of(ApiKey::SaslAuthenticate, ApiKey::SaslAuthenticate.stable_versions()))
                .ok_or_else(|| diagnosis::listener_without_sasl(names))?;
        let (host, state) = (host.to_owned(), State::Due(None));
        Ok(Box::new(Self { login, host, names, authenticate_version, state, earliest_renewal: None }))
    }

    /// Returns whether an authentication is in progress.
    pub fn is_authenticating(&self) -> bool {
        !matches!(self.state, State::Valid { .. })
    }

    /// Begins a re-authentication if the session is about to expire. Returns whether it did.
    pub fn renew_if_due(&mut self) -> bool {
        let is_due = matches!(self.state, State::Valid { renew_at: Some(at) } if at <= Instant::now());
        if is_due {
            self.state = State::Due(None);
        }
        is_due
    }

    /// Advances an authentication. Pending while there is none, and while it waits for a response.
    pub fn poll_action(
        &mut self,
        client_id: &Str,
        next_correlation_id: impl FnOnce() -> i32,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Action, RpcError>> {
        let request = match &mut self.state {
            State::Valid { .. } | State::Handshake { .. } | State::Authenticate { .. } => {
                return Poll::Pending;
            }
            State::Due(timer) => {
                if let Some(earliest) = self.earliest_renewal.filter(|earliest| Instant::now() < *earliest) {
                    ready!(timer.get_or_insert_with(|| Box::pin(sleep_until(earliest))).as_mut().poll(cx));
                }
                let correlation_id = next_correlation_id();
                self.state = State::Handshake { correlation_id };
                let request = SaslHandshakeRequest { mechanism: self.login.mechanism().into() };
                encode_request(&request, HANDSHAKE_VERSION, correlation_id, Some(client_id.clone()))
            }
            State::Computing { step, renew_at } => {
                let (exchange, step) =
                    ready!(step.get_mut().unwrap_or_else(PoisonError::into_inner).as_mut().poll(cx));
                let (now, renew_at) = (Instant::now(), *renew_at);
                // The finished future must not be polled again, even after an error.
                self.state = State::Due(None);
                let message =
                    match step.map_err(|error| diagnosis::of_login(&error, self.login.mechanism()))? {
                        ClientStep::Send(message) => message,
                        ClientStep::Done => {
                            self.state = State::Valid { renew_at };
                            let was_renewal = self.earliest_renewal.is_some();
                            self.earliest_renewal =
                                Some(if was_renewal { now + RENEWAL_INTERVAL_MIN } else { now });
                            return Poll::Ready(Ok(Action::Finish));
                        }
                    };
                let correlation_id = next_correlation_id();
                self.state = State::Authenticate { correlation_id, exchange, sent_at: now };
                let request = SaslAuthenticateRequest { auth_bytes: message.into() };
                encode_request(&request, self.authenticate_version, correlation_id, Some(client_id.clone()))
            }
        };
        Poll::Ready(Ok(Action::Send(request?)))
    }

    /// Returns whether the response with this correlation id belongs to the authentication.
    pub fn awaits(&self, id: i32) -> bool {
        matches!(
            self.state,
            State::Handshake { correlation_id } | State::Authenticate { correlation_id, .. } if correlation_id == id
        )
    }

    /// Handles the response that the authentication [awaits](Self::awaits).
    pub fn on_response(&mut self, frame: Bytes) -> Result<(), RpcError> {
        let mechanism = self.login.mechanism();
        let (mut exchange, challenge, renew_at) = match std::mem::replace(&mut self.state, State::Due(None)) {
            State::Authenticate { exchange, sent_at, .. } => {
                let (_, response) =
                    decode_response::<SaslAuthenticateRequest>(frame, self.authenticate_version)?;
                diagnosis::check_sasl_authenticate(&response, &self.login)
                    .map_err(|it| self.on_rejection(it))?;
                let renew_at =
                    usable_time(response.session_lifetime_ms).and_then(|time| sent_at.checked_add(time));
                (exchange, response.auth_bytes, renew_at)
            }
            _ => {
                let (_, response) = decode_response::<SaslHandshakeRequest>(frame, HANDSHAKE_VERSION)?;
                diagnosis::check_sasl_handshake(&response, mechanism, self.names)?;
                (Box::new(self.login.start(&self.host)), Bytes::new(), None)
            }
        };
        let step = Box::pin(async move {
            let step = exchange.step(&challenge).await;
            (exchange, step)
        });
        self.state = State::Computing { step: Mutex::new(step), renew_at };
        Ok(())
    }

    /// Returns the error for a rejected authentication. Renewed AWS keys can belong to another principal, which a
    /// broker accepts only on a new connection, so a failed IAM re-authentication counts as a lost connection.
    fn on_rejection(&self, error: RpcError) -> RpcError {
        let Some(aws) = self.login.aws() else { return error };
        self.login.discard_token();
        if self.earliest_renewal.is_none() {
            return error;
        }
        let reason = format!("the re-authentication failed, so a new connection is needed: {error}");
        aws.backs_off_after(&reason);
        io::Error::other(reason).into()
    }
}

/// Returns for how long requests may be sent in a session with this lifetime, or `None` if it does not expire. Long
/// sessions are used for 85 % of their lifetime, as by the Java client.
fn usable_time(lifetime_ms: i64) -> Option<Duration> {
    let lifetime = Duration::from_millis(u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0)?);
    Some(lifetime - (lifetime / 100 * 15).max(MARGIN_MIN).min(lifetime / 2))
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("mechanism", &self.login.mechanism())
            .field("is_authenticating", &self.is_authenticating())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_sessions_are_renewed_with_a_larger_margin() {
        let usable = [-1, 0, 2_000, 20_000, 3_600_000].map(|ms| usable_time(ms).map(|time| time.as_millis()));
        assert_eq!(usable, [None, None, Some(1_000), Some(15_000), Some(3_060_000)]);
        assert!(usable_time(i64::MAX).is_some());
    }
}
