//! DescribeCluster (60): versions 0 to 2. Lists brokers on a broker listener, and controllers on a controller listener.

use std::sync::Arc;

use ottla_metadata::MetadataImage;
use ottla_metadata::features::METADATA_VERSION;
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::Str;
use ottla_protocol::api::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::leaders;
use crate::broker::Broker;
use crate::roles::Node;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// The value of the authorized operations field when the client did not request it.
const OPERATIONS_UNKNOWN: i32 = i32::MIN;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if let Err(error_response) = check_type(&request, context, BROKERS) {
        return error_response;
    }
    let image = broker.image();
    let shown = image.cluster.brokers().filter(|known| request.include_fenced_brokers || !known.fenced);
    let brokers: Vec<DescribeClusterBroker> = shown
        .filter_map(|known| {
            let listener = known.listener(&context.listener)?;
            Some(DescribeClusterBroker {
                broker_id: known.id.0,
                host: Str::from(&*listener.host),
                port: listener.port.into(),
                rack: known.rack.as_deref().map(Str::from),
                is_fenced: known.fenced,
            })
        })
        .collect();
    DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: Str::from(&*broker.context.cluster_id),
        controller_id: leaders::controller(&image, broker.context.node_id, &context.listener),
        brokers,
        cluster_authorized_operations: operations(Access::new(broker, context), &request),
        ..Default::default()
    }
}

/// Handles the request on a controller listener.
pub async fn at_controller(
    node: &Node,
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let leader = node.controller().leader().borrow().leader.unwrap_or(NodeId::NONE);
    let access = Access::new(node.broker(), context);
    describe_controllers(&node.image(), node.cluster_id(), leader, access, context, &request)
}

/// Lists the controllers; `leader` is the active one.
fn describe_controllers(
    image: &MetadataImage,
    cluster_id: &str,
    leader: NodeId,
    access: Access<'_>,
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    // Before controllers register, the list of controllers would be empty, and a client would retry forever. A
    // controller that has no metadata yet does not know the version, so it skips this check.
    if image.features.level(METADATA_VERSION) > 0
        && !image.metadata_version().supports_controller_registration()
    {
        let message = "Direct-to-controller communication is not supported with the current MetadataVersion. It needs \
                       metadata.version 3.7-IV0 or later; connect to a broker instead";
        return DescribeClusterResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            error_message: Some(message.into()),
            ..Default::default()
        };
    }
    if let Err(error_response) = check_type(request, context, CONTROLLERS) {
        return error_response;
    }
    let controllers = image.cluster.controllers().filter_map(|known| {
        let listener = known.listener(&context.listener)?;
        Some(DescribeClusterBroker {
            broker_id: known.id.0,
            host: Str::from(&*listener.host),
            port: listener.port.into(),
            ..Default::default()
        })
    });
    DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: Str::from(cluster_id),
        controller_id: leader.0,
        brokers: controllers.collect(),
        cluster_authorized_operations: operations(access, request),
        ..Default::default()
    }
}

fn check_type(
    request: &DescribeClusterRequest,
    context: &RequestContext,
    served: i8,
) -> Result<(), DescribeClusterResponse> {
    let (code, message) = match request.endpoint_type {
        requested if requested == served => return Ok(()),
        BROKERS | CONTROLLERS if context.api_version == 0 => {
            (ErrorCode::InvalidRequest, "The request was sent to an endpoint of another type")
        }
        BROKERS | CONTROLLERS => {
            (ErrorCode::MismatchedEndpointType, "The request was sent to an endpoint of the wrong type.")
        }
        _ => (ErrorCode::UnsupportedEndpointType, "Unsupported endpoint type"),
    };
    Err(DescribeClusterResponse {
        error_code: code.code(),
        error_message: Some(Str::from(message)),
        endpoint_type: request.endpoint_type,
        cluster_authorized_operations: OPERATIONS_UNKNOWN,
        ..Default::default()
    })
}

fn operations(access: Access<'_>, request: &DescribeClusterRequest) -> i32 {
    match request.include_cluster_authorized_operations {
        true => access.cluster_operations(),
        false => OPERATIONS_UNKNOWN,
    }
}
