//! Looks up the brokers' configs, from which topics inherit.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::{ConfigEntry, ConfigResourceType as Kind, Resource};
use ottla_client::{Admin, Peers};
use ottla_metadata::configs::Layers;

/// A value that takes longer to look up is unknown.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn describe(admin: &Admin, resource: Resource) -> Option<Vec<ConfigEntry>> {
    admin.client().within(LOOKUP_TIMEOUT, "DescribeConfigs", admin.describe_configs(&resource)).await.ok()
}

/// Returns the configs of all brokers, as far as they can be read.
pub(super) async fn all(admin: &Admin) -> Vec<Layers> {
    // A controller's own configs say nothing about the brokers' files.
    if admin.client().peers() == Peers::Controllers {
        return Vec::new();
    }
    let ids = admin.client().metadata().brokers.keys().map(ToString::to_string).collect();
    named(admin, ids).await
}

pub(super) async fn named(admin: &Admin, ids: Vec<String>) -> Vec<Layers> {
    let calls = ids.into_iter().map(|name| describe(admin, Resource { kind: Kind::Broker, name }));
    join_all(calls).await.into_iter().flatten().map(layers).collect()
}

/// Rebuilds the layers of a broker's configs from their synonyms.
fn layers(configs: Vec<ConfigEntry>) -> Layers {
    let mut layers = Layers::default();
    for (source, name, value) in configs.into_iter().flat_map(|config| config.synonyms) {
        let layer = match source {
            "DYNAMIC_BROKER_CONFIG" => &mut layers.dynamic_broker,
            "DYNAMIC_DEFAULT_BROKER_CONFIG" => &mut layers.dynamic_default,
            "STATIC_BROKER_CONFIG" => &mut layers.static_broker,
            _ => continue,
        };
        layer.extend(value.map(|value| (name, value)));
    }
    layers
}
