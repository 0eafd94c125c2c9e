//! The record of the share-partitions that a group has in the share coordinator.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::MetadataImage;
use ottla_model::Uuid;
use ottla_protocol::Str;
use ottla_protocol::records::group::{
    ShareGroupStatePartitionMetadataValue, ShareGroupStatePartitionMetadataValueTopicInfo as TopicInfo,
    TopicPartitionsInfo,
};

use crate::group::memory::Footprint;

/// Partition indexes by topic id.
pub(super) type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// The memory of the first node of [`Partitions`], of a topic in it, and of a partition.
const MAP_BYTES: usize = 512;
const TOPIC_BYTES: usize = 128;
const PARTITION_BYTES: usize = 12;

impl Footprint for Partitions {
    fn bytes(&self) -> usize {
        let topics: usize = self.values().map(|indexes| TOPIC_BYTES + PARTITION_BYTES * indexes.len()).sum();
        if self.is_empty() { 0 } else { MAP_BYTES + topics }
    }
}

/// The share-partitions of a group. One that is being reset is both initializing and initialized.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SharePartitions {
    pub initializing: Partitions,
    pub initialized: Partitions,
    pub deleting: BTreeSet<Uuid>,
}

impl Footprint for SharePartitions {
    fn bytes(&self) -> usize {
        self.initializing.bytes() + self.initialized.bytes() + TOPIC_BYTES * self.deleting.len()
    }
}

impl SharePartitions {
    pub fn from_record(value: ShareGroupStatePartitionMetadataValue) -> Self {
        let read = |topics: Vec<TopicPartitionsInfo>| {
            collect(topics.into_iter().map(|it| (it.topic_id, it.partitions)))
        };
        Self {
            initializing: read(value.initializing_topics),
            initialized: read(value.initialized_topics),
            deleting: value.deleting_topics.iter().map(|topic| topic.topic_id).collect(),
        }
    }

    /// Returns the record without the topics that are deleted. The share coordinator removes their state by itself.
    pub fn record(&self, image: &MetadataImage) -> ShareGroupStatePartitionMetadataValue {
        let name = |topic_id: Uuid| image.topics.by_id(topic_id).map(|topic| Str::from(&*topic.name));
        let write = |topics: &Partitions| {
            let info = |(topic_id, partitions)| {
                Some(TopicPartitionsInfo { topic_id, topic_name: name(topic_id)?, partitions })
            };
            lists(topics).filter_map(info).collect()
        };
        let deleting = self
            .deleting
            .iter()
            .filter_map(|&topic_id| Some(TopicInfo { topic_id, topic_name: name(topic_id)? }));
        ShareGroupStatePartitionMetadataValue {
            initializing_topics: write(&self.initializing),
            initialized_topics: write(&self.initialized),
            deleting_topics: deleting.collect(),
        }
    }

    /// Returns the topics that may have state, some of them twice.
    pub fn topics(&self) -> impl Iterator<Item = Uuid> {
        self.initializing.keys().chain(self.initialized.keys()).chain(&self.deleting).copied()
    }
}

/// Converts the lists of a record to [`Partitions`], without topics that have none.
pub(super) fn collect(topics: impl Iterator<Item = (Uuid, Vec<i32>)>) -> Partitions {
    topics
        .filter(|(_, indexes)| !indexes.is_empty())
        .map(|(id, indexes)| (id, indexes.into_iter().collect()))
        .collect()
}

/// Converts [`Partitions`] to the lists of a record or response.
pub(super) fn lists(partitions: &Partitions) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    partitions.iter().map(|(topic_id, indexes)| (*topic_id, indexes.iter().copied().collect()))
}
