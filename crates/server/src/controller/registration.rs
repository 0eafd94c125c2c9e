//! Registers this controller's incarnation, endpoints and features with the active controller (KIP-919).

use std::time::Duration;

use ottla_metadata::features::SUPPORTED;
use ottla_model::{Backoff, NodeId, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::controller_registration::{ControllerRegistrationRequest, Feature, Listener};
use ottla_raft::Endpoint;

use super::client::ControllerClient;
use crate::config::ServerConfig;
use crate::metadata::MetadataHandle;

/// The backoff after a rejected registration.
const BACKOFF: Duration = Duration::from_secs(1);
/// The pauses before this node reclaims its id from another process.
const CONTESTED_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));

/// Builds the registration request. `endpoints` are the advertised controller listeners.
pub fn request(
    config: &ServerConfig,
    endpoints: &[Endpoint],
    incarnation: Uuid,
) -> ControllerRegistrationRequest {
    let listener = |endpoint: &Endpoint| Listener {
        name: Str::from(&endpoint.listener),
        host: Str::from(&endpoint.host),
        port: endpoint.port,
        security_protocol: config.security_protocol(&endpoint.listener).map_or(0, |protocol| protocol as i16),
    };
    let feature = |feature: &ottla_metadata::features::SupportedFeature| Feature {
        name: Str::from(feature.name),
        min_supported_version: feature.min,
        max_supported_version: feature.max,
    };
    ControllerRegistrationRequest {
        controller_id: config.node_id.0,
        incarnation_id: incarnation,
        zk_migration_ready: false,
        listeners: endpoints.iter().map(listener).collect(),
        features: SUPPORTED.iter().map(feature).collect(),
    }
}

/// Registers the controller as soon as the cluster's metadata.version supports it, and again whenever the metadata
/// shows another incarnation. Runs until the node stops.
pub async fn keep(
    client: ControllerClient,
    mut metadata: MetadataHandle,
    request: ControllerRegistrationRequest,
) {
    let own = Some(request.incarnation_id);
    let mut was_known = false;
    let mut pauses = CONTESTED_BACKOFF.pauses();
    loop {
        let (known, is_supported) = {
            let image = metadata.peek();
            let known = image.cluster.controller(NodeId(request.controller_id));
            (
                known.map(|known| known.incarnation),
                image.metadata_version().supports_controller_registration(),
            )
        };
        if !is_supported || known == own {
            was_known |= known == own;
            metadata.changed().await;
            continue;
        }
        match client.register_controller(request.clone()).await {
            Ok(response) if response.error_code == 0 => {
                // Another process with the same id replaced the registration, and will keep doing so.
                if std::mem::take(&mut was_known) && known.is_some() {
                    let id = request.controller_id;
                    tracing::error!(
                        id,
                        "another process is registering with this controller's node.id; make the ids unique"
                    );
                }
                tokio::time::sleep(pauses.after_failure()).await;
            }
            Ok(response) => {
                let message = response.error_message.unwrap_or_default();
                tracing::warn!(code = response.error_code, %message, "cannot register this controller");
                tokio::time::sleep(BACKOFF).await;
            }
            Err(super::ControllerError::Stopping) => return,
            Err(_) => {}
        }
    }
}
