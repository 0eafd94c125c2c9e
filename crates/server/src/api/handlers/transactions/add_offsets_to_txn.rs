//! AddOffsetsToTxn (25): versions 0 to 4. Adds a group's partition of `__consumer_offsets` to a transaction of the
//! original protocol.

use std::sync::Arc;

use ottla_auth::acl::{self, ResourceType};
use ottla_coordinator::transaction::{Operation, Partitions, Producer, Protocol};
use ottla_protocol::Str;
use ottla_protocol::api::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::transactions;
use crate::broker::Broker;
use crate::broker::context::internal_topics::CONSUMER_OFFSETS;

/// The first version with PRODUCER_FENCED.
const FENCED_VERSION: i16 = 2;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let access = Access::new(broker, context);
    let authorized = access
        .check(acl::Operation::Write, ResourceType::TransactionalId, &request.transactional_id)
        .and_then(|()| access.check(acl::Operation::Read, ResourceType::Group, &request.group_id));
    if let Err(error) = authorized {
        return AddOffsetsToTxnResponse { error_code: error.code(), ..Default::default() };
    }
    let topic = Str::from_static(CONSUMER_OFFSETS);
    if broker.image().topics.by_name(&topic).is_none() {
        // The coordinator waits for the topic, because it would skip the marker for a partition that it does not know.
        broker.auto_topics.create_in_background(vec![topic.clone()]);
    }
    let operation = Operation::AddPartitions {
        producer: Producer::new(request.producer_id, request.producer_epoch),
        partitions: Partitions::from([(topic, broker.groups.partition_of(&request.group_id))]),
        protocol: Protocol::Original,
    };
    let error =
        broker.transactions.request(&request.transactional_id, operation).await.err().unwrap_or_default();
    let error_code = transactions::code_for(context, FENCED_VERSION, error.code());
    AddOffsetsToTxnResponse { error_code, ..Default::default() }
}
