//! StreamsGroupTopologyDescriptionUpdate (93): version 0. Apache Kafka stores topology descriptions only through a Java
//! plug-in, so Ottla responds as Kafka does without one. Clients send the request only if a heartbeat asks for it.

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_metadata::features::STREAMS_VERSION;
use ottla_model::ErrorCode;
use ottla_protocol::api::streams_group_topology_description_update::{
    StreamsGroupTopologyDescriptionUpdateRequest as UpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse as UpdateResponse,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups;
use crate::broker::Broker;

const NO_PLUGIN: &str = "The broker has no streams group topology description plugin configured.";

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: UpdateRequest,
) -> UpdateResponse {
    let (error, error_message) = if !groups::is_enabled(broker, "streams", STREAMS_VERSION) {
        (ErrorCode::UnsupportedVersion, None)
    } else if !Access::new(broker, context).allows_group(Operation::Read, &request.group_id) {
        (ErrorCode::GroupAuthorizationFailed, None)
    } else {
        (ErrorCode::UnsupportedVersion, Some(NO_PLUGIN.into()))
    };
    UpdateResponse { error_code: error.code(), error_message, ..Default::default() }
}
