//! Sets up a connection: opens the socket, starts TLS, negotiates API versions and authenticates with SASL.
//!
//! Every step that must precede the first request belongs in [`connect`].

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use ottla_login::ClientLogin;
use ottla_model::ErrorCode;
use ottla_protocol::api::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::{ApiKey, Str, Versions, decode_response, encode_request};
use ottla_tls::ClientTls;
use tokio::time::{Instant, timeout};

use crate::caller;
use crate::channel::Channel;
use crate::connection::{Connection, Expect};
use crate::diagnosis;
use crate::error::RpcError;
use crate::network::{NodeAddress, RpcNetwork};
use crate::sasl::Session;
use crate::security::{ConfigNames, Security};
use crate::versions::common_version;

/// The time within which a login that MSK's rate limit has rejected is repeated. The caller's retries follow.
const RATE_LIMIT_RETRY_TIME: Duration = Duration::from_secs(6);

/// The time allowed for setting up a connection.
#[derive(Clone, Copy, Debug)]
pub enum SetupTimeout {
    /// One limit for the whole setup, such as a client's `socket.connection.setup.timeout.ms`.
    Total(Duration),
    /// The same limit for opening the socket and again for each later step, such as a node's request timeout.
    PerStep(Duration),
}

impl SetupTimeout {
    fn limit(self) -> Duration {
        let (Self::Total(limit) | Self::PerStep(limit)) = self;
        limit
    }

    /// Returns the time allowed for the next step of a setup that began at `began`.
    fn remaining(self, began: Instant) -> Duration {
        match self {
            Self::Total(limit) => limit.saturating_sub(began.elapsed()),
            Self::PerStep(limit) => limit,
        }
    }

    /// Returns the error for a step that took too long. `missing` says what has not happened.
    fn expired(self, missing: &str) -> io::Error {
        io::Error::new(io::ErrorKind::TimedOut, format!("{missing} within {} ms", self.limit().as_millis()))
    }
}

/// Connects to `address` with the security of `network`, and negotiates API versions.
///
/// # Errors
///
/// - [`RpcError::Io`] if the peer is unreachable or does not speak Kafka's protocol. The message says what the peer
///   appears to be.
/// - [`RpcError::Authentication`] if either side rejects the other in TLS or SASL.
/// - [`RpcError::HandshakeTimedOut`] if it accepts the connection but does not respond.
/// - [`RpcError::Refused`] if it rejects ApiVersions.
/// - [`RpcError::Encode`] if `client_id` is too long for the request header.
pub async fn connect<T>(
    network: &RpcNetwork,
    address: &NodeAddress,
    client_id: Str,
    setup: SetupTimeout,
) -> Result<Connection<T>, RpcError> {
    let (security, began) = (network.security(), Instant::now());
    let aws = security.sasl.as_ref().and_then(ClientLogin::aws);
    loop {
        if let Some(aws) = aws {
            aws.check_host(&address.host).map_err(|error| RpcError::Authentication(error.to_string()))?;
            aws.await_backoff().await;
        }
        match (attempt(network, security.clone(), address, client_id.clone(), setup).await, aws) {
            (Err(RpcError::Authentication(reason)), Some(aws)) if aws.backs_off_after(&reason) => {
                if began.elapsed() >= RATE_LIMIT_RETRY_TIME {
                    return Err(io::Error::other(reason).into());
                }
            }
            (Ok(connection), Some(aws)) => {
                aws.on_success();
                return Ok(connection);
            }
            (result, _) => return result,
        }
    }
}

async fn attempt<T>(
    network: &RpcNetwork,
    Security { tls, sasl, names }: Security,
    address: &NodeAddress,
    client_id: Str,
    setup: SetupTimeout,
) -> Result<Connection<T>, RpcError> {
    let began = Instant::now();
    let mut socket =
        timeout(setup.limit(), network.open(address)).await.map_err(|_| setup.expired("not connected"))??;
    if let Some(tls) = &tls {
        let handshake = timeout(setup.remaining(began), start_tls(&mut socket, tls, &address.host, names));
        handshake.await.map_err(|_| setup.expired("connected, but the TLS handshake did not complete"))??;
    }
    let mut connection = Connection::new(Channel::new(socket), client_id, names);
    let peer = negotiate(&mut connection, setup, began).await;
    let peer = peer.map_err(|error| match tls.is_none() && network.is_plaintext_peer(address) {
        true => diagnosis::of_known_peer(error, names),
        false => diagnosis::of_api_versions(error, tls.is_some(), names),
    })?;
    if tls.is_none() {
        network.note_plaintext_peer(address);
    }
    if let Some(login) = sasl {
        let session = Session::new(login, &address.host, names, &peer)?;
        let login = timeout(setup.remaining(began), connection.authenticate(session)).await;
        login
            .map_err(|_| setup.expired("connected, but the SASL authentication did not complete"))?
            .map_err(diagnosis::of_first_login)?;
    }
    if let Some(request) = network.caller() {
        let presented = timeout(setup.remaining(began), caller::present(&mut connection, &peer, request));
        presented
            .await
            .map_err(|_| setup.expired("connected, but the caller's address was not confirmed"))??;
    }
    Ok(connection.established(peer))
}

async fn start_tls(
    socket: &mut ottla_transport::Connection,
    tls: &ClientTls,
    host: &str,
    names: ConfigNames,
) -> Result<(), RpcError> {
    tls.reload_if_changed();
    let name = ottla_tls::server_name(host).map_err(|error| RpcError::Authentication(error.to_string()))?;
    let handshake = tls.handshake(|config| socket.connect_tls(config, name));
    handshake.await.map_err(|error| diagnosis::of_tls_handshake(error, names))
}

