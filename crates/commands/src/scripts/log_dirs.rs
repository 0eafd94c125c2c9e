//! `kafka-log-dirs`: prints the log directories of brokers and the sizes of their replicas, as JSON.

use std::collections::BTreeSet;

use ottla_client::admin::LogDir;
use ottla_client::blocking::block_on;
use ottla_client::model::{ErrorCode, NodeId, TopicPartition};
use serde_json::{Value, json};

use super::java::{self, DEFAULT_CAPACITY, request_failed};
use super::options::{Exit, Options, Outcome};
use super::{session, table};

pub const OPTIONS: &str = "
    --describe            Describe the log directories; required
    --topic-list <names>  Only these topics, separated by commas
    --broker-list <ids>   Only these brokers, separated by commas
";

pub fn run(options: &Options) -> Outcome {
    options.require(&["bootstrap-server", "describe"])?;
    let topics = list(options, "topic-list")?;
    let id = |text: &str| text.parse().map_err(|_| Exit::Failed(format!("For input string: \"{text}\"")));
    let named = list(options, "broker-list")?.into_iter().map(id).collect::<Outcome<BTreeSet<i32>>>()?;
    let admin = session::open(options)?;
    let metadata = block_on(admin.metadata()).map_err(request_failed)?;
    let live: BTreeSet<_> = metadata.brokers.keys().map(|broker| broker.0).collect();
    if !named.is_subset(&live) {
        return Err(Exit::Failed(format!(
            "ERROR: The given brokers do not exist from --broker-list: {}. Current existent brokers: {}",
            table::joined(&in_order(DEFAULT_CAPACITY, &(&named - &live))),
            table::joined(&in_order(DEFAULT_CAPACITY, &live))
        )));
    }
    let brokers = if named.is_empty() { live } else { named };
    println!("Querying brokers for log directories information");
    let mut described = Vec::new();
    for broker in in_order(1, &brokers) {
        let directories = block_on(admin.describe_log_dirs(NodeId(broker))).map_err(request_failed)?;
        if directories.is_empty() {
            // Brokers before 3.2 have no error code for this.
            return Err(request_failed(ErrorCode::ClusterAuthorizationFailed.into()));
        }
        let directories = java::hash_order(directories, |directory| directory.log_dir.as_str());
        let directories: Vec<_> = directories.iter().map(|directory| to_json(directory, &topics)).collect();
        described.push(json!({"broker": broker, "logDirs": directories}));
    }
    let ids = table::joined(&in_order(DEFAULT_CAPACITY, &brokers));
    println!("Received log directory information from brokers {ids}");
    println!("{}", json!({"brokers": described, "version": 1}));
    Ok(())
}

fn list<'a>(options: &'a Options, name: &str) -> Outcome<BTreeSet<&'a str>> {
    Ok(options.value(name)?.unwrap_or_default().split(',').filter(|item| !item.is_empty()).collect())
}

fn in_order(capacity: usize, ids: &BTreeSet<i32>) -> Vec<i32> {
    java::hash_order_by(capacity, ids.iter().copied().collect(), |id| *id as u32)
}

pub fn to_json(directory: &LogDir, topics: &BTreeSet<&str>) -> Value {
    let replicas = directory.topics.iter().flat_map(|topic| {
        let replicas = topic.partitions.iter();
        replicas.map(|replica| (TopicPartition::new(topic.name.as_str(), replica.partition_index), replica))
    });
    // Apache Kafka's tool copies the selected replicas from one hash map into another.
    let hash = |(partition, _): &(TopicPartition, _)| java::partition_hash(partition);
    let mut replicas = java::hash_order_by(DEFAULT_CAPACITY, replicas.collect(), hash);
    replicas.retain(|(partition, _)| topics.is_empty() || topics.contains(&*partition.topic));
    let replicas =
        java::hash_order_by(DEFAULT_CAPACITY, replicas, hash).into_iter().map(|(partition, replica)| {
            json!({
                "partition": partition.to_string(),
                "size": replica.partition_size,
                "offsetLag": replica.offset_lag,
                "isFuture": replica.is_future_key,
            })
        });
    let error = (directory.error_code != 0).then(|| {
        let code = ErrorCode::from_wire(directory.error_code);
        format!("org.apache.kafka.common.errors.{}", java::class(code))
    });
    json!({"partitions": replicas.collect::<Vec<_>>(), "error": error, "logDir": directory.log_dir.as_str()})
}
