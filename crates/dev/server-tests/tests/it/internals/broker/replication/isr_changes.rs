use std::sync::Arc;

use ottla_commit_log::SimDisk;
use ottla_model::{LeaderEpoch, PartitionEpoch};
use ottla_replication::AlterIsr;
use ottla_server::internals::State;

use crate::internals::broker::partition::replica::durable_partition;

/// If both changes were in one request, the second would receive the result of the first.
#[tokio::test]
async fn newer_change_replaces_the_queued_one() {
    let (shard, slot) = durable_partition(&SimDisk::new()).await;
    let partition = shard.run(move |state| Arc::clone(&state.partition(slot).unwrap().handle)).await;
    let mut state = State::default();
    for epoch in [0, 1] {
        let (leader_epoch, partition_epoch) = (LeaderEpoch(0), PartitionEpoch(epoch));
        state.queue(&partition, AlterIsr { leader_epoch, partition_epoch, isr: Vec::new() });
    }
    let epochs: Vec<i32> = state.waiting.values().map(|(_, change)| change.partition_epoch.0).collect();
    assert_eq!(epochs, [1]);
}
