//! Builds the store of a lost cluster.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_backup::{BackupKeys, Content, Heartbeat, ImageBackup, Object, Origin, Series, Version};
use ottla_commit_log::EpochEntry;
use ottla_commit_log::checkpoint::format_epochs;
use ottla_commit_log::producer_state::{SnapshotEntry, encode_snapshot};
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
use ottla_metadata::{MetadataDelta, MetadataImage, Provenance};
use ottla_model::hash::murmur2;
use ottla_model::{ConfigResourceType, LeaderEpoch, Millis, NodeId, Offset, Uuid};
use ottla_protocol::records::metadata::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, PartitionRecord, TopicRecord,
};
use ottla_restore::{Contents, Error, PartitionPlan, Plan, Source};
use ottla_store::MemoryStore;
use ottla_tier::{IndexRanges, Manifest, ObjectKeys, PartitionId, RemoteSegment, SegmentObject};

pub const PREFIX: &str = "tier/";
pub const CLUSTER: &str = "old";
/// The usual leader epoch of a segment. The backup has a lower one.
pub const EPOCH: LeaderEpoch = LeaderEpoch(5_000);

pub struct Bucket(pub Arc<MemoryStore>);

impl Bucket {
    /// Returns the backup of brokers 1 and 2 with the tiered topic `orders`, the compacted topic `state`,
    /// `__consumer_offsets`, and more records.
    pub fn new(more: impl IntoIterator<Item = MetadataRecord>) -> Self {
        let bucket = Self(MemoryStore::new());
        bucket.put_image(CLUSTER, more);
        bucket
    }

    pub fn put_image(&self, cluster: &str, more: impl IntoIterator<Item = MetadataRecord>) -> String {
        self.put_image_with(cluster, Version(1, 0), Some(""), more)
    }

    /// Writes an image. `defaults` has `name=value` pairs, and is `None` for a backup of version 0.3.0.
    pub fn put_image_with(
        &self,
        cluster: &str,
        version: Version,
        defaults: Option<&str>,
        more: impl IntoIterator<Item = MetadataRecord>,
    ) -> String {
        let level =
            FeatureLevelRecord { name: METADATA_VERSION.into(), feature_level: MetadataVersion::LATEST.0 };
        let mut records = vec![level.into()];
        records.extend(["orders", "state", "__consumer_offsets"].into_iter().flat_map(topic));
        records.push(config(ConfigResourceType::Topic, "orders", "remote.storage.enable", "true"));
        records.push(config(ConfigResourceType::Topic, "state", "cleanup.policy", "compact"));
        let mut delta = MetadataDelta::new(&MetadataImage::default());
        records.into_iter().chain(more).for_each(|record| delta.replay(&record).unwrap());
        let image = delta.apply(Provenance::NONE);
        let mut backup = ImageBackup::of(&image).unwrap();
        backup.origin = defaults.map(|defaults| {
            let pairs = defaults.split_whitespace().filter_map(|it| it.split_once('='));
            let defaults = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            Origin { defaults, ..Origin::of(&image, &Default::default()) }
        });
        self.put(cluster, Series::Image, version, &backup)
    }

    /// Writes an object of a backup, and returns its key.
    pub fn put(&self, cluster: &str, series: Series, version: Version, content: &impl Content) -> String {
        let key = BackupKeys::new(PREFIX, cluster).key(series, version);
        self.0.insert(&key, Object::of(content).encode(Millis(1)));
        key
    }

    pub fn beat(&self, cluster: &str, heartbeat: Heartbeat, time: i64) {
        let key = BackupKeys::new(PREFIX, cluster).heartbeat(NodeId(1));
        self.0.insert(&key, Object::of(&heartbeat).encode(Millis(time)));
    }

    /// Writes the objects of a segment. `producers` have an id and the first offset of an open transaction, or -1.
    pub fn segment(
        &self,
        partition: (&str, i32),
        offsets: Range<i64>,
        producers: &[(i64, i64)],
    ) -> ObjectKeys {
        self.segment_in(EPOCH, partition, offsets, producers)
    }

