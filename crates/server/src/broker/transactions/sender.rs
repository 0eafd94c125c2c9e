//! Delivers the requests of transaction coordinators. Those to this broker do not pass through a socket.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::AnyMessage;
use ottla_protocol::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::api::write_txn_markers::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ottla_rpc::RpcNetwork;
use parking_lot::Mutex;

use super::marker_queue::{Batch, MarkerQueue};
use crate::broker::context::BrokerContext;
use crate::broker::coordinator_runtime::{
    InterBrokerClient, OutboundResponse, OutboundSender, REQUEST_TIMEOUT,
};
use crate::broker::groups::GroupCoordinators;
use crate::broker::markers;
use crate::broker::partition::Partitions;
use crate::broker::producer_ids::ProducerIds;

/// The [`OutboundSender`] that all transaction coordinators of a broker share.
pub struct TransactionSender {
    node_id: NodeId,
    /// Weak, because a partition's pending appends refer to their coordinator, and so to this sender.
    partitions: Weak<Partitions>,
    groups: Arc<GroupCoordinators>,
    producer_ids: Arc<ProducerIds>,
    remote: Arc<RemoteMarkers>,
}

/// The markers for other brokers.
struct RemoteMarkers {
    client: InterBrokerClient,
    queues: Mutex<BTreeMap<NodeId, MarkerQueue>>,
}

impl TransactionSender {
    pub fn new(
        broker: &BrokerContext,
        network: Arc<RpcNetwork>,
        partitions: Arc<Partitions>,
        groups: Arc<GroupCoordinators>,
        producer_ids: Arc<ProducerIds>,
    ) -> Self {
        let client = InterBrokerClient::new(
            network,
            broker.shared_image(),
            broker.config.inter_broker_listener.clone(),
            format!("broker-{}-txn-marker-sender", broker.node_id),
            REQUEST_TIMEOUT,
        );
        let remote = Arc::new(RemoteMarkers { client, queues: Mutex::default() });
        Self {
            node_id: broker.node_id,
            partitions: Arc::downgrade(&partitions),
            groups,
            producer_ids,
            remote,
        }
    }

    async fn call(&self, broker: NodeId, request: AnyMessage) -> Result<AnyMessage, ErrorCode> {
        if request.downcast_ref::<InitProducerIdRequest>().is_some() {
            let producer_id = self.producer_ids.next().await?.0;
            return Ok(AnyMessage::new(InitProducerIdResponse { producer_id, ..Default::default() }));
        }
        let request = request.downcast_ref::<WriteTxnMarkersRequest>();
        let request = request.expect("invariant: a transaction coordinator sends no other request").clone();
        let response = if broker == self.node_id {
            let partitions = self.partitions.upgrade().ok_or(ErrorCode::BrokerNotAvailable)?;
            markers::write(&partitions, &self.groups, request).await
        } else {
            self.remote.write(broker, request).await?
        };
        Ok(AnyMessage::new(response))
    }
}

impl OutboundSender for TransactionSender {
    fn send(&self, broker: NodeId, request: AnyMessage) -> OutboundResponse<'_> {
        Box::pin(self.call(broker, request))
    }
}

impl RemoteMarkers {
    /// Sends a request with one marker, together with the markers of other coordinators if the broker is busy.
    async fn write(
        self: &Arc<Self>,
        broker: NodeId,
        mut request: WriteTxnMarkersRequest,
    ) -> Result<WriteTxnMarkersResponse, ErrorCode> {
        let marker = request.markers.pop().expect("invariant: a coordinator's request has one marker");
        let (response, batch) = self.queues.lock().entry(broker).or_default().push(marker);
        if let Some(batch) = batch {
            tokio::spawn(Arc::clone(self).drain(broker, batch));
        }
        response.await.unwrap_or(Err(ErrorCode::NetworkException))
    }

    /// Sends `batch`, and then further ones until the broker's queue is empty.
    async fn drain(self: Arc<Self>, broker: NodeId, batch: Batch) {
        let mut next = Some(batch);
        while let Some(Batch { request, recipients }) = next {
            recipients.complete(&self.client.call(broker, &AnyMessage::new(request)).await);
            next = self.queues.lock().get_mut(&broker).and_then(MarkerQueue::request_done);
        }
    }
}
