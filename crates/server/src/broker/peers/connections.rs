//! The pool of connections of one [`PeerClient`](super::PeerClient).

use std::sync::Arc;
use std::time::Duration;

use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::AnyMessage;
use ottla_rpc::{NodeAddress, NodeClient, RpcError, RpcNetwork};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tracing::debug;

use crate::broker::context::{BrokerContext, SharedImage};
use crate::security;

/// Requests in flight, each on its own connection so that none waits for another. Further requests wait for a turn.
const IN_FLIGHT_MAX: usize = 64;
/// Idle connections that are kept for reuse. A steady load must not open new ones, also in a cluster of many brokers.
const IDLE_CONNECTIONS_MAX: usize = IN_FLIGHT_MAX;

/// A pool of connections to the brokers of the cluster. It opens none until the first request.
pub struct Connections {
    network: Arc<RpcNetwork>,
    image: SharedImage,
    listener: String,
    client_id: String,
    request_timeout: Duration,
    in_flight: Semaphore,
    /// The most recently used connection is last.
    idle: Mutex<Vec<(NodeAddress, NodeClient)>>,
}

impl Connections {
    pub fn new(
        broker: &BrokerContext,
        network: Arc<RpcNetwork>,
        client_id: String,
        request_timeout: Duration,
    ) -> Self {
        let (image, listener) = (broker.shared_image(), broker.config.inter_broker_listener.clone());
        let (in_flight, idle) = (Semaphore::new(IN_FLIGHT_MAX), Mutex::default());
        Self { network, image, listener, client_id, request_timeout, in_flight, idle }
    }

    /// Sends `request` once and returns its response.
    ///
    /// Errors: BROKER_NOT_AVAILABLE, NETWORK_EXCEPTION, REQUEST_TIMED_OUT, UNSUPPORTED_VERSION.
    pub async fn call(&self, broker: NodeId, request: &AnyMessage) -> Result<AnyMessage, ErrorCode> {
        // The semaphore is never closed.
        let _permit = self.in_flight.acquire().await;
        let address = self.address_of(broker).ok_or(ErrorCode::BrokerNotAvailable)?;
        self.exchange(address, request).await.map_err(|error| {
            debug!(%broker, request = request.schema().name(), %error, "a request to another broker failed");
            match error {
                RpcError::TimedOut(_) => ErrorCode::RequestTimedOut,
                RpcError::UnsupportedVersion(_) | RpcError::Encode(_) => ErrorCode::UnsupportedVersion,
                _ => ErrorCode::NetworkException,
            }
        })
    }

    fn address_of(&self, broker: NodeId) -> Option<NodeAddress> {
        let image = self.image.load();
        let listener = image.cluster.broker(broker)?.listener(&self.listener)?;
        Some(NodeAddress { host: listener.host.to_string(), port: listener.port })
    }

    async fn exchange(&self, address: NodeAddress, request: &AnyMessage) -> Result<AnyMessage, RpcError> {
        let mut connection = match self.take_idle(&address) {
            Some(connection) => connection,
            None => security::connect(&self.network, &address, &self.client_id, self.request_timeout).await?,
        };
        let response = connection.call_any(request).await;
        let mut idle = self.idle.lock();
        if response.is_ok() {
            if idle.len() == IDLE_CONNECTIONS_MAX {
                idle.remove(0);
            }
            idle.push((address, connection));
        } else {
            // The broker may have restarted, which breaks its other connections too.
            idle.retain(|(known, _)| *known != address);
        }
        response
    }

    fn take_idle(&self, address: &NodeAddress) -> Option<NodeClient> {
        let mut idle = self.idle.lock();
        let at = idle.iter().rposition(|(known, _)| known == address)?;
        Some(idle.remove(at).1)
    }
}
