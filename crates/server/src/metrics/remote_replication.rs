//! The series of remote replication. A broker without a store has none, unless it leads a topic with the config.

use ottla_http::metrics::{Labels, Page};

use super::limits::{Limits, WhenFull};
use crate::broker::Broker;

pub fn write(page: &mut Page, limits: &mut Limits, broker: &Broker) {
    let (routes, remote) = (&broker.replication.routes, broker.remote_replication.as_ref());
    let direct = routes.direct().map(|(cause, bytes)| (Labels::of("cause", cause.name()), bytes));
    if remote.is_none() && direct.iter().all(|(_, bytes)| *bytes == 0) {
        return;
    }
    page.counter("ottla_remote_replication_reference_bytes_total", "Bytes sent to followers as references.")
        .value(routes.by_reference());
    page.counter(
        "ottla_remote_replication_direct_bytes_total",
        "Bytes of such topics that were sent directly.",
    )
    .samples(direct.iter().map(|(labels, bytes)| (labels, *bytes)));
    let Some(shared) = remote.map(|remote| &remote.shared) else { return };
    page.gauge("ottla_remote_replication_store_available", "0 from a failed upload until a probe succeeds.")
        .value(shared.is_store_available());
    let calls = ["read", "write", "delete", "list"]
        .map(|it| (Labels::of("operation", it), shared.store.counters(it)));
    page.counter("ottla_remote_replication_store_requests_total", "Completed calls to the object store.")
        .samples(calls.iter().map(|(labels, it)| (labels, it.requests)));
    page.counter("ottla_remote_replication_store_errors_total", "Calls to the object store that failed.")
        .samples(calls.iter().map(|(labels, it)| (labels, it.errors)));
    let transfers = [("upload", &shared.uploads), ("download", &shared.downloads)]
        .map(|(direction, totals)| (Labels::of("direction", direction), *totals.lock()));
    page.counter(
        "ottla_remote_replication_transfers_total",
        "Uploads of an object, and downloads of a response.",
    )
    .samples(transfers.iter().map(|(labels, it)| (labels, it.count)));
    page.counter("ottla_remote_replication_transfer_failures_total", "Transfers that failed or timed out.")
        .samples(transfers.iter().map(|(labels, it)| (labels, it.failures)));
    page.counter("ottla_remote_replication_transfer_seconds_total", "The total duration of the transfers.")
        .samples(transfers.iter().map(|(labels, it)| (labels, it.time.as_secs_f64())));
    limits.add("remote_replication_upload_bytes", WhenFull::Wait, shared.upload_usage());
    limits.add("remote_replication_download_bytes", WhenFull::Wait, shared.download_usage());
}
