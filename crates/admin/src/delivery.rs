//! The delay or the schedule of topics, and the records that wait because of it or of a share group's back-off.
//!
//! Ottla's brokers report these with DESCRIBE on the topic and the group. Other brokers deliver at once. Times are
//! milliseconds since the epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::GroupType;
use ottla_client::metadata::Metadata;
use ottla_client::{Client, Error, Result, Target};
pub use ottla_metadata::configs::delivery::Timing;
use ottla_model::{ErrorCode, NodeId, Offset, TopicPartition};
use ottla_protocol::api::describe_delivery::{
    ExtendedDescribeDeliveryRequest, ExtendedDescribeDeliveryResponse, ExtendedTopicDelivery,
};

use crate::groups::{GroupView, PartitionLag};
use crate::units;

/// What the leaders of some partitions have reported. Those that did not respond have no entries.
#[derive(Clone, Debug, Default)]
pub struct Deliveries {
    /// The topics' delays and schedules.
    pub timings: BTreeMap<String, Timing>,
    /// The partitions in which consumers cannot fetch all records yet.
    pub pending: BTreeMap<TopicPartition, Pending>,
    /// The partitions whose leaders know the share group's state.
    pub waiting: BTreeMap<TopicPartition, Waiting>,
    /// The share group's pause after each failed delivery but the last. Empty without a back-off.
    pub pauses_ms: Vec<i64>,
}

/// The offsets from a partition's first batch that is not due up to its high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The first of them.
    pub limit: Offset,
    /// Their number.
    pub records: i64,
    /// When the last is due, at the latest.
    pub until_ms: Option<i64>,
}

/// The records of a partition that a share group gets only later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// Their number. It includes scheduled records once the group has read up to them.
    pub records: i64,
    /// When the first wait ends.
    pub next_due_ms: Option<i64>,
    /// Whether later records are late, because too many wait for separate times or behind others of their key.
    pub is_blocked: bool,
    /// In key order, the record that holds the most others.
    pub held_by: Option<Offset>,
    /// Whether later records are late, because those that pause have reached `share.partition.max.record.locks`.
    pub is_full: bool,
}

impl Deliveries {
    /// Queries the leaders of these partitions, as the client's cached metadata has them, for at most `timeout`.
    pub async fn of_partitions(client: &Client, partitions: &[TopicPartition], timeout: Duration) -> Self {
        Self::fetch(client, None, partitions.iter().collect(), timeout).await
    }

