//! How a broker logs in to the source of a mirror.
//!
//! A mirror's configs are a client's, but a request sets them and the broker acts on them. They may therefore use only
//! the config providers of the node's file, and only the token URLs and files that the node's JVM options allow.
//! The broker's own AWS identity reaches only the hosts of `mirror.aws.allowed.hosts`.

use std::sync::Arc;

use ottla_auth::SecurityProtocol;
use ottla_auth::sasl::msk_iam::{AwsKeys, Region};
use ottla_login::{ClientLogin, SystemProperties, TokenProvider};
use ottla_metadata::configs::ConfigMap;
use ottla_metadata::configs::mirrors::MirrorConfigs;
use ottla_providers::Providers;
use ottla_rpc::{ConfigNames, Security};
use ottla_store::AwsRole;
use ottla_tls::{ClientTls, Side};

use crate::config::security::aws_allowed_hosts;

/// The keys that need an allow-list, which for an ordinary client is optional.
const LISTED: [(&str, &str); 2] = [
    ("sasl.oauthbearer.token.endpoint.url", "org.apache.kafka.sasl.oauthbearer.allowed.urls"),
    ("sasl.oauthbearer.assertion.file", "org.apache.kafka.sasl.oauthbearer.allowed.files"),
];

/// Returns whether a mirror's key affects its connections.
pub fn is_connection_key(key: &str) -> bool {
    const STARTS: [&str; 6] = ["bootstrap.", "enable.", "https.", "sasl.", "security.", "ssl."];
    STARTS.iter().any(|start| key.starts_with(start))
}

/// Returns a mirror's configs with the references in its connection keys replaced. Blocks.
///
/// # Errors
/// Returns a message, without a value, for a reference, URL or file that is unavailable or not allowed.
pub fn resolve(
    configs: &MirrorConfigs,
    static_broker: &ConfigMap,
    system: &SystemProperties,
) -> Result<MirrorConfigs, String> {
    let (providers, mut resolved) = (Providers::new(static_broker), configs.clone());
    for (key, value) in
        resolved.0.iter_mut().filter(|(key, value)| is_connection_key(key) && value.contains("${"))
    {
        *value = providers.resolve_fully(value).map_err(|why| format!("{key}: {why}"))?.value;
    }
    for (key, property) in LISTED {
        if resolved.get(key).is_some_and(|value| !value.trim().is_empty()) && system.get(property).is_none() {
            return Err(format!(
                "{key} is not allowed; add its value to -D{property} in the brokers' KAFKA_OPTS"
            ));
        }
    }
    Ok(resolved)
}

/// Loads the stores and the login of a mirror whose configs have been [resolved](resolve). Blocks.
pub fn load(
    configs: &MirrorConfigs,
    static_broker: &ConfigMap,
    system: &SystemProperties,
) -> Result<Security, String> {
    let lookup = |key: &str| configs.get(key).map(str::to_owned);
    let protocol = configs.get("security.protocol").unwrap_or("PLAINTEXT").trim().to_uppercase();
    let protocol = SecurityProtocol::from_name(&protocol)
        .ok_or("security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")?;
    ottla_login::check_aws_protocol(&lookup).map_err(|error| error.to_string())?;
    let tls =
        || ClientTls::load(system.tls_settings(Side::Client, &lookup)?).map_err(|error| error.to_string());
    let login = || {
        ClientLogin::for_mirror(&lookup, system, aws_role_tokens, aws_allowed_hosts(static_broker)?)
            .map_err(|it| it.without_jaas_text().to_string())
    };
    Ok(Security {
        tls: protocol.is_tls().then(tls).transpose()?.map(Arc::new),
        sasl: protocol.is_sasl().then(login).transpose()?,
        names: ConfigNames::CLIENT,
    })
}

/// Returns the source of the tokens for Amazon MSK that this process's AWS role signs.
pub fn aws_role_tokens(system: &SystemProperties, region: &Region) -> Result<Arc<dyn TokenProvider>, String> {
    let role = AwsRole::new(&|name| system.nonblank_variable(name), region.as_str())?;
    Ok(ottla_login::aws_tokens(region, move || {
        role.keys().map(|keys| AwsKeys {
            access_key_id: keys.access_key_id.into(),
            secret_access_key: keys.secret_access_key.into(),
            session_token: keys.session_token.map(Into::into),
        })
    }))
}
