//! The series of groups: members, offsets and lag.
//!
//! A group's series come from its coordinator, and the lag of a share-partition from its share coordinator. The high
//! watermarks and next records of partitions on other brokers are requested from their leaders during the scrape.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::group::GroupSummary;
use ottla_lag::TimeLag;
use ottla_metadata::MetadataImage;
use ottla_metadata::configs::mirrors::RECEIPTS_PREFIX;
use ottla_model::Uuid;
use tokio::runtime::Handle;

use crate::api::log_offsets::{LEADER_TIMEOUT, high_watermarks};
use crate::api::time_lag::{self, Commit};
use crate::broker::Broker;
use crate::broker::peers::PeerClient;
use ottla_http::metrics::{Labels, Page};

/// The size of all series of groups on a page. Clients choose the group ids, which every series repeats.
const SERIES_BYTES_MAX: usize = 64 << 20;
/// The size of a line without its group id and topic name.
const LINE_BYTES: usize = 96;

/// A group's progress in one partition.
struct Position {
    labels: Labels,
    partition: (Uuid, i32),
    /// The committed offset, or the start offset of a share-partition.
    offset: i64,
    /// The records after `offset` whose delivery is complete. Only a share group has any.
    completed: i32,
}

/// The series of one broker's groups, before the high watermarks are known.
#[derive(Default)]
pub struct Series {
    bytes: usize,
    pub omitted: usize,
    states: BTreeMap<(&'static str, &'static str), usize>,
    members: Vec<(Labels, usize)>,
    share_members: Vec<(Labels, usize)>,
    /// The committed offsets of each group in each topic.
    topics: Vec<(Labels, Vec<Position>)>,
    /// One for each position in `topics`, in the same order.
    timed: Vec<Commit>,
    share_partitions: Vec<Position>,
}

/// Writes the series of the groups that this broker coordinates. Blocks.
pub fn write(page: &mut Page, broker: &Broker, image: &MetadataImage, leaders: &PeerClient) {
    let mut series = Series::default();
    for (_, groups) in broker.groups.inspect(|coordinator| coordinator.summaries()) {
        let is_receipts = |group: &GroupSummary| group.members == 0 && group.id.starts_with(RECEIPTS_PREFIX);
        groups.iter().filter(|group| !is_receipts(group)).for_each(|group| series.add_group(group, image));
    }
    for (_, partitions) in broker.share_state.coordinators.inspect(|coordinator| coordinator.progress()) {
        for (key, offset, completed) in partitions {
            let Some(topic) = image.topics.by_id(key.topic_id) else { continue };
            if series.has_room(2, &key.group_id, &topic.name) {
                let labels = Labels::of("group", key.group_id.as_str()).and("topic", &*topic.name);
                let (labels, partition) =
                    (labels.and("partition", key.partition), (key.topic_id, key.partition));
                series.share_partitions.push(Position { labels, partition, offset, completed });
            }
        }
    }
    let wanted: BTreeSet<_> =
        series.commits().chain(&series.share_partitions).map(|it| it.partition).collect();
    let ends = high_watermarks(broker, image, Vec::from_iter(wanted), leaders, LEADER_TIMEOUT);
    let ends = Handle::current().block_on(ends);
    series.write(page, |position| {
        let done = position.offset.saturating_add(position.completed.into());
        Some(ends.get(&position.partition)?.ok()?.saturating_sub(done).max(0))
    });
    let measured = Handle::current().block_on(time_lag::measure(broker, image, &series.timed, &ends));
    let known =
        series.commits().zip(measured).filter_map(|(it, measured)| Some((&it.labels, measured.ok()?.lag?)));
    write_time_lag(page, &known.collect::<Vec<_>>());
}

fn write_time_lag(page: &mut Page, lags: &[(&Labels, TimeLag)]) {
    page.gauge(
        "ottla_consumergroup_lag_seconds",
        "The age of the first record at or after the committed offset.",
    )
    .samples(lags.iter().map(|(labels, lag)| (*labels, lag.ms as f64 / 1000.0)));
    let mut causes =
        page.gauge("ottla_consumergroup_lag_cause", "1 for why the lag in time is over the threshold.");
    for (labels, cause) in lags.iter().filter_map(|(labels, lag)| Some((labels, lag.cause?))) {
        causes.sample(&labels.and("cause", cause.name()), true);
    }
}

