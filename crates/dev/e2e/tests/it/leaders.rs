//! Moves the leadership of a partition without stopping a node.

use anyhow::{Result, ensure};
use ottla_client::admin::ElectionType;
use ottla_client::model::TopicPartition;
use ottla_e2e::cluster::{Cluster, TIMEOUT};
use ottla_e2e::wire;

use crate::transactions::observer::{Observer, eventually};

/// Makes a broker the preferred and the current leader of a partition that has a replica on every broker, and waits
/// until all brokers know that.
pub fn move_leader(
    cluster: &mut Cluster,
    observer: &Observer,
    topic: &str,
    partition: i32,
    leader: i32,
) -> Result<()> {
    let mut replicas = cluster.brokers();
    replicas.sort_by_key(|id| *id != leader);
    cluster.node(leader).connect(TIMEOUT)?.reassign(topic, partition, &replicas)?;
    eventually(|| {
        observer
            .admin
            .elect_leaders(ElectionType::Preferred, Some(&[TopicPartition::new(topic, partition)]))?;
        let state = cluster.partition(topic, partition)?;
        ensure!(state.leader == leader, "node {leader} does not lead {topic}-{partition}: {state:?}");
        Ok(())
    })?;
    wire::await_applied(observer.bootstrap())
}
