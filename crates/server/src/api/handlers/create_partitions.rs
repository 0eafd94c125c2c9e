//! CreatePartitions (37): versions 0 to 3.

use ottla_protocol::Str;
use ottla_protocol::api::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};

use super::decisions::within;
use crate::api::context::RequestContext;
use crate::controller::ControllerHandle;

pub async fn handle(
    controller: &ControllerHandle,
    _: &RequestContext,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let names: Vec<Str> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    let decided = within(request.timeout_ms, controller.create_partitions(request)).await;
    decided.unwrap_or_else(|(error_code, error_message)| {
        let failed =
            |name| CreatePartitionsTopicResult { name, error_code, error_message: error_message.clone() };
        CreatePartitionsResponse { results: names.into_iter().map(failed).collect(), ..Default::default() }
    })
}
