//! Mistakes in the setup of a node or a client. Each must produce one message that names its cause.

use std::fs;

use anyhow::{Context, Result, ensure};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::security::identity_provider::IdentityProvider;
use ottla_e2e::security::pki::{Authority, StoreType, Subject};
use ottla_e2e::security::{
    ADMIN, Configs, PLAIN_MODULE, Protocol, Security, configs, jaas_config, listener_properties, properties,
};
use ottla_e2e::tools::Outcome;

use super::ottla;
use crate::transactions::observer::eventually;

const WRONG_PASSWORD: &str = "wrong-secret";

/// Checks that a command failed with one line that contains all of `causes`, and that it printed no password.
fn ensure_names(outcome: &Outcome, causes: &[&str]) -> Result<()> {
    // A command that takes more than two seconds to fail also reports the cause while it waits.
    let messages = outcome.stderr.lines().filter(|line| !line.starts_with("waiting: "));
    let lines = messages.filter(|line| names(line, causes)).count();
    ensure!(outcome.status != 0 && lines == 1, "expected one line with {causes:?}:\n{}", outcome.stderr);
    ensure!(!outcome.says("-secret"), "a password was printed: {outcome:?}");
    Ok(())
}

fn names(line: &str, causes: &[&str]) -> bool {
    causes.iter().all(|cause| line.to_lowercase().contains(&cause.to_lowercase()))
}

/// Formats a node with additional configs and lets `damage` change its files. Its start must fail and name `causes`.
fn ensure_start_fails(
    security: &Security,
    extra: &Configs,
    damage: impl FnOnce(&mut Node) -> Result<()>,
    causes: &[&str],
) -> Result<()> {
    let mut node = Node::formatted_secured(Implementation::Ottla, security, &properties(extra))?;
    damage(&mut node)?;
    let file = node.properties().display().to_string();
    ensure_names(&ottla(None, &node.launcher.kafka_opts, &["server", &file])?, causes)
}

/// GSSAPI is also the default of `sasl.enabled.mechanisms`.
pub fn gssapi_needs_its_feature() -> Result<()> {
    let extra = configs([("listener.name.client.sasl.enabled.mechanisms", "PLAIN,GSSAPI")]);
    ensure_start_fails(&Security::new(Protocol::SaslPlaintext)?, &extra, |_| Ok(()), &["feature", "gssapi"])
}

/// `format` succeeds in every case, because it reads neither key stores, nor the JAAS file, nor the JWKS.
pub fn broken_node_files() -> Result<()> {
    let security = Security::new(Protocol::SaslSsl)?;
    let fails = |extra: Configs, causes: &[&str]| ensure_start_fails(&security, &extra, |_| Ok(()), causes);
    let subject = Subject { is_rsa: false, ..Subject::node([127, 0, 0, 1].into()) };
    let (identity, other) = (security.authority.issue(&subject)?, security.authority.issue(&subject)?);

    let jks = identity.store_configs(StoreType::Jks)?;
    for name in ["ssl.keystore.password", "ssl.key.password"] {
        fails([jks.clone(), configs([(name, WRONG_PASSWORD)])].concat(), &[name, "keystore.jks"])?;
    }
    for name in ["ssl.keystore.location", "ssl.truststore.location"] {
        fails(configs([(name, "/missing/store.pem")]), &[name, "/missing/store.pem", "no such file"])?;
    }
    fs::copy(&identity.key, &other.key)?;
    fails(other.store_configs(StoreType::Pem)?, &["keystore.pem", "key", "certificate", "match"])?;
    // Other brokers would reject the certificate of the inter-broker listener.
    let expired = security.authority.issue(&Subject { is_expired: true, ..subject })?;
    fails(expired.store_configs(StoreType::Pem)?, &["INTERNAL", "expired"])?;

    let jaas = |node: &Node| node.home().join("jaas.conf");
    ensure_start_fails(
        &security,
        &Configs::new(),
        |node| Ok(fs::remove_file(jaas(node))?),
        &["jaas.conf", "no such file"],
    )?;
    for (text, replacement, causes) in [
        ("-secret\";\n}", "-secret\"\n}", ["jaas.conf", "line 9"]),
        ("required", "needed", ["jaas.conf", "line 2"]),
        ("KafkaServer", "KafkaClient", ["jaas.conf", "client.KafkaServer"]),
    ] {
        let edit = |node: &mut Node| {
            Ok(fs::write(jaas(node), fs::read_to_string(jaas(node))?.replace(text, replacement))?)
        };
        ensure_start_fails(&security, &Configs::new(), edit, &causes)?;
    }

    let provider = IdentityProvider::start()?;
    let mut oauth = provider.listener_configs();
    oauth.extend(configs([
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("sasl.oauthbearer.jwks.endpoint.url", "file:/missing/jwks.json"),
    ]));
    let oauth: Configs =
        oauth.into_iter().map(|(name, value)| (format!("listener.name.client.{name}"), value)).collect();
    let property = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
    fails(oauth.clone(), &["file:/missing/jwks.json", property])?;
    let allow = |node: &mut Node| {
        node.launcher.kafka_opts.push(format!("-D{property}=file:/missing/jwks.json"));
        Ok(())
    };
    ensure_start_fails(&security, &oauth, allow, &["/missing/jwks.json", "no such file"])
}

