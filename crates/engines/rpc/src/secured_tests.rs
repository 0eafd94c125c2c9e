//! Tests of TLS and SASL against a small listener that uses the real server-side mechanisms and enforces session
//! lifetimes as Apache Kafka does.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use ottla_auth::{ScramCredential, ScramMechanism};
use ottla_login::{
    ClientLogin, CredentialStore, Phase, ServerExchange, ServerLogin, ServerStep, SystemProperties,
    TokenOwner,
};
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_protocol::api::list_groups::{ListGroupsRequest, ListGroupsResponse};
use ottla_protocol::api::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::api::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::{ApiKey, Decoder, Message, RequestHeader, Segment, encode_request, encode_response};
use ottla_tls::{CertificateAuthority, ClientTls, ListenerUse, ServerTls, TlsSettings};
use ottla_transport::{Budget, BufferPool, ConnectionLimits, Received};
use tokio::time::Instant;

use crate::mock_peer::{Listener, TIMEOUT, supporting};
use crate::{
    Connection, Expect, NodeAddress, NodeClient, RpcError, RpcNetwork, Security, SetupTimeout, connect,
};

/// The client id of the requests that get no response, like Produce with `acks=0`.
const NO_RESPONSE: &str = "acks=0";
const HOUR: Duration = Duration::from_secs(3_600);

fn lookup(configs: &[(&str, &str)]) -> impl Fn(&str) -> Option<String> + use<> {
    let configs: HashMap<_, _> =
        configs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    move |name| configs.get(name).cloned()
}

fn sasl(mechanism: &str, password: &str) -> Security {
    let configs = [("sasl.mechanism", mechanism), ("sasl.username", "alice"), ("sasl.password", password)];
    let login = ClientLogin::for_client(&lookup(&configs), &SystemProperties::default(), None).unwrap();
    Security { sasl: Some(login), ..Default::default() }
}

fn tls(configs: &[(&str, &str)]) -> Security {
    let tls = ClientTls::load(TlsSettings::parse(&lookup(configs)).unwrap()).unwrap();
    Security { tls: Some(Arc::new(tls)), ..Default::default() }
}

fn trusting(authority: &CertificateAuthority) -> Security {
    tls(&[("ssl.ca.pem", authority.certificate_pem())])
}

/// The listener's settings, and the requests that it has served.
#[derive(Default)]
struct Server {
    tls: Option<ServerTls>,
    sasl: Option<ServerLogin>,
    lifetime: Duration,
    /// The highest version of SaslAuthenticate. Apache Kafka 2.1 has only version 0.
    authenticate_version: i16,
    scram: Mutex<Option<ScramCredential>>,
    throttle_time_ms: Mutex<i32>,
    /// "login" for each authentication, and the client id of each other request.
    log: Mutex<Vec<String>>,
}

impl CredentialStore for Server {
    fn scram_credential(&self, _: ScramMechanism, _: &str) -> Option<ScramCredential> {
        self.scram.lock().unwrap().clone()
    }

    fn delegation_token(&self, _: &str) -> Option<TokenOwner> {
        None
    }
}

