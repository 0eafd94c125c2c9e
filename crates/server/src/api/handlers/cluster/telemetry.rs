//! GetTelemetrySubscriptions (71) and PushTelemetry (72): version 0. A client learns which metrics the cluster wants,
//! and pushes them. Neither needs an ACL. See KIP-714.

use std::sync::Arc;

use ottla_model::Uuid;
use ottla_protocol::api::get_telemetry_subscriptions::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};
use ottla_protocol::api::push_telemetry::{PushTelemetryRequest, PushTelemetryResponse};
use ottla_record::Codec;
use ottla_runtime::random;

use crate::api::context::RequestContext;
use crate::roles::Node;
use crate::telemetry::Identity;

/// The codecs that a client may use, the preferred one first.
const CODECS: [Codec; 4] = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];

pub async fn subscribe(
    node: &Node,
    context: &RequestContext,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let id = Some(request.client_instance_id).filter(|id| !id.is_zero()).unwrap_or_else(random::uuid);
    let telemetry = node.telemetry();
    match telemetry.subscribe(&node.image().configs, &identity(node, context, id)) {
        Ok(subscription) => GetTelemetrySubscriptionsResponse {
            client_instance_id: id,
            subscription_id: subscription.id,
            accepted_compression_types: CODECS.map(|codec| codec as i8).into(),
            push_interval_ms: subscription.interval_ms,
            telemetry_max_bytes: telemetry.push_bytes_max as i32,
            delta_temporality: true,
            requested_metrics: subscription.metrics.into_iter().map(Into::into).collect(),
            ..Default::default()
        },
        Err(error) => GetTelemetrySubscriptionsResponse { error_code: error.code(), ..Default::default() },
    }
}

pub async fn push(
    node: &Node,
    context: &RequestContext,
    request: PushTelemetryRequest,
) -> PushTelemetryResponse {
    let client = identity(node, context, request.client_instance_id);
    let pushed = node.telemetry().push(&node.image().configs, &client, &request);
    PushTelemetryResponse { error_code: pushed.err().map_or(0, |error| error.code()), ..Default::default() }
}

fn identity(node: &Node, context: &RequestContext, instance_id: Uuid) -> Identity {
    let meter = context.meter.as_ref();
    Identity {
        instance_id,
        client_id: context.client_id.clone().unwrap_or_default(),
        software: meter.and_then(|meter| meter.software()),
        address: context.peer,
        principal: format!("{}:{}", context.principal.r#type, context.principal.name),
        node_id: node.id(),
        connection: meter.map(Arc::downgrade).unwrap_or_default(),
    }
}
