//! Every client logs in with every mechanism that it supports, on one node with many listeners.
//!
//! Each principal has one topic, and no other principal has an ACL for it. So an attempt succeeds only if the broker
//! has derived the right principal.
//!
//! Each client library makes all its attempts in one process. An attempt logs in, produces a record and reads it back.
//! All libraries use mutual TLS, PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512. They differ in the other mechanisms:
//!
//! | client | OAUTHBEARER | delegation token | GSSAPI |
//! |---|---|---|---|
//! | kafka-clients, Ottla | client credentials | yes | in the `kerberos` tests |
//! | librdkafka (confluent-kafka) | client credentials | not in the library | not tested |
//! | franz-go | a given token | yes | not tested |
//! | kafka-python | a given token | not in the library | not tested |

use std::fs;
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::security::identity_provider::{self, FAULTY_CLIENTS, IdentityProvider};
use ottla_e2e::security::pki::{self, Authority, Identity, StoreType, Subject};
use ottla_e2e::security::{ADMIN, Protocol, Security, configs, listener_properties, password_of};
use ottla_e2e::wire::{self, Access};
use rustls::ProtocolVersion::{self, TLSv1_2, TLSv1_3};

use super::clients::{Client, Expected, Library};
use super::credentials::Credentials;
use super::requests::{self, Resource, Token};
use super::{TIMEOUT, TOKEN_KEY};

/// The listeners on which a test logs in.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Listeners {
    Tls13,
    All,
}

struct Listener {
    name: &'static str,
    protocol: Protocol,
    version: Option<ProtocolVersion>,
}

const LISTENERS: [Listener; 5] = [
    Listener { name: "SASL13", protocol: Protocol::SaslSsl, version: Some(TLSv1_3) },
    Listener { name: "MUTUAL13", protocol: Protocol::Ssl, version: Some(TLSv1_3) },
    Listener { name: "SASL12", protocol: Protocol::SaslSsl, version: Some(TLSv1_2) },
    Listener { name: "MUTUAL12", protocol: Protocol::Ssl, version: Some(TLSv1_2) },
    Listener { name: "UNENCRYPTED", protocol: Protocol::SaslPlaintext, version: None },
];

const PLAIN_USER: &str = "plain-user";
const SCRAM_USER: &str = "scram-user";
/// The PLAIN user that owns the delegation token.
const TOKEN_OWNER: &str = "token-owner";
/// The common name in the client's certificate. It has a character that a distinguished name escapes.
const COMMON_NAME: &str = "orders, eu";
/// The principal of that certificate on `MUTUAL13`, which has no mapping rules, and on `MUTUAL12`.
const DISTINGUISHED_NAME: &str = r"CN=orders\, eu,O=Ottla";
const MAPPED_NAME: &str = "EU.ORDERS";
const MAPPING_RULES: &str = r"RULE:^CN=node,O=Ottla$/node/,RULE:^CN=(\w+)\W+(\w+),O=Ottla$/$2.$1/U,DEFAULT";
const WRONG_PASSWORD: &str = "wrong-secret";

const PRINCIPALS: [&str; 6] =
    [PLAIN_USER, SCRAM_USER, TOKEN_OWNER, identity_provider::SUBJECT, DISTINGUISHED_NAME, MAPPED_NAME];

fn topic_of(principal: &str) -> String {
    principal.replace(|character: char| !character.is_ascii_alphanumeric(), "-")
}

/// The node, and everything that clients log in with.
struct Fixture {
    node: Node,
    security: Security,
    provider: IdentityProvider,
    token: Token,
    trusted: Identity,
    expired: Identity,
    /// Signed by another authority with the same name, so that clients do present it.
    untrusted: (Identity, Authority),
    /// Every text that the node must not reveal.
    secrets: Vec<String>,
}

pub fn run(implementation: Implementation, libraries: &[Library], listeners: Listeners) -> Result<()> {
    let listeners = &LISTENERS[..if listeners == Listeners::All { LISTENERS.len() } else { 2 }];
    let fixture = Fixture::start(implementation, listeners, "")?;
    let outcome = libraries.iter().try_for_each(|library| {
        let mut client = Client::start(*library, &[fixture.provider.jvm_option()])?;
        listeners.iter().try_for_each(|listener| fixture.log_in(&mut client, listener))
    });
    fixture.node.explained(outcome.and_then(|()| fixture.check_secrecy()))
}

/// Java produces and consumes without a pause while its sessions expire. A client that does not re-authenticate loses
/// its connection.
pub fn reauthentication() -> Result<()> {
    let listener = &LISTENERS[0];
    let extra = "listener.name.sasl13.connections.max.reauth.ms=2000\n";
    let fixture = Fixture::start(Implementation::under_test(), &LISTENERS[..1], extra)?;
    let mut client = Client::start(Library::Java, &[fixture.provider.jvm_option()])?;
    let endpoint = fixture.endpoint(listener)?;
    let mut idle = fixture.node.access().connect(endpoint.0, TIMEOUT)?;
    idle.metadata()?;
    for (principal, credentials) in fixture.accepted(listener) {
        let configs = Library::Java.configs(endpoint, &fixture.security.authority, &credentials)?;
        let outcome = client.stream(&configs, &topic_of(principal), 2);
        fixture.node.explained(outcome.with_context(|| credentials.to_string()))?;
    }
    ensure!(idle.metadata().is_err(), "a connection is served after its session has expired");
    Ok(())
}

