//! Explains why a connection could not be set up: what is probably listening on the port, and which config to change.
//!
//! A rejection in TLS or SASL is an [`RpcError::Authentication`]. Every other diagnosis is an [`RpcError::Io`], like
//! any lost connection: a node that is stopping looks the same, and a broker may take over the port later.

use std::io::{self, ErrorKind};

use ottla_login::{ClientLogin, LoginError};
use ottla_model::ErrorCode;
use ottla_protocol::api::sasl_authenticate::SaslAuthenticateResponse;
use ottla_protocol::api::sasl_handshake::SaslHandshakeResponse;
use ottla_tls::{Failure, Side};
use ottla_transport::{FrameError, HandshakeError};

use crate::error::RpcError;
use crate::security::ConfigNames;

const NOT_KAFKA: &str = "it does not speak Kafka's protocol";
const OR_UNAVAILABLE: &str = "or a node that is stopping or at its connection limit";
/// The most characters of a peer's text in a message.
const QUOTED_CHARS_MAX: usize = 1_000;

/// Explains an error of the byte stream. `is_first_request` says that the connection has no SASL session, and that the
/// peer has responded only to ApiVersions so far.
pub(crate) fn of_stream(error: io::Error, is_first_request: bool, names: ConfigNames) -> RpcError {
    if let Some(frame) = error.get_ref().and_then(|inner| inner.downcast_ref::<FrameError>()) {
        return of_frame(*frame, names);
    }
    if is_first_request && is_closed(&error) {
        let protocol = names.protocol;
        let reason = format!(
            "the peer closed the connection at the first request after ApiVersions: if this recurs, the listener \
             probably requires SASL; set {protocol} to SASL_PLAINTEXT or SASL_SSL"
        );
        return io::Error::new(error.kind(), reason).into();
    }
    error.into()
}

/// Explains an invalid frame length by the protocol that begins with those four bytes.
fn of_frame(error: FrameError, names: ConfigNames) -> RpcError {
    let length = match error {
        FrameError::Negative(length) => length as u32,
        FrameError::TooLarge { len, .. } => len as u32,
    };
    let (peer, detail) = match length.to_be_bytes() {
        _ if error.is_tls() => ("a TLS listener", format!("set {} to SSL or SASL_SSL", names.protocol)),
        // A status line, or a page without one.
        [b'H', b'T', b'T', b'P'] | [b'<', ..] => ("an HTTP server", error.to_string()),
        _ => ("a server of another kind", error.to_string()),
    };
    invalid(format!("this looks like {peer}: {NOT_KAFKA} in plaintext ({detail})"))
}

pub(crate) fn of_tls_handshake(error: HandshakeError, names: ConfigNames) -> RpcError {
    let remedy = format!("set {} to PLAINTEXT or SASL_PLAINTEXT", names.protocol);
    match error {
        HandshakeError::Silent => {
            let reason = format!(
                "the peer closed the connection at the start of the TLS handshake: this looks like a plaintext \
                 listener ({remedy}), {OR_UNAVAILABLE}"
            );
            io::Error::new(ErrorKind::UnexpectedEof, reason).into()
        }
        HandshakeError::Closed => io::Error::new(ErrorKind::UnexpectedEof, error).into(),
        HandshakeError::Plaintext | HandshakeError::NotTls => {
            invalid(format!("{error}: check the port, or {remedy}"))
        }
        HandshakeError::Tls(error) => of_tls(ottla_tls::explain(&error, Side::Client)),
        HandshakeError::Io(error) => error.into(),
    }
}

/// The start of the message of every error in TLS.
pub const TLS_FAILURE: &str = "TLS handshake failed";

fn of_tls(failure: Failure) -> RpcError {
    let reason = format!("{TLS_FAILURE}: {failure}");
    if failure.is_authentication { RpcError::Authentication(reason) } else { invalid(reason) }
}

/// Explains an error that occurred before the peer sent a valid ApiVersions response.
pub(crate) fn of_api_versions(error: RpcError, is_tls: bool, names: ConfigNames) -> RpcError {
    match error {
        RpcError::Io(error) if is_closed(&error) => {
            let cause = match is_tls {
                true => "a listener that rejects this client's certificate (check ssl.keystore.location)"
                    .to_owned(),
                false => format!("a TLS listener (set {} to SSL or SASL_SSL)", names.protocol),
            };
            let reason = format!(
                "the peer closed the connection at the first request: this looks like {cause}, {OR_UNAVAILABLE}"
            );
            io::Error::new(error.kind(), reason).into()
        }
        // In TLS 1.3, the server verifies the client's certificate after the client has finished its handshake.
        RpcError::Io(error) => {
            ottla_tls::explain_io(&error, Side::Client).map_or_else(|| error.into(), of_tls)
        }
        RpcError::Decode(_) | RpcError::Correlation { .. } => invalid(format!("{NOT_KAFKA}: {error}")),
        error => error,
    }
}

/// Like [`of_api_versions`], for an address that has responded in plaintext before.
pub(crate) fn of_known_peer(error: RpcError, names: ConfigNames) -> RpcError {
    match error {
        RpcError::Io(error) if is_closed(&error) => {
            let reason = "the peer closed the connection at the first request: it is probably stopping, or at its \
                          connection limit";
            io::Error::new(error.kind(), reason).into()
        }
        error => of_api_versions(error, false, names),
    }
}

