//! An eligible leader replica whose empty log starts after its leader's.

use std::sync::Arc;

use ottla_commit_log::SimDisk;
use ottla_metadata::configs::mirrors::{MirrorState, PartitionSet, TopicMirror};
use ottla_model::{LeaderEpoch, Millis, Monotonic, NodeId, Offset};
use ottla_server::broker::partition::{Correction, Replicated};

use super::replica::{durable_partition, registration};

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