impl Fixture {
    fn start(implementation: Implementation, listeners: &[Listener], extra: &str) -> Result<Fixture> {
        let provider = IdentityProvider::start()?;
        let mut security = Security::new(Protocol::SaslSsl)?;
        security.plain_users = vec![PLAIN_USER.into(), TOKEN_OWNER.into()];
        security.scram_users = vec![SCRAM_USER.into()];
        security.listeners = listeners.iter().map(|listener| (listener.name, listener.protocol)).collect();
        let authority = &security.authority;
        let identity = authority.issue(&Subject::node([127, 0, 0, 1].into()))?;
        let mut properties =
            format!("delegation.token.secret.key={TOKEN_KEY}\noffsets.topic.num.partitions=1\n{extra}");
        for listener in listeners {
            properties += &listener.properties(authority, &identity, &provider)?;
        }
        let mut node = Node::formatted_secured(implementation, &security, &properties)?;
        node.launcher.kafka_opts.push(provider.jvm_option());
        node.launcher.environment.push(("OTTLA_LOG".into(), "debug".into()));
        node.launch()?;

        let mut admin = node.connect(TIMEOUT)?;
        for principal in PRINCIPALS {
            admin.create_topic(&topic_of(principal), 1, &[])?;
            requests::allow(&mut admin, principal, Resource::Topic, &topic_of(principal))?;
        }
        // librdkafka's consumer looks up its group even if it does not subscribe.
        requests::allow(&mut admin, "*", Resource::Group, "logins")?;
        let token =
            requests::create_token(&mut security.access(TOKEN_OWNER)?.connect(node.address(), TIMEOUT)?)?;
        wire::await_applied_as(node.access(), &node.bootstrap())?;

        let mut secrets: Vec<String> = [ADMIN, PLAIN_USER, SCRAM_USER, TOKEN_OWNER].map(password_of).into();
        let passwords =
            [WRONG_PASSWORD, TOKEN_KEY, pki::STORE_PASSWORD, pki::KEY_PASSWORD, pki::TRUST_PASSWORD];
        secrets.extend(passwords.map(String::from));
        secrets.push(token.hmac.clone());
        // All tokens of the provider start with the same header.
        secrets.extend(provider.token("any")?.split('.').next().map(String::from));
        secrets.extend(fs::read_to_string(&identity.key)?.lines().nth(10).map(String::from));
        secrets.push("PRIVATE KEY".into());

        let subject = Subject::client(COMMON_NAME);
        let impostor = Authority::new("authority")?;
        let untrusted = (impostor.issue(&subject)?, impostor);
        let (trusted, expired) =
            (authority.issue(&subject)?, authority.issue(&Subject { is_expired: true, ..subject })?);
        Ok(Fixture { node, security, provider, token, trusted, expired, untrusted, secrets })
    }

    fn endpoint(&self, listener: &Listener) -> Result<(SocketAddr, Protocol)> {
        Ok((self.node.listener(listener.name)?, listener.protocol))
    }

    /// Returns the credentials that the listener accepts, each with its principal.
    fn accepted(&self, listener: &Listener) -> Vec<(&'static str, Credentials<'_>)> {
        if listener.protocol == Protocol::Ssl {
            let principal = if listener.version == Some(TLSv1_2) { MAPPED_NAME } else { DISTINGUISHED_NAME };
            return vec![(principal, Credentials::Certificate(&self.trusted))];
        }
        let token = |mechanism| Credentials::Token { mechanism, token: self.token.clone() };
        vec![
            (PLAIN_USER, Credentials::of("PLAIN", PLAIN_USER)),
            (SCRAM_USER, Credentials::of("SCRAM-SHA-256", SCRAM_USER)),
            (SCRAM_USER, Credentials::of("SCRAM-SHA-512", SCRAM_USER)),
            (identity_provider::SUBJECT, Credentials::oauth(&self.provider, "valid")),
            (TOKEN_OWNER, token("SCRAM-SHA-256")),
            (TOKEN_OWNER, token("SCRAM-SHA-512")),
        ]
    }