/// Explains an error of a connection's first SASL authentication.
pub(crate) fn of_first_login(error: RpcError) -> RpcError {
    match error {
        RpcError::Io(error) if is_closed(&error) => {
            io::Error::new(error.kind(), "the peer closed the connection during the SASL authentication")
                .into()
        }
        error => error,
    }
}

pub(crate) fn listener_without_sasl(names: ConfigNames) -> RpcError {
    RpcError::Authentication(format!(
        "the listener does not use SASL: set {} to PLAINTEXT or SSL",
        names.protocol
    ))
}

pub(crate) fn check_sasl_handshake(
    response: &SaslHandshakeResponse,
    mechanism: &str,
    names: ConfigNames,
) -> Result<(), RpcError> {
    let reason = match ErrorCode::from_wire(response.error_code) {
        ErrorCode::None => return Ok(()),
        ErrorCode::IllegalSaslState => return Err(listener_without_sasl(names)),
        ErrorCode::UnsupportedSaslMechanism => {
            let enabled: Vec<&str> = response.mechanisms.iter().map(|name| name.as_str()).collect();
            let (config, enabled) = (names.mechanism, quoted(&enabled.join(", ")));
            format!(
                "the listener has not enabled the SASL mechanism {mechanism}: set {config} to one of [{enabled}]"
            )
        }
        code => format!("the peer rejected the SASL mechanism {mechanism}: {code}"),
    };
    Err(RpcError::Authentication(reason))
}

pub(crate) fn check_sasl_authenticate(
    response: &SaslAuthenticateResponse,
    login: &ClientLogin,
) -> Result<(), RpcError> {
    let code = ErrorCode::from_wire(response.error_code);
    if code == ErrorCode::None {
        return Ok(());
    }
    let message = response.error_message.as_deref().filter(|message| !message.is_empty());
    let message = message.map_or_else(|| code.to_string(), quoted);
    let (mechanism, remedy) = match login.aws() {
        Some(aws) => ("IAM", aws.signer()),
        None => (login.mechanism(), "sasl.jaas.config or its equivalent"),
    };
    Err(RpcError::Authentication(format!(
        "the peer rejected the {mechanism} credentials (check {remedy}): {message}"
    )))
}

/// Explains an error of the SASL mechanism on this side.
pub(crate) fn of_login(error: &LoginError, mechanism: &str) -> RpcError {
    let reason = format!("cannot authenticate with {mechanism}: {error}");
    if error.is_retriable() { io::Error::other(reason).into() } else { RpcError::Authentication(reason) }
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
}

fn invalid(reason: String) -> RpcError {
    io::Error::new(ErrorKind::InvalidData, reason).into()
}

/// Shortens a peer's text and escapes its control characters.
fn quoted(text: &str) -> String {
    let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    text.chars().take(QUOTED_CHARS_MAX).map(escape).collect()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ApiKey;
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::mock_peer::{Listener, TIMEOUT, supporting};
    use crate::{RpcNetwork, SetupTimeout, connect};

    #[test]
    fn text_of_a_peer_stays_on_one_short_line() {
        assert_eq!(quoted("{\"a\"}\n\u{1b}"), "{\"a\"}\\n\\u{1b}");
        assert_eq!(quoted(&"x".repeat(5_000)).len(), QUOTED_CHARS_MAX);
    }

    #[tokio::test]
    async fn address_that_has_worked_in_plaintext_is_not_taken_for_a_tls_listener() {
        let (listener, network) = (Listener::bind().await, RpcNetwork::new());
        let attempt =
            || connect::<()>(&network, &listener.address, "test".into(), SetupTimeout::Total(TIMEOUT));
        let responding = async {
            let (mut peer, version) = (listener.accept().await, ApiKey::ApiVersions.stable_versions().max);
            peer.respond(version, &supporting(ApiKey::ApiVersions, version)).await;
            peer
        };
        tokio::join!(attempt(), responding).0.unwrap();
        let closing = async { listener.accept().await.read_request().await };
        let error = tokio::join!(attempt(), closing).0.unwrap_err().to_string();
        assert!(error.contains("probably stopping") && !error.contains("TLS"), "{error}");
    }

    #[tokio::test]
    async fn connect_error_names_the_non_kafka_peer() {
        let cases: [(&[u8], &str); 8] = [
            (b"HTTP/1.1 400 Bad Request\r\n\r\n", "this looks like an HTTP server"),
            (b"<!DOCTYPE HTML>", "this looks like an HTTP server"),
            (&[0x15, 3, 3, 0, 2, 2, 0x32], "this looks like a TLS listener: it does not speak"),
            (b"220 mail.example.org ESMTP", "this looks like a server of another kind"),
            (&[0xff; 4], "this looks like a server of another kind"),
            (b"", "closed the connection at the first request: this looks like a TLS listener"),
            (&[0, 0, 0, 4, 0, 0, 0, 9], "Kafka's protocol: received a response with correlation id 9"),
            (&[0, 0, 0, 4, 0, 0, 0, 1], "Kafka's protocol: cannot decode the response"),
        ];
        for (bytes, expected) in cases {
            let listener = Listener::bind().await;
            let peer = async {
                let mut peer = listener.accept().await;
                peer.read_request().await;
                peer.stream.write_all(bytes).await.unwrap();
            };
            let error = tokio::join!(listener.connect::<()>(), peer).0.unwrap_err();
            assert!(matches!(error, RpcError::Io(_)) && error.to_string().contains(expected), "{error}");
        }
    }
}
