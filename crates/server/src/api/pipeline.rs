//! The request pipeline. Every request passes the same stages, including Produce, Fetch and the request inside an
//! Envelope:
//!
//! | stage | where |
//! |---|---|
//! | frame, size limit | `ottla_transport::Connection` |
//! | decode the header, attach the connection's principal | `net::connection`, or `envelope::open` |
//! | test hook | [`intervene`] |
//! | check listener, version and size, authorize the whole request | [`admit`] |
//! | limit the entries, decode the body, authorize its resources, handle | [`handle`], or [`start`] |
//! | encode | the end of [`handle`], or [`finish_produce`] |
//! | metrics | `net::connection`, so a request inside an Envelope counts as that Envelope |
//! | throttle | `net::throttle`, which measures the time of the connection and mutes it |
//!
//! A request of an `inline` API is first decoded on the network thread with a low limit on its entries, so an ordinary
//! request pays only for the count. If it is larger, it starts again as an offloaded request.
//!
//! A handler authorizes a resource before it reveals whether the resource exists. The connection charges the quotas;
//! only Fetch, ShareFetch and the APIs that create or delete partitions consult one in their handlers.

use std::sync::Arc;

use bytes::Bytes;
use ottla_auth::acl::Operation;
use ottla_model::ErrorCode;
use ottla_protocol::api::envelope::{EnvelopeRequest, EnvelopeResponse};
use ottla_protocol::api::produce::ProduceRequest;
use ottla_protocol::{ApiKey, Decoder, Listener, Message};
use ottla_runtime::log_limit::unknown_error;
use tokio::sync::Notify;

use super::access::{Access, Acl};
use super::context::RequestContext;
use super::handlers::cluster::api_versions;
use super::handlers::records::produce::{self, PendingProduce};
use super::handlers::topics::create_topics;
use super::hook::Intervention;
use super::limits::{self, INLINE_BYTES_MAX, Limits, Placement};
use super::listener::ListenerContext;
use super::response::{EncodedResponse, IntoReply, OverLimit, Rejected, Unhandled};
use super::table::{self, Route};
use super::{denied, envelope, forwarding, offloaded, stages};

/// The largest request of an `offloaded` API that uses the threads for small requests.
const SMALL_BYTES_MAX: usize = 64 * 1024;

