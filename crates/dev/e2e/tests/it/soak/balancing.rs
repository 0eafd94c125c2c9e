//! The balancer: the replicas of the tiered topic are regularly taken off one broker, and the balancer must move some
//! back. The new replicas start from the tier, while the topic is written and scanned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use ottla_client::admin::{ConfigResourceType, ReplicationFactorChange};
use ottla_client::blocking::Admin;
use ottla_client::model::{NodeId, TopicPartition};

use super::durability::UNREPLICATED;
use super::run::{PARTITIONS, Run, Workload};
use super::tiering::TIERED;
use super::workloads::set_configs;

/// The least time between two uneven assignments. After it, no broker reports the replicas from before the last one.
const INTERVAL: Duration = Duration::from_secs(35);

pub fn prepare(admin: &Admin) -> Result<()> {
    let configs = [
        ("balancer.mode", "continuous"),
        ("balancer.interval.ms", "3000"),
        ("balancer.exclude.topics", UNREPLICATED),
    ];
    set_configs(admin, ConfigResourceType::Broker, "", &configs)
}

pub fn start(run: &Arc<Run>) {
    let group = Workload::Balanced.alone();
    run.spawn(group, move |run| {
        let admin = Admin::new(run.config())?;
        for count in 1.. {
            let [emptied, others @ ..] = [0, 1, 2].map(|at| NodeId((count + at) % 3 + 1));
            while run.pace() && run.tolerate(assign(&admin, &others))?.is_none() {}
            let begun = Instant::now();
            while begun.elapsed() < INTERVAL || run.tolerate(has_replica(&admin, emptied))? != Some(true) {
                if !run.pace() {
                    return Ok(());
                }
            }
            run.report_all(group, count.into());
        }
        Ok(())
    });
}

fn partitions() -> impl Iterator<Item = TopicPartition> {
    (0..PARTITIONS).map(|partition| TopicPartition::new(TIERED, partition))
}

fn assign(admin: &Admin, replicas: &[NodeId]) -> ottla_client::Result<()> {
    let changes: BTreeMap<_, _> = partitions().map(|of| (of, Some(replicas.to_vec()))).collect();
    admin.alter_partition_reassignments(&changes, ReplicationFactorChange::Allowed)?.into_values().collect()
}

/// Returns whether a broker has an in-sync replica of a partition that is not being reassigned.
fn has_replica(admin: &Admin, broker: NodeId) -> ottla_client::Result<bool> {
    let metadata = admin.metadata()?;
    let mut partitions = metadata.topic(TIERED).into_iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.any(|it| it.replicas.len() == 2 && it.isr.contains(&broker)))
}
