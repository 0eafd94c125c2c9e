//! The series of tiered storage. A broker that does not tier has none of them.

use ottla_http::metrics::{Labels, Page};
use ottla_runtime::clock;

use super::limits::{Limits, WhenFull};
use crate::broker::tiering::{BackupPart, BackupStatus, TierStatus, Tiering};

const OPERATIONS: [&str; 4] = ["read", "write", "delete", "list"];

/// Omits the series of partitions unless `is_current`, because another broker may have taken them over.
pub fn write(page: &mut Page, limits: &mut Limits, tiering: &Tiering, is_current: bool) {
    write_store(page, tiering);
    page.gauge(
        "ottla_tier_store_confirmed",
        "1 if the store has this cluster's marker. Otherwise nothing is tiered.",
    )
    .value(tiering.is_store_confirmed());
    if let Some(backup) = tiering.backup_status() {
        write_backup(page, &backup);
    }
    let cache = tiering.storage().cache_usage();
    limits.add("tier_cache_bytes", WhenFull::Evict, (cache.used_bytes, cache.limit_bytes));
    page.counter("ottla_tier_cache_hits_total", "Blocks that were cached or being read ahead when needed.")
        .value(cache.hits);
    page.counter("ottla_tier_cache_misses_total", "Blocks that a reader had to request from the store.")
        .value(cache.misses);
    let statuses = tiering.statuses();
    page.gauge(
        "ottla_tier_failing_replicas",
        "Replicas with missing offsets, or whose segments cannot be copied or deleted.",
    )
    .value(statuses.iter().filter(|status| status.problem.is_some()).count());
    page.gauge(
        "ottla_tier_deletion_backlog_segments",
        "Segments that this broker has yet to delete from the store.",
    )
    .value(statuses.iter().map(|status| status.deletion_backlog).sum::<usize>() + tiering.orphan_backlog());
    if is_current {
        write_partitions(page, &statuses);
    }
}

fn write_backup(page: &mut Page, backup: &BackupStatus) {
    let ages = BackupPart::ALL.map(|part| (Labels::of("part", part.name()), backup.age(part).as_secs_f64()));
    page.gauge(
        "ottla_backup_age_seconds",
        "The time since a part of the backup was last known to be up to date.",
    )
    .samples(ages.iter().map(|(labels, age)| (labels, *age)));
    page.gauge("ottla_backup_interval_seconds", "The value of remote.backup.interval.ms.")
        .value(backup.interval.as_secs_f64());
}

fn write_store(page: &mut Page, tiering: &Tiering) {
    let store = tiering.storage().store();
    page.gauge(
        "ottla_tier_store_available",
        "0 if the last request of some kind found the store unavailable.",
    )
    .value(store.outage().is_none());
    page.gauge("ottla_tier_damaged_objects", "Missing or damaged objects that readers needed recently.")
        .value(tiering.damages().len());
    let totals = OPERATIONS.map(|operation| (Labels::of("operation", operation), store.counters(operation)));
    page.counter("ottla_tier_store_requests_total", "Calls to the object store.")
        .samples(totals.iter().map(|(labels, it)| (labels, it.requests)));
    page.counter("ottla_tier_store_errors_total", "Calls to the object store that failed.")
        .samples(totals.iter().map(|(labels, it)| (labels, it.errors)));
    page.counter("ottla_tier_store_bytes_total", "Bytes read from and written to the object store.")
        .samples(totals[..2].iter().map(|(labels, it)| (labels, it.bytes)));
}

/// Writes the series of the led partitions. A partition has none until the tier's metadata has been read.
fn write_partitions(page: &mut Page, statuses: &[TierStatus]) {
    let rows = statuses.iter().filter(|status| status.handle.leadership().leads).filter_map(|status| {
        let (name, remote_bytes) = (&status.handle.name, status.tier.as_ref()?.size_bytes());
        Some((Labels::of("topic", &*name.topic).and("partition", name.partition), remote_bytes, status))
    });
    let rows: Vec<_> = rows.collect();
    page.gauge("ottla_tier_remote_bytes", "Bytes of the partition's segments in the object store.")
        .samples(rows.iter().map(|(labels, bytes, _)| (labels, *bytes)));
    page.gauge("ottla_tier_copy_lag_segments", "Closed segments that have not been copied to the store.")
        .samples(rows.iter().map(|(labels, _, status)| (labels, status.lag_segments)));
    page.gauge("ottla_tier_copy_lag_bytes", "Bytes of the closed segments that have not been copied.")
        .samples(rows.iter().map(|(labels, _, status)| (labels, status.lag_bytes)));
    let (now, seconds) = (clock::now(), |ms: i64| ms.max(0) as f64 / 1000.0);
    page.gauge(
        "ottla_tier_untiered_age_seconds",
        "The age of the oldest record that is not in the store, or 0.",
    )
    .samples(
        rows.iter().map(|(labels, _, it)| (labels, seconds(it.untiered_since.map_or(0, |at| now - at)))),
    );
    page.gauge(
        "ottla_tier_untiered_age_limit_seconds",
        "The age by which the topic's configs have a record copied.",
    )
    .samples(rows.iter().filter_map(|(labels, _, it)| Some((labels, seconds(it.untiered_ms_max?)))));
}
