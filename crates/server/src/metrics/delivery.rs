//! The series of dead letters and of waiting records, in the partitions that a broker leads.

use futures_util::future::join_all;
use ottla_http::metrics::{Labels, Page};
use ottla_metadata::configs::delivery::Timing;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::broker::Broker;
use crate::broker::share_leader::REPORT_TIMEOUT;

/// The size of the group ids in the labels of one metric. Clients choose them.
const GROUP_ID_BYTES_MAX: usize = 4 << 20;

/// Writes the series. Blocks.
pub fn write(page: &mut Page, broker: &Broker) {
    let letters =
        broker.share_leader.dead_letter_counts().map(|(result, count)| (Labels::of("result", result), count));
    page.counter(
        "ottla_dead_letters_total",
        "Records that share groups with a dead-letter topic have given up.",
    )
    .samples(letters.iter().map(|(labels, count)| (labels, *count)));

    let table = broker.partitions.table();
    let timed = table.partitions().filter(|it| it.timing() != Timing::Immediate && it.leadership().leads);
    let pending = Vec::from_iter(timed.filter_map(|handle| {
        let (end, limit) = (handle.view().high_watermark(), handle.delivery_limit().ok()?.offset);
        Some((
            Labels::of("topic", &*handle.name.topic).and("partition", handle.name.partition),
            end - limit.min(end),
        ))
    }));
    if !pending.is_empty() {
        page.gauge(
            "ottla_delivery_pending_records",
            "Offsets from the first batch that is not due to the high watermark.",
        )
        .samples(pending.iter().map(|(labels, count)| (labels, *count)));
    }

    let mut keys = Vec::from_iter(broker.share_leader.with_waiting_records());
    keys.sort_by_key(|(group_id, _)| group_id.len());
    let (deadline, mut id_bytes) = (Instant::now() + REPORT_TIMEOUT, 0);
    keys.retain(|(group_id, _)| {
        id_bytes += group_id.len();
        id_bytes <= GROUP_ID_BYTES_MAX
    });
    let found = Handle::current()
        .block_on(join_all(keys.iter().map(|key| broker.share_leader.waiting(key, deadline))));
    let rows = Vec::from_iter(keys.iter().zip(found).filter_map(|((group_id, key), waiting)| {
        let labels =
            Labels::of("group", group_id.as_str()).and("topic", &*table.topic_by_id(key.topic_id)?.name);
        Some((labels.and("partition", key.index), waiting?))
    }));
    if rows.is_empty() {
        return;
    }
    let mut records = page.gauge(
        "ottla_share_group_waiting_records",
        "Records that wait for a pause, for their delivery time, or behind another of their key.",
    );
    for (labels, waiting) in &rows {
        records.sample(&labels.and("reason", "backoff"), waiting.backoff_records);
        records.sample(&labels.and("reason", "scheduled"), waiting.scheduled_records);
        records.sample(&labels.and("reason", "order"), waiting.held_records);
    }
    if rows.iter().any(|(_, waiting)| waiting.held_by.is_some()) {
        page.gauge("ottla_share_group_held_by_offset", "The record that holds the most others of its key.")
            .samples(rows.iter().filter_map(|(labels, waiting)| Some((labels, waiting.held_by?.0))));
    }
    page.gauge(
        "ottla_share_group_blocked",
        "1 if later records are late, because too many wait for separate times or their keys.",
    )
    .samples(rows.iter().map(|(labels, waiting)| (labels, waiting.is_blocked)));
    page.gauge(
        "ottla_share_group_full",
        "1 if later records are late, because failed ones hold all record locks.",
    )
    .samples(rows.iter().map(|(labels, waiting)| (labels, waiting.is_full)));
}
