//! The security configs of a listener, with its prefixes applied, and the rules between them.
//!
//! Nothing here reads key stores, JAAS files or keys, so that `ottla format` works without them.

use std::collections::BTreeMap;

use ottla_auth::{JavaPattern, Secret};
use ottla_metadata::broker_key;
use ottla_metadata::configs::{self, BrokerKey, ConfigDef, ConfigMap, Layers};
use ottla_providers::Providers;

use super::listeners::SecurityProtocol;
use super::node::ServerConfig;
use super::properties::{Properties, Property};

/// The beginnings of the names of the configs that a listener can override.
const PER_LISTENER: [&str; 5] =
    ["ssl.", "sasl.", "security.providers", "principal.builder.class", "connections.max.reauth.ms"];
/// Those of [`PER_LISTENER`] that have one value for the whole node.
const PER_NODE: &str = "sasl.mechanism.";

const CLIENT_AUTH: &str = broker_key!("ssl.client.auth").name();
const PRINCIPAL_BUILDER: BrokerKey<String> = broker_key!("principal.builder.class");
/// It names principals like the default builder, and adds the token for authorizers that Ottla does not have.
const STRIMZI_BUILDER: &str = "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder";
const AWS_ALLOWED_HOSTS: &str = broker_key!("mirror.aws.allowed.hosts").name();
const TOKEN_SECRET: &str = broker_key!("delegation.token.secret.key").name();
pub const INTER_BROKER_MECHANISM: BrokerKey<String> = broker_key!("sasl.mechanism.inter.broker.protocol");
pub const CONTROLLER_MECHANISM: BrokerKey<String> = broker_key!("sasl.mechanism.controller.protocol");
pub const FAILURE_DELAY: BrokerKey<i32> = broker_key!("connection.failed.authentication.delay.ms");

/// The security configs that are set for one listener, by their names without the listener prefix. A mechanism prefix,
/// as in `plain.sasl.jaas.config`, is part of the name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerConfigs(pub BTreeMap<String, Secret>);

