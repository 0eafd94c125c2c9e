//! ReportLogs (20004, private): version 0. A broker reports where its logs of leaderless partitions end.

use ottla_protocol::api::report_logs::{ExtendedReportLogsRequest, ReportLogsResponse};

use crate::api::context::RequestContext;
use crate::roles::Node;

pub async fn handle(
    node: &Node,
    _: &RequestContext,
    request: ExtendedReportLogsRequest,
) -> ReportLogsResponse {
    let response = node.controller().report_logs(request).await;
    response.unwrap_or_else(|error| ReportLogsResponse {
        error_code: error.error_code().code(),
        ..Default::default()
    })
}
