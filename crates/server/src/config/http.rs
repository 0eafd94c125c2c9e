//! The configs of the HTTP listener and of the console on it.

use ottla_http::HttpAddress;

use super::properties::Properties;

/// The name of the config.
pub const HTTP_LISTENER: &str = "http.listener";

/// The port of a node without a properties file. It is the one that Kafka's JMX exporter commonly uses.
const DEFAULT_PORT: u16 = 9404;

/// The listener for metrics, health checks and the console.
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
}

impl HttpConfig {
    /// Returns the listener of a node that has no properties file and does not set `http.listener`.
    pub fn unconfigured() -> Self {
        let address = HttpAddress { is_https: false, host: "127.0.0.1".to_owned(), port: DEFAULT_PORT };
        Self { address, is_optional: true }
    }

    /// Returns `None` if `http.listener` is not set, empty or invalid.
    pub(super) fn read(properties: &Properties, problems: &mut Vec<String>) -> Option<Self> {
        let property = properties.get(HTTP_LISTENER).filter(|property| !property.value.trim().is_empty())?;
        let address = property.value.trim().parse();
        let address = address.map_err(|error| problems.push(format!("{property}: {error}"))).ok()?;
        Some(Self { address, is_optional: false })
    }
}
