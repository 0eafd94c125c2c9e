//! Listeners with TLS and SASL on running nodes, and the fixtures that their tests share.

mod between_nodes;
mod certificates;
mod mirrors;
mod passwords;
mod reload;
mod sasl;
mod sessions;
mod start;
mod tls;
mod withdrawal;

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ottla_login::{ClientLogin, SystemProperties};
use ottla_model::Millis;
use ottla_poll::until_async;
use ottla_protocol::ApiKey;
use ottla_protocol::api::metadata::MetadataRequest;
use ottla_protocol::api::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::api::sasl_handshake::SaslHandshakeRequest;
use ottla_rpc::{NodeAddress, NodeClient, RpcError, RpcNetwork};
use ottla_runtime::clock::{self, Clock};
use ottla_server::api::{Intervention, RequestContext, RequestHook};
use ottla_server::environment::Environment;
use ottla_server::storage::{self, FormatOptions};
use ottla_tls::{CertificateAuthority, ClientTls, TlsSettings};
use tempfile::{NamedTempFile, TempDir};
use tokio::io::AsyncReadExt;
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Level};

use crate::cluster::within;
use crate::node::{Client, TestNode};

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const OAUTH_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";

/// Returns the configs for a listener SECURE with `protocol`, beside the plaintext inter-broker listener.
fn listeners(protocol: &str) -> String {
    format!(
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0,SECURE://127.0.0.1:0\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:{protocol}\n"
    )
}

/// Returns the JAAS entry with the PLAIN users `alice` and `bob`. A user's password is `<name>-secret`.
fn plain_users() -> String {
    format!(
        r#"{PLAIN_MODULE} username="alice" password="alice-secret" user_alice="alice-secret" user_bob="bob-secret";"#
    )
}

/// Returns the configs for PLAIN and SCRAM-SHA-256 on the listener SECURE.
fn sasl_configs() -> String {
    format!(
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256\nlistener.name.secure.plain.sasl.jaas.config={}\n\
         listener.name.secure.scram-sha-256.sasl.jaas.config={SCRAM_MODULE};\n",
        plain_users()
    )
}

/// Returns options that format a node with the SCRAM-SHA-256 user `carol`.
fn with_scram_user() -> FormatOptions {
    let carol = storage::scram::parse("SCRAM-SHA-256=[name=carol,password=carol-secret]", || vec![7; 16]);
    FormatOptions { scram: vec![carol.unwrap()], ..FormatOptions::default() }
}

/// A node with the listener SECURE, which records the principals of its clients.
struct Secured {
    node: TestNode,
    principals: Arc<Principals>,
}

/// The name and the token flag of the sender of the last Metadata request.
#[derive(Debug, Default)]
struct Principals(Mutex<Option<(String, bool)>>);

impl RequestHook for Principals {
    fn intervene(&self, request: &RequestContext, _: Bytes) -> Option<Intervention> {
        if request.api_key == ApiKey::Metadata {
            let principal = &request.principal;
            let name = format!("{}:{}", principal.r#type, principal.name);
            *self.0.lock().unwrap() = Some((name, principal.token_authenticated));
        }
        None
    }
}

impl Secured {
    async fn start(protocol: &str, extra: &str) -> Self {
        Self::start_with("", protocol, extra).await
    }

    async fn start_with(kafka_opts: &str, protocol: &str, extra: &str) -> Self {
        let principals = Arc::new(Principals::default());
        let system_properties = SystemProperties::parse(kafka_opts);
        let environment =
            Environment { hook: Some(principals.clone()), system_properties, ..Default::default() };
        let node = TestNode::start_with(environment, with_scram_user(), &(listeners(protocol) + extra)).await;
        Self { node, principals }
    }

    fn address(&self) -> SocketAddr {
        address_of(&self.node, "SECURE")
    }

    async fn client(&self) -> Client {
        self.node.client_of("SECURE").await
    }

    /// Connects with the client configs in `properties`, and returns the principal that the node sees.
    async fn principal_of(&self, properties: &str) -> Result<String, RpcError> {
        connect(self.address(), properties).await?.call(&MetadataRequest::default()).await?;
        Ok(self.last_principal().0)
    }

    fn last_principal(&self) -> (String, bool) {
        self.principals.0.lock().unwrap().take().expect("a Metadata request was served")
    }
}

fn address_of(node: &TestNode, listener: &str) -> SocketAddr {
    node.running.addresses.iter().find(|(name, _)| name == listener).expect("the listener is open").1
}

fn lookup(properties: &str) -> impl Fn(&str) -> Option<String> {
    move |name| {
        properties.lines().rev().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix('=')?.into()))
    }
}

