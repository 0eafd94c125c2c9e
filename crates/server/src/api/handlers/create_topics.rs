//! CreateTopics (19): versions 2 to 7.

use ottla_protocol::Str;
use ottla_protocol::api::create_topics::{CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse};

use super::decisions::within;
use crate::api::context::RequestContext;
use crate::controller::ControllerHandle;

pub async fn handle(
    controller: &ControllerHandle,
    _: &RequestContext,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let names: Vec<Str> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    let decided = within(request.timeout_ms, controller.create_topics(request)).await;
    decided.unwrap_or_else(|(error_code, error_message)| {
        let failed = |name| CreatableTopicResult {
            name,
            error_code,
            error_message: error_message.clone(),
            ..Default::default()
        };
        CreateTopicsResponse { topics: names.into_iter().map(failed).collect(), ..Default::default() }
    })
}