impl ListenerConfigs {
    /// Collects the configs of `listener`. As in Kafka, a name with the listener prefix in any layer overrides the name
    /// without it in every layer.
    ///
    /// # Errors
    /// Returns a message if a dynamic password refers to a config provider that cannot resolve it.
    pub fn new(layers: &Layers, listener: &str, protocol: SecurityProtocol) -> Result<Self, String> {
        let prefix = listener_prefix(listener);
        // A SASL_SSL listener requests certificates only if its own config says so.
        let is_shared = |name: &str| match name {
            CLIENT_AUTH => protocol == SecurityProtocol::Ssl,
            name => name == TOKEN_SECRET || per_listener(name).is_some_and(|def| def.name == name),
        };
        let ordered =
            [(&layers.static_broker, false), (&layers.dynamic_default, true), (&layers.dynamic_broker, true)];
        let (mut shared, mut own) = (BTreeMap::new(), BTreeMap::new());
        for (layer, is_dynamic) in ordered {
            for (name, value) in layer {
                match name.strip_prefix(&prefix) {
                    Some(base) if per_listener(base).is_some() => own.insert(base, (value, is_dynamic)),
                    None if is_shared(name) => shared.insert(&**name, (value, is_dynamic)),
                    _ => None,
                };
            }
        }
        shared.append(&mut own);
        let providers = Providers::new(&layers.static_broker);
        let resolve = |(name, (value, is_dynamic)): (&str, (&std::sync::Arc<str>, bool))| {
            // Other dynamic values are not resolved, because error messages would reveal the provider's value.
            let value = match is_dynamic && per_listener(name).is_some_and(ConfigDef::is_sensitive) {
                true => providers.resolve_fully(value).map_err(|why| format!("{name}: {why}"))?.value,
                false => value.to_string(),
            };
            Ok((name.to_owned(), Secret::from(value.trim_matches(|c| c <= ' '))))
        };
        shared.into_iter().map(resolve).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the value of a config if it is set.
    pub fn get(&self, name: &str) -> Option<String> {
        self.0.get(name).map(|value| value.expose().to_owned())
    }

    /// Returns the value of a config, or its default if it is not set. Returns `None` if the value is invalid.
    pub fn value<T>(&self, key: BrokerKey<T>) -> Option<T> {
        self.0.get(key.name()).map_or_else(|| Some(key.default_value()), |text| key.parse(text.expose()))
    }

    /// Returns these configs with the key store and trust store configs of `other`.
    pub fn with_stores_of(&self, other: &Self) -> Self {
        let kept = self.0.iter().filter(|(name, _)| !is_store_config(name));
        let stores = other.0.iter().filter(|(name, _)| is_store_config(name));
        Self(kept.chain(stores).map(|(name, value)| (name.clone(), value.clone())).collect())
    }

    /// Returns a config of the tokens' groups that is set here, and not to the same value in `opened`.
    pub fn changed_groups_config(&self, opened: &Self) -> Option<&str> {
        let mut changed = self.0.iter().filter(|(name, value)| opened.0.get(*name) != Some(value));
        changed.find_map(|(name, _)| name.contains("sasl.oauthbearer.groups.").then_some(name.as_str()))
    }

    /// Returns a message if the listener names a principal builder other than Kafka's default.
    pub fn check_principal_builder(&self) -> Result<(), String> {
        match self
            .value(PRINCIPAL_BUILDER)
            .is_some_and(|class| is_default_builder(PRINCIPAL_BUILDER.name(), &class))
        {
            true => Ok(()),
            false => Err(format!(
                "{PRINCIPAL_BUILDER}: Java classes cannot be loaded; only the default is available"
            )),
        }
    }
}

/// Returns whether a config names a principal builder that counts as Kafka's default.
pub(super) fn is_default_builder(name: &str, class: &str) -> bool {
    name == PRINCIPAL_BUILDER.name()
        && [STRIMZI_BUILDER, &PRINCIPAL_BUILDER.default_value()].contains(&class.trim())
}

/// Compiles `mirror.aws.allowed.hosts`, which only the node's file can set.
pub fn aws_allowed_hosts(static_broker: &ConfigMap) -> Result<Option<JavaPattern>, String> {
    let pattern = static_broker.get(AWS_ALLOWED_HOSTS).map(|it| it.trim()).filter(|it| !it.is_empty());
    pattern.map(JavaPattern::new).transpose().map_err(|error| error.to_string())
}

/// Returns the prefix of the configs of a listener.
pub fn listener_prefix(listener: &str) -> String {
    format!("listener.name.{}.", listener.to_ascii_lowercase())
}

/// Returns whether a config, named without its listener prefix, applies to a listener that is already open.
pub fn is_store_config(name: &str) -> bool {
    ottla_tls::RECONFIGURABLE_CONFIGS.contains(&name)
}

/// Returns the definition of a security config that can follow a listener prefix, with or without a mechanism prefix.
pub(super) fn per_listener(name: &str) -> Option<&'static ConfigDef> {
    let after_mechanism =
        || configs::broker(name.split_once('.')?.1).filter(|def| !def.name.starts_with("ssl."));
    let def = configs::broker(name).or_else(after_mechanism)?;
    let is_security = PER_LISTENER.iter().any(|start| def.name.starts_with(start));
    (is_security && !def.name.starts_with(PER_NODE)).then_some(def)
}

/// Returns whether a config matters only to a node that uses TLS or SASL.
pub(super) fn needs_secured_listener(name: &str) -> bool {
    let base = configs::split_listener_prefix(name).1;
    per_listener(base).is_some_and(|def| def.name != PRINCIPAL_BUILDER.name())
        || [PER_NODE, "delegation.token.", FAILURE_DELAY.name()].iter().any(|start| base.starts_with(start))
}

/// Returns the listeners that the node opens or connects to, with their protocols.
pub(super) fn used_listeners(config: &ServerConfig) -> impl Iterator<Item = (&str, SecurityProtocol)> {
    let opened = config.listeners.iter().map(|endpoint| (endpoint.listener.as_str(), endpoint.protocol));
    let reached = config.controller_listener_names.first().filter(|_| !config.roles.controller);
    opened.chain(reached.and_then(|name| Some((name.as_str(), config.security_protocol(name)?))))
}

