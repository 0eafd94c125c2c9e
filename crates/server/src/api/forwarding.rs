//! The requests that a broker sends to a remote controller for a client. They travel in an Envelope, so that the
//! controller authorizes the client and not the broker.

use std::time::Duration;

use bytes::Bytes;
use ottla_auth::acl::AclBinding;
use ottla_controller::{deleted_acls, requested_acl};
use ottla_protocol::api::create_acls::CreateAclsRequest;
use ottla_protocol::api::delete_acls::DeleteAclsRequest;
use ottla_protocol::{ApiKey, Decoder, Message, Request, decode_response};

use super::context::RequestContext;
use super::envelope;
use crate::broker::Broker;
use crate::controller::ControllerError;
use crate::roles::Node;

/// The longest wait for a change of ACLs to reach this node. Another request may have reverted it meanwhile.
const ACLS_WAIT_MAX: Duration = Duration::from_secs(2);

/// Sends a request that the broker has built, as the client of `context`. Returns `None` if this node is the active
/// controller; the caller must then authorize and handle the request itself.
pub async fn send<R: Request>(
    broker: &Broker,
    context: &RequestContext,
    request: &R,
    version: i16,
) -> Result<Option<R::Response>, ControllerError> {
    let controller = &broker.context.controller;
    if controller.is_local() {
        return Ok(None);
    }
    let context = RequestContext { api_key: R::KEY.into(), api_version: version, ..context.clone() };
    // Only a length can prevent the encoding of what was decoded.
    let envelope = request.encode_to_bytes(version).and_then(|body| envelope::seal(&context, &body));
    let envelope = envelope.map_err(|_| ControllerError::TooManyRecords)?;
    let Some(response) = controller.forward(&envelope).await else {
        return if controller.is_local() { Ok(None) } else { Err(ControllerError::NotController) };
    };
    let (_, response) = decode_response::<R>(response, version).map_err(|error| {
        tracing::warn!(%error, api = R::KEY.name(), "cannot decode the controller's response to a forwarded request");
        ControllerError::NotController
    })?;
    Ok(Some(response))
}

/// Waits until the ACLs that a forwarded request has created or deleted are in force on this node, so that the client's
/// next request here is subject to them. Returns at once for any other API.
pub async fn await_acls(node: &Node, context: &RequestContext, request: Bytes, response: &Bytes) {
    let (changed, should_exist) = match context.api_key.kafka() {
        Some(ApiKey::CreateAcls) => (created(context.api_version, request, response.clone()), true),
        Some(ApiKey::DeleteAcls) => (deleted(context.api_version, response.clone()), false),
        _ => return,
    };
    let (Some(changed), Some(authorizer)) = (changed, &node.broker().context.authorizer) else { return };
    let mut metadata = node.metadata().clone();
    let applied = async {
        loop {
            let image = metadata.image();
            let is_applied =
                |binding| authorizer.index().contains(binding).is_none_or(|it| it == should_exist);
            if changed.iter().all(is_applied) && authorizer.is_reflected_by(&image) {
                return;
            }
            metadata.changed().await;
        }
    };
    let _ = tokio::time::timeout(ACLS_WAIT_MAX, applied).await;
}

fn created(version: i16, request: Bytes, response: Bytes) -> Option<Vec<AclBinding>> {
    let creations = CreateAclsRequest::decode(&mut Decoder::new(request), version).ok()?.creations;
    let results = decode_response::<CreateAclsRequest>(response, version).ok()?.1.results;
    let created = creations.into_iter().zip(results).filter(|(_, result)| result.error_code == 0);
    Some(created.map(|(creation, _)| requested_acl(&creation)).collect())
}

fn deleted(version: i16, response: Bytes) -> Option<Vec<AclBinding>> {
    let response = decode_response::<DeleteAclsRequest>(response, version).ok()?.1;
    Some(deleted_acls(&response).collect())
}
