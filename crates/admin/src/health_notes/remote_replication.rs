//! The note about leaders that replicate directly, because their uploads to the object store fail.
//!
//! It is no problem of the status: the records are as safe, and only cost more traffic between racks.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::Client;
use ottla_model::NodeId;
use ottla_protocol::api::diagnose::DiagnoseRequest;

use super::brokers;
use crate::load::diagnose;

/// Returns the note if any broker of `up` reports that.
pub(super) async fn note(client: &Client, up: &[NodeId], timeout: Duration) -> Option<String> {
    let request = DiagnoseRequest { remote_replication: true, ..Default::default() };
    let calls = Vec::from_iter(up.iter().map(|id| diagnose(client, *id, &request, timeout)));
    let responses = join_all(calls).await;
    let failing = up.iter().zip(responses);
    let failing =
        failing.filter_map(|(id, it)| it.ok()?.remote_replication.is_store_unavailable.then_some(*id));
    let failing = Vec::from_iter(failing);
    (!failing.is_empty()).then(|| {
        format!(
            "remote replication sends all records of {} directly, because uploads to the object store fail or are too \
             slow; a broker logs the store's error",
            brokers(&failing)
        )
    })
}
