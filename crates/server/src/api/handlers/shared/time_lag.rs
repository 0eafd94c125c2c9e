//! Measures the lag in time behind committed offsets, for Diagnose and for the metrics.
//!
//! A partition in which a group has caught up needs only its high watermark. For the others, the leader reports the
//! log start and the last stable offset each time, and the next record unless it is cached.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_coordinator::group::{CommittedOffset, GroupSummary, Ownership};
use ottla_lag::{Activity, Cause, Outcome, Position, Query, TimeLag};
use ottla_metadata::configs::delivery::Timing;
use ottla_metadata::{MetadataImage, TopicImage, topic_key};
use ottla_model::{ErrorCode, Millis, NodeId, Offset, ProducerId, Uuid};
use ottla_protocol::Str;
use ottla_runtime::clock;
use tokio::time::Instant;

use super::groups;
use super::log_offsets::{Bound, LEADER_TIMEOUT, LogOffsets, log_offsets};
use crate::broker::Broker;
use crate::broker::lag::Cleanup;

/// A group's committed offset in one partition.
#[derive(Clone, Copy)]
pub struct Commit {
    pub partition: (Uuid, i32),
    offset: Offset,
    activity: Activity,
    last_progress: Millis,
    /// The producer whose open transaction has a later offset.
    pub pending: Option<ProducerId>,
}

/// The lag behind one [`Commit`].
#[derive(Clone, Copy)]
pub struct Measured {
    /// `None` if the next record has no timestamp.
    pub lag: Option<TimeLag>,
    /// When the next record is due, if there is one with a timestamp.
    pub next_due: Option<Millis>,
    /// Known if there is a next record.
    pub last_stable: Offset,
}

impl Commit {
    /// Returns `None` for an offset that marks no position in `topic`. Those of a deleted topic are removed a little
    /// later than the topic.
    pub fn new(group: &GroupSummary, topic: &TopicImage, committed: &CommittedOffset) -> Option<Self> {
        let is_of_topic = committed.topic_id == topic.id || committed.topic_id.is_zero();
        (is_of_topic && committed.offset >= 0 && topic.partitions.contains_key(&committed.partition)).then(
            || Self {
                partition: (topic.id, committed.partition),
                offset: Offset(committed.offset),
                activity: match group.pauses.end_of(&topic.name, committed.partition) {
                    Some(end) if end > clock::now() => Activity::Paused,
                    _ => match (Activity::of_state(group.state_name), committed.ownership) {
                        (Activity::Consuming, Ownership::Unsubscribed) => Activity::Unsubscribed,
                        (Activity::Consuming, Ownership::Unassigned) => Activity::Unassigned,
                        (activity, _) => activity,
                    },
                },
                last_progress: committed.last_progress,
                pending: committed.pending,
            },
        )
    }
}

/// Returns the lag behind each of `commits`, or why it is unknown. `ends` has the high watermarks of their partitions.
pub async fn measure(
    broker: &Broker,
    image: &MetadataImage,
    commits: &[Commit],
    ends: &LogOffsets,
) -> Vec<Result<Measured, ErrorCode>> {
    let at = |offsets: &LogOffsets, commit: &Commit| -> Result<Offset, ErrorCode> {
        offsets.get(&commit.partition).copied().unwrap_or(Err(ErrorCode::UnknownTopicId)).map(Offset)
    };
    let is_behind = |commit: &&Commit| at(ends, commit).is_ok_and(|end| commit.offset < end);
    let behind: BTreeSet<_> = commits.iter().filter(is_behind).map(|commit| commit.partition).collect();
    let list = |bound| {
        log_offsets(broker, image, Vec::from_iter(behind.clone()), bound, &broker.lag.peers, LEADER_TIMEOUT)
    };
    let (starts, stables) = tokio::join!(biased; list(Bound::LogStart), list(Bound::LastStable));

    // `None` stands for a group that has caught up.
    let query_of = |commit: &Commit| -> Result<Option<Query>, ErrorCode> {
        let end = at(ends, commit)?;
        if commit.offset >= end {
            return Ok(None);
        }
        Ok(Some(query(image, commit.partition, commit.offset.max(at(&starts, commit)?), end)?))
    };
    let wanted = commits.iter().filter_map(|commit| query_of(commit).ok()?).collect();
    let found = find_with_cache(broker, image, wanted).await;
    let (now, threshold_ms) = (clock::now(), broker.context.config.lag_threshold_ms);
    let measured = commits.iter().map(|commit| {
        let (next_record, last_stable, timing) = match query_of(commit)? {
            Some(query) => {
                (found[&query]?, at(&stables, commit)?, Timing::of(&image.configs.topic(&query.topic)))
            }
            None => (None, Offset::NONE, Timing::Immediate),
        };
        let (activity, last_progress, delay_ms) =
            (commit.activity, Some(commit.last_progress), timing.delay_ms());
        let mut lag =
            Position { activity, next_record, last_stable, last_progress, delay_ms }.lag(now, threshold_ms);
        if let Some(lag) =
            lag.as_mut().filter(|it| it.cause == Some(Cause::Stuck) && commit.pending.is_some())
        {
            lag.cause = Some(Cause::OpenTransaction);
        }
        let next_due = next_record.filter(|it| it.timestamp.0 >= 0).map(|it| it.timestamp + delay_ms);
        Ok(Measured { lag, next_due, last_stable })
    });
    measured.collect()
}