/// Sends ApiVersions in the newest version. A peer that does not support it returns UNSUPPORTED_VERSION in version 0
/// with the versions that it does support (KIP-511), and the request is repeated in the highest of those. A broker
/// before Apache Kafka 2.4 lists none, and is sent version 0.
async fn negotiate(
    connection: &mut Connection<()>,
    setup: SetupTimeout,
    began: Instant,
) -> Result<ApiVersionsResponse, RpcError> {
    let request = api_versions_request();
    let mut version = ApiKey::ApiVersions.stable_versions().max;
    loop {
        let encode = |_: &(), id, client_id| encode_request(&request, version, id, Some(client_id));
        connection
            .push((), ApiKey::ApiVersions, version, Expect::Response, encode)
            .map_err(|((), error)| error)?;
        let response = timeout(setup.remaining(began), poll_fn(|cx| connection.poll_response(cx))).await;
        let frame = response.map_err(|_| RpcError::HandshakeTimedOut(setup.limit()))??.frame;
        if let Ok((_, response)) = decode_response::<ApiVersionsRequest>(frame.clone(), version)
            && response.error_code == 0
        {
            return Ok(response);
        }
        let (_, rejection) = decode_response::<ApiVersionsRequest>(frame, 0)?;
        let code = ErrorCode::from_wire(rejection.error_code);
        let older = match &rejection.api_keys[..] {
            [] => (version > 0).then_some(0),
            listed => common_version(listed, ApiKey::ApiVersions, Versions::new(0, version - 1)),
        };
        version = older.filter(|_| code == ErrorCode::UnsupportedVersion).ok_or(RpcError::Refused(code))?;
    }
}

/// The `ClientSoftwareName` of Ottla's client and nodes. A node advertises its private APIs only to this software.
pub const SOFTWARE_NAME: &str = "ottla";

/// Returns the ApiVersions request that identifies this software to a peer.
pub fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: SOFTWARE_NAME.into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock_peer::{Listener, supporting};

    fn rejection(code: ErrorCode, version_max: i16) -> ApiVersionsResponse {
        ApiVersionsResponse { error_code: code.code(), ..supporting(ApiKey::ApiVersions, version_max) }
    }

    #[tokio::test]
    async fn handshake_is_repeated_in_the_version_of_an_older_peer() {
        let listener = Listener::bind().await;
        let peer = async {
            let mut peer = listener.accept().await;
            let first = peer.respond(0, &rejection(ErrorCode::UnsupportedVersion, 2)).await;
            let second = peer.respond(2, &supporting(ApiKey::Vote, 1)).await;
            [first.version, second.version]
        };
        let (connection, versions) = tokio::join!(listener.connect::<()>(), peer);
        assert_eq!(versions, [ApiKey::ApiVersions.stable_versions().max, 2]);
        assert_eq!(connection.unwrap().version_of(ApiKey::Vote, Versions::ALL), Some(1));
    }

    #[tokio::test]
    async fn handshake_tries_version_0_once_when_the_peer_lists_no_versions() {
        let empty =
            ApiVersionsResponse { error_code: ErrorCode::UnsupportedVersion.code(), ..Default::default() };
        for (second, expected) in [(supporting(ApiKey::Vote, 1), Some(1)), (empty.clone(), None)] {
            let listener = Listener::bind().await;
            let peer = async {
                let mut peer = listener.accept().await;
                peer.respond(0, &empty).await;
                peer.respond(0, &second).await.version
            };
            let (connection, version) = tokio::join!(listener.connect::<()>(), peer);
            assert_eq!(version, 0);
            match connection {
                Ok(connection) => assert_eq!(connection.version_of(ApiKey::Vote, Versions::ALL), expected),
                Err(error) => assert!(expected.is_none() && matches!(error, RpcError::Refused(_)), "{error}"),
            }
        }
    }

    #[tokio::test]
    async fn handshake_fails_when_an_older_version_cannot_help() {
        // Another error, and a peer that lists no usable version.
        for (code, version_max) in [(ErrorCode::InvalidRequest, 2), (ErrorCode::UnsupportedVersion, -1)] {
            let listener = Listener::bind().await;
            let peer = async { listener.accept().await.respond(0, &rejection(code, version_max)).await };
            let error = tokio::join!(listener.connect::<()>(), peer).0.unwrap_err();
            assert!(matches!(error, RpcError::Refused(found) if found == code), "{error}");
        }
    }

    #[tokio::test]
    async fn handshake_times_out_when_the_peer_is_silent() {
        let listener = Listener::bind().await;
        let limit = Duration::from_millis(300);
        let setup = SetupTimeout::Total(limit);
        let error =
            connect::<()>(&RpcNetwork::new(), &listener.address, "test".into(), setup).await.unwrap_err();
        assert!(matches!(error, RpcError::HandshakeTimedOut(found) if found == limit), "{error}");
    }

    #[test]
    fn only_a_total_timeout_shrinks_as_the_setup_proceeds() {
        let second = Duration::from_secs(1);
        let began = Instant::now() - 2 * second;
        assert_eq!(SetupTimeout::Total(second).remaining(began), Duration::ZERO);
        assert_eq!(SetupTimeout::PerStep(second).remaining(began), second);
    }
}
