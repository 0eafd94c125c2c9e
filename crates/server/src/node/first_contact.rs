//! Checks the release of the controllers before a new node changes its files. A node that has run before finds the
//! cluster's feature levels in its own metadata log instead.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_metadata::features::METADATA_VERSION;
use ottla_metadata::joining::{self, Obstacle};
use ottla_protocol::ApiKey;
use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_rpc::{NodeAddress, NodeClient, RpcNetwork, range_of};
use tokio::time::timeout;

use crate::config::ServerConfig;

/// How long unreachable controllers can delay the first start.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Checks the first controller that responds. If none does, the node starts, and stops when it replays a level that it
/// does not support.
pub async fn check(config: &ServerConfig, network: &RpcNetwork) -> Result<(), (NodeAddress, Obstacle)> {
    let client_id = &config.node_id.to_string();
    let query = |address: NodeAddress| async move {
        let client =
            timeout(TIMEOUT, NodeClient::connect(network, &address, client_id, TIMEOUT)).await.ok()?.ok()?;
        let is_controller = !range_of(&client.peer().api_keys, ApiKey::Vote).is_empty();
        is_controller.then(|| check_features(client.peer()).map_err(|obstacle| (address, obstacle)))
    };
    let mut queries: FuturesUnordered<_> = other_controllers(config).into_iter().map(query).collect();
    while let Some(response) = queries.next().await {
        if let Some(verdict) = response {
            return verdict;
        }
    }
    Ok(())
}

/// Returns the addresses of the quorum, unless this node may be its only voter.
fn other_controllers(config: &ServerConfig) -> Vec<NodeAddress> {
    let (voters, servers) = (&config.quorum.voters, &config.quorum.bootstrap_servers);
    if !voters.is_empty() {
        let others = voters.iter().filter(|voter| voter.id != config.node_id);
        others.map(|voter| NodeAddress { host: voter.host.clone(), port: voter.port }).collect()
    } else if config.roles.controller && servers.len() == 1 {
        Vec::new()
    } else {
        servers.iter().cloned().map(|(host, port)| NodeAddress { host, port }).collect()
    }
}

fn check_features(controller: &ApiVersionsResponse) -> Result<(), Obstacle> {
    if !controller.supported_features.iter().any(|feature| feature.name == METADATA_VERSION) {
        return Err(Obstacle::Unversioned);
    }
    // A controller of Apache Kafka 3 reports level 1 until it has loaded its metadata.
    if controller.finalized_features_epoch < 0 {
        return Ok(());
    }
    controller
        .finalized_features
        .iter()
        .try_for_each(|it| joining::check_level(&it.name, it.max_version_level))
}
