//! The pool of connections of one [`PeerClient`](super::PeerClient).

use std::sync::Arc;
use std::time::Duration;

use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::{AnyMessage, PrivateRequest};
use ottla_rpc::{NodeAddress, NodeClient, RpcError, RpcNetwork};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tracing::debug;

use crate::broker::context::{BrokerContext, SharedImage};
use crate::{negotiation, security};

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
        let exchange = |mut connection: NodeClient| async move {
            connection.call_any(request).await.map(|response| (connection, response))
        };
        self.with_connection(broker, request.schema().name(), exchange).await
    }

    /// As [`Self::call`], for an API that only Ottla has.
    pub async fn call_private<R: PrivateRequest>(
        &self,
        broker: NodeId,
        request: &R,
    ) -> Result<R::Response, ErrorCode> {
        let exchange = |mut connection: NodeClient| async move {
            connection.call_private(request).await.map(|response| (connection, response))
        };
        self.with_connection(broker, R::KEY.name(), exchange).await?.ok_or(ErrorCode::UnsupportedVersion)
    }

    /// Passes a connection to `exchange`, which returns it if it can be reused.
    async fn with_connection<T, F: Future<Output = Result<(NodeClient, T), RpcError>>>(
        &self,
        broker: NodeId,
        request: &str,
        exchange: impl FnOnce(NodeClient) -> F,
    ) -> Result<T, ErrorCode> {
        // The semaphore is never closed.
        let _permit = self.in_flight.acquire().await;
        let address = self.address_of(broker).ok_or(ErrorCode::BrokerNotAvailable)?;
        let failed = |error: RpcError| {
            debug!(%broker, request, %error, "a request to another broker failed");
            negotiation::log_if_unsendable(&address, request, &error);
            match error {
                RpcError::TimedOut(_) => ErrorCode::RequestTimedOut,
                _ if negotiation::is_unsendable(&error) => ErrorCode::UnsupportedVersion,
                _ => ErrorCode::NetworkException,
            }
        };
        let connection = match self.take_idle(&address) {
            Some(connection) => connection,
            None => security::connect(&self.network, &address, &self.client_id, self.request_timeout)
                .await
                .map_err(failed)?,
        };
        let exchanged = exchange(connection).await;
        let mut idle = self.idle.lock();
        // The broker may have restarted, which breaks its other connections too.
        let (connection, response) =
            exchanged.inspect_err(|_| idle.retain(|(known, _)| *known != address)).map_err(failed)?;
        if idle.len() == IDLE_CONNECTIONS_MAX {
            idle.remove(0);
        }
        idle.push((address, connection));
        Ok(response)
    }

    fn address_of(&self, broker: NodeId) -> Option<NodeAddress> {
        let image = self.image.load();
        let listener = image.cluster.broker(broker)?.listener(&self.listener)?;
        Some(NodeAddress { host: listener.host.to_string(), port: listener.port })
    }

    fn take_idle(&self, address: &NodeAddress) -> Option<NodeClient> {
        let mut idle = self.idle.lock();
        let at = idle.iter().rposition(|(known, _)| known == address)?;
        Some(idle.remove(at).1)
    }
}
