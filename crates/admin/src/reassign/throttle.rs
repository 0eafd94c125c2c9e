//! Replication throttles for reassignments: a rate on each broker, and a list of throttled replicas on each topic.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Admin;
use ottla_client::admin::{ConfigResourceType, Resource};
use ottla_model::TopicPartition;

use super::{Assignment, Ongoing, sources};
use crate::error::list;
use crate::selection::{self, ids};
use crate::{Result, configs};

pub(crate) const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The replicas to throttle: for each partition, the brokers that send it and the brokers that receive it.
#[derive(Clone, Debug)]
pub struct ThrottlePlan(BTreeMap<TopicPartition, [Vec<i32>; 2]>);

impl ThrottlePlan {
    /// Covers the reassignments in progress. Every plan includes them, because a topic has only one list of throttled
    /// replicas and a broker only one rate.
    pub fn new(ongoing: &Ongoing) -> Self {
        Self(
            ongoing.iter().map(|(of, moving)| (of.clone(), [sources(moving), ids(&moving.adding)])).collect(),
        )
    }

    /// Adds the reassignment from `current` to `target`. A partition that is already moving keeps its sources.
    #[must_use]
    pub fn with(mut self, current: &Assignment, target: &Assignment) -> Self {
        for (partition, replicas) in target {
            let now = || [current.get(partition).cloned().unwrap_or_default(), Vec::new()];
            let [from, to] = self.0.entry(partition.clone()).or_insert_with(now);
            *to = replicas.iter().filter(|id| !from.contains(id)).copied().collect();
        }
        self
    }

    /// Drops the partitions that gain no replica. `kafka-reassign-partitions` throttles those too.
    #[must_use]
    pub fn without_unmoved(mut self) -> Self {
        self.0.retain(|_, [_, to]| !to.is_empty());
        self
    }

    /// Sets the throttle, in bytes per second. Call it before the reassignment starts, so that none runs unthrottled.
    pub async fn apply(&self, admin: &Admin, rate: u64) -> Result<()> {
        for topic in topics(self.0.keys()) {
            let set = [0, 1].map(|side| {
                let of_topic = self.0.iter().filter(|(partition, _)| *partition.topic == *topic);
                let replicas = of_topic
                    .flat_map(|(of, ids)| ids[side].iter().map(move |id| format!("{}:{id}", of.partition)));
                (REPLICAS[side].to_owned(), list(&Vec::from_iter(replicas.collect::<BTreeSet<_>>())))
            });
            configs::alter(admin, &Resource { kind: ConfigResourceType::Topic, name: topic }, &set, &[])
                .await?;
        }
        // Only a broker itself accepts its rate, and a broker that is down replicates nothing.
        let involved: BTreeSet<i32> = self.0.values().flatten().flatten().copied().collect();
        set_rates(admin, &(&involved & &selection::brokers(&*admin.metadata().await?)), &RATES, rate).await
    }
}

/// Returns the topics of partitions.
pub fn topics<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> BTreeSet<String> {
    partitions.into_iter().map(|partition| partition.topic.to_string()).collect()
}

/// Throttles the moves between the log directories of these brokers, in bytes per second.
pub async fn set_log_dir_rate(admin: &Admin, brokers: &BTreeSet<i32>, rate: u64) -> Result<()> {
    set_rates(admin, brokers, &[LOG_DIR_RATE], rate).await
}

async fn set_rates(admin: &Admin, brokers: &BTreeSet<i32>, names: &[&str], rate: u64) -> Result<()> {
    let set: Vec<_> = names.iter().map(|name| ((*name).to_owned(), rate.to_string())).collect();
    for id in brokers {
        configs::alter(admin, &broker(*id), &set, &[]).await?;
    }
    Ok(())
}

/// Removes the throttles of all live brokers, and of these topics or, with `None`, of all topics. Topics that were
/// deleted in the meantime are skipped.
pub async fn remove(admin: &Admin, topics: Option<&BTreeSet<String>>) -> Result<()> {
    let metadata = admin.metadata().await?;
    let existing = metadata.topics.keys().map(ToString::to_string);
    let existing = existing.filter(|topic| topics.is_none_or(|topics| topics.contains(topic))).collect();
    remove_from_topics(admin, &existing).await?;
    remove_from_brokers(admin, &selection::brokers(&metadata)).await
}

/// Calls [`remove`] for these topics unless a reassignment is in progress. Returns whether it did.
pub async fn remove_if_idle(admin: &Admin, topics: &BTreeSet<String>) -> Result<bool> {
    let is_idle = admin.list_partition_reassignments(None).await?.is_empty();
    if is_idle {
        remove(admin, Some(topics)).await?;
    }
    Ok(is_idle)
}

/// Removes all throttle rates from these brokers.
pub async fn remove_from_brokers(admin: &Admin, brokers: &BTreeSet<i32>) -> Result<()> {
    for id in brokers {
        configs::alter(admin, &broker(*id), &[], &[RATES[0], RATES[1], LOG_DIR_RATE].map(String::from))
            .await?;
    }
    Ok(())
}

/// Removes the lists of throttled replicas from these topics.
pub async fn remove_from_topics(admin: &Admin, topics: &BTreeSet<String>) -> Result<()> {
    for name in topics {
        let topic = Resource { kind: ConfigResourceType::Topic, name: name.clone() };
        configs::alter(admin, &topic, &[], &REPLICAS.map(String::from)).await?;
    }
    Ok(())
}

fn broker(id: i32) -> Resource {
    Resource { kind: ConfigResourceType::Broker, name: id.to_string() }
}
