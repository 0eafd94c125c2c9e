//! The server side of Kafka's SASL protocol on one connection: ApiVersions, SaslHandshake, and then the mechanism's
//! messages, in SaslAuthenticate requests or, after a version 0 handshake, as raw frames. See KIP-43, KIP-152, KIP-368.
//!
//! Responses, their order and the points at which the connection is closed are those of Apache Kafka.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use ottla_login::{Identity, Phase, ServerExchange, ServerLogin, ServerStep};
use ottla_model::{ErrorCode, Monotonic};
use ottla_protocol::api::metadata::MetadataResponse;
use ottla_protocol::api::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::api::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::error_response::RequestTree;
use ottla_protocol::{ApiKey, Decoder, Message, Str};
use ottla_runtime::clock;
use ottla_transport::{Connection, FairPermit, FairSemaphore, FrameError, Holder, Received};

use super::login_failure::{Cause, Failure};
use crate::api::{self, EncodedResponse, ListenerContext, limits};
use crate::counters::Software;
use crate::security::ListenerSecurity;

/// The frame size that every connection may use before it has logged in. It fits the largest Kerberos tickets.
const SMALL_FRAME_BYTES: usize = 64 * 1024;
/// The most connections of a listener that may send larger frames at the same time before they have logged in.
pub const LARGE_LOGINS_MAX: usize = 16;
/// The time for which a connection that is logging in gives way only to an address that has fewer such connections.
pub const LOGIN_PROTECTION: Duration = Duration::from_secs(3);
/// The largest request of another API that is decoded, for its error response, while the client is logging in.
const UNEXPECTED_BYTES_MAX: usize = 4 * 1024;

/// The text for a TLS client on a listener without TLS.
pub const TLS_ON_PLAINTEXT: &str =
    "the client began a TLS handshake on a listener without TLS; check its security.protocol";

/// A request with its header decoded.
pub struct Request {
    pub key: ApiKey,
    pub version: i16,
    pub correlation_id: i32,
    pub body: Decoder,
}

/// The result of a successful login.
#[derive(Clone)]
pub struct Authenticated {
    pub identity: Identity,
    pub mechanism: &'static str,
    /// The monotonic time at which the session ends, if it does.
    pub expires: Option<Monotonic>,
}

/// One login or re-authentication.
pub struct Login<'a> {
    pub connection: &'a mut Connection,
    pub peer: SocketAddr,
    pub holder: &'a Holder,
    pub listener: &'a ListenerContext,
    pub security: &'a ListenerSecurity,
    /// Has [`LARGE_LOGINS_MAX`] permits.
    pub large_logins: &'a FairSemaphore,
    pub large_permit: Option<FairPermit>,
    /// Whether the client has selected a mechanism.
    pub has_begun: bool,
    /// From the ApiVersions request before the login.
    pub software: Option<Software>,
}

impl Request {
    fn decode<R: Message>(&mut self) -> Result<R, Failure> {
        let (key, version) = (self.key, self.version);
        if !key.stable_versions().contains(version) {
            return Err(Failure::new(
                Cause::Protocol,
                format_args!("{key:?} version {version} is not supported"),
            ));
        }
        self.body.limit_entries(limits::HEADER_ENTRIES_MAX);
        R::decode(&mut self.body, version)
            .map_err(|error| Failure::new(Cause::Protocol, format_args!("cannot decode {key:?}: {error}")))
    }

    fn response(&self, response: &impl Message) -> EncodedResponse {
        // If it cannot be encoded, nothing is sent and the login times out.
        EncodedResponse::of(self.key, self.version, self.correlation_id, response).unwrap_or_default()
    }

    /// Returns the failure for a request of another API in the middle of a SASL exchange.
    fn unexpected(self) -> Failure {
        let Self { key, version, correlation_id, .. } = self;
        let body = Some(self.body.rest()).filter(|body| body.len() <= UNEXPECTED_BYTES_MAX);
        let tree = body.filter(|_| key.stable_versions().contains(version));
        let tree = tree.and_then(|body| RequestTree::decode(key, version, body).ok());
        let response = match tree.map(|tree| tree.error_response(correlation_id, ErrorCode::IllegalSaslState))
        {
            Some(Some(response)) => EncodedResponse::from_bytes(response),
            Some(None) if key == ApiKey::Metadata => self.response(&MetadataResponse::default()),
            _ => EncodedResponse::default(),
        };
        Failure::new(Cause::Protocol, format_args!("the client sent {key:?} during SASL authentication"))
            .delayed(response)
    }
}