    /// As [`Self::of_partitions`], for the `rows` of a share group. Returns `None` for another type of group.
    pub async fn of_group(
        client: &Client,
        view: &GroupView,
        rows: &[PartitionLag<'_>],
        timeout: Duration,
    ) -> Option<Self> {
        let partitions =
            (view.kind == GroupType::Share).then(|| rows.iter().map(|row| &row.partition).collect())?;
        Some(Self::fetch(client, Some(view), partitions, timeout).await)
    }

    async fn fetch(
        client: &Client,
        view: Option<&GroupView>,
        partitions: BTreeSet<&TopicPartition>,
        timeout: Duration,
    ) -> Self {
        let (metadata, mut by_broker) = (client.metadata(), BTreeMap::<NodeId, BTreeSet<&str>>::new());
        // The coordinator knows the pauses of a group that has no partitions yet.
        by_broker.extend(view.map(|view| (view.group.coordinator, BTreeSet::new())));
        for of in &partitions {
            if let Some(leader) = metadata.partition(&of.topic, of.partition).and_then(|it| it.leader) {
                by_broker.entry(leader).or_default().insert(&of.topic);
            }
        }
        let mut calls = Vec::new();
        for (broker, topics) in by_broker {
            let group_id = view.map(|view| view.group.id.as_str().into());
            let request = ExtendedDescribeDeliveryRequest {
                group_id,
                topics: topics.into_iter().map(Into::into).collect(),
            };
            calls.push(client.within(
                timeout,
                "DescribeDelivery",
                describe(client, Target::Node(broker), request),
            ));
        }
        let mut found = Self::default();
        for response in join_all(calls).await.into_iter().flatten() {
            response.topics.iter().for_each(|topic| found.add(topic, &partitions));
            found.pauses_ms = response.pauses_ms;
        }
        found
    }

    fn add(&mut self, topic: &ExtendedTopicDelivery, wanted: &BTreeSet<&TopicPartition>) {
        self.timings.insert(topic.name.as_str().to_owned(), timing_of(topic));
        let known = |value: i64| (value >= 0).then_some(value);
        let rows = topic
            .partitions
            .iter()
            .map(|row| (TopicPartition::new(topic.name.as_str(), row.partition_index), row));
        for (of, row) in rows.filter(|(of, _)| wanted.contains(of)) {
            if let records @ 1.. = row.pending_records {
                let (limit, until_ms) = (Offset(row.limit_offset), known(row.pending_until_ms));
                self.pending.insert(of.clone(), Pending { limit, records, until_ms });
            }
            if let Some(records) = known(row.waiting_records) {
                let (next_due_ms, is_blocked) = (known(row.next_due_ms), row.is_blocked);
                let held_by = known(row.held_by_offset).map(Offset);
                self.waiting
                    .insert(of, Waiting { records, next_due_ms, is_blocked, held_by, is_full: row.is_full });
            }
        }
    }

    /// Returns whether the share group has a back-off or waiting records, or reads a delayed or scheduled topic.
    pub fn may_wait(&self) -> bool {
        !self.pauses_ms.is_empty()
            || self.timings.values().any(|timing| *timing != Timing::Immediate)
            || self.waiting.values().any(|waiting| waiting.records > 0)
    }

    /// Returns the pauses as text, such as `1 s, 1.5 s, 2.25 s`, if the group has a back-off.
    pub fn pauses(&self) -> Option<String> {
        (!self.pauses_ms.is_empty())
            .then(|| Vec::from_iter(self.pauses_ms.iter().map(|ms| period(*ms))).join(", "))
    }

    /// Returns a sentence for each reason why partitions deliver no further records.
    pub fn obstacles(&self) -> Vec<String> {
        let sentence = |applies: fn(&Waiting) -> bool, state: &str| {
            let mut affected = self.waiting.iter().filter(|(_, waiting)| applies(waiting));
            Some(match (affected.next()?.0, affected.count()) {
                (first, 0) => format!("{first} is {state}"),
                (first, others) => {
                    format!("{first} and {} are {state}", units::plural(others, "other partition"))
                }
            })
        };
        let blocked = "blocked: too many records wait for separate times or in key order, so later ones are late; \
                       use coarser times or more partitions";
        let full =
            "at share.partition.max.record.locks with failed records, so later ones wait for their retries";
        let by_keys = self.waiting.iter().filter(|(_, waiting)| waiting.is_blocked).filter_map(|(of, waiting)| {
            Some(format!(
                "{of} is blocked: too many records wait in key order, so later ones are late; offset {} holds the most",
                waiting.held_by?.0
            ))
        });
        let others =
            [sentence(|it| it.is_blocked && it.held_by.is_none(), blocked), sentence(|it| it.is_full, full)];
        by_keys.chain(others.into_iter().flatten()).collect()
    }

    /// Returns a sentence for each partition that is not blocked, and in which records wait for others of their keys.
    pub fn holders(&self) -> impl Iterator<Item = String> {
        self.waiting.iter().filter(|(_, waiting)| !waiting.is_blocked).filter_map(|(of, waiting)| {
            Some(format!("in {of}, offset {} holds the most later records of its key", waiting.held_by?.0))
        })
    }
}

/// Formats a pause or a delay like [`units::period`], but keeps the fraction of a few seconds.
pub fn period(ms: i64) -> String {
    if (1_000..60_000).contains(&ms) { format!("{} s", ms as f64 / 1e3) } else { units::period(ms) }
}

/// Returns the brokers that have a replica of a topic.
pub fn replicas(metadata: &Metadata, topic: &str) -> BTreeSet<NodeId> {
    let partitions = metadata.topics.get(topic).into_iter().flat_map(|topic| &topic.partitions);
    partitions.flat_map(|partition| partition.replicas.iter().copied()).collect()
}

/// Returns those of `brokers` that respond within `timeout`, and would deliver every record at once.
pub async fn unsupporting(client: &Client, brokers: &[NodeId], timeout: Duration) -> Vec<NodeId> {
    let call = |id: &NodeId| {
        client.within(timeout, "DescribeDelivery", describe(client, Target::Node(*id), Default::default()))
    };
    let results = join_all(Vec::from_iter(brokers.iter().map(call))).await.into_iter().zip(brokers);
    results.filter(|(result, _)| result.as_ref().is_err_and(is_unsupported)).map(|(_, id)| *id).collect()
}

/// Returns the timings of the topics that one broker reports within `timeout`.
pub async fn timings_at(
    client: &Client,
    broker: NodeId,
    topics: &[&str],
    timeout: Duration,
) -> BTreeMap<String, Timing> {
    let request = ExtendedDescribeDeliveryRequest {
        group_id: None,
        topics: topics.iter().map(|it| (*it).into()).collect(),
    };
    let response =
        client.within(timeout, "DescribeDelivery", describe(client, Target::Node(broker), request)).await;
    response
        .iter()
        .flat_map(|it| &it.topics)
        .map(|topic| (topic.name.as_str().to_owned(), timing_of(topic)))
        .collect()
}

/// Returns the timing of a topic, from the first broker that reports it. It is immediate if none supports another.
///
/// # Errors
/// The topic is unknown or may not be described, or no broker responds within `timeout`.
pub async fn timing(client: &Client, topic: &str, timeout: Duration) -> Result<Timing> {
    let attempt = |_| async {
        let brokers = Vec::from_iter(client.metadata().brokers.keys().copied().map(Target::Node));
        let mut supports_any = true;
        for target in [Target::Any].into_iter().chain(brokers) {
            let request = ExtendedDescribeDeliveryRequest { group_id: None, topics: vec![topic.into()] };
            match describe(client, target, request).await {
                Err(error) if is_unsupported(&error) || !supports_any => supports_any = false,
                response => {
                    let unknown = || Error::broker(ErrorCode::UnknownTopicOrPartition, Some(topic));
                    return response?.topics.first().map(timing_of).ok_or_else(unknown);
                }
            }
        }
        Ok(Timing::Immediate)
    };
    client.retry(timeout, "DescribeDelivery", attempt).await
}

fn is_unsupported(error: &Error) -> bool {
    error.code() == Some(ErrorCode::UnsupportedVersion)
}

fn timing_of(topic: &ExtendedTopicDelivery) -> Timing {
    match topic.delay_ms {
        ms @ 1.. => Timing::Delayed(ms),
        _ if topic.is_scheduled => Timing::Scheduled,
        _ => Timing::Immediate,
    }
}

async fn describe(
    client: &Client,
    target: Target,
    request: ExtendedDescribeDeliveryRequest,
) -> Result<ExtendedDescribeDeliveryResponse> {
    let response = client.call_private(target, request).await?;
    Error::check(response.error_code, None::<&str>).map(|()| response)
}
