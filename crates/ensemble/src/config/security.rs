//! The configs that protect a server: TLS, and those that are not supported and therefore stop the start.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_auth::Secret;
use ottla_tls::TlsSettings;

use super::text::{ConfigError, Configs};

pub const JAAS_FILE: &str = "java.security.auth.login.config";

const SASL: &str = "SASL and Kerberos are not supported";

/// Prefixes of names that may only be `false` or `no`, with the reason.
const UNSUPPORTED: &[(&str, &str)] = &[
    (JAAS_FILE, SASL),
    ("kerberos.", SASL),
    ("quorum.auth.enableSasl", SASL),
    ("quorum.auth.learnerRequireSasl", SASL),
    ("quorum.auth.serverRequireSasl", SASL),
    ("requireClientAuthScheme", SASL),
    ("sessionRequireClientSASLAuth", SASL),
    ("superUser", SASL),
    (
        "authProvider.",
        "authentication providers are not supported; the schemes are world, auth, digest and ip",
    ),
    ("enforce.auth.enabled", "requiring authentication is not supported"),
    ("DigestAuthenticationProvider.digestAlg", "digests always use SHA-1"),
    ("skipACL", "ACLs are always checked"),
    ("enforceQuota", "quotas are not enforced"),
    ("audit.enable", "there is no audit log"),
    ("client.portUnification", "a port serves either TLS or plaintext"),
    ("portUnification", "a port serves either TLS or plaintext"),
    ("metricsProvider.ssl.", "metrics are served without TLS"),
    ("group.", "hierarchical quorums are not supported"),
    ("weight.", "hierarchical quorums are not supported"),
    ("oraclePath", "oracle quorums are not supported"),
];

/// ZooKeeper's TLS configs after `ssl.` or `ssl.quorum.`, with Kafka's names for them.
const TLS_NAMES: &[(&str, &str)] = &[
    ("keyStore.location", "ssl.keystore.location"),
    ("keyStore.password", "ssl.keystore.password"),
    ("keyStore.password", "ssl.key.password"),
    ("keyStore.type", "ssl.keystore.type"),
    ("trustStore.location", "ssl.truststore.location"),
    ("trustStore.password", "ssl.truststore.password"),
    ("trustStore.type", "ssl.truststore.type"),
    ("protocol", "ssl.protocol"),
    ("enabledProtocols", "ssl.enabled.protocols"),
    ("ciphersuites", "ssl.cipher.suites"),
];

/// The other TLS configs that are honoured, or that protect nothing.
const OTHER_TLS_NAMES: &[&str] = &[
    "keyStore.passwordPath",
    "trustStore.passwordPath",
    "clientAuth",
    "hostnameVerification",
    "handshakeDetectionTimeoutMillis",
];

/// Fails if a config asks for a protection that this server does not have.
pub fn reject_unsupported(configs: &Configs<'_>) -> Result<(), ConfigError> {
    for name in configs.values.keys() {
        let tls_name = name.strip_prefix("ssl.quorum.").or(name.strip_prefix("ssl."));
        let is_known = |tls_name| {
            TLS_NAMES.iter().any(|(known, _)| *known == tls_name)
                || OTHER_TLS_NAMES.contains(&tls_name)
                || name == "ssl.quorum.clientHostnameVerification"
        };
        let reason = match UNSUPPORTED.iter().find(|(prefix, _)| name.starts_with(prefix)) {
            Some((_, reason)) => reason,
            None if tls_name.is_some_and(|name| !is_known(name)) => "this TLS config is not supported",
            None => continue,
        };
        if configs.flag(name, false).unwrap_or(true) {
            return Err(ConfigError::new(name, format!("{reason}; remove the config to start without it")));
        }
    }
    Ok(())
}

/// Returns the TLS settings of the configs that start with `prefix`.
pub fn tls(configs: &Configs<'_>, prefix: &str) -> Result<TlsSettings, ConfigError> {
    let get = |name: &str| configs.get(&format!("{prefix}{name}"));
    let mut values = BTreeMap::new();
    for (name, kafka_name) in TLS_NAMES {
        let file = if name.ends_with(".password") { get(&format!("{name}Path")) } else { None };
        let value = match (get(name), file) {
            (_, Some(path)) => Secret::from(configs.read_file(Path::new(path))?).expose().trim_end().into(),
            (Some(value), None) => Secret::from(value),
            (None, None) => continue,
        };
        values.insert(*kafka_name, value);
    }
    let client_auth = match get("clientAuth").unwrap_or("need").to_ascii_lowercase().as_str() {
        "need" => "required",
        "want" => "requested",
        "none" => "none",
        _ => return Err(ConfigError::new(format!("{prefix}clientAuth"), "expected need, want or none")),
    };
    values.insert("ssl.client.auth", client_auth.into());
    if !configs.flag(&format!("{prefix}hostnameVerification"), true)? {
        values.insert("ssl.endpoint.identification.algorithm", "none".into());
    }
    if get("keyStore.location").is_none() {
        return Err(ConfigError::new(
            format!("{prefix}keyStore.location"),
            "must be set, because TLS is enabled",
        ));
    }
    TlsSettings::parse(&|name| values.get(name).map(|value| value.expose().to_owned()))
        .map_err(|error| ConfigError::new(format!("{prefix}*"), error))
}

/// Returns whether the certificate of a member that connects must name its host.
pub fn verifies_member_host(configs: &Configs<'_>) -> Result<bool, ConfigError> {
    let verifies_clients = configs.flag("ssl.quorum.clientHostnameVerification", true)?;
    Ok(configs.flag("ssl.quorum.hostnameVerification", true)? && verifies_clients)
}