/// A connection that a listener rejects.
struct Mistake {
    protocol: Protocol,
    /// The listener's own configs.
    listener: Configs,
    /// What differs from a correct client of a `SASL_SSL` listener.
    client: Configs,
    /// The parts of the command's error.
    printed: &'static [&'static str],
    /// The parts of the node's warning; empty if the client fails before it connects.
    logged: &'static [&'static str],
}

pub fn misconfigured_clients() -> Result<()> {
    let security = Security::new(Protocol::SaslSsl)?;
    let (authority, other_authority) = (&security.authority, Authority::new("other")?);
    let store = |subject: Subject| authority.issue(&subject)?.store_configs(StoreType::Pem);
    let subject = Subject { is_rsa: false, ..Subject::node([127, 0, 0, 1].into()) };
    let protocol = |name: &str| configs([("security.protocol", name)]);
    let jaas = |text: &str| configs([("sasl.jaas.config", text)]);
    let wrong_store_password = configs([("ssl.truststore.password", WRONG_PASSWORD)]);

    let client = |client, printed, logged| Mistake {
        protocol: Protocol::SaslSsl,
        listener: Configs::new(),
        client,
        printed,
        logged,
    };
    let listener =
        |listener, printed, logged| Mistake { listener, ..client(Configs::new(), printed, logged) };
    let mutual = |identity: Configs, printed, logged| Mistake {
        protocol: Protocol::Ssl,
        listener: configs([("ssl.client.auth", "required")]),
        ..client([protocol("SSL"), identity].concat(), printed, logged)
    };
    for mistake in [
        client(
            [authority.trust_configs(StoreType::Pkcs12)?, wrong_store_password].concat(),
            &["ssl.truststore.password", "ca.pkcs12"],
            &[],
        ),
        client(
            jaas(&format!("{PLAIN_MODULE} required password=\"{WRONG_PASSWORD}\"")),
            &["sasl.jaas.config", ";"],
            &[],
        ),
        client(
            jaas(&jaas_config("PLAIN", ADMIN, WRONG_PASSWORD)),
            &["Invalid username or password"],
            &[ADMIN, "password"],
        ),
        client(protocol("SASL_PLAINTEXT"), &["TLS", "security.protocol"], &["plaintext", "TLS"]),
        client(protocol("SSL"), &["SASL", "security.protocol"], &["SASL", "security.protocol"]),
        client(
            other_authority.trust_configs(StoreType::Pem)?,
            &["certificate", "trust store"],
            &["certificate", "trust store"],
        ),
        Mistake {
            protocol: Protocol::SaslPlaintext,
            ..client(Configs::new(), &["TLS", "security.protocol"], &["TLS"])
        },
        listener(
            configs([("sasl.enabled.mechanisms", "SCRAM-SHA-512")]),
            &["PLAIN", "SCRAM-SHA-512", "sasl.mechanism"],
            &["mechanism", "PLAIN"],
        ),
        listener(
            store(Subject { is_expired: true, ..subject.clone() })?,
            &["certificate", "expired"],
            &["certificate", "expired"],
        ),
        listener(
            store(Subject { hosts: vec!["other.example".into()], ..subject })?,
            &["127.0.0.1", "other.example"],
            &["certificate", "host"],
        ),
        mutual(Configs::new(), &["certificate", "ssl.keystore.location"], &["no certificate"]),
        mutual(
            store(Subject { is_expired: true, ..Subject::client(ADMIN) })?,
            &["certificate", "expired"],
            &["certificate", "expired"],
        ),
    ] {
        // Each mistake has its own node, because a node limits the rate of its warnings.
        let secured = Security { listeners: vec![("TESTED", mistake.protocol)], ..security.clone() };
        let node = Node::start_secured(
            Implementation::Ottla,
            &secured,
            &listener_properties("TESTED", &mistake.listener),
        )?;
        let outcome = mistake.check(&node, &security);
        node.explained(
            outcome.with_context(|| format!("client {:?}, listener {:?}", mistake.client, mistake.listener)),
        )?;
    }
    Ok(())
}

impl Mistake {
    fn check(&self, node: &Node, security: &Security) -> Result<()> {
        let file = node.home().join("mistake.properties").display().to_string();
        fs::write(&file, properties(&[security.client_configs(ADMIN)?, self.client.clone()].concat()))?;
        let address = node.listener("TESTED")?.to_string();
        ensure_names(&ottla(None, &[], &["topics", "list", "-b", &address, "-c", &file])?, self.printed)?;
        let is_warning =
            |line: &&str| line.contains("authentication failed") && line.contains("listener=TESTED");
        eventually(|| {
            let log = node.logged();
            let warnings: Vec<&str> = log.lines().filter(is_warning).collect();
            let is_expected = match warnings[..] {
                [] => self.logged.is_empty(),
                [warning] => !self.logged.is_empty() && names(warning, self.logged),
                _ => false,
            };
            ensure!(is_expected, "expected one warning with {:?}: {warnings:?}", self.logged);
            ensure!(!log.contains("-secret"), "the node logged a password");
            Ok(())
        })
    }
}