impl Series {
    /// Reserves room for `lines` lines, or counts them as omitted. Escaping at most doubles a group id.
    pub fn has_room(&mut self, lines: usize, group_id: &str, topic: &str) -> bool {
        let bytes = lines.saturating_mul(LINE_BYTES + 2 * group_id.len() + topic.len());
        let has_room = bytes <= SERIES_BYTES_MAX - self.bytes;
        match has_room {
            true => self.bytes += bytes,
            false => self.omitted += lines,
        }
        has_room
    }

    fn add_group(&mut self, group: &GroupSummary, image: &MetadataImage) {
        *self.states.entry((group.type_name, group.state_name)).or_default() += 1;
        if self.has_room(1, &group.id, "") {
            match group.type_name {
                "share" => self.share_members.push((Labels::of("group", group.id.as_str()), group.members)),
                _ => self.members.push((Labels::of("consumergroup", group.id.as_str()), group.members)),
            }
        }
        for (name, offsets) in &group.offsets {
            let Some(topic) = image.topics.by_name(name) else { continue };
            let current = || offsets.iter().filter_map(|it| Some((it, Commit::new(group, topic, it)?)));
            let count = current().count();
            if count > 0 && self.has_room(4 * count + 2, &group.id, name) {
                let labels = Labels::of("consumergroup", group.id.as_str()).and("topic", name.as_str());
                let positions = current().map(|(it, _)| Position {
                    labels: labels.and("partition", it.partition),
                    partition: (topic.id, it.partition),
                    offset: it.offset,
                    completed: 0,
                });
                let positions = positions.collect();
                self.timed.extend(current().map(|(_, commit)| commit));
                self.topics.push((labels, positions));
            }
        }
    }

    fn commits(&self) -> impl Iterator<Item = &Position> {
        self.topics.iter().flat_map(|(_, positions)| positions)
    }

    fn write(&self, page: &mut Page, lag: impl Fn(&Position) -> Option<i64>) {
        let mut states = page.gauge("ottla_groups", "Groups that this broker coordinates.");
        for (&(type_name, state), count) in &self.states {
            states.sample(&Labels::of("type", type_name).and("state", state), *count);
        }
        page.gauge("kafka_consumergroup_members", "Members of a classic, consumer or streams group.")
            .samples(self.members.iter().map(|(labels, members)| (labels, *members)));
        page.gauge("kafka_consumergroup_current_offset", "The committed offset.")
            .samples(self.commits().map(|it| (&it.labels, it.offset)));
        page.gauge("kafka_consumergroup_lag", "The high watermark minus the committed offset.")
            .samples(self.commits().filter_map(|it| Some((&it.labels, lag(it)?))));
        let sums = |value: &dyn Fn(&Position) -> Option<i64>| -> Vec<(&Labels, i64)> {
            let sum =
                |all: &[Position]| all.iter().try_fold(0i64, |sum, it| Some(sum.saturating_add(value(it)?)));
            self.topics.iter().filter_map(|(labels, positions)| Some((labels, sum(positions)?))).collect()
        };
        page.gauge("kafka_consumergroup_current_offset_sum", "The sum of the committed offsets in a topic.")
            .samples(sums(&|it| Some(it.offset)));
        page.gauge("kafka_consumergroup_lag_sum", "The lag in a topic, if that of each partition is known.")
            .samples(sums(&lag));
        page.gauge("ottla_share_group_members", "Members of a share group.")
            .samples(self.share_members.iter().map(|(labels, members)| (labels, *members)));
        page.gauge("ottla_share_group_start_offset", "The first offset whose delivery is not complete.")
            .samples(self.share_partitions.iter().map(|it| (&it.labels, it.offset)));
        page.gauge("ottla_share_group_lag", "Offsets whose delivery is not complete.")
            .samples(self.share_partitions.iter().filter_map(|it| Some((&it.labels, lag(it)?))));
        page.gauge("ottla_group_series_omitted", "Series of groups that did not fit on this page.")
            .value(self.omitted);
    }
}
