//! Generated security for nodes in development and tests: certificates, users, and the configs of nodes and clients.
//!
//! Everything that is generated is stored in one directory and used again, so that a restarted node keeps its identity
//! and the nodes of a test cluster share theirs. The nodes log in to each other as [`ADMIN`].

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use ottla_auth::{Secret, SecurityProtocol};
use ottla_tls::CertificateAuthority;

/// The user that exists whenever SASL is enabled. It is the only super user.
pub const ADMIN: &str = "admin";

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const CA_FILE: &str = "ca.pem";
const KEY_STORE_FILE: &str = "node.pem";

/// The security features that a node should have. The default is none.
#[derive(Clone, Debug, Default)]
pub struct SecurityOptions {
    pub has_tls: bool,
    /// Enables the standard authorizer, and with it SASL.
    pub has_authorizer: bool,
    /// The SASL users. A missing password is generated.
    pub users: BTreeMap<String, Option<Secret>>,
}

impl SecurityOptions {
    /// Returns the protocol of both listeners. Its name is also that of the client listener.
    pub fn protocol(&self) -> SecurityProtocol {
        match (self.has_tls, self.has_authorizer || !self.users.is_empty()) {
            (false, false) => SecurityProtocol::Plaintext,
            (true, false) => SecurityProtocol::Ssl,
            (false, true) => SecurityProtocol::SaslPlaintext,
            (true, true) => SecurityProtocol::SaslSsl,
        }
    }

    /// Creates `directory` and the files that are missing in it.
    pub fn generate(&self, directory: &Path) -> io::Result<GeneratedSecurity> {
        for (name, password) in &self.users {
            check_user(name, password.as_ref())
                .map_err(|why| io::Error::new(io::ErrorKind::InvalidInput, why))?;
        }
        fs::create_dir_all(directory)?;
        let (protocol, directory) = (self.protocol(), directory.canonicalize()?);
        let (ca, key_store) = (directory.join(CA_FILE), directory.join(KEY_STORE_FILE));
        if protocol.is_tls() && !(ca.exists() && key_store.exists()) {
            let authority =
                CertificateAuthority::generate("Ottla development CA").map_err(io::Error::other)?;
            let node =
                authority.issue("localhost", &["localhost", "127.0.0.1", "::1"]).map_err(io::Error::other)?;
            write_private(&key_store, node.key_store_pem().expose())?;
            fs::write(ca, authority.certificate_pem())?;
        }
        let (mut users, mut token_key) = (BTreeMap::new(), Secret::default());
        if protocol.is_sasl() {
            token_key = stored_secret(&directory.join("token.key"))?;
            for name in self.users.keys().map(String::as_str).chain([ADMIN]) {
                let password = match self.users.get(name) {
                    Some(Some(password)) => password.clone(),
                    _ => stored_secret(&directory.join(format!("{name}.password")))?,
                };
                users.insert(name.to_owned(), password);
            }
        }
        Ok(GeneratedSecurity { protocol, has_authorizer: self.has_authorizer, directory, users, token_key })
    }
}

/// The certificates and secrets of a node, and the configs that use them.
#[derive(Clone, Debug)]
pub struct GeneratedSecurity {
    protocol: SecurityProtocol,
    has_authorizer: bool,
    directory: PathBuf,
    users: BTreeMap<String, Secret>,
    token_key: Secret,
}

impl GeneratedSecurity {
    pub fn protocol(&self) -> SecurityProtocol {
        self.protocol
    }

    /// Returns the users with their passwords. The node's configs define them for PLAIN; the caller must create their
    /// SCRAM credentials.
    pub fn users(&self) -> &BTreeMap<String, Secret> {
        &self.users
    }

    /// Returns the PEM file with the certificate of the CA, or `None` without TLS.
    pub fn ca_file(&self) -> Option<PathBuf> {
        self.protocol.is_tls().then(|| self.directory.join(CA_FILE))
    }

