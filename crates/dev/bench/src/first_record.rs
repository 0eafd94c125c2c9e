//! The first record of a partition, whose acknowledgement shows that all replicas exist and the followers are fetching.
//!
//! That takes up to a second after a topic is created, which would otherwise dominate the p99 of a run.

use std::collections::BTreeSet;
use std::slice;

use anyhow::{Context, Result, ensure};
use ottla_protocol::api::produce::ProduceRequest;
use ottla_record::Codec;

use crate::cluster::{Cluster, TOPIC_TIMEOUT};
use crate::connection::{Connection, Topic, is_retriable, topic_data};
use crate::{payload, wait};

/// Creates a topic with one acknowledged record in each partition. The limit program needs none.
pub fn new_topic(cluster: &mut Cluster, partitions: i32, configs: &[(&str, &str)]) -> Result<Topic> {
    let topic = cluster.create(partitions, configs)?;
    if cluster.limit.is_none() {
        append(cluster, slice::from_ref(&topic))?;
    }
    Ok(topic)
}

/// Appends a record to every partition, with one request per leader, and retries the partitions that fail.
pub fn append(cluster: &Cluster, topics: &[Topic]) -> Result<()> {
    let (batch, version) = (payload::build(1, Codec::None), topics[0].produce_version);
    let mut pending: Vec<BTreeSet<i32>> =
        topics.iter().map(|topic| (0..topic.partitions).collect()).collect();
    wait::until("every partition has acknowledged a record", TOPIC_TIMEOUT, || {
        let leaders = topics.iter().map(|topic| cluster.leaders(topic)).collect::<Result<Vec<_>>>()?;
        let mut connections = Vec::new();
        for address in cluster.nodes.iter().map(|node| node.address) {
            let mut request = ProduceRequest { acks: -1, timeout_ms: 30_000, ..ProduceRequest::default() };
            for ((topic, leaders), pending) in topics.iter().zip(&leaders).zip(&pending) {
                let led = leaders.iter().filter(|(node, _)| node.address == address).flat_map(|(_, led)| led);
                let data =
                    topic_data(topic, led.copied().filter(|partition| pending.contains(partition)), &batch);
                request.topic_data.extend(Some(data).filter(|data| !data.partition_data.is_empty()));
            }
            if !request.topic_data.is_empty() {
                let mut connection = Connection::open(address)?;
                connection.set_timeout(TOPIC_TIMEOUT)?;
                connection.send(&request, version)?;
                connections.push(connection);
            }
        }
        for mut connection in connections {
            for response in connection.receive::<ProduceRequest>(version)?.responses {
                // A response has either the name or the id.
                let is_meant = |topic: &Topic| match response.topic_id.is_zero() {
                    true => *response.name == *topic.name,
                    false => response.topic_id == topic.id,
                };
                let index = topics.iter().position(is_meant).context("the response has another topic")?;
                for partition in response.partition_responses {
                    match partition.error_code {
                        0 => _ = pending[index].remove(&partition.index),
                        code => ensure!(is_retriable(code), "produce: {code} {:?}", partition.error_message),
                    }
                }
            }
        }
        Ok(pending.iter().all(BTreeSet::is_empty))
    })
}
