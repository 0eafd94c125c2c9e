//! Tests a topic that is deleted and recreated under the same name before the broker has applied either change.

use ottla_commit_log::LogConfig;
use ottla_metadata::{MetadataDelta, MetadataImage};
use ottla_model::{ErrorCode, Millis, TopicPartition, Uuid};
use ottla_protocol::records::metadata::{MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};
use ottla_record::Batch;
use ottla_server::broker::leadership::LeadershipListeners;
use ottla_server::broker::reconcile::Reconciler;

use crate::node::TestNode;
use crate::replication::{error_of, stamped};
use crate::requests::produce;

/// The ids of successive topics with the same name. Each is deleted in the image that creates the next. The ids are not
/// in ascending order.
const IDS: [Uuid; 3] = [Uuid::from_u128(5 << 80), Uuid::from_u128(9 << 80), Uuid::from_u128(2 << 80)];

/// A broker that applies metadata images built by the test.
struct Harness {
    node: TestNode,
    image: MetadataImage,
}

impl Harness {
    async fn new() -> Self {
        let node = TestNode::start("").await;
        let image = MetadataImage::clone(&node.running.node.image());
        Self { node, image }
    }

    fn load(&self) -> Reconciler {
        let broker = self.node.running.node.broker();
        let mut reconciler = Reconciler::new(
            broker.context.clone(),
            broker.partitions.clone(),
            broker.log_dirs.clone(),
            broker.log_dir_moves.clone(),
            broker.replication.fetchers.tiered_topics.clone(),
            LeadershipListeners(vec![broker.replication.fetchers.clone(), broker.groups.clone()]),
        );
        reconciler.load(&self.image).unwrap();
        reconciler
    }

    /// Applies `records` to the image and passes the changes to `reconciler`, if there is one.
    fn replay(&mut self, records: Vec<MetadataRecord>, reconciler: Option<&mut Reconciler>) {
        let mut delta = MetadataDelta::new(&self.image);
        records.iter().for_each(|record| delta.replay(record).unwrap());
        self.image = delta.apply(self.image.provenance);
        if let Some(reconciler) = reconciler {
            reconciler.apply(&self.image.clone().into(), &delta.into_changes());
        }
    }

    fn created(&self, topic_id: Uuid) -> Vec<MetadataRecord> {
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: vec![self.node.running.node.broker().log_dirs.opened()[0].id],
            ..Default::default()
        };
        vec![TopicRecord { name: "t".into(), topic_id }.into(), partition.into()]
    }

    /// Produces a record and returns its offset.
    async fn produce(&self, topic_id: Uuid) -> i64 {
        let response = self.node.client().await.send(&produce(topic_id, b"v", 1, 1000), 13).await;
        let (error, offset) = error_of(&response);
        assert_eq!(error, Some(ErrorCode::None));
        offset
    }

    fn dirs_ending(&self, text: &str) -> usize {
        self.node.data().iter().filter(|name| name.starts_with("t-0") && name.ends_with(text)).count()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recreated_topic_starts_empty_and_is_not_deleted_with_the_old_one() {
    let mut harness = Harness::new().await;
    let mut reconciler = harness.load();
    harness.replay(harness.created(IDS[0]), Some(&mut reconciler));
    assert_eq!(harness.produce(IDS[0]).await, 0);
    for ids in IDS.windows(2) {
        let removed = RemoveTopicRecord { topic_id: ids[0] };
        harness.replay([vec![removed.into()], harness.created(ids[1])].concat(), Some(&mut reconciler));
        assert_eq!(harness.produce(ids[1]).await, 0);
        assert_eq!(harness.dirs_ending("t-0"), 1);
    }
    assert_eq!(harness.dirs_ending("-delete"), 2);
    harness.node.running.stop().await;
}

/// The topic is deleted after the broker has loaded its logs but before it applies its first image. Covers the cases
/// with and without a new topic of the same name.
#[tokio::test(flavor = "multi_thread")]
async fn loaded_log_is_deleted_when_first_image_lacks_its_topic() {
    for successor in [None, Some(IDS[1])] {
        let mut harness = Harness::new().await;
        let dir = &harness.node.running.node.broker().log_dirs.opened()[0].dir;
        let name = TopicPartition::new("t", 0);
        let mut log = dir.create_log(&name, IDS[0], LogConfig::default(), Millis(1)).unwrap();
        log.append_as_follower([Batch::parse(&stamped(b"v", 0, 0)).unwrap()], Millis(1)).unwrap();
        drop(log);
        harness.replay(harness.created(IDS[0]), None);
        let mut reconciler = harness.load();
        harness.replay(vec![RemoveTopicRecord { topic_id: IDS[0] }.into()], None);
        let created = successor.map(|topic_id| harness.created(topic_id));
        harness.replay(created.unwrap_or_default(), Some(&mut reconciler));
        if let Some(topic_id) = successor {
            assert_eq!(harness.produce(topic_id).await, 0);
        }
        assert_eq!(
            (harness.dirs_ending("t-0"), harness.dirs_ending("-delete")),
            (successor.iter().count(), 1)
        );
        harness.node.running.stop().await;
    }
}
