//! Passes dynamic configs to the node's listeners, and warns about dynamic configs that have no effect.

use std::sync::Arc;

use ottla_metadata::{ConfigsImage, MetadataChanges, MetadataImage};
use ottla_model::ConfigResourceType;
use tokio::sync::Notify;
use tracing::warn;

use crate::broker::context::BrokerContext;
use crate::config::ignored_dynamic_configs;
use crate::metadata::Publisher;
use crate::net::Network;

/// A publisher that runs on brokers and on controllers.
pub struct ConfigPublisher {
    context: Arc<BrokerContext>,
    network: Arc<Network>,
    /// Notified when a broker config has changed.
    pub changed: Arc<Notify>,
    /// The configs of the last image in which any changed.
    known: ConfigsImage,
}

impl ConfigPublisher {
    pub fn new(context: &Arc<BrokerContext>, network: &Arc<Network>) -> Box<Self> {
        let (context, network) = (Arc::clone(context), Arc::clone(network));
        Box::new(Self { context, network, changed: Arc::default(), known: ConfigsImage::default() })
    }
}

impl Publisher for ConfigPublisher {
    fn publish(&mut self, changes: &MetadataChanges, image: &Arc<MetadataImage>) {
        if changes.configs.is_empty() {
            return;
        }
        for warning in
            ignored_dynamic_configs(self.context.node_id, &changes.configs, &self.known, &image.configs)
        {
            warn!("{warning}");
        }
        self.known = image.configs.clone();
        if changes.configs.iter().any(|resource| resource.kind == ConfigResourceType::Broker) {
            self.network.quotas.reconfigure(self.context.layers_of(image));
            self.changed.notify_one();
        }
    }
}