/// The result of [`admit`]. It is the only way to reach a handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admission(Verdict);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Allowed(Route, &'static Limits),
    Denied(ErrorCode, &'static Limits),
    TooManyBytes(&'static Limits),
    /// ApiVersions gets a response in any version, because clients negotiate the version with it.
    UnknownApiVersionsVersion,
}

impl Admission {
    /// Returns whether the request is authorized and within its size limit.
    pub fn is_allowed(self) -> bool {
        matches!(self.0, Verdict::Allowed(..))
    }
}

/// The result of [`start`].
pub enum Started<'a> {
    Pending(Box<PendingProduce<'a>>),
    /// The request is not Produce, or is too large to be pipelined. It goes to [`handle`].
    Alone(Decoder),
}

/// Shows a request to the listener's test hook, if it has one.
pub fn intervene(
    listener: &ListenerContext,
    context: &RequestContext,
    body: &Decoder,
) -> Option<Intervention> {
    listener.hook.as_ref()?.intervene(context, body.rest())
}

/// Checks that the listener serves the request's API and version, checks its size, and authorizes it.
pub fn admit(
    listener: &ListenerContext,
    context: &RequestContext,
    body: &Decoder,
) -> Result<Admission, Rejected> {
    let (key, version) = (context.api_key, context.api_version);
    let served = table::row(key).and_then(|api| Some((api, api.route(listener.kind)?)));
    match served.filter(|_| key.stable_versions().contains(version)) {
        Some((api, _)) if body.remaining() > api.limits.bytes_max => {
            Ok(Admission(Verdict::TooManyBytes(&api.limits)))
        }
        // The controller authorizes a forwarded request, because this node's ACLs may be older.
        Some((api, Route::Forward)) => Ok(Admission(Verdict::Allowed(Route::Forward, &api.limits))),
        Some((api, route)) => {
            Ok(Admission(match stages::authorize(listener, context, api.acl(listener.kind)) {
                Ok(()) => Verdict::Allowed(route, &api.limits),
                Err(error) => Verdict::Denied(error, &api.limits),
            }))
        }
        None if key == ApiKey::ApiVersions => Ok(Admission(Verdict::UnknownApiVersionsVersion)),
        None => {
            let rejected = Rejected::NotServed { key, version };
            limits::warn_of_unsupported(Some(key), context.peer, context.client_id.as_deref(), &rejected);
            Err(rejected)
        }
    }
}

/// Returns whether a request is one that only nodes send, and comes from a node. Client quotas do not apply to it.
pub fn is_from_node(listener: &ListenerContext, admission: Admission, context: &RequestContext) -> bool {
    let is_for_nodes = match context.api_key.kafka() {
        Some(ApiKey::WriteTxnMarkers) => true,
        Some(ApiKey::AddPartitionsToTxn) => context.api_version >= 4,
        _ => {
            table::required_acl(context.api_key, listener.kind)
                == Some(Acl::Cluster(Operation::ClusterAction))
        }
    };
    let access = Access::new(listener.node.broker(), context).quiet();
    is_for_nodes && admission.is_allowed() && access.allows_cluster(Operation::ClusterAction)
}

/// Runs the remaining stages of a request that is not pipelined.
pub async fn handle(
    listener: &ListenerContext,
    admission: Admission,
    context: &RequestContext,
    body: Decoder,
) -> Result<EncodedResponse, Rejected> {
    let (action, limits, body) = match admission.0 {
        Verdict::Allowed(Route::Local, limits)
            if limits.placement == Placement::Inline && body.remaining() <= INLINE_BYTES_MAX =>
        {
            let body = stages::limit_inline(body, limits);
            match table::call_handler(listener, listener.kind, context, body, Placement::Inline).await {
                Ok(response) => return Ok(response),
                Err(Unhandled::Rejected(rejected)) => return Err(rejected),
                Err(Unhandled::Large(body)) => (Ok(Route::Local), limits, body),
            }
        }
        Verdict::Allowed(route, limits) => (Ok(route), limits, body),
        Verdict::Denied(error, limits) => (Err(error), limits, body),
        Verdict::TooManyBytes(limits) => {
            return limits::reject(
                context,
                OverLimit::Bytes { count: body.remaining(), limit: limits.bytes_max },
            );
        }
        Verdict::UnknownApiVersionsVersion => {
            let response = api_versions::unsupported_version(listener.kind);
            return stages::respond(
                &RequestContext { api_version: 0, ..context.clone() },
                response.into_reply(),
            );
        }
    };
    let capacity = listener.capacity();
    let is_large = limits.placement == Placement::Inline || body.remaining() > SMALL_BYTES_MAX;
    let threads = if is_large { &capacity.large_threads } else { &capacity.threads };
    threads.run(Box::pin(handle_offloaded(listener, action, limits, context, body))).await
}

/// Checks the entries of a request, waits for memory, and follows its route or reports why it is denied.
async fn handle_offloaded(
    listener: &ListenerContext,
    action: Result<Route, ErrorCode>,
    limits: &Limits,
    context: &RequestContext,
    mut body: Decoder,
) -> Result<EncodedResponse, Rejected> {
    let entries = match offloaded::measure(listener, context, limits, &mut body) {
        Err(Rejected::OverLimit(over)) => return limits::reject(context, over),
        measured => measured?,
    };
    let handling = async move {
        match action {
            Ok(Route::Local) => call_offloaded(listener, listener.kind, context, body).await,
            Ok(Route::Forward) => forward(listener, context, body).await,
            Ok(Route::Envelope) => handle_envelope(listener, context, body).await,
            Ok(Route::Pipelined) => produce_alone(listener, context, body).await,
            Err(error) => denied::respond(context, body, error),
        }
    };
    offloaded::within_budgets(listener.capacity(), context, entries, Box::pin(handling)).await
}

async fn call_offloaded(
    listener: &ListenerContext,
    kind: Listener,
    context: &RequestContext,
    body: Decoder,
) -> Result<EncodedResponse, Rejected> {
    match table::call_handler(listener, kind, context, body, Placement::Offloaded).await {
        Ok(response) => Ok(response),
        Err(Unhandled::Rejected(Rejected::OverLimit(over))) => limits::reject(context, over),
        Err(Unhandled::Rejected(rejected)) => Err(rejected),
        Err(Unhandled::Large(_)) => unreachable!("only a request on a network thread is handed back"),
    }
}

/// Decodes a produce request and queues its batches. `completed` is notified when it is ready for [`finish_produce`].
/// If it [has deferred batches](PendingProduce::has_deferred), [`continue_produce`] must precede the next request.
#[inline]
pub fn start<'a>(
    listener: &'a ListenerContext,
    admission: Admission,
    context: &RequestContext,
    body: Decoder,
    completed: &Arc<Notify>,
) -> Result<Started<'a>, Rejected> {
    let Verdict::Allowed(Route::Pipelined, limits) = admission.0 else {
        return Ok(Started::Alone(body));
    };
    match stages::decode(listener, context, stages::limit_inline(body, limits), Placement::Inline) {
        Ok(request) => {
            Ok(Started::Pending(produce::start(listener.node.broker(), context, request, completed)))
        }
        Err(Unhandled::Large(body)) => Ok(Started::Alone(body)),
        Err(Unhandled::Rejected(rejected)) => Err(rejected),
    }
}

