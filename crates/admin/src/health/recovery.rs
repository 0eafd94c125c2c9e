//! Partitions whose election waits: for an eligible replica, for the brokers to report their logs, or for an operator.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::metadata::PartitionMetadata;
use ottla_client::{Client, Target};
use ottla_model::lists::abridged;
use ottla_model::{NodeId, TopicPartition};
use ottla_protocol::api::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsRequestCursor, TopicRequest,
};

use super::{Health, NAMED_MAX};
use crate::error::list;

/// Returns the topics that may have such a partition. The metadata does not show the eligible leader replicas.
pub fn candidates(health: &Health) -> BTreeSet<String> {
    // Without the ELR feature, a last member that runs and does not lead may have lost records.
    let runs = |it: &PartitionMetadata, id| health.metadata.broker(id).is_some() && !it.offline.contains(&id);
    let lacks_isr = |it: &PartitionMetadata| it.isr.iter().all(|id| runs(it, *id)) && it.replicas.len() > 1;
    let offline = health.offline.iter();
    let offline =
        offline.filter(|of| health.metadata.partition(&of.topic, of.partition).is_some_and(lacks_isr));
    offline.map(|of| of.topic.to_string()).collect()
}

/// Returns the partitions of these topics that have no leader, each with its ELR, as far as `broker` responds.
pub(super) async fn fetch(
    client: &Client,
    broker: NodeId,
    mut names: BTreeSet<String>,
) -> Vec<(TopicPartition, Vec<NodeId>)> {
    let (mut found, mut cursor) = (Vec::new(), None);
    while !names.is_empty() {
        let topics = names.iter().map(|name| TopicRequest { name: name.as_str().into() }).collect();
        let request = DescribeTopicPartitionsRequest { topics, cursor, ..Default::default() };
        let Ok(response) = client.call(Target::Node(broker), request).await else { break };
        for topic in &response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            for it in topic.partitions.iter().filter(|it| {
                it.leader_id < 0 && it.isr_nodes.iter().all(|id| !it.offline_replicas.contains(id))
            }) {
                found.push((
                    TopicPartition::new(name, it.partition_index),
                    it.eligible_leader_replicas.iter().flatten().copied().map(NodeId).collect(),
                ));
            }
        }
        let Some(next) = response.next_cursor else { break };
        names.retain(|name| name.as_str() >= next.topic_name.as_str());
        let (topic_name, partition_index) = (next.topic_name, next.partition_index);
        cursor = Some(DescribeTopicPartitionsRequestCursor { topic_name, partition_index });
    }
    found
}

/// Returns one line for each set of brokers that partitions wait for.
pub fn problems(health: &Health) -> Vec<String> {
    // The brokers that scrub are those that report their logs. Without any, no election waits for reports.
    if health.scrub.responses.is_empty() && health.scrub.failures.is_empty() {
        return Vec::new();
    }
    let mut waits = BTreeMap::<(bool, BTreeSet<NodeId>), Vec<String>>::new();
    for (of, elr) in &health.recovering {
        let Some(partition) = health.metadata.partition(&of.topic, of.partition) else { continue };
        let is_silent = |id: &NodeId| {
            health.metadata.broker(*id).is_none()
                || partition.offline.contains(id)
                || health.scrub.unsupported.contains(id)
        };
        let silent: BTreeSet<_> = partition.replicas.iter().copied().filter(is_silent).collect();
        let awaited = if elr.is_empty() { silent } else { elr.iter().copied().collect() };
        if !awaited.is_empty() && partition.replicas.len() > 1 {
            waits.entry((!elr.is_empty(), awaited)).or_default().push(of.to_string());
        }
    }
    let lines = waits.into_iter().take(NAMED_MAX).map(|((are_eligible, brokers), names)| {
        let names = abridged(names, NAMED_MAX);
        let noun = if brokers.len() == 1 { "broker" } else { "brokers" };
        if are_eligible {
            return format!(
                "the election for {names} waits for an eligible leader replica, on {noun} {}; the wait has no end, so \
                 start such a broker, or run `ottla elect unclean`, which can lose records",
                list(&Vec::from_iter(brokers))
            );
        }
        format!(
            "the election of the best log for {names} waits for {noun} {}; it ends after \
             unclean.recovery.timeout.ms if the last known leader is running, or at once with `ottla elect unclean`, \
             which can lose records",
            list(&Vec::from_iter(brokers))
        )
    });
    lines.chain(lost_logs(health)).collect()
}

/// Describes the partitions whose election waits for an operator, because their replicas have lost records.
fn lost_logs(health: &Health) -> Option<String> {
    let mut lost = health.scrub.damage();
    let has_eligible =
        |of: &TopicPartition| health.recovering.iter().any(|(it, elr)| it == of && !elr.is_empty());
    lost.retain(|it| it.awaits_election() && !has_eligible(&it.partition));
    let brokers = Vec::from_iter(BTreeSet::from_iter(lost.iter().map(|it| it.node)));
    lost.sort_by_key(|it| it.partition.topic.starts_with("__"));
    lost.dedup_by_key(|it| it.partition.clone());
    let names = abridged(lost.iter().map(|it| &it.partition), NAMED_MAX);
    let noun = if brokers.len() == 1 { "broker" } else { "brokers" };
    (!lost.is_empty()).then(|| {
        format!(
            "committed records of {names} may be lost with the logs on {noun} {}; restore those logs, or start \
             all brokers and continue without the records: `ottla elect unclean --all`",
            list(&brokers)
        )
    })
}