impl Server {
    fn with_sasl(self, lifetime: Duration) -> Self {
        let configs = [
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
            (
                "plain.sasl.jaas.config",
                r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";"#,
            ),
            (
                "scram-sha-256.sasl.jaas.config",
                "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            ),
        ];
        let sasl = ServerLogin::new("test", &lookup(&configs), &SystemProperties::default()).unwrap();
        let scram = ScramCredential::from_password(ScramMechanism::Sha256, b"secret", b"salt", 4096);
        Self { sasl: Some(sasl), scram: Mutex::new(Some(scram)), lifetime, authenticate_version: 2, ..self }
    }

    fn with_tls(authority: &CertificateAuthority, host: &str, client_auth: &str) -> Self {
        let identity = authority.issue("server", &[host]).unwrap();
        let configs = [
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.key", identity.key_pem.expose()),
            ("ssl.keystore.certificate.chain", &identity.certificate_pem),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.certificates", authority.certificate_pem()),
            ("ssl.client.auth", client_auth),
        ];
        let settings = TlsSettings::parse(&lookup(&configs)).unwrap();
        Self { tls: Some(ServerTls::load(settings, ListenerUse::Clients).unwrap()), ..Default::default() }
    }

    async fn start(self) -> (Arc<Self>, NodeAddress) {
        let (server, listener) = (Arc::new(self), Listener::bind().await);
        let started = (Arc::clone(&server), listener.address.clone());
        tokio::spawn(async move {
            loop {
                let (server, stream) = (Arc::clone(&server), listener.accept().await.stream);
                stream.set_nodelay(true).unwrap();
                let limits = ConnectionLimits { frame_bytes_max: 1 << 20, large_first_bytes: 1 << 20 };
                let socket = ottla_transport::Connection::new(
                    stream,
                    limits,
                    BufferPool::new(0),
                    Budget::new(1 << 20),
                );
                tokio::spawn(async move { server.serve(socket).await });
            }
        });
        started
    }

    /// Returns `None` when it closes the connection.
    async fn serve(&self, mut socket: ottla_transport::Connection) -> Option<()> {
        if let Some(tls) = &self.tls {
            socket.accept_tls(tls.config()).await.ok()?;
        }
        let mut exchange: Option<ServerExchange> = None;
        // The time of the last login, and the start of the last re-authentication.
        let (mut logged_in, mut renewed): (Option<Instant>, Option<Instant>) = (None, None);
        loop {
            let Some(frame) = socket.next_frame().ok()? else {
                socket.receive().await.ok().filter(|received| *received == Received::Bytes)?;
                continue;
            };
            let key = ApiKey::from_i16(i16::from_be_bytes([frame[0], frame[1]]))?;
            let version = i16::from_be_bytes([frame[2], frame[3]]);
            let mut body = Decoder::new(frame);
            let header = RequestHeader::decode(&mut body, key.request_header_version(version)).unwrap();
            let id = header.correlation_id;
            let response = match key {
                ApiKey::ApiVersions => encode_response(key, version, id, &self.api_versions()),
                ApiKey::SaslHandshake => {
                    if logged_in.is_some() {
                        let previous = renewed.replace(Instant::now());
                        assert!(
                            previous.is_none_or(|at| at.elapsed() >= Duration::from_secs(1)),
                            "renewed too soon"
                        );
                    }
                    let mechanism = SaslHandshakeRequest::decode(&mut body, version).unwrap().mechanism;
                    exchange =
                        self.sasl.as_ref().and_then(|sasl| sasl.start(&mechanism, Phase::Authentication));
                    let code = match (&self.sasl, &exchange) {
                        (None, _) => ErrorCode::IllegalSaslState,
                        (_, None) => ErrorCode::UnsupportedSaslMechanism,
                        _ => ErrorCode::None,
                    };
                    let enabled = self.sasl.iter().flat_map(|sasl| sasl.mechanisms());
                    let mechanisms = enabled.map(|name| name.as_str().into()).collect();
                    encode_response(
                        key,
                        version,
                        id,
                        &SaslHandshakeResponse { error_code: code.code(), mechanisms },
                    )
                }
                ApiKey::SaslAuthenticate => {
                    let message = SaslAuthenticateRequest::decode(&mut body, version).unwrap().auth_bytes;
                    let mut response = SaslAuthenticateResponse::default();
                    match exchange.as_mut()?.step(&message, self, Millis(0)).await {
                        ServerStep::Challenge(bytes) => response.auth_bytes = bytes.into(),
                        ServerStep::Success { bytes, .. } => {
                            (exchange, logged_in) = (None, Some(Instant::now()));
                            self.log.lock().unwrap().push("login".into());
                            response.auth_bytes = bytes.unwrap_or_default().into();
                            response.session_lifetime_ms = self.lifetime.as_millis() as i64;
                        }
                        ServerStep::Failure { message, .. } => {
                            response.error_code = ErrorCode::SaslAuthenticationFailed.code();
                            response.error_message = Some(message.as_str().into());
                        }
                    }
                    encode_response(key, version, id, &response)
                }
                _ => {
                    let is_valid =
                        logged_in.is_some_and(|at| at.elapsed() < self.lifetime) && exchange.is_none();
                    (is_valid || self.sasl.is_none()).then_some(())?;
                    let client_id = header.client_id?.to_string();
                    self.log.lock().unwrap().push(client_id.clone());
                    if client_id == NO_RESPONSE {
                        continue;
                    }
                    let throttle_time_ms = std::mem::take(&mut *self.throttle_time_ms.lock().unwrap());
                    encode_response(
                        key,
                        version,
                        id,
                        &ListGroupsResponse { throttle_time_ms, ..Default::default() },
                    )
                }
            };
            for segment in response.unwrap() {
                let Segment::Bytes(bytes) = segment else { unreachable!() };
                socket.outgoing().push_bytes(bytes);
            }
        }
    }

    fn api_versions(&self) -> ApiVersionsResponse {
        let keys = [
            (ApiKey::ListGroups, 2),
            (ApiKey::SaslHandshake, 1),
            (ApiKey::SaslAuthenticate, self.authenticate_version),
        ];
        let api_keys = keys.into_iter().flat_map(|(key, max)| supporting(key, max).api_keys).collect();
        ApiVersionsResponse { api_keys, ..Default::default() }
    }

    fn take_log(&self) -> Vec<String> {
        std::mem::take(&mut *self.log.lock().unwrap())
    }
}

/// Connects and sends one request.
async fn call(network: &RpcNetwork, address: &NodeAddress) -> Result<NodeClient, RpcError> {
    let mut client = NodeClient::connect(network, address, "call", TIMEOUT).await?;
    client.call(&ListGroupsRequest::default()).await?;
    Ok(client)
}

type Named = Connection<&'static str>;

async fn logged_in(address: &NodeAddress) -> Named {
    let network = RpcNetwork::new().secured(sasl("SCRAM-SHA-256", "secret"));
    connect(&network, address, "test".into(), SetupTimeout::Total(TIMEOUT)).await.unwrap()
}

/// Queues a request that has `name` as its client id.
fn push(connection: &mut Named, name: &'static str) {
    let expect = if name == NO_RESPONSE { Expect::NoResponse } else { Expect::Response };
    let encode = |_: &_, id, _| encode_request(&ListGroupsRequest::default(), 2, id, Some(name.into()));
    connection.push(name, ApiKey::ListGroups, 2, expect, encode).unwrap();
}

async fn response(connection: &mut Named) -> Result<&'static str, RpcError> {
    Ok(poll_fn(|cx| connection.poll_response(cx)).await?.attachment)
}

