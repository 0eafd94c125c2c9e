//! Delivers the requests of transaction coordinators. Those to this broker do not pass through a socket.
//!
//! The waiting markers need no limit of their own: they name each partition of a prepared transaction at most once.

use std::sync::{Arc, Weak};

use ottla_coordinator::transaction::MARKER_PARTITIONS_MAX;
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::AnyMessage;
use ottla_protocol::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_rpc::RpcNetwork;

use crate::broker::context::BrokerContext;
use crate::broker::coordinators::coordinator_runtime::{OutboundResponse, OutboundSender};
use crate::broker::coordinators::groups::GroupCoordinators;
use crate::broker::coordinators::markers;
use crate::broker::coordinators::producer_ids::ProducerIds;
use crate::broker::partition::Partitions;
use crate::broker::peers::{BatchedCall, CallKey, Dispatch, PeerClient, Replies, RequestOutcome};

/// The [`OutboundSender`] that all transaction coordinators of a broker share.
pub struct TransactionSender {
    /// Weak, because a partition's pending appends refer to their coordinator, and so to this sender.
    partitions: Weak<Partitions>,
    groups: Arc<GroupCoordinators>,
    producer_ids: Arc<ProducerIds>,
    client: PeerClient,
}

impl TransactionSender {
    pub fn new(
        broker: &BrokerContext,
        network: Arc<RpcNetwork>,
        partitions: Arc<Partitions>,
        groups: Arc<GroupCoordinators>,
        producer_ids: Arc<ProducerIds>,
    ) -> Self {
        let client = PeerClient::for_purpose(broker, network, "txn-marker-sender");
        Self { partitions: Arc::downgrade(&partitions), groups, producer_ids, client }
    }

    async fn call(&self, broker: NodeId, request: AnyMessage) -> Result<AnyMessage, ErrorCode> {
        if request.downcast_ref::<InitProducerIdRequest>().is_some() {
            let producer_id = self.producer_ids.next().await?.0;
            return Ok(AnyMessage::new(InitProducerIdResponse { producer_id, ..Default::default() }));
        }
        let Some([marker]) = request.downcast_ref::<WriteTxnMarkersRequest>().map(|it| &it.markers[..])
        else {
            unreachable!("a transaction coordinator's other requests have one marker")
        };
        let local = |request| async move {
            let partitions = self.partitions.upgrade().ok_or(ErrorCode::BrokerNotAvailable)?;
            Ok(markers::write(&partitions, &self.groups, request).await)
        };
        let result = self.client.call_batched(broker, marker.clone(), local).await?;
        Ok(AnyMessage::new(WriteTxnMarkersResponse { markers: vec![result] }))
    }
}

impl OutboundSender for TransactionSender {
    fn send(&self, broker: NodeId, request: AnyMessage) -> OutboundResponse<'_> {
        Box::pin(self.call(broker, request))
    }
}

impl BatchedCall for WritableTxnMarker {
    type Request = WriteTxnMarkersRequest;
    type Reply = WritableTxnMarkerResult;

    const ENTRIES_MAX: usize = MARKER_PARTITIONS_MAX;
    /// A partition that waits for a slow follower should not delay the markers of other partitions.
    const DISPATCH: Dispatch = Dispatch::Alone;

    fn key(&self) -> CallKey {
        CallKey::Producer(self.producer_id)
    }

    fn entries(&self) -> usize {
        self.topics.iter().map(|topic| topic.partition_indexes.len()).sum()
    }

    fn request(markers: Vec<Self>) -> Self::Request {
        WriteTxnMarkersRequest { markers }
    }

    fn replies(outcome: RequestOutcome<Self::Request>) -> Replies<Self::Reply> {
        Ok(outcome?.markers.into_iter().map(|it| (CallKey::Producer(it.producer_id), it)).collect())
    }
}
