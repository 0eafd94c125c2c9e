//! The inputs of a listener's TLS settings besides its configs: system properties, and the present values of config
//! providers. A store whose configs refer to a provider is thus renewed like one that names a file.

use std::sync::Arc;

use ottla_login::SystemProperties;
use ottla_metadata::configs::{ConfigMap, Layers, split_listener_prefix};
use ottla_providers::Providers;
use ottla_tls::TlsSettings;
use parking_lot::Mutex;

use crate::config::security::{ListenerConfigs, is_store_config, listener_prefix};
use crate::config::{SecurityProtocol, ServerConfig};

/// The two ways to configure a key: Kafka's configs, and separate PEM files.
const KEY_STORE: &[&str] = &["ssl.keystore.location", "ssl.keystore.key", "ssl.keystore.certificate.chain"];
const KEY_FILES: &[&str] = &["ssl.key.location", "ssl.certificate.location"];

pub(super) struct Sources {
    pub system: SystemProperties,
    /// The static configs of stores that refer to providers, as written.
    references: Vec<(Arc<str>, Arc<str>)>,
    /// The static configs, with the last value that each of these references had.
    resolved: Mutex<ConfigMap>,
}

/// One listener in one version of a node's configs.
#[derive(Clone)]
pub(super) struct Scope {
    pub sources: Arc<Sources>,
    pub listener: String,
    pub protocol: SecurityProtocol,
    layers: Layers,
}

impl Sources {
    pub fn new(config: &ServerConfig, system: SystemProperties) -> Arc<Self> {
        let references =
            config.references.iter().filter(|(name, _)| is_store_config(split_listener_prefix(name).1));
        let references = references.map(|(name, written)| (name.clone(), written.clone())).collect();
        Arc::new(Self { system, references, resolved: Mutex::new(config.static_broker.clone()) })
    }

    pub fn scope(self: &Arc<Self>, layers: &Layers, listener: &str, protocol: SecurityProtocol) -> Scope {
        Scope { sources: Arc::clone(self), listener: listener.to_owned(), protocol, layers: layers.clone() }
    }

    /// Resolves the references again, and returns the static configs. A reference keeps its value while its file is
    /// missing or empty, as during a renewal or after an operator has removed a secret from the disk. Blocks.
    fn resolve(&self) -> ConfigMap {
        let mut configs = self.resolved.lock();
        let providers = Providers::new(&*configs);
        for (name, written) in &self.references {
            if let Ok(resolved) = providers.resolve(written)
                && !resolved.value.trim().is_empty()
            {
                configs.insert(name.clone(), resolved.value.into());
            }
        }
        configs.clone()
    }
}

impl Scope {
    /// Returns the listener's configs. Without a trust store they name the JVM's, if a system property sets one,
    /// because the operating system would trust more authorities than Apache Kafka does.
    pub fn configs(&self) -> Result<ListenerConfigs, String> {
        let system = &self.sources.system;
        let mut configs = ListenerConfigs::new(&self.layers, &self.listener, self.protocol)?;
        let is_unset = |name: &&str| configs.get(name).is_none_or(|value| value.is_empty());
        if ["ssl.truststore.location", "ssl.truststore.certificates"].iter().all(is_unset)
            && let Some(location) = system.get("javax.net.ssl.trustStore")
        {
            configs.set("ssl.truststore.location", location);
            configs.set("ssl.truststore.type", system.get("javax.net.ssl.trustStoreType").unwrap_or("JKS"));
            if let Some(password) = system.get("javax.net.ssl.trustStorePassword") {
                configs.set("ssl.truststore.password", password);
            }
        }
        Ok(configs)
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
        TlsSettings::parse(&|name| configs.get(name).filter(|_| !overridden.contains(&name)))
            .and_then(|settings| settings.with_system_properties(&|name| self.sources.system.get(name)))
            .map_err(|error| error.to_string())
    }

    fn has_prefixed(&self, name: &str) -> bool {
        let name = listener_prefix(&self.listener) + name;
        [&self.layers.static_broker, &self.layers.dynamic_broker]
            .iter()
            .any(|layer| layer.contains_key(name.as_str()))
    }
}
