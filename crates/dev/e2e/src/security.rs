//! The security settings of a node or a cluster, and the files that they produce: lines of server.properties, key
//! stores and a JAAS file. Apache Kafka and Ottla start from the same files.

pub mod identity_provider;
pub mod pki;

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs};

use anyhow::{Context, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use self::pki::{Authority, Identity, StoreType, Subject};
use crate::wire::Access;

/// The super user. It is a PLAIN and a SCRAM user, and the nodes log in to each other with it.
pub const ADMIN: &str = "admin";

/// The login module of PLAIN.
pub const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
/// The login module of both SCRAM mechanisms and of delegation tokens.
pub const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// Names and values of configs. The last value of a name takes effect.
pub type Configs = Vec<(String, String)>;

pub fn configs<const N: usize>(pairs: [(&str, &str); N]) -> Configs {
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// Returns configs as the text of a properties file. Line breaks in a value become continuation lines.
pub fn properties(configs: &[(String, String)]) -> String {
    let escaped = |value: &str| value.trim_end().replace('\\', r"\\").replace('\n', " \\\n");
    configs.iter().map(|(name, value)| format!("{name}={}\n", escaped(value))).collect()
}

/// Returns configs as lines of server.properties that apply to one listener.
pub fn listener_properties(listener: &str, configs: &[(String, String)]) -> String {
    let prefixed = |(name, value): &(String, String)| {
        (format!("listener.name.{}.{name}", listener.to_lowercase()), value.clone())
    };
    properties(&configs.iter().map(prefixed).collect::<Vec<_>>())
}

/// Returns the password of a PLAIN or SCRAM user.
pub fn password_of(user: &str) -> String {
    format!("{user}-secret")
}

/// Returns a client's `sasl.jaas.config` for PLAIN or a SCRAM mechanism.
pub fn jaas_config(mechanism: &str, user: &str, password: &str) -> String {
    let module = if mechanism == "PLAIN" { PLAIN_MODULE } else { SCRAM_MODULE };
    format!("{module} required username=\"{user}\" password=\"{password}\";")
}

/// The security protocol of a listener.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Protocol {
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

impl Protocol {
    pub fn has_tls(self) -> bool {
        matches!(self, Protocol::Ssl | Protocol::SaslSsl)
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, Protocol::SaslPlaintext | Protocol::SaslSsl)
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Protocol::Plaintext => "PLAINTEXT",
            Protocol::Ssl => "SSL",
            Protocol::SaslPlaintext => "SASL_PLAINTEXT",
            Protocol::SaslSsl => "SASL_SSL",
        })
    }
}

/// How a node, or every node of a cluster, is secured.
#[derive(Clone, Debug)]
pub struct Security {
    /// The protocol of the listeners `CLIENT`, `INTERNAL` and `CONTROLLER`. `SSL` requires client certificates.
    pub protocol: Protocol,
    /// The format of the nodes' key stores and trust stores.
    pub store: StoreType,
    /// Whether StandardAuthorizer runs. Its super users are [`ADMIN`] and the nodes.
    pub has_authorizer: bool,
    /// The users in the JAAS file, in addition to [`ADMIN`].
    pub plain_users: Vec<String>,
    /// The users that `format --add-scram` creates for both mechanisms, in addition to [`ADMIN`].
    pub scram_users: Vec<String>,
    /// Further broker listeners.
    pub listeners: Vec<(&'static str, Protocol)>,
    pub authority: Arc<Authority>,
}

/// The result of securing one node.
#[derive(Debug)]
pub struct Installation {
    pub security: Security,
    /// The addresses of the broker listeners.
    pub listeners: BTreeMap<&'static str, SocketAddr>,
    /// The node's key and certificate, if a listener has TLS.
    pub identity: Option<Identity>,
    /// The lines of server.properties, except for `listeners` and `advertised.listeners`.
    pub properties: String,
    /// The words of `KAFKA_OPTS`.
    pub kafka_opts: Vec<String>,
}

impl Security {
    pub fn new(protocol: Protocol) -> Result<Security> {
        Ok(Security {
            protocol,
            store: StoreType::Pem,
            has_authorizer: true,
            plain_users: Vec::new(),
            scram_users: Vec::new(),
            listeners: Vec::new(),
            authority: Arc::new(Authority::new("authority")?),
        })
    }

