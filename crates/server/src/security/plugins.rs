//! Finds the security configs with which a node cannot start, without its key stores, secrets and JVM options.
//!
//! It runs the loaders of a start on those configs alone, so it reads no file and opens no connection.

use ottla_auth::{LoginModule, SslPrincipalMapper};
use ottla_login::{Origin, ServerLogin, SystemProperties};
use ottla_metadata::broker_key;
use ottla_tls::TlsSettings;

use crate::config::security::{ListenerConfigs, is_store_config};
use crate::config::{SecurityProtocol, ServerConfig};

const MAPPING_RULES: &str = broker_key!("ssl.principal.mapping.rules").name();
const MECHANISMS: &str = broker_key!("sasl.enabled.mechanisms").name();

/// Returns the problems of the node's listeners, in the words of a failed start.
pub fn check_plugins(config: &ServerConfig) -> Vec<String> {
    let (layers, mut problems) = (config.layers(), Vec::new());
    for endpoint in &config.listeners {
        let (listener, protocol) = (&endpoint.listener, endpoint.protocol);
        // Static values are already resolved, so this cannot fail.
        let Ok(configs) = ListenerConfigs::new(&layers, listener, protocol) else { continue };
        let mut causes = Vec::new();
        if protocol.is_tls() {
            let is_about_keys = |name: &str| {
                is_store_config(name) || name.starts_with("ssl.key.") || name.starts_with("ssl.certificate.")
            };
            let parsed = TlsSettings::parse(&|name| configs.get(name).filter(|_| !is_about_keys(name)));
            causes.extend(parsed.err().map(|error| error.to_string()));
        }
        if let Some(rules) = configs.get(MAPPING_RULES).filter(|_| protocol == SecurityProtocol::Ssl) {
            causes.extend(SslPrincipalMapper::parse(&rules).err().map(|it| format!("{MAPPING_RULES}: {it}")));
        }
        if protocol.is_sasl() {
            let mechanisms = configs.value(broker_key!("sasl.enabled.mechanisms")).unwrap_or_default();
            causes.extend(mechanisms.iter().filter_map(|it| check_mechanism(listener, it, &configs)));
            if causes.is_empty() && mechanisms.iter().any(|it| it == "OAUTHBEARER") {
                causes.extend(check_tokens(listener, &configs));
            }
        }
        problems.extend(causes.into_iter().map(|cause| format!("listener {listener}: {cause}")));
    }
    problems
}

fn check_mechanism(listener: &str, mechanism: &str, configs: &ListenerConfigs) -> Option<String> {
    let jaas_config = format!("{}.sasl.jaas.config", mechanism.to_ascii_lowercase());
    let module = configs.get(&jaas_config).and_then(|text| LoginModule::parse(&text).ok());
    // A standard module would make the loader continue to the keys.
    let is_standard = |class: &str| ["org.apache.kafka.", "com.sun."].iter().any(|it| class.starts_with(it));
    let module = module.map(|module| module.class).filter(|class| !is_standard(class));
    let lookup = |name: &str| match name {
        MECHANISMS => Some(mechanism.to_owned()),
        _ if name == jaas_config => module.as_ref().map(|class| format!("{class} required;")),
        _ => configs.get(name).filter(|_| name.ends_with(".class")),
    };
    let error = ServerLogin::new(listener, &lookup, &SystemProperties::default()).err()?.to_string();
    // Any other error is about a config that was withheld.
    let (config, cause) = error.split_once(": ")?;
    let is_verdict =
        config == MECHANISMS || config.ends_with(".class") || module.is_some_and(|it| cause.contains(&it));
    is_verdict.then_some(error)
}

/// Applies the rules for tokens. The loader stops before the keys, because no allow list has their URL.
fn check_tokens(listener: &str, configs: &ListenerConfigs) -> Option<String> {
    const ENTRY: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
    let lookup = |name: &str| match name {
        MECHANISMS => Some("OAUTHBEARER".to_owned()),
        "oauthbearer.sasl.jaas.config" => configs.get(name).or(Some(ENTRY.to_owned())),
        _ => configs.get(name),
    };
    let load = || ServerLogin::with_origin(listener, &lookup, &SystemProperties::default(), Origin::Request);
    let error =
        tracing::subscriber::with_default(tracing::subscriber::NoSubscriber::new(), load).err()?.to_string();
    // Strimzi's options may also be in variables and JVM options, which only the node has.
    let is_elsewhere = error.starts_with("oauth.") && error.contains(": not set");
    (!is_elsewhere && !error.contains("is not allowed; add it to")).then_some(error)
}
