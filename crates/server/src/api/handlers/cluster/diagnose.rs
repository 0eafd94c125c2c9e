//! Diagnose (20001, private): version 0. Reports what a node knows about its load and its problems, in sections.
//!
//! The pipeline requires DESCRIBE on the cluster. Each section omits the topics and groups that the sender may not
//! describe.

mod certificates;
mod lag;
mod metrics;

use ottla_protocol::api::diagnose::{DiagnoseRequest, DiagnoseResponse};

use crate::api::context::RequestContext;
use crate::api::listener::ListenerContext;

pub async fn handle(
    listener: &ListenerContext,
    context: &RequestContext,
    request: DiagnoseRequest,
) -> DiagnoseResponse {
    let node = &listener.node;
    let mut response = DiagnoseResponse { node_id: node.id().0, ..Default::default() };

    if request.lag {
        response.lag = lag::groups(node, context, request.groups.as_deref()).await;
    }
    response.next_records = lag::next_records(node, context, &request.next_records).await;

    if request.metrics {
        response.metrics = metrics::page(node, context).await;
    }
    if request.certificates {
        response.certificates = certificates::expiries(node);
    }
    response
}