fn completed_without_response(connection: &mut Named) -> usize {
    let mut count = 0;
    connection.track_sent(|_| {}, |completed| count += usize::from(completed.frame == Bytes::new()));
    count
}

async fn skip(duration: Duration) {
    tokio::time::pause();
    tokio::time::advance(duration).await;
    tokio::time::resume();
}

#[tokio::test]
async fn each_mechanism_logs_in_over_tls_in_each_version_of_sasl_authenticate() {
    let authority = CertificateAuthority::generate("ca").unwrap();
    for authenticate_version in 0..=2 {
        let server = Server::with_tls(&authority, "localhost", "none").with_sasl(HOUR);
        let (server, address) = Server { authenticate_version, ..server }.start().await;
        for mechanism in ["PLAIN", "SCRAM-SHA-256"] {
            let security = Security { tls: trusting(&authority).tls, ..sasl(mechanism, "secret") };
            let client = call(&RpcNetwork::new().secured(security), &address).await.unwrap();
            assert_eq!(server.take_log(), ["login", "call"]);
            assert!(!format!("{client:?}").contains("secret"));
        }
    }
}

#[tokio::test]
async fn each_bad_setup_has_a_message_with_the_cause_and_the_config() {
    let [authority, other] = ["ca", "other"].map(|name| CertificateAuthority::generate(name).unwrap());
    let with_tls = |host, client_auth| Server::with_tls(&authority, host, client_auth);
    let with_sasl = || Server::default().with_sasl(HOUR);
    let plaintext = Security::default;
    // The listener, the client, whether the error is an authentication error, and parts of its message.
    let cases = [
        (
            with_tls("localhost", "none"),
            plaintext(),
            false,
            ["a TLS listener", "security.protocol to SSL or SASL_SSL"],
        ),
        (
            Server::default(),
            trusting(&authority),
            false,
            ["a plaintext listener", "security.protocol to PLAINTEXT"],
        ),
        (with_sasl(), plaintext(), false, ["requires SASL", "security.protocol to SASL_PLAINTEXT"]),
        (
            Server::default(),
            sasl("PLAIN", "secret"),
            true,
            ["does not use SASL", "security.protocol to PLAINTEXT"],
        ),
        (
            with_sasl(),
            sasl("SCRAM-SHA-512", "secret"),
            true,
            ["SCRAM-SHA-512", "sasl.mechanism to one of [PLAIN, SCRAM"],
        ),
        (with_sasl(), sasl("PLAIN", "wrong-pw"), true, ["Invalid username or password", "sasl.jaas.config"]),
        (with_sasl(), sasl("SCRAM-SHA-256", "wrong-pw"), true, ["invalid credentials", "sasl.jaas.config"]),
        (with_tls("localhost", "none"), trusting(&other), true, ["certificate", "ssl.truststore"]),
        (
            with_tls("elsewhere", "none"),
            trusting(&authority),
            true,
            ["localhost", "ssl.endpoint.identification"],
        ),
        (with_tls("localhost", "required"), trusting(&authority), true, ["certificate", "ssl.keystore"]),
    ];
    for (server, security, is_authentication, parts) in cases {
        let (server, address) = server.start().await;
        let error = call(&RpcNetwork::new().secured(security), &address).await.unwrap_err();
        let message = error.to_string();
        assert_eq!(error.is_authentication(), is_authentication, "{message}");
        assert!(
            parts.iter().all(|part| message.contains(part)) && !message.contains("wrong-pw"),
            "{message}"
        );
        assert_eq!(server.take_log(), [""; 0]);
    }
}