/// Connects with TLS if `properties` have `ssl.*` configs, and with SASL if they have a mechanism.
async fn connect(address: SocketAddr, properties: &str) -> Result<NodeClient, RpcError> {
    let lookup = lookup(properties);
    let tls = || Arc::new(ClientTls::load(TlsSettings::parse(&lookup).unwrap()).unwrap());
    let sasl = |_| ClientLogin::for_client(&lookup, &SystemProperties::default(), None).unwrap();
    let security = ottla_rpc::Security {
        tls: properties.lines().any(|line| line.starts_with("ssl.")).then(tls),
        sasl: lookup("sasl.mechanism").map(sasl),
        ..Default::default()
    };
    let address = NodeAddress { host: address.ip().to_string(), port: address.port() };
    NodeClient::connect(&RpcNetwork::new().secured(security), &address, "test", Duration::from_secs(60)).await
}

/// Returns the client configs for a login with a password.
fn login(mechanism: &str, user: &str, password: &str) -> String {
    format!("sasl.mechanism={mechanism}\nsasl.username={user}\nsasl.password={password}\n")
}

/// Sends a version 1 SaslHandshake and returns its error code.
async fn handshake(client: &mut Client, mechanism: &str) -> i16 {
    client.send(&SaslHandshakeRequest { mechanism: mechanism.into() }, 1).await.error_code
}

async fn authenticate(client: &mut Client, message: &str) -> SaslAuthenticateResponse {
    client.send(&SaslAuthenticateRequest { auth_bytes: message.to_owned().into() }, 2).await
}

/// Logs in with PLAIN as one of [`plain_users`].
pub async fn log_in(client: &mut Client, user: &str) -> SaslAuthenticateResponse {
    assert_eq!(handshake(client, "PLAIN").await, 0);
    authenticate(client, &format!("\0{user}\0{user}-secret")).await
}

/// Waits for the next byte, and returns whether the connection was closed instead.
async fn is_closed(client: &mut Client) -> bool {
    matches!(within(client.stream().read(&mut [0])).await, Ok(0) | Err(_))
}

/// A certificate authority with a directory for its PEM stores.
struct Authority {
    dir: TempDir,
    authority: CertificateAuthority,
}

impl Authority {
    fn new() -> Self {
        let (dir, authority) = (TempDir::new().unwrap(), CertificateAuthority::generate("test CA").unwrap());
        fs::write(dir.path().join("ca.pem"), authority.certificate_pem()).unwrap();
        Self { dir, authority }
    }

    /// Returns the configs that trust this authority.
    fn trust(&self) -> String {
        format!(
            "ssl.truststore.type=PEM\nssl.truststore.location={}\n",
            self.dir.path().join("ca.pem").display()
        )
    }

    /// Replaces the key store `file` with a new key, and returns its path.
    fn issue(&self, file: &str, common_name: &str, hosts: &[&str]) -> PathBuf {
        let (next, path) = (self.dir.path().join("next"), self.dir.path().join(file));
        fs::write(&next, self.authority.issue(common_name, hosts).unwrap().key_store_pem().expose()).unwrap();
        fs::rename(next, &path).unwrap();
        path
    }

    /// Returns the configs for a new key store `<common_name>.pem`, which is valid for 127.0.0.1.
    fn identity(&self, common_name: &str) -> String {
        let path = self.issue(&format!("{common_name}.pem"), common_name, &["127.0.0.1"]);
        format!("ssl.keystore.type=PEM\nssl.keystore.location={}\n", path.display())
    }
}

/// The log of this thread. On a single-threaded runtime, that includes all of a node's.
struct Log {
    file: NamedTempFile,
    _guard: DefaultGuard,
    /// With only one subscriber in the process, `tracing` disables a log statement that another thread reaches first.
    _second: Dispatch,
}

impl Log {
    fn capture() -> Self {
        let (file, _second) = (NamedTempFile::new().unwrap(), Dispatch::new(NoSubscriber::new()));
        let writer = Arc::new(file.reopen().unwrap());
        let subscriber =
            tracing_subscriber::fmt().with_max_level(Level::DEBUG).with_ansi(false).with_writer(writer);
        Self { file, _guard: tracing::subscriber::set_default(subscriber.finish()), _second }
    }

    fn text(&self) -> String {
        fs::read_to_string(self.file.path()).unwrap()
    }

    /// Returns the number of warnings and errors that contain `text`.
    fn count(&self, text: &str) -> usize {
        let is_problem = |line: &&str| line.contains(" WARN ") || line.contains(" ERROR ");
        self.text().lines().filter(is_problem).filter(|line| line.contains(text)).count()
    }

    /// Waits for a warning or an error that contains `text`.
    async fn expect(&self, text: &str) {
        until_async(async || (self.count(text) > 0).then_some(())).await;
    }
}

/// A clock that moves only when the test advances it.
struct ManualClock(AtomicI64);

impl ManualClock {
    /// Replaces the clock of this thread, and so that of the nodes on a single-threaded runtime.
    fn install() -> Arc<Self> {
        let seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let clock = Arc::new(Self(AtomicI64::new(seconds as i64 * 1000)));
        clock::set_for_thread(Some(clock.clone()));
        clock
    }

    fn advance(&self, ms: i64) {
        self.0.fetch_add(ms, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Millis {
        Millis(self.0.load(Ordering::Relaxed))
    }
}
