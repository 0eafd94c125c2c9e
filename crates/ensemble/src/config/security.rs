//! The TLS configs of the secure client port and of the quorum.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_auth::Secret;
use ottla_settings::value::is_off;
use ottla_settings::{SystemProperties, Unapplied};
use ottla_tls::{Side, TlsSettings};

use super::text::{ConfigError, Configs};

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

/// The other TLS configs that are honoured.
const OTHER_TLS_NAMES: &[&str] =
    &["keyStore.passwordPath", "trustStore.passwordPath", "clientAuth", "hostnameVerification"];

/// Returns the full names of the TLS configs that are honoured.
pub fn tls_names() -> impl Iterator<Item = String> {
    let names = TLS_NAMES.iter().map(|(name, _)| name).chain(OTHER_TLS_NAMES);
    let prefixed = names.flat_map(|name| [format!("ssl.{name}"), format!("ssl.quorum.{name}")]);
    prefixed.chain(["ssl.quorum.clientHostnameVerification".to_owned()])
}

/// Returns the TLS settings of the configs that start with `prefix`.
pub fn tls(
    configs: &Configs<'_>,
    prefix: &str,
    system: &SystemProperties,
) -> Result<TlsSettings, ConfigError> {
    let revocation = system.settings().find(|(name, _)| *name == "com.sun.net.ssl.checkRevocation");
    if let Some((name, setting)) = revocation.filter(|(_, setting)| !setting.text().is_some_and(is_off)) {
        return Err(Unapplied::unsupported(
            &setting.source,
            name,
            "a ZooKeeper server does not check revocation",
        )
        .into());
    }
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
    system
        .tls_settings(Side::Server, &|name| values.get(name).map(|value| value.expose().to_owned()))
        .map_err(|error| ConfigError::new(format!("{prefix}*"), error))
}

/// Returns whether the certificate of a member that connects must name its host.
pub fn verifies_member_host(configs: &Configs<'_>) -> Result<bool, ConfigError> {
    let verifies_clients = configs.flag("ssl.quorum.clientHostnameVerification", true)?;
    Ok(configs.flag("ssl.quorum.hostnameVerification", true)? && verifies_clients)
}
