//! DeleteTopics (20): versions 1 to 6. By name, or from version 6 by id.

use ottla_protocol::api::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};

use super::decisions::within;
use crate::api::context::RequestContext;
use crate::controller::ControllerHandle;

pub async fn handle(
    controller: &ControllerHandle,
    _: &RequestContext,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let by_name = request
        .topic_names
        .iter()
        .map(|name| DeleteTopicState { name: Some(name.clone()), ..Default::default() });
    let requested: Vec<DeleteTopicState> = by_name.chain(request.topics.iter().cloned()).collect();
    let decided = within(request.timeout_ms, controller.delete_topics(request)).await;
    decided.unwrap_or_else(|(error_code, error_message)| {
        let failed = |topic: DeleteTopicState| DeletableTopicResult {
            name: topic.name,
            topic_id: topic.topic_id,
            error_code,
            error_message: error_message.clone(),
        };
        DeleteTopicsResponse { responses: requested.into_iter().map(failed).collect(), ..Default::default() }
    })
}