#[tokio::test]
async fn new_connections_use_a_trust_store_that_changed_on_disk() {
    let [authority, other] = ["ca", "another ca"].map(|name| CertificateAuthority::generate(name).unwrap());
    let (_, address) = Server::with_tls(&authority, "localhost", "none").start().await;
    let store = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&store, other.certificate_pem()).unwrap();
    let network = RpcNetwork::new().secured(tls(&[("ssl.ca.location", store.path().to_str().unwrap())]));
    assert!(call(&network, &address).await.unwrap_err().is_authentication());
    std::fs::write(&store, [other.certificate_pem(), authority.certificate_pem()].concat()).unwrap();
    call(&network, &address).await.unwrap();
}

#[tokio::test]
async fn reauthentication_keeps_the_order_of_requests_in_flight_and_of_later_ones() {
    let (server, address) = Server::default().with_sasl(HOUR).start().await;
    let mut connection = logged_in(&address).await;
    ["first", NO_RESPONSE, "second"].into_iter().for_each(|name| push(&mut connection, name));
    skip(HOUR / 10 * 9).await;
    [NO_RESPONSE, "third"].into_iter().for_each(|name| push(&mut connection, name));
    assert_eq!(response(&mut connection).await.unwrap(), "first");
    assert_eq!(completed_without_response(&mut connection), 1, "a withheld request has not been sent");
    for name in ["second", "third"] {
        assert_eq!(response(&mut connection).await.unwrap(), name);
    }
    assert_eq!(completed_without_response(&mut connection), 1);
    assert_eq!(server.take_log(), ["login", "first", NO_RESPONSE, "second", "login", NO_RESPONSE, "third"]);
}

#[tokio::test]
async fn session_that_expired_while_idle_or_throttled_is_renewed_before_the_next_request() {
    let (server, address) = Server::default().with_sasl(HOUR).start().await;
    let mut connection = logged_in(&address).await;
    skip(10 * HOUR).await;
    *server.throttle_time_ms.lock().unwrap() = 2 * HOUR.as_millis() as i32;
    push(&mut connection, "after idling");
    response(&mut connection).await.unwrap();
    push(&mut connection, "after the throttle");
    skip(2 * HOUR).await;
    response(&mut connection).await.unwrap();
    assert_eq!(server.take_log(), ["login", "login", "after idling", "login", "after the throttle"]);
}

#[tokio::test]
async fn renewals_of_a_short_session_are_a_second_apart() {
    let lifetime = Duration::from_millis(1_500);
    let (server, address) = Server::default().with_sasl(lifetime).start().await;
    let mut client = call(&RpcNetwork::new().secured(sasl("PLAIN", "secret")), &address).await.unwrap();
    for _ in 0..2 {
        skip(lifetime / 2).await;
        client.send(&ListGroupsRequest::default()).unwrap();
        client.flush().await.unwrap();
        client.receive::<ListGroupsRequest>().await.unwrap();
    }
    assert_eq!(server.take_log(), ["login", "call"].repeat(3));
}

#[tokio::test]
async fn rejected_reauthentication_is_an_authentication_error_and_sends_nothing() {
    let (server, address) = Server::default().with_sasl(HOUR).start().await;
    let mut connection = logged_in(&address).await;
    *server.scram.lock().unwrap() = None;
    skip(HOUR).await;
    push(&mut connection, "withheld");
    assert!(response(&mut connection).await.unwrap_err().is_authentication());
    assert_eq!(connection.close().collect::<Vec<_>>(), [("withheld", 2)]);
    assert_eq!(server.take_log(), ["login"]);
}
