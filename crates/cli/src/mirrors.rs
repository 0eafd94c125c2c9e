//! The sync loop of mirrors as a hosted service, on the unfenced broker with the lowest id.
//!
//! While no mirror has work, it only waits for changes of the node's metadata: it has no client and no thread.

use std::time::Duration;

use ottla_client::ClientConfig;
use ottla_http::metrics::{Labels, Page};
use ottla_metadata::configs::mirrors::MirrorConfigs;
use ottla_metadata::{ConfigsImage, broker_key};
use ottla_mirror::sync::{Node, Statuses};
use ottla_server::services::{ClusterWatch, NodeAccess, Service};
use tokio::time::Instant;

/// Returns the service, which every broker has.
pub fn service() -> Service {
    Service::new("sync of mirrors", |context| {
        let (access, statuses) = (context.node_client, Statuses::default());
        if let Some(http) = context.http {
            let statuses = statuses.clone();
            http.add_series(move |page| write_series(page, &statuses));
        }
        let work = move |cluster| {
            ottla_mirror::sync::run(Host { cluster, access: access.clone() }, statuses.clone())
        };
        let has_work = |cluster: &ClusterWatch| ottla_mirror::sync::has_mirrors(&cluster.configs());
        Ok(context.cluster.run_on_one_broker(context.stop, has_work, work))
    })
}

#[derive(Clone)]
struct Host {
    cluster: ClusterWatch,
    access: NodeAccess,
}

fn client(NodeAccess { bootstrap_servers, security }: NodeAccess) -> ClientConfig {
    ClientConfig::new(&bootstrap_servers).with_loaded_security(security)
}

impl Node for Host {
    fn configs(&self) -> ConfigsImage {
        self.cluster.configs()
    }

    async fn changed(&mut self) {
        self.cluster.changed().await;
    }

    fn is_surely_designated(&self, began: Instant) -> bool {
        self.cluster.is_surely_designated(began)
    }

    fn refresh_interval(&self) -> Duration {
        let interval_ms = self.cluster.layers().get(broker_key!("mirror.metadata.refresh.interval.ms"));
        // Adding a longer period to an instant could overflow.
        Duration::from_millis(interval_ms.unsigned_abs().min(u32::MAX.into()))
    }

    fn is_fsync_default(&self) -> bool {
        self.cluster.layers().get(broker_key!("acks.durability")) == "fsync"
    }

    fn client(&self) -> ClientConfig {
        client(self.access.clone())
    }

    fn source_client(&self, configs: &MirrorConfigs) -> Result<ClientConfig, String> {
        self.cluster.mirror_source(configs).map(client)
    }

    fn check_source_id(&self, cluster_id: &str) -> Result<(), String> {
        self.cluster.check_mirror_source_id(cluster_id)
    }
}

fn write_series(page: &mut Page, statuses: &Statuses) {
    let all: Vec<_> =
        statuses.all().into_iter().map(|(name, it)| (Labels::of("mirror", &*name), it)).collect();
    if all.is_empty() {
        return;
    }
    page.gauge(
        "ottla_mirror_last_sync_timestamp_seconds",
        "When topics, configs, ACLs and offsets were last synced.",
    )
    .samples(all.iter().filter_map(|(labels, it)| Some((labels, it.synced_at?.0 as f64 / 1e3))));
    page.gauge("ottla_mirror_sync_failing", "1 if the mirror's last sync had an error.")
        .samples(all.iter().map(|(labels, it)| (labels, it.has_failed)));
}
