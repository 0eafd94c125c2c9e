//! An eligible leader replica whose empty log starts after its leader's.

use std::sync::Arc;

use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_commit_log::{Disposition, LogConfig, SimDisk};
use ottla_metadata::configs::mirrors::{MirrorState, PartitionSet, TopicMirror};
use ottla_model::{LeaderEpoch, Millis, Monotonic, NodeId, Offset, TopicPartition, Uuid};
use ottla_server::broker::partition::{Correction, Replicated};

use super::replica::{durable_partition, log_dir, registration};

/// The replica has skipped to offset 8, where its source starts. The new leader still has the offsets 0 to 7, and may
/// not know yet that they are committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_mirror_replica_restarts_at_its_leaders_earlier_start_unless_it_is_eligible() {
    for (elr, high_watermark, expected) in [(1, 0, 8), (1, 8, 8), (3, 0, 0), (3, 8, 0)] {
        let (shard, slot) = durable_partition(&SimDisk::new()).await;
        let end = shard.run(move |state| {
            let (partition, epoch) = (state.partition(slot).unwrap(), LeaderEpoch(0));
            let mirror = TopicMirror {
                name: "m".into(),
                state: MirrorState::Mirroring,
                source_topic_id: None,
                writable: PartitionSet::default(),
            };
            partition.set_mirror(Some(Arc::new(mirror)), &[NodeId(elr)]);
            partition.apply(&registration(NodeId(2)), Monotonic(1));
            partition.correct(epoch, Correction::BeginsAt(Offset(8)), Millis(1)).unwrap();
            let replicated = Replicated {
                epoch,
                batches: Default::default(),
                high_watermark: Offset(high_watermark),
                log_start: Offset(0),
            };
            partition.replicate(replicated, Millis(1)).map(|log| log.end)
        });
        assert_eq!(end.await.unwrap(), Offset(expected), "ELR {elr}, high watermark {high_watermark}");
    }
}

/// Returns the log end offset that recovery would find if the process were killed at this point.
fn end_after_kill(disk: &SimDisk) -> Offset {
    let choose = |_: &TopicPartition, _: Option<Uuid>| Disposition::Load(LogConfig::default());
    let after = disk.crash(CrashImage::ProcessKilled);
    let loaded = log_dir(&after).load_all(1, &choose, Millis(2)).unwrap();
    loaded.logs.first().map_or(Offset::ZERO, |log| log.log_end_offset())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eligible_replica_that_is_killed_while_truncating_below_its_start_keeps_its_leaders_end() {
    for step in 0.. {
        let disk = SimDisk::new();
        let ((shard, slot), faulty) = (durable_partition(&disk).await, disk.clone());
        let truncated = shard.run(move |state| {
            let (partition, epoch) = (state.partition(slot).unwrap(), LeaderEpoch(0));
            partition.set_mirror(None, &[NodeId(1)]);
            partition.apply(&registration(NodeId(2)), Monotonic(1));
            partition.correct(epoch, Correction::BeginsAt(Offset(8)), Millis(1)).unwrap();
            faulty.inject(SimFault::StopAt(faulty.operations() + step));
            partition.correct(epoch, Correction::EndsAt(Offset(5)), Millis(1)).is_ok()
        });
        let is_truncated = truncated.await;
        let end = end_after_kill(&disk);
        assert!(end == Offset(5) || !is_truncated && end == Offset(8), "step {step}: {end}");
        if is_truncated {
            break;
        }
        assert!(step < 200, "the truncation fails without a fault");
    }
}