    fn rejected(&self, listener: &Listener) -> Vec<Credentials<'_>> {
        if listener.protocol == Protocol::Ssl {
            let certificates = [&self.expired, &self.untrusted.0].map(Credentials::Certificate);
            return certificates.into_iter().chain([Credentials::Anonymous]).collect();
        }
        let wrong =
            |mechanism, user| Credentials::Password { mechanism, user, password: WRONG_PASSWORD.into() };
        let token = Token { hmac: WRONG_PASSWORD.into(), ..self.token.clone() };
        let mut all = vec![
            wrong("PLAIN", PLAIN_USER),
            wrong("SCRAM-SHA-256", SCRAM_USER),
            wrong("SCRAM-SHA-512", SCRAM_USER),
            // Each of these users exists only for the other mechanism.
            Credentials::of("PLAIN", SCRAM_USER),
            Credentials::of("SCRAM-SHA-512", PLAIN_USER),
            Credentials::Token { mechanism: "SCRAM-SHA-256", token },
            Credentials::OAuth { provider: &self.provider, client: "valid", secret: WRONG_PASSWORD.into() },
        ];
        all.extend(FAULTY_CLIENTS.map(|client| Credentials::oauth(&self.provider, client)));
        all
    }

    fn log_in(&self, client: &mut Client, listener: &Listener) -> Result<()> {
        let (library, endpoint) = (client.library, self.endpoint(listener)?);
        let access = match listener.protocol {
            Protocol::SaslPlaintext => Access::default(),
            protocol => Security { protocol, ..self.security.clone() }.access(ADMIN)?,
        };
        let version = access.connect(endpoint.0, TIMEOUT)?.tls_version();
        ensure!(version == listener.version, "{} negotiates {version:?}", listener.name);

        let mut cases = Vec::new();
        for (principal, credentials) in self.accepted(listener) {
            let other = if principal == PLAIN_USER { SCRAM_USER } else { PLAIN_USER };
            cases.push((credentials.clone(), principal, Expected::Success));
            cases.push((credentials, other, Expected::AuthorizationError));
        }
        let rejected = self.rejected(listener).into_iter();
        cases.extend(rejected.map(|credentials| (credentials, PLAIN_USER, Expected::AuthenticationError)));
        for (credentials, owner, expected) in cases.iter().filter(|case| library.supports(&case.0)) {
            let configs = library.configs(endpoint, &self.security.authority, credentials)?;
            let outcome = client.check(&configs, &topic_of(owner), 0, *expected);
            outcome.with_context(|| format!("{library:?} on {} with {credentials}", listener.name))?;
        }
        Ok(())
    }

    /// Checks that no secret is in the broker's configs or in its log, as text or as a list of bytes.
    fn check_secrecy(&self) -> Result<()> {
        if self.node.implementation() != Implementation::Ottla {
            // Apache Kafka logs the tokens that it rejects.
            return Ok(());
        }
        let described = requests::describe_broker(&mut self.node.connect(TIMEOUT)?)?;
        let (described, logged) = (String::from_utf8_lossy(&described), self.node.logged());
        ensure!(described.contains("delegation.token.secret.key"), "DescribeConfigs returned {described:?}");
        ensure!(logged.contains("DEBUG"), "the node does not log at debug level");
        for secret in &self.secrets {
            let bytes = format!("{:?}", secret.as_bytes());
            ensure!(!described.contains(secret), "DescribeConfigs reveals {secret}");
            let line = logged
                .lines()
                .find(|line| line.contains(secret) || line.contains(bytes.trim_matches(['[', ']'])));
            ensure!(line.is_none(), "the log reveals {secret}: {line:?}");
        }
        Ok(())
    }
}

impl Listener {
    /// Returns the listener's lines of server.properties. Together, the listeners use every format of store.
    fn properties(
        &self,
        authority: &Authority,
        identity: &Identity,
        provider: &IdentityProvider,
    ) -> Result<String> {
        let mut lines = match self.name {
            "SASL13" => identity.store_configs(StoreType::Jks)?,
            "SASL12" => identity.store_configs(StoreType::Pkcs12)?,
            "MUTUAL13" => authority.trust_configs(StoreType::Pkcs12)?,
            "MUTUAL12" => [
                authority.trust_configs(StoreType::Jks)?,
                configs([("ssl.principal.mapping.rules", MAPPING_RULES)]),
            ]
            .concat(),
            _ => Vec::new(),
        };
        if let Some(version) = self.version {
            lines.extend(configs([(
                "ssl.enabled.protocols",
                if version == TLSv1_2 { "TLSv1.2" } else { "TLSv1.3" },
            )]));
        }
        if self.protocol == Protocol::Ssl {
            let path = identity.key.with_file_name("encrypted-store.pem");
            fs::write(&path, identity.encrypted_key()? + &fs::read_to_string(&identity.chain)?)?;
            lines.extend(configs([
                ("ssl.client.auth", "required"),
                ("ssl.keystore.location", &path.display().to_string()),
                ("ssl.key.password", pki::KEY_PASSWORD),
            ]));
        } else {
            lines.extend(configs([(
                "sasl.enabled.mechanisms",
                "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
            )]));
            lines.extend(provider.listener_configs());
        }
        Ok(listener_properties(self.name, &lines))
    }
}