/// Returns whether the node uses TLS or SASL on any listener or towards the controllers.
pub(super) fn is_secured(config: &ServerConfig) -> bool {
    used_listeners(config).any(|(_, protocol)| protocol != SecurityProtocol::Plaintext)
}

/// Returns whether unvalidated properties use TLS or SASL anywhere, HTTPS included. Invalid values count as unset.
pub(super) fn may_be_secured(properties: &Properties) -> bool {
    let config = ServerConfig::typed(properties, &mut Vec::new());
    is_secured(&config) || config.http_listeners().any(|http| http.address.is_https)
}

/// Calls `reject` with the config and the reason for each broken rule.
pub(super) fn check(config: &ServerConfig, reject: &mut dyn FnMut(&str, String)) {
    let layers = config.layers();
    if let Err(why) = aws_allowed_hosts(&layers.static_broker) {
        reject(AWS_ALLOWED_HOSTS, why);
    }
    for (listener, protocol) in used_listeners(config) {
        // Static values are already resolved, so this cannot fail.
        let Ok(own) = ListenerConfigs::new(&layers, listener, protocol) else { continue };
        let builder = listener_prefix(listener) + PRINCIPAL_BUILDER.name();
        if layers.static_broker.contains_key(builder.as_str()) && own.check_principal_builder().is_err() {
            reject(&builder, "Java classes cannot be loaded; only the default is available".to_owned());
        }
        if config.roles.broker && listener == config.inter_broker_listener && protocol.is_sasl() {
            let mechanism = layers.get(INTER_BROKER_MECHANISM);
            let enabled = own.value(broker_key!("sasl.enabled.mechanisms")).unwrap_or_default();
            if !enabled.contains(&mechanism) {
                let enabled = enabled.join(",");
                let why = format!(
                    "{mechanism} must be in sasl.enabled.mechanisms of listener {listener} ({enabled})"
                );
                reject(INTER_BROKER_MECHANISM.name(), why);
            }
        }
    }
    if !is_secured(config) {
        return;
    }
    for name in config.controller_listener_names.iter().filter(|_| !config.roles.controller) {
        if config.security_protocol(name).is_none() {
            let why = format!(
                "no security protocol is defined for listener {name} in listener.security.protocol.map"
            );
            reject("controller.listener.names", why);
        }
    }
    let idle_ms = config.network.connections_idle_ms_max;
    let delay_ms = i64::from(layers.get(FAILURE_DELAY));
    if (0..=delay_ms).contains(&idle_ms) {
        reject(FAILURE_DELAY.name(), format!("must be less than connections.max.idle.ms ({idle_ms})"));
    }
}

/// Returns a warning for each security config that is ignored, as in Kafka, because it lacks a prefix.
pub(super) fn warnings(config: &ServerConfig, properties: &Properties) -> Vec<String> {
    let mut warnings = Vec::new();
    for (listener, protocol) in used_listeners(config).filter(|(_, protocol)| protocol.is_sasl()) {
        let prefix = listener_prefix(listener);
        for name in [format!("{prefix}sasl.jaas.config"), "sasl.jaas.config".to_owned()] {
            if let Some(Property { place, .. }) = properties.get(&name) {
                warnings.push(format!(
                    "{place}: {name} is ignored for listener {listener}; a node reads \
                     {prefix}<mechanism>.sasl.jaas.config"
                ));
            }
        }
        let is_opened = config.listeners.iter().any(|endpoint| endpoint.listener == listener);
        if let Some(Property { place, value, .. }) = properties.get(CLIENT_AUTH)
            && is_opened
            && protocol.is_tls()
            && value.trim() != "none"
            && properties.get(&format!("{prefix}{CLIENT_AUTH}")).is_none()
        {
            warnings.push(format!(
                "{place}: {CLIENT_AUTH} is ignored for the SASL_SSL listener {listener}; set {prefix}{CLIENT_AUTH}"
            ));
        }
    }
    warnings
}
