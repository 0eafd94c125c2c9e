//! The series of the mirror partitions that a broker leads. A lag that is unknown has no series.

use std::collections::BTreeMap;

use ottla_http::metrics::{Labels, Page};

use crate::broker::mirror::Mirrors;

pub fn write(page: &mut Page, mirrors: &Mirrors) {
    let (mut rows, mut failed) = (Vec::new(), BTreeMap::<_, usize>::new());
    for led in mirrors.led().iter().filter(|led| led.mirror.state.is_read_only()) {
        let (name, report) = (&led.handle.name, led.report());
        *failed.entry(led.mirror.name.clone()).or_default() += usize::from(report.is_failed);
        let labels = Labels::of("mirror", &*led.mirror.name).and("topic", &*name.topic);
        rows.push((labels.and("partition", name.partition), report));
    }
    if rows.is_empty() {
        return;
    }
    let known = || rows.iter().filter(|(_, it)| it.source_end_offset >= 0);
    page.gauge("ottla_mirror_lag_records", "Offsets that the source has committed and the mirror has not.")
        .samples(known().map(|(labels, it)| (labels, (it.source_end_offset - it.high_watermark).max(0))));
    page.gauge("ottla_mirror_lag_seconds", "Time since the mirror last had all records of the source.")
        .samples(
            known().filter(|(_, it)| it.lag_ms >= 0).map(|(labels, it)| (labels, it.lag_ms as f64 / 1e3)),
        );
    page.counter(
        "ottla_mirror_skipped_offsets_total",
        "Offsets that the source deleted before they were copied.",
    )
    .samples(rows.iter().map(|(labels, it)| (labels, it.skipped_offsets)));
    let failed: Vec<_> =
        failed.iter().map(|(mirror, count)| (Labels::of("mirror", &**mirror), *count)).collect();
    page.gauge(
        "ottla_mirror_failed_partitions",
        "Led partitions that cannot be mirrored without an operator.",
    )
    .samples(failed.iter().map(|(labels, count)| (labels, *count)));
}
