//! The limits on the number of connections, which follow the dynamic broker configs.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_metadata::configs::{ConfigValue, Layers};
use ottla_metadata::{MetadataChanges, MetadataImage};
use ottla_model::ConfigResourceType;
use ottla_transport::AcceptLimits;
use rustix::process::{Resource, getrlimit};
use tracing::warn;

use crate::broker::context::BrokerContext;
use crate::metadata::Publisher;

/// The configs that limit connections.
const CONFIGS: [&str; 3] = ["max.connections", "max.connections.per.ip", "max.connections.per.ip.overrides"];

/// Updates the limits when one of their configs changes.
pub struct LimitsPublisher {
    broker: Arc<BrokerContext>,
    limits: Arc<ArcSwap<AcceptLimits>>,
    /// The values from which `limits` was built.
    values: [Option<ConfigValue>; 3],
}

impl LimitsPublisher {
    /// Returns a publisher for `limits`, which were built from the static configs.
    pub fn new(broker: Arc<BrokerContext>, limits: Arc<ArcSwap<AcceptLimits>>) -> Self {
        let values = CONFIGS.map(|name| broker.config.layers().broker(name));
        Self { broker, limits, values }
    }
}

impl Publisher for LimitsPublisher {
    fn publish(&mut self, changes: &MetadataChanges, image: &Arc<MetadataImage>) {
        if changes.configs.iter().any(|resource| resource.kind == ConfigResourceType::Broker) {
            let layers = self.broker.layers_of(image);
            let values = CONFIGS.map(|name| layers.broker(name));
            // Building the limits may resolve host names, so do it only after a change.
            if self.values != values {
                self.values = values;
                self.limits.store(Arc::new(accept_limits(&layers)));
            }
        }
    }
}

/// Returns the maximum number of file descriptors that the process may have open.
pub fn descriptors_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// Returns the limits for connections from other nodes, which have a reserved quarter of the file descriptors.
pub fn node_limits() -> AcceptLimits {
    AcceptLimits { connections_max: descriptors_max() / 4, ..AcceptLimits::default() }
}

/// Returns the limits for client connections: the broker's configs, capped by the file descriptor limit.
pub fn accept_limits(layers: &Layers) -> AcceptLimits {
    let number = |name: &str| {
        layers.broker(name).and_then(|value| value.as_i64()).map_or(usize::MAX, |value| value.max(0) as usize)
    };
    let overrides = match layers.broker("max.connections.per.ip.overrides") {
        Some(ConfigValue::String(text)) => text,
        _ => String::new(),
    };
    AcceptLimits {
        // Each connection may need a second descriptor for a log file that is being sent.
        connections_max: number("max.connections").min(descriptors_max() / 2),
        per_ip_max: number("max.connections.per.ip"),
        // The format is `address:count`, separated by commas. As in Java, a host name resolves to its first address,
        // and IPv4 is preferred.
        per_ip_overrides: overrides
            .split(',')
            .filter_map(|entry| {
                let (address, count) = entry.trim().rsplit_once(':')?;
                let found =
                    (address, 0).to_socket_addrs().ok().and_then(|all| all.min_by_key(SocketAddr::is_ipv6));
                if found.is_none() {
                    warn!(
                        address,
                        "max.connections.per.ip.overrides: cannot resolve host; ignoring its limit"
                    );
                }
                Some((found?.ip(), count.parse().ok()?))
            })
            .collect(),
    }
}
