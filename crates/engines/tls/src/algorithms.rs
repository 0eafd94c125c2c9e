//! The protocol versions and cipher suites that `ssl.enabled.protocols`, `ssl.protocol` and `ssl.cipher.suites` select.

use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::error::TlsError;
use crate::key_exchange;

pub const CIPHER_SUITES: &str = "ssl.cipher.suites";
pub const ENABLED_PROTOCOLS: &str = "ssl.enabled.protocols";
pub const PROTOCOL: &str = "ssl.protocol";

const OBSOLETE_PROTOCOLS: [&str; 4] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"];

/// Returns the cryptography that this crate uses, with the fastest cipher suites first.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let cipher_suites = vec![
            cipher_suite::TLS13_AES_128_GCM_SHA256,
            cipher_suite::TLS13_AES_256_GCM_SHA384,
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
            cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
            cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
        ];
        Arc::new(CryptoProvider {
            cipher_suites,
            kx_groups: key_exchange::client_groups(),
            ..default_provider()
        })
    });
    PROVIDER.clone()
}

/// The enabled cipher suites, each of which belongs to one protocol version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Algorithms {
    /// Java's names, in order of preference. Never empty.
    suites: Vec<String>,
    protocol: &'static str,
    /// The configured protocols and suites that are not supported.
    pub ignored: Vec<String>,
}

impl Algorithms {
    /// Parses the three configs. `get` returns `None` for an empty value.
    pub fn parse(get: &dyn Fn(&str) -> Option<String>) -> Result<Self, TlsError> {
        let mut ignored = Vec::new();
        let protocol = get(PROTOCOL).unwrap_or_else(|| "TLS".to_owned());
        let mut known = ["TLS", "SSL", "TLSv1.3", "TLSv1.2"].into_iter().chain(OBSOLETE_PROTOCOLS);
        let protocol = known
            .find(|name| name.eq_ignore_ascii_case(&protocol))
            .ok_or_else(|| unsupported(PROTOCOL, &protocol))?;
        let versions = enabled_versions(get(ENABLED_PROTOCOLS), &mut ignored)?;
        let mut supported = provider().cipher_suites.clone();
        supported.retain(|suite| versions.contains(&suite.version()));
        let usable: Vec<_> = supported.iter().map(java_name).collect();
        let Some(configured) = get(CIPHER_SUITES) else {
            return Ok(Self { suites: usable, protocol, ignored });
        };

        let (suites, others): (Vec<_>, Vec<_>) =
            list(&configured).map(str::to_owned).partition(|name| usable.contains(name));
        if suites.is_empty() {
            let message = format!(
                "none of {configured:?} can be used with the enabled protocols; CBC, DHE and static RSA suites are not \
                 supported; choose from {}",
                usable.join(", ")
            );
            return Err(TlsError::new(CIPHER_SUITES, message));
        }
        ignored.extend(others.into_iter().filter(|name| find_suite(name).is_none()));
        Ok(Self { suites, protocol, ignored })
    }

    /// See [`TlsSettings::retain_cipher_suites`](crate::TlsSettings::retain_cipher_suites).
    pub fn retain(&mut self, is_allowed: &dyn Fn(&str, &str) -> bool) -> bool {
        let is_kept = |name: &String| {
            let is_new = find_suite(name).is_some_and(|suite| suite.version() == &TLS13);
            is_allowed(if is_new { "TLSv1.3" } else { "TLSv1.2" }, name)
        };
        let any_remains = self.suites.iter().any(is_kept);
        if any_remains {
            self.suites.retain(is_kept);
        }
        any_remains
    }

    pub fn suites(&self) -> Vec<SupportedCipherSuite> {
        self.suites.iter().filter_map(|name| find_suite(name)).collect()
    }

    /// Returns the versions that a client offers. As in Java, `ssl.protocol` limits a client but not a server.
    pub fn client_versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
        let mut versions = self.versions();
        if OBSOLETE_PROTOCOLS.contains(&self.protocol) {
            return Err(unsupported(PROTOCOL, self.protocol));
        }
        versions.retain(|&version| version == &TLS12 || self.protocol != "TLSv1.2");
        if versions.is_empty() {
            let message = "TLSv1.2 is excluded by ssl.enabled.protocols or ssl.cipher.suites";
            return Err(TlsError::new(PROTOCOL, message));
        }
        Ok(versions)
    }

    /// Returns the enabled versions that have an enabled suite.
    pub fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let suites = self.suites();
        [&TLS13, &TLS12]
            .into_iter()
            .filter(|&version| suites.iter().any(|suite| suite.version() == version))
            .collect()
    }
}

fn unsupported(config: &'static str, value: &str) -> TlsError {
    TlsError::new(config, format!("{value:?} is not supported; only TLSv1.2 and TLSv1.3 are"))
}

fn enabled_versions(
    enabled: Option<String>,
    ignored: &mut Vec<String>,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let Some(enabled) = enabled else { return Ok(vec![&TLS13, &TLS12]) };
    let mut versions = Vec::new();
    for name in list(&enabled) {
        match name {
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.2" => versions.push(&TLS12),
            _ if OBSOLETE_PROTOCOLS.contains(&name) => ignored.push(name.to_owned()),
            _ => return Err(unsupported(ENABLED_PROTOCOLS, name)),
        }
    }
    if versions.is_empty() { Err(unsupported(ENABLED_PROTOCOLS, &enabled)) } else { Ok(versions) }
}

fn list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

fn find_suite(name: &str) -> Option<SupportedCipherSuite> {
    provider().cipher_suites.iter().copied().find(|suite| java_name(suite) == name)
}
