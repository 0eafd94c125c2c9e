//! The request pipeline. Every request passes the same stages, including Produce, Fetch and the request inside an
//! Envelope:
//!
//! | stage | where |
//! |---|---|
//! | frame, size limit | `ottla_transport::Connection` |
//! | decode the header, attach the connection's principal | `net::connection`, or `envelope::open` |
//! | test hook | [`intervene`] |
//! | check listener and version, authorize | [`admit`] |
//! | decode the body, handle | [`handle`], or [`start_produce`] |
//! | throttle, metrics, encode | the end of [`handle`], or [`finish_produce`] |

use std::sync::Arc;

use bytes::Bytes;
use ottla_model::ErrorCode;
use ottla_protocol::api::envelope::{EnvelopeRequest, EnvelopeResponse};
use ottla_protocol::{ApiKey, Decoder, Listener};
use tokio::sync::Notify;

use super::authorizer::Permission;
use super::context::RequestContext;
use super::handlers::api_versions;
use super::handlers::produce::{self, PendingProduce};
use super::hook::Intervention;
use super::listener::ListenerContext;
use super::response::{EncodedResponse, IntoReply, Rejected};
use super::table::{self, Route};
use super::{envelope, stages};

/// The result of [`admit`]. It is the only way to reach a handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admission(Verdict);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Allowed(Route),
    Denied(Permission),
    /// ApiVersions gets a response in any version, because clients negotiate the version with it.
    UnknownApiVersionsVersion,
}

impl Admission {
    /// Returns whether the request goes to [`start_produce`] instead of [`handle`].
    pub fn is_pipelined(self) -> bool {
        self.0 == Verdict::Allowed(Route::Pipelined)
    }

    /// Returns whether the request will reach its handler.
    pub fn is_allowed(self) -> bool {
        matches!(self.0, Verdict::Allowed(_))
    }
}

/// Shows a request to the listener's test hook, if it has one.
pub fn intervene(
    listener: &ListenerContext,
    context: &RequestContext,
    body: &Decoder,
) -> Option<Intervention> {
    listener.hook.as_ref()?.intervene(context, body.rest())
}

/// Checks that the listener serves the request's API and version, and authorizes the request.
pub fn admit(listener: &ListenerContext, context: &RequestContext) -> Result<Admission, Rejected> {
    let (key, version) = (context.api_key, context.api_version);
    let served = table::row(key).and_then(|api| Some((api, api.route(listener.kind)?)));
    match served.filter(|_| key.stable_versions().contains(version)) {
        Some((api, route)) => Ok(Admission(
            stages::authorize(listener, context, api.acls).map_or(Verdict::Allowed(route), Verdict::Denied),
        )),
        None if key == ApiKey::ApiVersions => Ok(Admission(Verdict::UnknownApiVersionsVersion)),
        None => Err(Rejected::NotServed { key, version }),
    }
}

/// Runs the remaining stages of a request that is not pipelined.
pub async fn handle(
    listener: &ListenerContext,
    admission: Admission,
    context: RequestContext,
    body: Decoder,
) -> Result<EncodedResponse, Rejected> {
    match admission.0 {
        Verdict::Allowed(Route::Local) => table::call_handler(listener, listener.kind, &context, body).await,
        Verdict::Allowed(Route::Forward) => Box::pin(forward(listener, &context, body)).await,
        Verdict::Allowed(Route::Envelope) => Box::pin(handle_envelope(listener, &context, body)).await,
        Verdict::Allowed(Route::Pipelined) => unreachable!("a produce request goes to start_produce"),
        Verdict::Denied(missing) => stages::deny(&context, body, missing),
        Verdict::UnknownApiVersionsVersion => {
            let response = api_versions::unsupported_version(listener.kind);
            stages::respond(&RequestContext { api_version: 0, ..context }, response.into_reply())
        }
    }
}

