//! CreateTopics (19): versions 2 to 7.

use ottla_protocol::Str;
use ottla_protocol::api::create_topics::{CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse};

use crate::api::context::RequestContext;
use crate::controller::ControllerHandle;

pub async fn handle(
    controller: &ControllerHandle,
    _: &RequestContext,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let names: Vec<Str> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    controller.create_topics(request).await.unwrap_or_else(|error| {
        let failed = |name| CreatableTopicResult {
            name,
            error_code: error.error_code().code(),
            error_message: Some(Str::from(error.to_string())),
            ..Default::default()
        };
        CreateTopicsResponse { topics: names.into_iter().map(failed).collect(), ..Default::default() }
    })
}
