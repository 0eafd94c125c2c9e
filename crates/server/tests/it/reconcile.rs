//! A topic that is deleted and created again under its name before a broker has heard of either.

use ottla_commit_log::LogConfig;
use ottla_metadata::{MetadataDelta, MetadataImage};
use ottla_model::{ErrorCode, Millis, TopicPartition, Uuid};
use ottla_protocol::records::metadata::{MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};
use ottla_record::Batch;
use ottla_server::broker::reconcile::Reconciler;

use crate::node::TestNode;
use crate::replication::{error_of, produce, stamped};

/// Topics in the order in which they are there, all of one name: each is deleted in the image that has the next. Their
/// ids do not ascend.
const IDS: [Uuid; 3] = [Uuid::from_u128(5 << 80), Uuid::from_u128(9 << 80), Uuid::from_u128(2 << 80)];

/// A broker that acts on images made by the test.
struct Told {
    node: TestNode,
    image: MetadataImage,
}

impl Told {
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
            broker.replication.fetchers.clone(),
            vec![broker.groups.clone()],
        );
        reconciler.load(&self.image).unwrap();
        reconciler
    }

    /// The image with `records`; who acts on it is told what they change.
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

    /// Where a record comes to lie.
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
async fn a_topic_in_the_place_of_another_begins_empty_and_stays() {
    let mut told = Told::new().await;
    let mut reconciler = told.load();
    told.replay(told.created(IDS[0]), Some(&mut reconciler));
    assert_eq!(told.produce(IDS[0]).await, 0);
    for ids in IDS.windows(2) {
        let removed = RemoveTopicRecord { topic_id: ids[0] };
        told.replay([vec![removed.into()], told.created(ids[1])].concat(), Some(&mut reconciler));
        assert_eq!(told.produce(ids[1]).await, 0);
        assert_eq!(told.dirs_ending("t-0"), 1);
    }
    assert_eq!(told.dirs_ending("-delete"), 2);
    told.node.running.stop().await;
}

/// The same between the broker's start, when its logs are loaded, and the first image that it acts on; there need
/// not be another topic.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_was_found_goes_with_its_topic() {
    for successor in [None, Some(IDS[1])] {
        let mut told = Told::new().await;
        let dir = &told.node.running.node.broker().log_dirs.opened()[0].dir;
        let name = TopicPartition::new("t", 0);
        let mut log = dir.create_log(&name, IDS[0], LogConfig::default(), Millis(1)).unwrap();
        log.append_as_follower([Batch::parse(&stamped(b"v", 0, 0)).unwrap()], Millis(1)).unwrap();
        drop(log);
        told.replay(told.created(IDS[0]), None);
        let mut reconciler = told.load();
        told.replay(vec![RemoveTopicRecord { topic_id: IDS[0] }.into()], None);
        let created = successor.map(|topic_id| told.created(topic_id));
        told.replay(created.unwrap_or_default(), Some(&mut reconciler));
        if let Some(topic_id) = successor {
            assert_eq!(told.produce(topic_id).await, 0);
        }
        assert_eq!((told.dirs_ending("t-0"), told.dirs_ending("-delete")), (successor.iter().count(), 1));
        told.node.running.stop().await;
    }
}
