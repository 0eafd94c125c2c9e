//! The scrub, the damage that has been found, and its repair.

use std::sync::atomic::Ordering;

use ottla_commit_log::{DamageKind, Findings, RepairState};
use ottla_http::metrics::{Labels, Page};

use crate::broker::Broker;

pub fn write(page: &mut Page, broker: &Broker, findings: &Findings) {
    let logs: Vec<_> = broker.scrubs.dirs().iter().flat_map(|dir| dir.views()).collect();
    page.counter("ottla_scrub_bytes_total", "Bytes that the scrub's passes have read.")
        .value(broker.scrubs.bytes_read.load(Ordering::Relaxed));
    page.gauge("ottla_scrub_overdue_seconds", "How long the most overdue pass has been due.")
        .value(broker.scrubs.progress(&logs).overdue_ms / 1000);
    let found = DamageKind::ALL.map(|kind| (Labels::of("kind", kind.name()), findings.count(kind)));
    page.counter("ottla_scrub_damage_found_total", "Damage that a pass, a read or a start has found.")
        .samples(found.iter().map(|(labels, count)| (labels, *count)));
    let counts = &broker.repairs.counts;
    let repairs = [
        ("local", &counts.local, findings.rebuilds()),
        ("replica", &counts.replica, 0),
        ("tier", &counts.tier, 0),
    ]
    .map(|(source, ranges, files)| (Labels::of("source", source), ranges.load(Ordering::Relaxed) + files));
    page.counter("ottla_scrub_repairs_total", "Repaired ranges, indexes and checkpoints.")
        .samples(repairs.iter().map(|(labels, count)| (labels, *count)));
    let kept: Vec<_> = broker.scrubs.dirs().iter().flat_map(|dir| dir.kept_files()).collect();
    page.gauge("ottla_scrub_kept_files", "Files that are kept aside instead of being deleted.")
        .value(kept.len() as u64);
    page.gauge("ottla_scrub_kept_offsets", "Offsets of those files, which their logs no longer serve.")
        .value(
            kept.iter()
                .flat_map(|it| &it.records)
                .map(|(_, offsets)| offsets.end - offsets.start)
                .sum::<i64>(),
        );
    let mut ranges = RepairState::ALL.map(|state| (Labels::of("state", state.name()), 0u64));
    for log in logs.iter().filter(|_| !findings.is_empty()) {
        log.damage()
            .iter()
            .flat_map(|it| &it.ranges)
            .for_each(|it| ranges[log.repair_state(it) as usize].1 += 1);
    }
    page.gauge("ottla_scrub_damaged_ranges", "Damaged ranges that have not been repaired.")
        .samples(ranges.iter().map(|(labels, count)| (labels, *count)));
}