impl Login<'_> {
    /// Runs the first login of a connection.
    pub async fn authenticate(&mut self, sasl: &ServerLogin) -> Result<Authenticated, Failure> {
        self.restrict();
        let mut has_versions = false;
        loop {
            let mut request = self.request().await?;
            match request.key {
                ApiKey::SaslHandshake => return self.exchange(sasl, request, None).await,
                ApiKey::ApiVersions if !has_versions => {
                    let response = match request.key.stable_versions().contains(request.version) {
                        true => {
                            let body = request.decode()?;
                            self.software = api::api_versions::software_of(&body);
                            api::api_versions::before_login(self.listener, request.version, &body)
                        }
                        false => {
                            request.version = 0;
                            api::api_versions::unsupported_version(self.listener.kind)
                        }
                    };
                    has_versions = response.error_code == ErrorCode::None.code();
                    self.send(request.response(&response));
                }
                key => {
                    let protocol = self.security.protocol.name();
                    let detail = format!(
                        "the client sent {key:?} instead of SaslHandshake to a {protocol} listener; check its \
                         security.protocol"
                    );
                    return Err(Failure::new(Cause::Protocol, detail));
                }
            }
        }
    }

    /// Runs a re-authentication that begins with `handshake`. The mechanism and the user must stay the same.
    pub async fn reauthenticate(
        &mut self,
        sasl: &ServerLogin,
        handshake: Request,
        previous: &Authenticated,
    ) -> Result<Authenticated, Failure> {
        self.restrict();
        self.exchange(sasl, handshake, Some(previous)).await
    }

    async fn exchange(
        &mut self,
        sasl: &ServerLogin,
        handshake: Request,
        previous: Option<&Authenticated>,
    ) -> Result<Authenticated, Failure> {
        let is_raw = handshake.version == 0;
        let mut exchange = self.handshake(sasl, handshake, previous).await?;
        let mechanism = exchange.mechanism();
        loop {
            let received = self.message(is_raw).await;
            let (request, message) =
                received.map_err(|failure| match (failure.cause, exchange.pending_failure()) {
                    // Some clients disconnect at the OAuth error message instead of acknowledging it.
                    (Cause::Probe, Some(cause)) => {
                        Failure::new(Cause::Credentials, format_args!("{mechanism}: {cause}"))
                    }
                    (Cause::Probe, None) => Failure::new(
                        Cause::Abandoned,
                        format_args!(
                            "the client disconnected during its {mechanism} login: it has exited, or has rejected \
                             the broker's response"
                        ),
                    ),
                    _ => failure,
                })?;
            let node = &self.listener.node;
            let users = node.security().users(node.metadata().image());
            let step = match (exchange.step(&message, &users, clock::now()).await, previous) {
                (ServerStep::Success { identity, .. }, Some(previous))
                    if identity.user != previous.identity.user =>
                {
                    let (old, new) = (&previous.identity.user, &identity.user);
                    let message = format!(
                        "Cannot change principals during re-authentication from User.{old}: User.{new}"
                    );
                    ServerStep::Failure { cause: message.escape_debug().to_string(), message }
                }
                (step, _) => step,
            };
            match step {
                ServerStep::Challenge(bytes) => self.send_message(request, Some(bytes), 0),
                ServerStep::Success { bytes, identity } => {
                    let credential_ms = identity.expiry.map(|expiry| (expiry - clock::now()).max(0));
                    let lifetime_ms =
                        credential_ms.into_iter().chain(self.security.session_ms_max(mechanism)).min();
                    self.send_message(request, bytes, lifetime_ms.unwrap_or(0));
                    self.connection.flush().await?;
                    self.connection.lift_restriction();
                    let expires = lifetime_ms.map(|ms| Monotonic(clock::steady().0.saturating_add(ms)));
                    return Ok(Authenticated { identity, mechanism, expires });
                }
                ServerStep::Failure { message, cause } => {
                    let response = SaslAuthenticateResponse {
                        error_code: ErrorCode::SaslAuthenticationFailed.code(),
                        error_message: Some(Str::from(message)),
                        ..Default::default()
                    };
                    let response = request.map(|request| request.response(&response)).unwrap_or_default();
                    let failure = Failure::new(Cause::Credentials, format_args!("{mechanism}: {cause}"));
                    return Err(failure.delayed(response));
                }
            }
        }
    }

    /// Responds to SaslHandshake and starts its mechanism.
    async fn handshake(
        &mut self,
        sasl: &ServerLogin,
        mut request: Request,
        previous: Option<&Authenticated>,
    ) -> Result<ServerExchange, Failure> {
        let SaslHandshakeRequest { mechanism } = request.decode()?;
        self.has_begun = true;
        let response = |error: ErrorCode| {
            let mechanisms = sasl.mechanisms().iter().map(|name| Str::from(name.as_str())).collect();
            request.response(&SaslHandshakeResponse { error_code: error.code(), mechanisms })
        };
        let phase = if previous.is_some() { Phase::Reauthentication } else { Phase::Authentication };
        let Some(exchange) = sasl.start(&mechanism, phase) else {
            let (shown, enabled) =
                (&mechanism[..mechanism.floor_char_boundary(40)], sasl.mechanisms().join(","));
            let detail =
                format!("the client requested the SASL mechanism {shown:?}, but the listener has {enabled}");
            // Kafka sends no response if this happens in a re-authentication.
            let delayed = previous.is_none().then(|| response(ErrorCode::UnsupportedSaslMechanism));
            return Err(Failure { cause: Cause::Mechanism, detail, delayed });
        };
        self.send(response(ErrorCode::None));
        if let Some(previous) = previous.filter(|previous| previous.mechanism != exchange.mechanism()) {
            // Kafka accepts the handshake, and closes the connection at the next frame.
            self.frame().await?;
            let (old, new) = (previous.mechanism, exchange.mechanism());
            let detail = format!("the client logged in with {old} and cannot re-authenticate with {new}");
            return Err(Failure::new(Cause::Mechanism, detail).delayed(EncodedResponse::default()));
        }
        Ok(exchange)
    }

    /// Receives the mechanism's next message, with the request that carried it unless it was a raw frame.
    async fn message(&mut self, is_raw: bool) -> Result<(Option<Request>, Bytes), Failure> {
        if is_raw {
            return Ok((None, self.frame().await?));
        }
        let mut request = self.request().await?;
        if request.key != ApiKey::SaslAuthenticate {
            return Err(request.unexpected());
        }
        let SaslAuthenticateRequest { auth_bytes } = request.decode()?;
        Ok((Some(request), auth_bytes))
    }

    fn send_message(&mut self, request: Option<Request>, message: Option<Vec<u8>>, session_lifetime_ms: i64) {
        match (request, message) {
            (Some(request), message) => self.send(request.response(&SaslAuthenticateResponse {
                error_code: ErrorCode::None.code(),
                error_message: Some(Str::default()),
                auth_bytes: message.unwrap_or_default().into(),
                session_lifetime_ms,
            })),
            (None, Some(message)) => self.send(EncodedResponse::from_bytes(message.into())),
            (None, None) => {}
        }
    }

    fn send(&mut self, response: EncodedResponse) {
        response.append_to(self.connection.outgoing());
    }

    async fn request(&mut self) -> Result<Request, Failure> {
        let mut body = Decoder::new(self.frame().await?);
        let decoded = limits::decode_header(&mut body, self.peer).ok();
        let (key, header) =
            decoded.and_then(|(key, header)| Some((key.kafka()?, header))).ok_or_else(|| {
                Failure::new(
                    Cause::Protocol,
                    "the client sent something other than a Kafka request before its login",
                )
            })?;
        Ok(Request { key, version: header.request_api_version, correlation_id: header.correlation_id, body })
    }

    fn restrict(&mut self) {
        self.connection.restrict(self.frame_bytes_max().min(SMALL_FRAME_BYTES));
    }

    /// Returns the size limit of a frame before the login.
    pub fn frame_bytes_max(&self) -> usize {
        let request_bytes_max = self.listener.node.broker().context.config.network.request_bytes_max;
        self.security.login_frame_bytes_max.min(request_bytes_max.max(0) as usize)
    }

    /// Sends the queued response and receives the next frame.
    async fn frame(&mut self) -> Result<Bytes, Failure> {
        tokio::task::coop::consume_budget().await;
        self.connection.flush().await?;
        let limit = self.frame_bytes_max();
        loop {
            match self.connection.next_frame() {
                Ok(Some(frame)) => return Ok(frame),
                Ok(None) => {
                    if self.connection.receive().await? == Received::Closed {
                        return Err(Failure::new(Cause::Probe, "the peer disconnected"));
                    }
                }
                Err(error) if error.is_tls() => return Err(Failure::new(Cause::Protocol, TLS_ON_PLAINTEXT)),
                Err(FrameError::TooLarge { len, .. }) if len <= limit && self.large_permit.is_none() => {
                    let permit = self.large_logins.acquire(self.holder).await;
                    self.large_permit.insert(permit).set_evictable(LOGIN_PROTECTION);
                    self.connection.restrict(limit);
                }
                Err(error) => {
                    let len = match error {
                        FrameError::TooLarge { len, .. } => len as i64,
                        FrameError::Negative(len) => len.into(),
                    };
                    let detail = format!(
                        "the client announced a frame of {len} bytes before its login, and \
                         sasl.server.max.receive.size is {limit}"
                    );
                    return Err(Failure::new(Cause::Limit, detail).delayed(EncodedResponse::default()));
                }
            }
        }
    }
}
