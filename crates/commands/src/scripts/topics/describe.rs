//! `kafka-topics --describe`: one line per topic and partition, or only the partitions that a report selects.

use ottla_admin::topics::{self, Detail, Health, PartitionView, TopicView};
use ottla_client::Admin;
use ottla_client::blocking::block_on;

use super::super::java;
use super::super::options::Options;
use super::super::table::joined;
use super::{Failure, REPORTS, existing, topic_id};

/// The condition that each of [`REPORTS`] selects.
const CONDITIONS: [Health; REPORTS.len()] =
    [Health::UnderReplicated, Health::UnderMinIsr, Health::AtMinIsr, Health::Unavailable];

pub fn describe(admin: &Admin, options: &Options) -> Result<(), Failure> {
    let page_size = options.number::<i32>("partition-size-limit-per-response")?.unwrap_or(2000);
    let id = topic_id(options)?;
    let metadata = block_on(admin.metadata())?;
    let topics = match id.map(|id| (id, metadata.topic_by_id(id))) {
        Some((id, None)) if !options.has("if-exists") => {
            return Err(Failure(format!("TopicId '{id}' does not exist as expected")));
        }
        Some((_, found)) => found.map(|topic| &**topic).into_iter().collect(),
        None => existing(&metadata, options)?,
    };
    let topics = java::hash_order(topics, |topic| &topic.name);
    for topic in block_on(topics::describe(admin, &topics, Detail::Full { page_size }))? {
        print(&topic, options);
    }
    Ok(())
}

fn print(topic: &TopicView, options: &Options) {
    let reports = REPORTS.iter().zip(CONDITIONS).filter(|(report, _)| options.has(report));
    let conditions: Vec<_> = reports.map(|(_, condition)| condition).collect();
    let overrides = options.has("topics-with-overrides");
    let configs = java::hash_order(topic.configs.iter().collect(), |config| &config.name);
    let configs = configs.into_iter().filter(|config| !config.is_default);
    let configs: Vec<_> = configs
        .map(|config| format!("{}={}", config.name, config.value.as_deref().unwrap_or("null")))
        .collect();
    if conditions.is_empty() && (!overrides || !configs.is_empty()) {
        let id = if topic.id.is_zero() { String::new() } else { format!("\tTopicId: {}", topic.id) };
        let factor = topic.partitions.first().map_or(0, PartitionView::replication_factor);
        let (name, count, configs) = (&topic.name, topic.partitions.len(), configs.join(","));
        println!(
            "Topic: {name}{id}\tPartitionCount: {count}\tReplicationFactor: {factor}\tConfigs: {configs}"
        );
    }
    for partition in topic.partitions.iter().filter(|_| !overrides) {
        if conditions.is_empty() || conditions.iter().any(|condition| topic.is(partition, *condition)) {
            println!("{}", line(&topic.name, partition));
        }
    }
}

fn line(name: &str, partition: &PartitionView) -> String {
    let leader = partition.leader.map_or("none".to_owned(), |id| id.to_string());
    let (index, replicas, isr) = (partition.index, joined(&partition.replicas), joined(&partition.isr));
    let moving = partition.reassignment.as_ref().map(|moving| {
        format!(
            "\tAdding Replicas: {}\tRemoving Replicas: {}",
            joined(&moving.adding),
            joined(&moving.removing)
        )
    });
    let elr = |ids: &Option<Vec<i32>>| ids.as_deref().map_or("N/A".to_owned(), joined);
    format!(
        "\tTopic: {name}\tPartition: {index}\tLeader: {leader}\tReplicas: {replicas}\tIsr: {isr}{}\tElr: \
         {}\tLastKnownElr: {}",
        moving.unwrap_or_default(),
        elr(&partition.elr),
        elr(&partition.last_known_elr),
    )
}
