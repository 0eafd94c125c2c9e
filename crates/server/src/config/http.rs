//! The configs of the HTTP listeners, and of the console, the schema registry and the proxy on them.

use ottla_http::HttpAddress;
use ottla_metadata::broker_key;

use super::properties::Properties;
use super::values::Values;

/// The name of the config.
pub const HTTP_LISTENER: &str = broker_key!("http.listener").name();
/// The name of the config.
pub const REGISTRY_LISTENER: &str = broker_key!("schema.registry.listener").name();
/// The name of the config.
pub const PROXY_LISTENER: &str = broker_key!("rest.proxy.listener").name();

/// The registry's port on a node without a properties file. It is that of Confluent's registry.
const REGISTRY_PORT: u16 = 8081;
/// The port of a node without a properties file. It is the one that Kafka's JMX exporter commonly uses.
const DEFAULT_PORT: u16 = 9404;

/// An HTTP listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpConfig {
    pub address: HttpAddress,
    /// Whether the node starts without the listener if the port cannot be opened.
    pub is_optional: bool,
}

/// The `http.console.*` configs. The binary applies them when it mounts the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConsoleConfig {
    /// `auto`, `read-write`, `read-only` or `off`.
    pub mode: String,
    /// Further host names under which browsers reach the console.
    pub hosts: Vec<String>,
    /// The broker listener to which the console connects. `None` lets the console choose.
    pub listener: Option<String>,
    /// The name under which the console shows the cluster.
    pub cluster_name: Option<String>,
}

impl NodeConsoleConfig {
    pub(super) fn read(values: &Values<'_>) -> Self {
        Self {
            mode: values.get(broker_key!("http.console.mode")),
            hosts: values.get(broker_key!("http.console.hosts")),
            listener: values.text(broker_key!("http.console.listener")),
            cluster_name: values.text(broker_key!("http.console.cluster.name")),
        }
    }
}

/// The `schema.registry.*` and `rest.proxy.*` configs. The binary applies them when it starts those services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryConfig {
    pub listener: Option<HttpConfig>,
    pub topic: String,
    /// The name of a compatibility level.
    pub level: String,
    pub schema_bytes_max: usize,
    pub allows_anonymous_writes: bool,
    pub proxy_listener: Option<HttpConfig>,
    pub allows_anonymous_proxy: bool,
}

impl RegistryConfig {
    pub(super) fn read(properties: &Properties, values: &Values<'_>, problems: &mut Vec<String>) -> Self {
        Self {
            listener: HttpConfig::read(REGISTRY_LISTENER, properties, problems),
            topic: values.get(broker_key!("schema.registry.topic")),
            level: values.get(broker_key!("schema.registry.compatibility.level")),
            schema_bytes_max: values.get(broker_key!("schema.registry.max.schema.bytes")) as usize,
            allows_anonymous_writes: values.get(broker_key!("schema.registry.anonymous.writes")),
            proxy_listener: HttpConfig::read(PROXY_LISTENER, properties, problems),
            allows_anonymous_proxy: values.get(broker_key!("rest.proxy.anonymous")),
        }
    }
}

impl HttpConfig {
    /// Returns the listener of a node that has no properties file and does not set `http.listener`.
    pub fn unconfigured() -> Self {
        Self::optional(DEFAULT_PORT)
    }

    /// Returns the registry's listener on a node that has no properties file and does not set one.
    pub fn unconfigured_registry() -> Self {
        Self::optional(REGISTRY_PORT)
    }

    fn optional(port: u16) -> Self {
        Self {
            address: HttpAddress { is_https: false, host: "127.0.0.1".to_owned(), port },
            is_optional: true,
        }
    }

    /// Returns `None` if the config `key` is not set, empty or invalid.
    pub(super) fn read(key: &str, properties: &Properties, problems: &mut Vec<String>) -> Option<Self> {
        let property = properties.get(key).filter(|property| !property.value.trim().is_empty())?;
        let address = property.value.trim().parse();
        let address = address.map_err(|error| problems.push(format!("{property}: {error}"))).ok()?;
        Some(Self { address, is_optional: false })
    }
}
