//! FindCoordinator (10): versions 0 to 6. From version 4, a request can contain several keys.

use std::sync::Arc;

use ottla_auth::acl::{CLUSTER_NAME, Operation, ResourceType};
use ottla_coordinator::partition_for;
use ottla_coordinator::share::SharePartitionKey;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::find_coordinator::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse};

use crate::api::access::{Access, denial_message};
use crate::api::context::RequestContext;
use crate::api::handlers::shared::leaders;
use crate::broker::Broker;
use crate::broker::context::internal_topics;

/// The first version with several keys per request.
const KEYS_VERSION: i16 = 4;
/// The first version that supports share coordinators.
const SHARE_VERSION: i16 = 6;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if context.api_version >= KEYS_VERSION {
        let find = |key| find(broker, context, request.key_type, key);
        let coordinators = request.coordinator_keys.into_iter().map(find).collect();
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let found = find(broker, context, request.key_type, request.key);
    let error = ErrorCode::from_wire(found.error_code);
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: denial_message(error).or(Some(Str::from_static(message(error)))),
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..Default::default()
    }
}

fn find(broker: &Arc<Broker>, context: &RequestContext, key_type: i8, key: Str) -> Coordinator {
    let outcome = endpoint(broker, context, key_type, &key);
    let error_code = outcome.as_ref().err().copied().unwrap_or_default().code();
    let (node_id, host, port) = outcome.clone().unwrap_or((-1, Str::EMPTY, -1));
    // As in Kafka, only the errors that fail the whole request have a message.
    let error_message = match outcome {
        Err(error @ ErrorCode::ClusterAuthorizationFailed) => denial_message(error),
        Err(error) if !(GROUP..=SHARE).contains(&key_type) => Some(Str::from_static(message(error))),
        _ => Some(Str::EMPTY),
    };
    Coordinator { key, node_id, host, port, error_code, error_message }
}

/// Returns the id, host and port of the broker that leads the partition for `key`.
///
/// If the internal topic is missing, this starts creating it and returns COORDINATOR_NOT_AVAILABLE, so the client
/// retries.
fn endpoint(
    broker: &Arc<Broker>,
    context: &RequestContext,
    key_type: i8,
    key: &str,
) -> Result<(i32, Str, i32), ErrorCode> {
    let (topic, operation, resource_type, name) = match key_type {
        GROUP => (internal_topics::CONSUMER_OFFSETS, Operation::Describe, ResourceType::Group, key),
        TRANSACTION => {
            (internal_topics::TRANSACTION_STATE, Operation::Describe, ResourceType::TransactionalId, key)
        }
        SHARE if context.api_version >= SHARE_VERSION => (
            internal_topics::SHARE_GROUP_STATE,
            Operation::ClusterAction,
            ResourceType::Cluster,
            CLUSTER_NAME,
        ),
        _ => return Err(ErrorCode::InvalidRequest),
    };
    Access::new(broker, context).check(operation, resource_type, name)?;
    let share_key =
        (key_type == SHARE).then(|| SharePartitionKey::parse(key).ok_or(ErrorCode::InvalidRequest));
    let share_key = share_key.transpose()?.map(|key| key.to_string());
    let image = broker.image();
    let Some(topic) = image.topics.by_name(topic) else {
        broker.auto_topics.create_in_background(vec![Str::from_static(topic)]);
        return Err(ErrorCode::CoordinatorNotAvailable);
    };
    let index = partition_for(share_key.as_deref().unwrap_or(key), topic.partitions.len() as i32);
    let partition = topic.partitions.get(&index).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let at = leaders::endpoint(&image, partition.leader, &context.listener)
        .ok_or(ErrorCode::CoordinatorNotAvailable)?;
    Ok((partition.leader.0, Str::from(at.host.as_ref()), i32::from(at.port)))
}

/// Returns Kafka's message for `error`, which responses before version 4 contain.
fn message(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::None => "NONE",
        ErrorCode::CoordinatorNotAvailable => "The coordinator is not available.",
        ErrorCode::InvalidRequest => {
            "This most likely occurs because of a request being malformed by the client library or the message was \
             sent to an incompatible broker. See the broker logs for more details."
        }
        _ => "The server experienced an unexpected error when processing the request.",
    }
}
