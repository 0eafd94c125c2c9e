use std::ops::Range;
use std::sync::Arc;

use ottla_commit_log::{LogConfig, SimDisk};
use ottla_model::{LeaderEpoch, Millis, Monotonic, NodeId, Offset, Uuid};
use ottla_replication::{EpochEnd, Registration};
use ottla_server::broker::partition::{Correction, Partition, Replicated};
use ottla_server::internals::copy;

use crate::internals::broker::partition::replica::{durable_partition, log_dir, name, registration, stamped};

/// Appends records to a follower as if fetched from a leader in `epoch`.
fn replicate(partition: &mut Partition, epoch: i32, offsets: Range<i64>, high_watermark: i64) {
    let replicated = Replicated {
        epoch: LeaderEpoch(epoch),
        batches: offsets.map(|offset| stamped(offset, epoch)).collect(),
        high_watermark: Offset(high_watermark),
        log_start: Offset::ZERO,
    };
    partition.replicate(replicated, Millis(1)).unwrap();
}

/// During a follower's move, a new leader makes it truncate records that were already copied. Their replacements
/// are committed before the move continues. The stale records have the same offsets and must not survive in the
/// future log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_truncated_during_a_move_are_removed_from_the_future_log() {
    let (shard, slot) = durable_partition(&SimDisk::new()).await;
    let mut future = log_dir(&SimDisk::new())
        .create_future_log(&name(), Uuid::ONE, LogConfig::default(), Millis(1))
        .unwrap();
    let follow = |epoch| Registration { leader_epoch: LeaderEpoch(epoch), ..registration(NodeId(2)) };
    let (third, fifth) = (follow(3), follow(5));
    let handle = shard
        .run(move |state| {
            let partition = state.partition(slot).unwrap();
            partition.apply(&third, Monotonic(1));
            replicate(partition, 3, 0..100, 80);
            Arc::clone(&partition.handle)
        })
        .await;
    while copy(&handle, &mut future).unwrap() > 0 {}
    assert_eq!(future.log_end_offset(), Offset(100));
    shard
        .run(move |state| {
            let partition = state.partition(slot).unwrap();
            partition.apply(&fifth, Monotonic(1));
            let end = EpochEnd { epoch: LeaderEpoch(3), end: Offset(90) };
            let diverged = Correction::Diverged(end, Offset::ZERO);
            partition.correct(LeaderEpoch(5), diverged, Millis(1)).unwrap();
            replicate(partition, 5, 90..150, 150);
        })
        .await;
    while copy(&handle, &mut future).unwrap() > 0 {}
    assert_eq!(future.log_end_offset(), Offset(150));
    let copied = future.view().read_bytes(Offset::ZERO, Offset::MAX, usize::MAX).unwrap();
    assert!(copied == handle.read_bytes(Offset::ZERO, usize::MAX).unwrap());
}