    /// As [`Self::segment`], for a log that began in `epoch`.
    pub fn segment_in(
        &self,
        epoch: LeaderEpoch,
        (name, index): (&str, i32),
        offsets: Range<i64>,
        producers: &[(i64, i64)],
    ) -> ObjectKeys {
        let segment = RemoteSegment {
            id: Uuid::from_u128(topic_number(name) << 64 | (index as u128) << 32 | offsets.end as u128),
            topic: name.into(),
            partition: PartitionId { topic_id: topic_id(name), index },
            start: Offset(offsets.start),
            end: Offset(offsets.end),
            broker: NodeId(1),
            max_timestamp: Millis(offsets.end),
            copied_at: Millis(100),
            epochs: vec![(epoch, Offset(offsets.start))],
            size_bytes: 7,
            is_txn_index_empty: true,
            custom_metadata: None,
        };
        let entry = |&(producer_id, current_txn_first_offset): &(i64, i64)| SnapshotEntry {
            producer_id,
            epoch: 3,
            last_sequence: 0,
            last_offset: offsets.end - 1,
            offset_delta: 0,
            timestamp: 100,
            coordinator_epoch: -1,
            current_txn_first_offset,
        };
        let snapshot = encode_snapshot(&producers.iter().map(entry).collect::<Vec<_>>());
        let epochs = format_epochs(&[EpochEntry { epoch, start_offset: Offset::ZERO }]);
        let ranges = IndexRanges::consecutive([0, 0, snapshot.len(), epochs.len(), 0]);
        let keys = ObjectKeys::new(PREFIX, &segment);
        self.0.insert(&keys.of(SegmentObject::Log), "records");
        self.0.insert(&keys.of(SegmentObject::Indexes), [snapshot, epochs.into_bytes()].concat());
        self.0.insert(&keys.of(SegmentObject::Manifest), Manifest::encode(&segment, 1024, &ranges));
        keys
    }

    pub async fn source(&self, wanted: Option<&str>) -> Result<Source, Error> {
        Source::find(self.0.clone(), PREFIX, wanted).await
    }

    pub async fn plan_of(&self, selects: &dyn Fn(&str) -> bool, brokers: &[i32]) -> Result<Plan, Error> {
        let contents = Contents::read(&self.source(Some(CLUSTER)).await?, selects).await?;
        Plan::new(&contents, &brokers.iter().copied().map(NodeId).collect::<Vec<_>>())
    }

    /// Plans all topics on the former brokers.
    pub async fn plan(&self) -> Plan {
        self.plan_of(&|_| true, &[1, 2]).await.unwrap()
    }
}

pub fn running(sequence: i64) -> Heartbeat {
    Heartbeat { sequence, next_in: Duration::from_secs(10) }
}

fn topic_number(name: &str) -> u128 {
    murmur2(name.as_bytes()).into()
}

pub fn topic_id(name: &str) -> Uuid {
    Uuid::from_u128(topic_number(name) << 64)
}

/// Returns the records of a topic with one partition on both brokers.
pub fn topic(name: &str) -> [MetadataRecord; 2] {
    let topic_id = topic_id(name);
    let partition = PartitionRecord {
        topic_id,
        partition_id: 0,
        replicas: vec![2, 1],
        leader_epoch: 4,
        ..Default::default()
    };
    [TopicRecord { name: name.into(), topic_id }.into(), partition.into()]
}

pub fn config(kind: ConfigResourceType, resource: &str, name: &str, value: &str) -> MetadataRecord {
    let (resource_type, value) = (kind as i8, Some(value.into()));
    ConfigRecord { resource_type, resource_name: resource.into(), name: name.into(), value }.into()
}

/// Returns the partition with a name such as `orders-0`.
pub fn partition<'a>(plan: &'a Plan, name: &str) -> &'a PartitionPlan {
    plan.partitions
        .iter()
        .find(|it| it.name.to_string() == name)
        .unwrap_or_else(|| panic!("{name} is missing"))
}

/// Returns the text of the error of a call that must fail.
pub fn error_of<T>(result: Result<T, Error>) -> String {
    result.err().expect("the call fails").to_string()
}
