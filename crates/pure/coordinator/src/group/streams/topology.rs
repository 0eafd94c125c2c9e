//! The topology that a streams group runs, as its first member has sent it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::Str;
use ottla_protocol::api::streams_group_heartbeat as request;
use ottla_protocol::records::group::{
    CopartitionGroup, StreamsGroupTopologyValue, StreamsGroupTopologyValueTopicInfo as TopicInfo,
    Subtopology, TopicConfig,
};

use crate::group::memory::{NAME_BYTES, name_bytes};
use crate::partitioning::java_hash;

/// A topology, with indexes.
#[derive(Debug, PartialEq)]
pub(super) struct Topology {
    pub epoch: i32,
    /// In the order in which Kafka visits them.
    pub subtopologies: Vec<Subtopology>,
    /// The position of each id in `subtopologies`.
    positions: BTreeMap<Str, usize>,
    /// The id of the subtopology that reads each source or repartition topic.
    pub readers: BTreeMap<Str, Str>,
    /// The source, repartition and changelog topics.
    pub topics: BTreeSet<Str>,
    /// The estimated memory of the topology and of its configured form.
    pub bytes: usize,
}

impl Topology {
    pub fn new(value: StreamsGroupTopologyValue) -> Self {
        let mut subtopologies = value.subtopologies;
        sort_as_java_map(&mut subtopologies, |subtopology| &subtopology.subtopology_id);
        let (mut positions, mut readers, mut topics) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        for (at, subtopology) in subtopologies.iter().enumerate() {
            let id = &subtopology.subtopology_id;
            positions.insert(id.clone(), at);
            readers.extend(inputs(subtopology).map(|topic| (topic.clone(), id.clone())));
            topics.extend(subtopology.source_topics.iter().cloned());
            topics.extend(internal_topics(subtopology).map(|topic| topic.name.clone()));
        }
        let bytes = subtopologies.iter().map(subtopology_bytes).sum();
        Self { epoch: value.epoch, subtopologies, positions, readers, topics, bytes }
    }

    pub fn get(&self, id: &str) -> Option<&Subtopology> {
        self.positions.get(id).map(|at| &self.subtopologies[*at])
    }

    /// Returns the subtopologies in the order of their ids.
    pub fn sorted(&self) -> impl Iterator<Item = &Subtopology> {
        self.positions.values().map(|at| &self.subtopologies[*at])
    }

    /// Compares with a valid record, ignoring the order of the subtopologies.
    pub fn matches(&self, value: &StreamsGroupTopologyValue) -> bool {
        self.epoch == value.epoch
            && self.positions.len() == value.subtopologies.len()
            && value.subtopologies.iter().all(|it| self.get(&it.subtopology_id) == Some(it))
    }
}

fn subtopology_bytes(subtopology: &Subtopology) -> usize {
    let configs = internal_topics(subtopology).flat_map(|topic| &topic.topic_configs);
    let names =
        [&subtopology.source_topics, &subtopology.source_topic_regex, &subtopology.repartition_sink_topics];
    let names = (names.into_iter().flatten().chain([&subtopology.subtopology_id]))
        .chain(internal_topics(subtopology).map(|topic| &topic.name))
        .chain(configs.flat_map(|config| [&config.key, &config.value]));
    let copartitioned = subtopology.copartition_groups.iter().map(|group| {
        let lists = [&group.source_topics, &group.source_topic_regex, &group.repartition_source_topics];
        NAME_BYTES + lists.map(|indexes| size_of_val(&indexes[..])).iter().sum::<usize>()
    });
    // The configured topology has the names again.
    size_of::<Subtopology>() + 2 * name_bytes(names) + copartitioned.sum::<usize>()
}

/// Returns the topics that a subtopology reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    subtopology.source_topics.iter().chain(subtopology.repartition_source_topics.iter().map(|it| &it.name))
}

/// Returns the topics that the broker creates for a subtopology.
pub(super) fn internal_topics(subtopology: &Subtopology) -> impl Iterator<Item = &TopicInfo> {
    subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
}

/// Sorts `items` into the order of a `java.util.HashMap` into which they were inserted.
///
/// The partition counts that Kafka derives for chained repartition topics depend on this order. A group that moves
/// between the implementations would stop if the counts differed from those of its existing topics.
pub(super) fn sort_as_java_map<T>(items: &mut [T], key: impl Fn(&T) -> &Str) {
    let buckets = (items.len() * 4).div_ceil(3).next_power_of_two().max(16);
    items.sort_by_cached_key(|item| {
        let hash = java_hash(key(item)) as u32;
        (hash ^ (hash >> 16)) as usize % buckets
    });
}

/// Converts the topology of a request to its record.
pub(super) fn to_record(topology: &request::Topology) -> StreamsGroupTopologyValue {
    let topic = |topic: &request::TopicInfo| TopicInfo {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: (topic.topic_configs.iter().cloned())
            .map(|request::KeyValue { key, value }| TopicConfig { key, value })
            .collect(),
    };
    let copartition_group = |group: &request::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
    };
    let subtopologies = topology.subtopologies.iter().map(|it| Subtopology {
        subtopology_id: it.subtopology_id.clone(),
        source_topics: it.source_topics.clone(),
        source_topic_regex: it.source_topic_regex.clone(),
        state_changelog_topics: it.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: it.repartition_sink_topics.clone(),
        repartition_source_topics: it.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: it.copartition_groups.iter().map(copartition_group).collect(),
    });
    StreamsGroupTopologyValue { epoch: topology.epoch, subtopologies: subtopologies.collect() }
}
