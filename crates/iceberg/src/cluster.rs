//! The topics to copy, their identities and their offsets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_admin::internal_topics::InternalTopics;
use ottla_admin::selection::partitions_of;
use ottla_client::consumer::OffsetSpec;
use ottla_client::metadata::{Metadata, TopicMetadata};
use ottla_client::protocol::api::metadata::{MetadataRequest, MetadataRequestTopic};
use ottla_client::{Admin, ClientConfig, Consumer, Target};
use ottla_model::{ErrorCode, Offset, TopicPartition};
use ottla_patterns::Pattern;
use ottla_tables::{Offsets, Source};

use crate::error::{Error, Result};

/// The time after which an outage of the brokers is reported.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// An offset of each partition of one topic.
pub type ByPartition = BTreeMap<i32, i64>;

pub struct Cluster {
    pub admin: Admin,
    config: ClientConfig,
}

/// A topic as the client's metadata has it.
pub struct Topic {
    pub source: Source,
    pub partitions: Vec<TopicPartition>,
}

#[derive(Default)]
pub struct Unlisted {
    /// The topics that this user may not describe.
    pub denied: Vec<String>,
    pub missing: Vec<String>,
}

impl Unlisted {
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.missing.iter().map(|it| format!("iceberg.topics names the topic {it}, which does not exist"))
    }
}

impl Cluster {
    pub fn new(admin: Admin, config: &ClientConfig) -> Self {
        Self { admin, config: config.clone() }
    }

    /// Returns a consumer without a group, which reads only committed records and never resets a position.
    pub fn consumer(&self) -> Result<Consumer> {
        Ok(Consumer::with_client(self.admin.client().clone(), &self.config)?)
    }

    pub async fn refresh(&self) -> Result<Arc<Metadata>> {
        Ok(self.admin.client().updated_metadata_within(TIMEOUT).await?)
    }

    pub async fn internal_topics(&self) -> Result<InternalTopics> {
        let metadata = self.refresh().await?;
        InternalTopics::fetch(&self.admin, &metadata).await.map_err(|error| Error::Outage(error.to_string()))
    }

    /// Returns the topics of the last metadata that are to be copied, by name.
    pub fn matching(&self, pattern: &Pattern, internal: &InternalTopics) -> Result<Vec<Arc<TopicMetadata>>> {
        let mut found = Vec::new();
        for topic in self.admin.client().metadata().topics.values() {
            let too_complex =
                |cause| Error::Config(format!("iceberg.topics: cannot match {}: {cause}", topic.name));
            if !topic.partitions.is_empty()
                && !internal.contains(topic)
                && pattern.matches_name(&topic.name).map_err(too_complex)?
            {
                found.push(Arc::clone(topic));
            }
        }
        found.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(found)
    }

    /// Returns the topics that a pattern such as `a|b` names literally, but that the cluster's metadata does not list.
    pub async fn unlisted(&self, pattern: &Pattern) -> Result<Unlisted> {
        let (client, text) = (self.admin.client(), pattern.as_str().replace("[.]", ".").replace("\\.", "."));
        let is_name = |name: &&str| name.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it));
        let names = text.split(['|', '(', ')', '^', '$']).filter(is_name);
        let absent = names.filter(|it| {
            pattern.matches_name(it) == Ok(true) && !it.is_empty() && client.metadata().topic(it).is_none()
        });
        let topics = Vec::from_iter(
            absent.map(|it| MetadataRequestTopic { name: Some(it.into()), ..Default::default() }),
        );
        if topics.is_empty() {
            return Ok(Unlisted::default());
        }
        let request =
            MetadataRequest { topics: Some(topics), allow_auto_topic_creation: false, ..Default::default() };
        let found = client.call(Target::Any, request).await?.topics;
        let with = |error: ErrorCode| {
            found
                .iter()
                .filter(|it| it.error_code == error.code())
                .filter_map(|it| Some(it.name.as_ref()?.to_string()))
                .collect()
        };
        Ok(Unlisted {
            denied: with(ErrorCode::TopicAuthorizationFailed),
            missing: with(ErrorCode::UnknownTopicOrPartition),
        })
    }

    /// Returns a topic of the last metadata, or `None` if that does not have it.
    pub fn topic(&self, name: &str) -> Result<Option<Topic>> {
        let metadata = self.admin.client().metadata();
        let Some(topic) = metadata.topic(name) else { return Ok(None) };
        if topic.error == Some(ErrorCode::TopicAuthorizationFailed) {
            return Err(Error::denied());
        }
        let cluster_id = metadata
            .cluster_id
            .as_deref()
            .ok_or_else(|| Error::Outage("the brokers report no cluster id".into()))?;
        let topic_id = (!topic.id.is_zero()).then(|| topic.id.to_string());
        let source = Source { topic: name.to_owned(), cluster_id: cluster_id.to_owned(), topic_id };
        Ok(Some(Topic { source, partitions: partitions_of(topic).collect() })
            .filter(|it| !it.partitions.is_empty()))
    }

    /// Returns the log start offsets or the high watermarks.
    pub async fn offsets(&self, topic: &Topic, spec: OffsetSpec) -> Result<ByPartition> {
        let mut all = BTreeMap::new();
        for (partition, found) in self.admin.list_offsets(&topic.partitions, spec).await {
            all.extend(found?.map(|it| (partition, it.offset)));
        }
        self.complete(topic, all)
    }

    pub async fn last_stable_offsets(&self, topic: &Topic) -> Result<ByPartition> {
        self.complete(topic, self.consumer()?.end_offsets(&topic.partitions).await?)
    }

    /// Returns the offsets by partition, or fails if some are missing or the topic has changed. ListOffsets addresses a
    /// topic by name, so its results could belong to a topic that was recreated in the meantime.
    fn complete(&self, topic: &Topic, found: BTreeMap<TopicPartition, Offset>) -> Result<ByPartition> {
        let is_same = self.topic(&topic.source.topic)?.is_some_and(|now| now.source == topic.source);
        if !is_same || found.len() != topic.partitions.len() {
            return Err(Error::Changed("the topic has changed while its offsets were listed".into()));
        }
        Ok(found.into_iter().map(|(partition, offset)| (partition.partition, offset.0)).collect())
    }

    /// Returns the offsets of a table that has none of the topic's records.
    pub async fn earliest(&self, topic: &Topic) -> Result<Offsets> {
        let positions =
            self.offsets(topic, OffsetSpec::Earliest).await?.into_iter().map(|it| (it.0, it.1.into()));
        Ok(Offsets::new(topic.source.clone(), positions.collect()))
    }

    /// Checks that offsets belong to a topic, and that none is past its log end. Returns the log ends.
    pub async fn check(&self, topic: &Topic, offsets: &Offsets) -> Result<ByPartition> {
        offsets.source.check(&topic.source)?;
        let ends = self.offsets(topic, OffsetSpec::Latest).await?;
        let checked = ends.iter().try_for_each(|(partition, end)| offsets.check_end(*partition, *end));
        checked.map_err(|cause| Error::Diverged(cause.0))?;
        Ok(ends)
    }
}
