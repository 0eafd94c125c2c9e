//! The list of topics. Offsets and sizes are fetched for the rows shown, unless the list is sorted by them.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::join4;
use ottla_admin::selection;
use ottla_admin::survey::{self, Offsets, Progress, Storage};
use ottla_admin::units;
use ottla_client::admin::OffsetSpec;
use ottla_client::metadata::{Metadata, TopicMetadata};

use crate::ui::blocks::Empty;
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::page::{Button, Page, TOPICS};
use crate::ui::table::Column::{self, Number, Text};
use crate::ui::table::List;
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

/// Returns the state of a topic's worst partition.
fn condition(topic: &TopicMetadata) -> (&'static str, Tone) {
    if topic.partitions.iter().any(|partition| partition.leader.is_none()) {
        ("Offline", Tone::Bad)
    } else if topic.partitions.iter().any(|partition| partition.isr.len() < partition.replicas.len()) {
        ("Under-replicated", Tone::Warn)
    } else {
        ("Healthy", Tone::Good)
    }
}

/// Returns the badge of a topic's state. The worst state sorts first.
pub fn state(topic: &TopicMetadata) -> Cell {
    let (label, tone) = condition(topic);
    Cell::badge(label, tone).sorted_as(Key::Number(-(tone as i64)))
}

pub async fn list(visit: &Visit) -> Outcome {
    let metadata = visit.admin().metadata().await?;
    let filters = [("", "Topics"), ("problems", "With problems"), ("internal", "Internal")];
    let mut list = List::new(visit, "topic", COLUMNS).filters(visit, &filters);
    let show = visit.params.get("show");
    let mut topics = selection::topics_by_regex(&metadata, None);
    topics.retain(|topic| {
        list.matches(&topic.name)
            && match show {
                "problems" => condition(topic).1 != Tone::Good,
                "internal" => selection::is_internal(topic),
                _ => !selection::is_internal(topic),
            }
    });
    match list.sorted_by() {
        "Name" => list.cut(&mut topics, |topic| Key::text(&topic.name)),
        "State" => list.cut(&mut topics, |topic| state(topic).key()),
        "Partitions" => list.cut(&mut topics, |topic| Key::Number(topic.partitions.len() as i64)),
        "Replicas" => list.cut(&mut topics, |topic| Key::Number(replication_factor(topic))),
        _ => {}
    }
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
    let progress = Progress::of_all(visit.admin(), visit.detail_timeout());
    let (usage, progress) = Usage::fetch(visit, &metadata, &names, progress).await;
    let progress = progress.unwrap_or_default().1;
    let mut lags = HashMap::<&str, HashMap<&str, i64>>::new();
    for (group, partition, lag) in progress.lags(&usage.ends) {
        *lags.entry(&partition.topic).or_default().entry(group).or_default() += lag;
    }
    let history = visit.session().history.borrow();
    let rows = topics.iter().map(|topic| {
        let rate = history.rates.get(&topic.name).map(|rate| (rate * 100.0) as i64);
        vec![
            Cell::link(&topic.name, Url::topic(&topic.name, "")),
            state(topic),
            Cell::count(topic.partitions.len() as i64),
            Cell::count(replication_factor(topic)),
            Cell::count(usage.records(topic)),
            Cell::bytes(usage.size(topic)),
            Cell::number(rate, |hundredths| units::short(hundredths as f64 / 100.0)),
            Cell::count(lags.get(&*topic.name).and_then(|groups| groups.values().copied().max())),
        ]
    });
    let empty = Empty::new("topics", "No topics", "The cluster has no topic that you may see.");
    let empty = if visit.is_read_only() { empty } else { empty.link("Create a topic", "/new-topic") };
    let page = Page::of(TOPICS).button(Button::Primary, "Create topic", "/new-topic");
    Ok(page.with(list.table(rows.collect(), empty)).live().into())
}