    /// Returns the node's configs as `name=value`, for a client listener that is named after the protocol and a
    /// controller listener `CONTROLLER`. They contain secrets.
    pub fn node_overrides(&self) -> Vec<String> {
        let protocol = self.protocol.name();
        let mut configs = vec![
            format!("listener.security.protocol.map={protocol}:{protocol},CONTROLLER:{protocol}"),
            format!("inter.broker.listener.name={protocol}"),
        ];
        configs.extend(self.trust_configs().into_iter().map(|(name, value)| format!("{name}={value}")));
        if self.protocol.is_tls() {
            configs.push("ssl.keystore.type=PEM".into());
            configs.push(format!("ssl.keystore.location={}", self.directory.join(KEY_STORE_FILE).display()));
        }
        if let Some(password) = self.users.get(ADMIN) {
            let users =
                self.users.iter().map(|(name, password)| format!(" user_{name}={}", quoted(password)));
            let users: String = users.collect();
            let plain =
                format!("{PLAIN_MODULE} required username=\"{ADMIN}\" password={}{users};", quoted(password));
            let prefix = format!("listener.name.{}", protocol.to_lowercase());
            configs.extend([
                "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".into(),
                "sasl.mechanism.inter.broker.protocol=PLAIN".into(),
                "sasl.mechanism.controller.protocol=PLAIN".into(),
                format!("delegation.token.secret.key={}", self.token_key.expose()),
            ]);
            for prefix in [prefix.as_str(), "listener.name.controller"] {
                configs.extend([
                    format!("{prefix}.plain.sasl.jaas.config={plain}"),
                    format!("{prefix}.scram-sha-256.sasl.jaas.config={SCRAM_MODULE} required;"),
                    format!("{prefix}.scram-sha-512.sasl.jaas.config={SCRAM_MODULE} required;"),
                ]);
            }
        }
        if self.has_authorizer {
            configs
                .push("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".into());
            configs.push(format!("super.users=User:{ADMIN}"));
        }
        configs
    }

    /// Returns the configs with which a Java or Ottla client connects as `user`, except `bootstrap.servers`. Returns
    /// `None` if SASL is enabled and there is no such user.
    pub fn client_configs(&self, user: &str) -> Option<Vec<(String, String)>> {
        let mut configs = vec![("security.protocol", self.protocol.name().to_owned())];
        configs.extend(self.trust_configs());
        if self.protocol.is_sasl() {
            let password = quoted(self.users.get(user)?);
            configs.push(("sasl.mechanism", "SCRAM-SHA-512".into()));
            let jaas = format!("{SCRAM_MODULE} required username=\"{user}\" password={password};");
            configs.push(("sasl.jaas.config", jaas));
        }
        Some(configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    fn trust_configs(&self) -> Vec<(&'static str, String)> {
        let Some(ca) = self.ca_file() else { return Vec::new() };
        vec![("ssl.truststore.type", "PEM".into()), ("ssl.truststore.location", ca.display().to_string())]
    }
}

/// Writes a client's properties file, which only its owner can read. It is ASCII, so that every client reads it alike.
pub fn write_client_file(
    path: &Path,
    bootstrap_servers: &str,
    configs: &[(String, String)],
) -> io::Result<()> {
    let mut text = format!("bootstrap.servers={bootstrap_servers}\n");
    for (name, value) in configs {
        text += name;
        text.push('=');
        for unit in value.encode_utf16() {
            match u8::try_from(unit) {
                Ok(b'\\') => text += r"\\",
                Ok(byte @ b' '..=b'~') => text.push(byte.into()),
                _ => write!(text, "\\u{unit:04x}").expect("writing to a string cannot fail"),
            }
        }
        text.push('\n');
    }
    write_private(path, &text)
}

/// Fails unless the name can be part of a JAAS option and of a file name, and the password can be a JAAS value.
fn check_user(name: &str, password: Option<&Secret>) -> Result<(), String> {
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
        return Err(format!(
            "the user name {name:?} must consist of ASCII letters, digits, '.', '_' and '-'"
        ));
    }
    match password.map(Secret::expose) {
        Some(password) if password.is_empty() || password.contains(char::is_control) => {
            Err(format!("the password of {name} is empty or contains a control character"))
        }
        _ => Ok(()),
    }
}

fn quoted(password: &Secret) -> String {
    format!("\"{}\"", password.expose().replace('\\', r"\\").replace('"', "\\\""))
}

/// Returns the secret in a file, after writing a random one if the file is missing or empty.
fn stored_secret(path: &Path) -> io::Result<Secret> {
    match fs::read_to_string(path) {
        Ok(text) if !text.trim().is_empty() => Ok(text.trim().into()),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => {
            let secret = format!("{:032x}", u128::from_be_bytes(ottla_login::random_bytes()));
            write_private(path, &secret)?;
            Ok(secret.into())
        }
    }
}

fn write_private(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?
        .write_all(text.as_bytes())
}
