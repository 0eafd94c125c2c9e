//! DescribeBackup (20005, private): version 0. Reports how old this broker's part of the backup is, and why.

use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::describe_backup::{DescribeBackupRequest, DescribeBackupResponse};

use crate::api::context::RequestContext;
use crate::broker::Broker;
use crate::broker::tiering::BackupPart;

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    _: DescribeBackupRequest,
) -> DescribeBackupResponse {
    let Some(tiering) = &broker.tiering else {
        return DescribeBackupResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            ..Default::default()
        };
    };
    let Some(status) = tiering.backup_status() else { return DescribeBackupResponse::default() };
    let age = BackupPart::ALL.into_iter().map(|part| status.age(part)).max().unwrap_or_default();
    DescribeBackupResponse {
        interval_ms: status.interval.as_millis() as i64,
        age_ms: age.as_millis() as i64,
        problem: status.problem().map(Str::from),
        ..Default::default()
    }
}