/// Validates and writes the deferred batches of a produce request off the network threads.
pub async fn continue_produce(listener: &ListenerContext, pending: &mut PendingProduce<'_>) {
    pending.append_deferred(listener.capacity()).await;
}

/// Handles a large produce request to completion.
async fn produce_alone(
    listener: &ListenerContext,
    context: &RequestContext,
    mut body: Decoder,
) -> Result<EncodedResponse, Rejected> {
    let request = ProduceRequest::decode(&mut body, context.api_version)?;
    drop(body);
    let completed = Arc::new(Notify::new());
    let mut pending = produce::start(listener.node.broker(), context, request, &completed);
    continue_produce(listener, &mut pending).await;
    while !pending.is_complete() {
        completed.notified().await;
    }
    Ok(finish_produce(&pending)?.unwrap_or_default())
}

/// Runs the remaining stages of a complete produce request. A request with `acks=0` has no response.
pub fn finish_produce(pending: &PendingProduce<'_>) -> Result<Option<EncodedResponse>, Rejected> {
    pending.response()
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
        if context.api_key == ApiKey::CreateTopics
            && let Some(response) =
                Box::pin(create_topics::before_forwarding(node, context, body.rest())).await
        {
            return stages::respond(context, response.into_reply());
        }
        let envelope = envelope::seal(context, &body.rest())?;
        let controller = &node.broker().context.controller;
        if let Some(response) = controller.forward(&envelope).await {
            forwarding::await_acls(node, context, body.rest(), &response).await;
            return Ok(EncodedResponse::from_bytes(response));
        }
        // A controller of an older release has become active. The client negotiates again on its next connection.
        let (key, version) = (context.api_key, context.api_version);
        if key.kafka().and_then(|key| controller.served(key)).is_some_and(|served| !served.contains(version))
        {
            return Err(Rejected::NotServed { key, version });
        }
    }
    let acl =
        table::required_acl(context.api_key, Listener::Controller).expect("invariant: the API has a row");
    match stages::authorize(listener, context, acl) {
        Ok(()) => call_offloaded(listener, Listener::Controller, context, body).await,
        Err(error) => denied::respond(context, body, error),
    }
}

async fn handle_envelope(
    listener: &ListenerContext,
    context: &RequestContext,
    mut body: Decoder,
) -> Result<EncodedResponse, Rejected> {
    let request = EnvelopeRequest::decode(&mut body, context.api_version)?;
    let response = match handle_enclosed(listener, context, request).await {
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
    if !Access::new(listener.node.broker(), &context).is_decidable() {
        return Err(ErrorCode::NotController);
    }
    let response = run_all_stages(listener, context, body).await.map_err(|rejected| match rejected {
        Rejected::Undecodable(_) | Rejected::NotServed { .. } => ErrorCode::UnsupportedVersion,
        Rejected::OverLimit(_) => ErrorCode::InvalidRequest,
        other => unknown_error(format_args!("cannot handle a forwarded request: {other}")),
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
    let admission = admit(listener, &context, &body)?;
    let response = Box::pin(handle(listener, admission, &context, body)).await?;
    if drop_response { Err(Rejected::DroppedByHook) } else { Ok(response) }
}