    /// Returns how a raw connection logs in to `CLIENT`: with PLAIN, or with a certificate if the protocol is `SSL`.
    pub fn access(&self, user: &str) -> Result<Access> {
        let plain = self.protocol.has_sasl().then(|| (user.to_owned(), password_of(user)));
        if !self.protocol.has_tls() {
            return Ok(Access { tls: None, plain });
        }
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.authority.certificate())?)?;
        let builder =
            ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()?
                .with_root_certificates(roots);
        let mut config = match self.client_identity(user)? {
            Some(identity) => builder.with_client_auth_cert(
                vec![identity.certificate.into()],
                PrivateKeyDer::from_pem_file(identity.key)?,
            )?,
            None => builder.with_no_client_auth(),
        };
        // A resumed session would not show a certificate that the node has reloaded.
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Access { tls: Some(Arc::new(config)), plain })
    }

    /// Returns the configs with which Java's and Ottla's clients log in as [`Security::access`] does.
    pub fn client_configs(&self, user: &str) -> Result<Configs> {
        let mut result = configs([("security.protocol", &self.protocol.to_string())]);
        if self.protocol.has_tls() {
            result.extend(self.authority.trust_configs(StoreType::Pem)?);
        }
        if let Some(identity) = self.client_identity(user)? {
            result.extend(identity.store_configs(StoreType::Pem)?);
        }
        if self.protocol.has_sasl() {
            let jaas = jaas_config("PLAIN", user, &password_of(user));
            result.extend(configs([("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &jaas)]));
        }
        Ok(result)
    }

    /// Returns the configs with which librdkafka logs in to `CLIENT`. `mechanism` applies if that listener has SASL.
    pub fn librdkafka_configs(&self, mechanism: &str, user: &str) -> Result<Configs> {
        let path = |path: &Path| path.display().to_string();
        let mut result = configs([("security.protocol", &self.protocol.to_string())]);
        if self.protocol.has_tls() {
            result.push(("ssl.ca.location".into(), path(&self.authority.certificate())));
        }
        if let Some(identity) = self.client_identity(user)? {
            result.push(("ssl.key.location".into(), path(&identity.key)));
            result.push(("ssl.certificate.location".into(), path(&identity.chain)));
        }
        if self.protocol.has_sasl() {
            result.extend(configs([("sasl.mechanisms", mechanism), ("sasl.username", user)]));
            result.push(("sasl.password".into(), password_of(user)));
        }
        Ok(result)
    }

    fn client_identity(&self, user: &str) -> Result<Option<Identity>> {
        (self.protocol == Protocol::Ssl).then(|| self.authority.issue(&Subject::client(user))).transpose()
    }

    /// Returns the arguments of `format` that create the SCRAM users.
    pub fn format_arguments(&self) -> Vec<String> {
        let mut arguments = Vec::new();
        for user in with_admin(&self.scram_users) {
            for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
                let credential = format!("{mechanism}=[name={user},password={}]", password_of(user));
                arguments.extend(["--add-scram".into(), credential]);
            }
        }
        arguments
    }

    /// Creates the files of a node whose `CLIENT` listener has this address, and picks ports for its other listeners.
    pub fn install(&self, home: &Path, client: SocketAddr, controller: SocketAddr) -> Result<Installation> {
        let mut protocols = vec![("INTERNAL", self.protocol)];
        protocols.extend(&self.listeners);
        let mut listeners = BTreeMap::from([("CLIENT", client)]);
        // All ports stay bound until the last one is chosen, so that they differ.
        let mut bound: Vec<_> = [client, controller].into_iter().flat_map(TcpListener::bind).collect();
        for (offset, (name, _)) in (2..).zip(&protocols) {
            // A node in a network namespace has all ports of its address.
            let mut address = SocketAddr::new(client.ip(), client.port().wrapping_add(offset));
            if client.ip().is_loopback() {
                let listener = TcpListener::bind((client.ip(), 0)).context("find a free port")?;
                address = listener.local_addr()?;
                bound.push(listener);
            }
            listeners.insert(name, address);
        }
        protocols.extend([("CLIENT", self.protocol), ("CONTROLLER", self.protocol)]);
        let map: Vec<String> =
            protocols.iter().map(|(name, protocol)| format!("{name}:{protocol}")).collect();
        let mut lines = configs([
            ("listener.security.protocol.map", &map.join(",")),
            ("inter.broker.listener.name", "INTERNAL"),
        ]);
        let (mut identity, mut kafka_opts) = (None, Vec::new());
        if protocols.iter().any(|(_, protocol)| protocol.has_tls()) {
            let identity = identity.insert(self.authority.issue(&Subject::node(client.ip()))?);
            lines.extend(identity.store_configs(self.store)?);
            lines.extend(self.authority.trust_configs(self.store)?);
        }
        if self.protocol == Protocol::Ssl {
            lines.extend(configs([("ssl.client.auth", "required")]));
        }
        if protocols.iter().any(|(_, protocol)| protocol.has_sasl()) {
            let file = home.join("jaas.conf");
            fs::write(&file, self.jaas_file()).context("write the JAAS file")?;
            kafka_opts.push(format!("-Djava.security.auth.login.config={}", file.display()));
            lines.extend(configs([
                ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
                ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"),
                // Apache Kafka's controllers know no SCRAM user before they have elected a leader (KAFKA-15513).
                ("sasl.mechanism.controller.protocol", "PLAIN"),
            ]));
        }
        if self.has_authorizer {
            lines.extend(configs([
                ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
                ("super.users", &format!("User:{ADMIN};User:CN={ADMIN},O=Ottla;User:CN=node,O=Ottla")),
            ]));
        }
        Ok(Installation {
            security: self.clone(),
            listeners,
            identity,
            properties: properties(&lines),
            kafka_opts,
        })
    }

    fn jaas_file(&self) -> String {
        let login = format!("username=\"{ADMIN}\"\n        password=\"{}\"", password_of(ADMIN));
        let user = |user: &str| format!("\n        user_{user}=\"{}\"", password_of(user));
        let users: String = with_admin(&self.plain_users).map(user).collect();
        format!(
            "KafkaServer {{\n    {PLAIN_MODULE} required\n        {login}{users};\n    \
             {SCRAM_MODULE} required\n        {login};\n}};\n"
        )
    }
}

fn with_admin(users: &[String]) -> impl Iterator<Item = &str> {
    std::iter::once(ADMIN).chain(users.iter().map(String::as_str))
}
