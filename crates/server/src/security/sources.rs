//! The inputs of a listener's TLS and SASL settings besides its configs: system properties, and the present values of
//! config providers. A store or a password that refers to a provider is thus renewed like a store that names a file.

use std::sync::Arc;

use ottla_login::{ConfigError, Origin, SystemProperties};
use ottla_metadata::configs::{ConfigMap, Layers, split_listener_prefix};
use ottla_providers::Providers;
use ottla_tls::{Side, TlsSettings};
use parking_lot::Mutex;

use crate::config::security::{ListenerConfigs, is_store_config, listener_prefix};
use crate::config::{SecurityProtocol, ServerConfig};

/// The two ways to configure a key: Kafka's configs, and separate PEM files.
const KEY_STORE: &[&str] = &["ssl.keystore.location", "ssl.keystore.key", "ssl.keystore.certificate.chain"];
const KEY_FILES: &[&str] = &["ssl.key.location", "ssl.certificate.location"];
/// The JAAS entries with passwords.
const PASSWORDS: [&str; 3] =
    ["plain.sasl.jaas.config", "scram-sha-256.sasl.jaas.config", "scram-sha-512.sasl.jaas.config"];

pub(super) struct Sources {
    pub system: SystemProperties,
    /// The static configs that refer to providers, as written.
    written: ConfigMap,
    /// The static configs of stores and passwords that refer to providers, as written.
    references: Vec<(Arc<str>, Arc<str>)>,
    /// The static configs, with the values that they had at the start.
    initial: ConfigMap,
    /// The static configs, with the last value that each of these references had.
    resolved: Mutex<ConfigMap>,
}

/// One listener in one version of a node's configs.
#[derive(Clone)]
pub(super) struct Scope {
    pub sources: Arc<Sources>,
    pub listener: String,
    pub protocol: SecurityProtocol,
    side: Side,
    layers: Layers,
}

impl Sources {
    pub fn new(config: &ServerConfig, system: SystemProperties) -> Arc<Self> {
        let references = config
            .references
            .iter()
            .filter(|(name, _)| is_store_config(split_listener_prefix(name).1) || is_password(name));
        let references = references.map(|(name, written)| (name.clone(), written.clone())).collect();
        Arc::new(Self {
            system,
            written: config.references.clone(),
            references,
            initial: config.static_broker.clone(),
            resolved: Mutex::new(config.static_broker.clone()),
        })
    }

    pub fn scope(self: &Arc<Self>, layers: &Layers, listener: &str, protocol: SecurityProtocol) -> Scope {
        Scope {
            sources: Arc::clone(self),
            listener: listener.to_owned(),
            protocol,
            side: Side::Server,
            layers: layers.clone(),
        }
    }

    /// Resolves the references again, and returns the static configs. A reference keeps its value while its file is
    /// missing or empty, as during a renewal or after an operator has removed a secret from the disk. Blocks.
    pub fn resolve(&self) -> ConfigMap {
        let mut configs = self.resolved.lock();
        let providers = Providers::new(&*configs);
        for (name, written) in &self.references {
            if let Some(value) = providers.resolve_again(written) {
                configs.insert(name.clone(), value.into());
            }
        }
        configs.clone()
    }

    /// Returns the last values of the JAAS entries that refer to providers.
    pub fn passwords(&self) -> Vec<Arc<str>> {
        let (configs, names) = (self.resolved.lock(), self.references.iter().map(|(name, _)| name));
        names.filter(|name| is_password(name)).filter_map(|name| configs.get(name).cloned()).collect()
    }

    /// Returns a SASL config of a listener that is opened with `opened`. A JAAS entry has its last passwords, unless a
    /// dynamic config overrides it.
    pub fn login_config(&self, listener: &str, opened: &ListenerConfigs, name: &str) -> Option<String> {
        let (value, prefixed) = (opened.get(name)?, listener_prefix(listener) + name);
        let is_static = self.initial.get(prefixed.as_str()).is_some_and(|it| it.trim() == value.trim());
        match is_static && is_password(&prefixed) {
            true => self.resolved.lock().get(prefixed.as_str()).map(|it| it.trim().to_owned()),
            false => Some(value),
        }
    }
}

fn is_password(name: &str) -> bool {
    PASSWORDS.iter().any(|entry| name.ends_with(entry))
}

impl Scope {
    /// Returns this scope for the node's connections to the listener of other nodes.
    pub fn outbound(self) -> Self {
        Self { side: Side::Client, ..self }
    }

    /// Returns the listener's configs.
    pub fn configs(&self) -> Result<ListenerConfigs, String> {
        ListenerConfigs::new(&self.layers, &self.listener, self.protocol)
    }

    /// Returns whether the listener's JAAS entry for OAUTHBEARER is a dynamic config.
    pub fn jaas_origin(&self) -> Origin {
        let name = listener_prefix(&self.listener) + "oauthbearer.sasl.jaas.config";
        let dynamic = [&self.layers.dynamic_default, &self.layers.dynamic_broker];
        if dynamic.iter().any(|layer| layer.contains_key(name.as_str())) {
            Origin::Request
        } else {
            Origin::Operator
        }
    }

    /// Returns the text of an error in the SASL configs. It quotes no JAAS entry if one of them refers to a provider.
    pub fn login_error(&self, error: ConfigError) -> String {
        let prefix = listener_prefix(&self.listener);
        let mut written = self
            .sources
            .written
            .iter()
            .chain(&self.layers.dynamic_default)
            .chain(&self.layers.dynamic_broker);
        let refers = written.any(|(name, value)| {
            name.starts_with(&prefix) && name.ends_with(".jaas.config") && value.contains("${")
        });
        if refers { error.without_jaas_text() } else { error }.to_string()
    }

    /// Returns the TLS settings of a listener that is opened with `opened`, with the stores of this scope. Blocks.
    pub fn tls_settings(&self, opened: &ListenerConfigs) -> Result<TlsSettings, String> {
        let settings = self.parse(opened)?;
        if self.sources.references.is_empty()
            && !self.layers.dynamic_broker.values().any(|it| it.contains("${"))
        {
            return Ok(settings);
        }
        let (scope, opened) = (self.clone(), opened.clone());
        Ok(settings.following(move || scope.parse(&opened).ok()))
    }

    fn parse(&self, opened: &ListenerConfigs) -> Result<TlsSettings, String> {
        let mut present = self.clone();
        present.layers.static_broker = self.sources.resolve();
        let configs = opened.with_stores_of(&present.configs()?);
        // The way that has the listener's prefix overrides the other. Otherwise Kafka's configs apply, as in Kafka.
        let rank = |names: &[&str]| {
            let set = names.iter().filter(|name| configs.get(name).is_some_and(|value| !value.is_empty()));
            set.map(|name| self.has_prefixed(name)).max()
        };
        let overridden = if rank(KEY_FILES) > rank(KEY_STORE) { KEY_STORE } else { KEY_FILES };
        self.sources
            .system
            .tls_settings(self.side, &|name| configs.get(name).filter(|_| !overridden.contains(&name)))
    }

    fn has_prefixed(&self, name: &str) -> bool {
        let name = listener_prefix(&self.listener) + name;
        [&self.layers.static_broker, &self.layers.dynamic_broker]
            .iter()
            .any(|layer| layer.contains_key(name.as_str()))
    }
}
