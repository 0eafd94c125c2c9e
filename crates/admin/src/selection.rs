//! Resolves the topics, partitions and brokers that a user names against the cluster's metadata.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_client::Admin;
use ottla_client::admin::ResourceType;
use ottla_client::metadata::{Metadata, PartitionMetadata, TopicMetadata};
use ottla_model::{ErrorCode, NodeId, TopicPartition};

use crate::internal_topics::InternalTopics;
use crate::pattern::{self, Glob};
use crate::{Error, Result};

/// Fetches the metadata for a command that names these topics or globs.
///
/// The metadata omits a topic that this client may not describe. Instead of letting that topic appear not to exist,
/// this fails with TOPIC_AUTHORIZATION_FAILED.
pub async fn metadata_for(admin: &Admin, names: &[impl AsRef<str>]) -> Result<Arc<Metadata>> {
    let metadata = admin.metadata().await?;
    let names = names.iter().map(AsRef::as_ref);
    for name in names.filter(|name| metadata.topic(name).is_none() && !name.contains(['*', '?'])) {
        if let Err(error) = admin.authorized_operations(ResourceType::Topic, name).await
            && error.code() == Some(ErrorCode::TopicAuthorizationFailed)
        {
            return Err(error.into());
        }
    }
    Ok(metadata)
}

/// Returns the metadata of a topic, or [`Error::UnknownTopic`].
pub fn topic<'a>(metadata: &'a Metadata, name: &str) -> Result<&'a TopicMetadata> {
    metadata.topic(name).map(|topic| &**topic).ok_or_else(|| Error::UnknownTopic(name.into()))
}

/// Returns the topics that the globs match, sorted by name; all topics if there are no globs. A glob without wildcards
/// must name an existing topic.
pub fn topics<'a>(metadata: &'a Metadata, globs: &[Glob]) -> Result<Vec<&'a TopicMetadata>> {
    let names = pattern::choose(metadata.topics.keys().map(|name| &**name), globs);
    names.map_err(Error::UnknownTopic)?.iter().map(|name| topic(metadata, name)).collect()
}

/// Returns all topics, sorted by name.
pub fn all_topics(metadata: &Metadata) -> Vec<&TopicMetadata> {
    let mut topics: Vec<_> = metadata.topics.values().map(|topic| &**topic).collect();
    topics.sort_by_key(|topic| &topic.name);
    topics
}

/// Returns whether a topic is internal in every cluster. Only [`InternalTopics`] knows a schema registry's topic that
/// does not have the default name.
pub fn is_internal(topic: &TopicMetadata) -> bool {
    InternalTopics::default().contains(topic)
}

/// Returns all partitions of a topic, in order.
pub fn partitions_of(topic: &TopicMetadata) -> impl Iterator<Item = TopicPartition> {
    (0..topic.partitions.len() as i32).map(|index| TopicPartition::new(topic.name.clone(), index))
}

/// A topic with some or all of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The topic's name.
    pub topic: String,
    /// The partition numbers, or `None` for all partitions.
    pub partitions: Option<Vec<i32>>,
}

impl AsRef<str> for Selection {
    /// Returns the topic's name.
    fn as_ref(&self) -> &str {
        &self.topic
    }
}

impl Selection {
    /// Returns the selected partitions. Partitions that are listed by number are not checked for existence.
    pub fn expand(&self, metadata: &Metadata) -> Result<Vec<TopicPartition>> {
        Ok(match &self.partitions {
            Some(numbers) => numbers.iter().map(|index| TopicPartition::new(&*self.topic, *index)).collect(),
            None => partitions_of(topic(metadata, &self.topic)?).collect(),
        })
    }
}

/// Returns the selected partitions, sorted and without duplicates; every partition of the cluster if there are no
/// selections. Fails if a topic or partition does not exist.
pub fn partitions(metadata: &Metadata, selections: &[Selection]) -> Result<Vec<TopicPartition>> {
    let mut found = BTreeSet::new();
    for selection in selections {
        let count = topic(metadata, &selection.topic)?.partitions.len();
        for partition in selection.expand(metadata)? {
            if partition.partition as usize >= count {
                return Err(Error::PartitionOutOfRange(partition, count));
            }
            found.insert(partition);
        }
    }
    if selections.is_empty() {
        found.extend(metadata.topics.values().flat_map(|topic| partitions_of(topic)));
    }
    Ok(found.into_iter().collect())
}

/// Replaces each selection whose topic is a glob with one for each matching topic. A glob matches no internal topic,
/// and fails with [`Error::UnknownTopic`] if it matches nothing.
pub async fn match_globs(admin: &Admin, selections: &[Selection]) -> Result<Vec<Selection>> {
    let is_glob = |selection: &Selection| selection.topic.contains(['*', '?']);
    if !selections.iter().any(is_glob) {
        return Ok(selections.to_vec());
    }
    let (metadata, mut matched) = (admin.metadata().await?, Vec::new());
    let internal = InternalTopics::fetch(admin, &metadata).await?;
    for selection in selections {
        if !is_glob(selection) {
            matched.push(selection.clone());
            continue;
        }
        let unknown = || Error::UnknownTopic(selection.topic.clone());
        let mut found = topics(&metadata, &[selection.topic.parse().map_err(|_| unknown())?])?;
        found.retain(|topic| !internal.contains(topic));
        if found.is_empty() {
            return Err(unknown());
        }
        matched.extend(found.iter().map(|it| Selection { topic: it.name.to_string(), ..selection.clone() }));
    }
    Ok(matched)
}

/// Fetches the metadata and returns the selected partitions like [`partitions`]. A topic may be a glob.
pub async fn resolve(admin: &Admin, selections: &[Selection]) -> Result<Vec<TopicPartition>> {
    let selections = match_globs(admin, selections).await?;
    partitions(&*metadata_for(admin, &selections).await?, &selections)
}

/// Fails with [`Error::UnknownPartitions`] or [`Error::NoLeader`] unless every partition exists and has a leader.
pub fn require_leaders(metadata: &Metadata, partitions: &[TopicPartition]) -> Result<()> {
    let reject = |error: fn(_) -> Error, is_bad: fn(Option<&PartitionMetadata>) -> bool| {
        let bad = partitions.iter().filter(|of| is_bad(metadata.partition(&of.topic, of.partition)));
        let bad: Vec<_> = bad.cloned().collect();
        if bad.is_empty() { Ok(()) } else { Err(error(bad)) }
    };
    reject(Error::UnknownPartitions, |known| known.is_none())?;
    reject(Error::NoLeader, |known| known.is_some_and(|known| known.leader.is_none()))
}

/// Fails with [`Error::UnknownBroker`] for the first id that is not a live broker.
pub fn require_brokers(metadata: &Metadata, ids: impl IntoIterator<Item = i32>) -> Result<()> {
    let unknown = ids.into_iter().find(|id| metadata.broker(NodeId(*id)).is_none());
    unknown.map_or(Ok(()), |id| Err(Error::UnknownBroker(id)))
}

/// Returns the ids of the live brokers.
pub fn brokers(metadata: &Metadata) -> BTreeSet<i32> {
    metadata.brokers.keys().map(|id| id.0).collect()
}

/// Converts node ids to plain numbers.
pub fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}
