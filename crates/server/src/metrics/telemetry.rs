//! The series about the client metrics that a broker forwards to an OTLP collector.

use ottla_http::metrics::{Labels, Page};

use super::limits::{Limits, WhenFull};
use crate::telemetry::{Fate, Telemetry};

/// Writes nothing if the broker has no collector.
pub fn write(page: &mut Page, limits: &mut Limits, telemetry: &Telemetry) {
    let Some(exporter) = &telemetry.exporter else { return };
    limits.add("telemetry_instances", WhenFull::Evict, telemetry.instance_usage());
    limits.add("telemetry_queue_bytes", WhenFull::Reject, exporter.usage());
    page.counter(
        "ottla_telemetry_exported_total",
        "Pushes of client metrics that the collector has accepted.",
    )
    .value(exporter.total(Fate::Exported));
    let mut dropped =
        page.counter("ottla_telemetry_dropped_total", "Pushes of client metrics that were lost.");
    for (reason, fate) in [("queue_full", Fate::QueueFull), ("export_failed", Fate::ExportFailed)] {
        dropped.sample(&Labels::of("reason", reason), exporter.total(fate));
    }
}