/// Decodes a produce request and queues its batches. `completed` is notified when it is ready for [`finish_produce`].
pub fn start_produce(
    listener: &ListenerContext,
    admission: Admission,
    context: RequestContext,
    body: Decoder,
    completed: &Arc<Notify>,
) -> Result<PendingProduce, Rejected> {
    assert!(admission.is_pipelined(), "{admission:?} is not the admission of a produce request");
    let request = stages::decode(&context, body)?;
    Ok(produce::start(listener.node.broker(), context, request, completed))
}

/// Runs the remaining stages of a complete produce request. A request with `acks=0` has no response.
pub fn finish_produce(mut pending: PendingProduce) -> Result<Option<EncodedResponse>, Rejected> {
    match pending.take_response() {
        Ok(Some(response)) => stages::respond(pending.context(), response.into_reply()).map(Some),
        unacknowledged => {
            stages::complete(pending.context());
            unacknowledged.map(|_| None)
        }
    }
}

/// Sends a request to the active controller. The local handler runs if that is this node, or if no controller is found
/// in time; in that case the handler reports the error.
async fn forward(
    listener: &ListenerContext,
    context: &RequestContext,
    body: Decoder,
) -> Result<EncodedResponse, Rejected> {
    let node = &listener.node;
    if node.controller().active_epoch().is_none() {
        let envelope = envelope::seal(context, &body.rest())?;
        if let Some(response) = node.broker().context.controller.forward(&envelope).await {
            return Ok(stages::respond_with_bytes(context, response));
        }
    }
    table::call_handler(listener, Listener::Controller, context, body).await
}

async fn handle_envelope(
    listener: &ListenerContext,
    context: &RequestContext,
    body: Decoder,
) -> Result<EncodedResponse, Rejected> {
    let response = match handle_enclosed(listener, context, stages::decode(context, body)?).await {
        Ok(response_data) => EnvelopeResponse { response_data: Some(response_data), error_code: 0 },
        Err(error) => EnvelopeResponse { response_data: None, error_code: error.code() },
    };
    stages::respond(context, response.into_reply())
}

/// Handles the request inside an Envelope as if the client had sent it to this listener.
async fn handle_enclosed(
    listener: &ListenerContext,
    outer: &RequestContext,
    request: EnvelopeRequest,
) -> Result<Bytes, ErrorCode> {
    let (context, body) = envelope::open(outer, request)?;
    let (key, version) = (context.api_key, context.api_version);
    let controller = listener.node.controller();
    let epoch = controller.active_epoch().ok_or(ErrorCode::NotController)?;
    let response = run_all_stages(listener, context, body).await.map_err(|rejected| match rejected {
        Rejected::Undecodable(_) | Rejected::NotServed { .. } => ErrorCode::UnsupportedVersion,
        _ => ErrorCode::UnknownServerError,
    })?;
    let response = response.into_bytes();
    // A controller that loses its leadership fails its pending requests. The broker then retries with the next one.
    if controller.active_epoch() != Some(epoch) && envelope::says_not_controller(key, version, &response) {
        return Err(ErrorCode::NotController);
    }
    Ok(response)
}

/// Runs a request that has no connection of its own through the pipeline, from the test hook on.
async fn run_all_stages(
    listener: &ListenerContext,
    context: RequestContext,
    mut body: Decoder,
) -> Result<EncodedResponse, Rejected> {
    let mut drop_response = false;
    match intervene(listener, &context, &body) {
        None => {}
        Some(Intervention::Delay(delay)) => tokio::time::sleep(delay).await,
        Some(Intervention::Close) => return Err(Rejected::DroppedByHook),
        Some(Intervention::DropResponse) => drop_response = true,
        Some(Intervention::Replace(other)) => body = Decoder::new(other),
        Some(Intervention::Respond(response)) => return Ok(EncodedResponse::from_bytes(response)),
    }
    let admission = admit(listener, &context)?;
    let response = Box::pin(handle(listener, admission, context, body)).await?;
    if drop_response { Err(Rejected::DroppedByHook) } else { Ok(response) }
}
