//! Passes dynamic configs and quotas to the node's listeners, notifies its hosted services of changes, warns about
//! dynamic configs that have no effect, and drops the counters of deleted topics.

use std::sync::Arc;

use ottla_metadata::{ConfigResource, ConfigsImage, MetadataChanges, MetadataImage, TopicChangeKind};
use ottla_model::ConfigResourceType;
use ottla_runtime::watch;
use tokio::sync::Notify;
use tracing::warn;

use crate::broker::context::BrokerContext;
use crate::config::ignored_dynamic_configs;
use crate::metadata::Publisher;
use crate::net::Network;
use crate::security::Security;

/// A publisher that runs on brokers and on controllers.
pub struct ConfigPublisher {
    context: Arc<BrokerContext>,
    network: Arc<Network>,
    security: Arc<Security>,
    /// Notified when a broker config has changed.
    pub changed: Arc<Notify>,
    /// The configs of the last image in which any changed.
    known: ConfigsImage,
    cluster_changes: (watch::Sender<()>, watch::Receiver<()>),
}

impl ConfigPublisher {
    pub fn new(context: &Arc<BrokerContext>, network: &Arc<Network>, security: &Arc<Security>) -> Box<Self> {
        let (context, network, security) = (Arc::clone(context), Arc::clone(network), Arc::clone(security));
        let (changed, known, cluster_changes) = (Arc::default(), ConfigsImage::default(), watch::channel(()));
        Box::new(Self { context, network, security, changed, known, cluster_changes })
    }

    /// Returns the signal that a broker's registration or a dynamic config has changed in the node's image.
    pub fn cluster_changes(&self) -> watch::Receiver<()> {
        self.cluster_changes.1.clone()
    }
}

impl Publisher for ConfigPublisher {
    fn publish(&mut self, changes: &MetadataChanges, image: &Arc<MetadataImage>) {
        let deleted = changes.topics.iter().filter(|(_, change)| change.kind == TopicChangeKind::Deleted);
        deleted.for_each(|(topic_id, _)| self.context.load.traffic.remove(*topic_id));
        if !changes.client_quotas.is_empty() {
            self.context.quotas.update(&image.client_quotas);
        }
        if !changes.brokers.is_empty() || !changes.configs.is_empty() {
            self.cluster_changes.0.send_replace(());
        }
        if changes.configs.is_empty() {
            return;
        }
        for warning in
            ignored_dynamic_configs(self.context.node_id, &changes.configs, &self.known, &image.configs)
        {
            warn!("{warning}");
        }
        let config = &self.context.config;
        let is_subscription = |it: &ConfigResource| it.kind == ConfigResourceType::ClientMetrics;
        if config.roles.broker
            && config.telemetry.endpoint.is_none()
            && changes.configs.iter().any(|it| is_subscription(it) && !image.configs.of(it).is_empty())
        {
            warn!(
                "client metrics subscriptions have no effect on this broker: telemetry.otlp.endpoint is not set"
            );
        }
        self.known = image.configs.clone();
        // The changes do not say which config was written, and writing the same path again must reload its store.
        if changes.configs.contains(&ConfigResource::broker(self.context.node_id)) {
            self.security.reload_stores(&self.context.layers_of(image));
        }
        if changes.configs.iter().any(|resource| resource.kind == ConfigResourceType::Broker) {
            self.network.quotas.reconfigure(self.context.layers_of(image));
            self.changed.notify_one();
        }
    }
}
