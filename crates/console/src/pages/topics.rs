//! The list of topics. Offsets and sizes are fetched for the rows shown, unless the list is sorted by them.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::{join, join4};
use ottla_admin::reach::{Condition, Coordinated, Reach};
use ottla_admin::selection;
use ottla_admin::survey::{self, Offsets, Progress, Storage};
use ottla_admin::tiering::Tiers;
use ottla_admin::units;
use ottla_client::admin::{GroupListing, OffsetSpec};
use ottla_client::metadata::{Metadata, TopicMetadata};

use crate::controls::table::Column::{self, Number, Text};
use crate::controls::table::List;
use crate::ui::blocks::Empty;
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::page::{Button, Page, TOPICS};
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};

const COLUMNS: &[Column] = &[
    Text("Name"),
    Text("State"),
    Number("Partitions"),
    Number("Replicas"),
    Number("Records"),
    Number("Size"),
    Number("Records/s"),
    Number("In"),
    Number("Out"),
    Number("Max lag"),
];

/// The offsets and sizes of some topics.
pub struct Usage {
    pub starts: Offsets,
    pub ends: Offsets,
    pub sizes: Offsets,
}

impl Usage {
    /// Fetches the usage of these topics, and concurrently awaits `other`.
    pub async fn fetch<T>(
        visit: &Visit,
        metadata: &Metadata,
        topics: &[Arc<str>],
        other: impl Future<Output = T>,
    ) -> (Self, T) {
        let (admin, timeout) = (visit.admin(), visit.detail_timeout());
        let (starts, ends, storage, other) = join4(
            survey::offsets(admin, metadata, topics, OffsetSpec::Earliest, timeout),
            survey::offsets(admin, metadata, topics, OffsetSpec::Latest, timeout),
            Storage::fetch(admin, metadata, Some(topics), timeout),
            other,
        )
        .await;
        (Self { starts, ends, sizes: storage.partition_bytes() }, other)
    }

    /// Returns the number of offsets in a topic, if that of every partition is known.
    pub fn records(&self, topic: &TopicMetadata) -> Option<i64> {
        selection::partitions_of(topic).map(|of| Some(self.ends.get(&of)? - self.starts.get(&of)?)).sum()
    }

    /// Returns the size of a topic without replication, if that of every partition is known.
    pub fn size(&self, topic: &TopicMetadata) -> Option<i64> {
        selection::partitions_of(topic).map(|of| self.sizes.get(&of).copied()).sum()
    }
}

pub fn replication_factor(topic: &TopicMetadata) -> i64 {
    topic.partitions.iter().map(|partition| partition.replicas.len() as i64).max().unwrap_or(0)
}

/// Returns the badge of a topic's state. The worst state sorts first.
pub fn state(reach: &Reach, topic: &TopicMetadata) -> Cell {
    let condition = reach.topic(topic);
    let (label, tone) = match condition {
        Condition::Healthy => ("Healthy", Tone::Good),
        Condition::UnderReplicated => ("Under-replicated", Tone::Warn),
        Condition::Unknown => ("Unknown", Tone::Warn),
        Condition::Unreachable => ("Unreachable", Tone::Bad),
        Condition::Offline => ("Offline", Tone::Bad),
    };
    Cell::badge(label, tone).sorted_as(Key::Number(-(condition as i64)))
}

/// Returns the note on the local size of a topic, which is empty unless the topic is tiered.
fn remote_size(tiers: &Tiers, topic: &TopicMetadata) -> String {
    match tiers.sum(topic, |tier| tier.remote_bytes) {
        _ if !tiers.is_tiered(&topic.name) => String::new(),
        Some(bytes) => format!("local, {} remote", units::bytes(bytes as f64)),
        None => "local".to_owned(),
    }
}

/// Returns the largest lag in each topic, or `None` if the offsets of any group are unknown.
fn max_lags<'a>(
    groups: &[GroupListing],
    progress: &'a Progress,
    metadata: &Metadata,
    ends: &Offsets,
) -> Option<HashMap<&'a str, Option<i64>>> {
    let mut largest = HashMap::new();
    for group in groups {
        for (topic, lag) in progress.lags(&group.id, metadata, ends)? {
            let max = largest.entry(topic).or_insert(Some(0));
            *max = max.zip(lag).map(|(max, lag)| lag.max(max));
        }
    }
    Coordinated::Groups.omission(metadata).is_none().then_some(largest)
}

pub async fn list(visit: &Visit) -> Outcome {
    let (metadata, reach) = join(visit.admin().metadata(), visit.reach()).await;
    let metadata = metadata?;
    let filters = [("", "Topics"), ("problems", "With problems"), ("internal", "Internal")];
    let mut list = List::new(visit, "topic", COLUMNS).filters(visit, &filters);
    let show = visit.params.get("show");
    let internal = visit.session().internal_topics(&metadata).await;
    let mut topics = selection::all_topics(&metadata);
    topics.retain(|topic| {
        list.matches(&topic.name)
            && match show {
                "problems" => reach.topic(topic) != Condition::Healthy,
                "internal" => internal.contains(topic),
                _ => !internal.contains(topic),
            }
    });
    match list.sorted_by() {
        "Name" => list.cut(&mut topics, |topic| Key::text(&topic.name)),
        "State" => list.cut(&mut topics, |topic| state(&reach, topic).key()),
        "Partitions" => list.cut(&mut topics, |topic| Key::Number(topic.partitions.len() as i64)),
        "Replicas" => list.cut(&mut topics, |topic| Key::Number(replication_factor(topic))),
        _ => {}
    }
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
    let progress = Progress::of_all(visit.admin(), visit.detail_timeout());
    let tiers = Tiers::fetch(visit.admin(), &metadata, &names, visit.detail_timeout());
    let (usage, (progress, tiers)) = Usage::fetch(visit, &metadata, &names, join(progress, tiers)).await;
    let (groups, progress) = progress.unwrap_or_default();
    let lags = max_lags(&groups, &progress, &metadata, &usage.ends).unwrap_or_default();
    let load: HashMap<_, _> =
        visit.session().load.known().topics.into_iter().map(|it| (it.topic, it.rates)).collect();
    let history = visit.session().history.borrow();
    let rows = topics.iter().map(|topic| {
        let rates = load.get(&topic.name).copied().unwrap_or_default();
        vec![
            Cell::link(&topic.name, Url::topic(&topic.name, "")),
            state(&reach, topic),
            Cell::count(topic.partitions.len() as i64),
            Cell::count(replication_factor(topic)),
            Cell::count(usage.records(topic)),
            Cell::bytes(usage.size(topic)).note(remote_size(&tiers, topic)),
            Cell::rate(history.rates.get(&topic.name).copied()),
            Cell::byte_rate(rates.bytes_in),
            Cell::byte_rate(rates.bytes_out),
            Cell::count(lags.get(&*topic.name).copied().flatten()),
        ]
    });
    let empty = Empty::new("topics", "No topics", "The cluster has no topic that you may see.");
    let empty = if visit.is_read_only() { empty } else { empty.link("Create a topic", "/new-topic") };
    let page = Page::of(TOPICS).button(Button::Primary, "Create topic", "/new-topic");
    Ok(page.with(list.table(rows.collect(), empty)).live().into())
}
