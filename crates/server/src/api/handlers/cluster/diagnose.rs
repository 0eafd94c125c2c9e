//! Diagnose (20001, private): versions 0 to 2. Reports what a node knows about its load and its problems, in sections.
//!
//! The pipeline requires DESCRIBE on the cluster. Each section omits the topics and groups that the sender may not
//! describe.

mod certificates;
mod clients;
mod events;
mod findings;
mod lag;
mod load;
pub(crate) mod metrics;
mod remote_replication;

use ottla_model::Millis;
use ottla_protocol::api::diagnose::{ExtendedDiagnoseRequest, ExtendedDiagnoseResponse};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::listener::ListenerContext;

pub async fn handle(
    listener: &ListenerContext,
    context: &RequestContext,
    request: ExtendedDiagnoseRequest,
) -> ExtendedDiagnoseResponse {
    let node = &listener.node;
    let (counters, access) = (&node.broker().context.load, Access::new(node.broker(), context).quiet());
    let mut response = ExtendedDiagnoseResponse {
        node_id: node.id().0,
        start_time_ms: counters.start_time.0,
        uptime_us: counters.started.elapsed().as_micros() as i64,
        ..Default::default()
    };
    if request.clients {
        response.clients = clients::counters(node, access);
    }
    if request.load {
        response.load = load::counters(node.broker(), access);
    }
    if request.remote_replication {
        response.remote_replication = remote_replication::totals(node.broker());
    }
    if request.history {
        response.history = counters.history(Millis(request.since_ms));
    }
    if request.events {
        match events::since(node, access, Millis(request.since_ms)).await {
            Ok(events) => response.events = events,
            Err(error) => response.error_code = error.code(),
        }
    }

    if request.lag {
        response.lag = lag::groups(node, context, request.groups.as_deref()).await;
    }
    response.next_records = lag::next_records(node, context, &request.next_records).await;

    if request.metrics {
        response.metrics = metrics::page(node, context).await;
    }
    if request.findings {
        response.findings = findings::collect(node, access).await;
    }
    if request.certificates {
        response.certificates = certificates::expiries(node);
    }
    response
}