/// Returns the query for the first record of a partition from `offset` on and before `end`.
pub fn query(
    image: &MetadataImage,
    (topic_id, partition): (Uuid, i32),
    offset: Offset,
    end: Offset,
) -> Result<Query, ErrorCode> {
    let topic = image.topics.by_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    Ok(Query { topic: Str::from(&*topic.name), topic_id, partition, offset, end })
}

async fn find_with_cache(
    broker: &Broker,
    image: &MetadataImage,
    wanted: BTreeSet<Query>,
) -> BTreeMap<Query, Outcome> {
    let epoch = |query: &Query| {
        Some(image.topics.by_id(query.topic_id)?.partitions.get(&query.partition)?.leader_epoch)
    };
    let (mut found, mut missing, now) = (BTreeMap::new(), BTreeSet::new(), Instant::now());
    for query in wanted {
        match epoch(&query).and_then(|epoch| broker.lag.cache.lock().get(now, &query, epoch)) {
            Some(record) => drop(found.insert(query, Ok(record))),
            None => drop(missing.insert(query)),
        }
    }
    let (layers, mut cleanups) = (broker.context.layers_of(image), BTreeMap::new());
    for (query, outcome) in find(broker, image, missing, LEADER_TIMEOUT).await {
        if let (Ok(record), Some(epoch)) = (outcome, epoch(&query)) {
            let cleanup = *cleanups.entry(query.topic_id).or_insert_with(|| {
                let own = image.configs.topic(&query.topic);
                let policies = layers.of_topic(&own).get(topic_key!("cleanup.policy"));
                if policies.iter().any(|policy| policy == "compact") {
                    Cleanup::Compact
                } else {
                    Cleanup::Delete
                }
            });
            broker.lag.cache.lock().put(now, &query, epoch, cleanup, record);
        }
        found.insert(query, outcome);
    }
    found
}

/// Returns the outcome of each query from its partition's leader. Other brokers have `wait_max` for all of theirs.
pub async fn find(
    broker: &Broker,
    image: &MetadataImage,
    queries: BTreeSet<Query>,
    wait_max: Duration,
) -> BTreeMap<Query, Outcome> {
    let mut by_leader = BTreeMap::<NodeId, Vec<Query>>::new();
    for query in queries {
        let partition = image.topics.by_id(query.topic_id).and_then(|it| it.partitions.get(&query.partition));
        by_leader.entry(partition.map_or(NodeId::NONE, |it| it.leader)).or_default().push(query);
    }
    // Local reads block this task, so they must not use up the time of the requests to other brokers.
    let (node_id, mut found) = (broker.context.node_id, BTreeMap::new());
    if let Some(queries) = by_leader.remove(&node_id) {
        let outcomes = broker.lag.query(node_id, &queries, Instant::now()).await;
        found.extend(queries.into_iter().zip(outcomes));
    }
    let (deadline, mut calls) = (Instant::now() + wait_max, Vec::new());
    for (leader, queries) in by_leader {
        calls.push(async move {
            let outcomes = broker.lag.query(leader, &queries, deadline).await;
            queries.into_iter().zip(outcomes)
        });
    }
    found.extend(groups::all(calls.into_iter()).await.into_iter().flatten());
    found
}
