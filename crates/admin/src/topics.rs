//! Topic descriptions with partition health, and topic changes that the admin client does not offer.

use std::collections::BTreeMap;

use ottla_client::admin::{ConfigResourceType, OngoingReassignment};
use ottla_client::metadata::{Metadata, PartitionMetadata, TopicMetadata};
use ottla_client::{Admin, Error as ClientError, Target};
use ottla_model::{ErrorCode, NodeId, TopicPartition, Uuid};
use ottla_protocol::Request;
use ottla_protocol::api::create_partitions::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};
use ottla_protocol::api::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use ottla_protocol::api::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsRequestCursor, TopicRequest,
};

use crate::Result;
use crate::internal_topics::InternalTopics;
use crate::pattern::Glob;
use crate::selection::{self, ids};
use crate::tiering;

/// A topic with its partitions and configs.
#[derive(Clone, Debug)]
pub struct TopicView {
    /// The topic's name.
    pub name: String,
    /// The topic id; zero from brokers that have no topic ids.
    pub id: Uuid,
    /// Whether the topic is internal. [`describe`] takes this from the broker's flag.
    pub is_internal: bool,
    /// The partitions, in order.
    pub partitions: Vec<PartitionView>,
    /// All configs in the broker's order. Empty unless the view comes from [`describe`].
    pub configs: Vec<TopicConfig>,
}

/// A config of a topic.
#[derive(Clone, Debug)]
pub struct TopicConfig {
    /// The config's name.
    pub name: String,
    /// The value in effect; `None` if it is sensitive or unset.
    pub value: Option<String>,
    /// Whether the value is set on the topic itself.
    pub is_override: bool,
    /// Whether the value is the built-in default, rather than set on the topic or a broker.
    pub is_default: bool,
}

/// The replicas and leader of a partition.
#[derive(Clone, Debug, Default)]
pub struct PartitionView {
    /// The partition number.
    pub index: i32,
    /// The leader, if there is one.
    pub leader: Option<i32>,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// All replicas, with the preferred leader first.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// The offline replicas.
    pub offline: Vec<i32>,
    /// The eligible leader replicas (KIP-966). Only with [`Detail::Full`], and from Apache Kafka 3.8 on.
    pub elr: Option<Vec<i32>>,
    /// The last known eligible leader replicas, under the same conditions.
    pub last_known_elr: Option<Vec<i32>>,
    /// The reassignment in progress. Only with [`Detail::Full`].
    pub reassignment: Option<OngoingReassignment>,
}

/// A condition of a partition that operators look for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// The ISR is smaller than the replication factor.
    UnderReplicated,
    /// There is no leader.
    Unavailable,
    /// The ISR is smaller than `min.insync.replicas`, or there is no leader.
    UnderMinIsr,
    /// The ISR has exactly `min.insync.replicas` members.
    AtMinIsr,
    /// The preferred replica is not the leader.
    NotPreferred,
}

/// How much [`describe`] requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Metadata and configs. Replicas that a reassignment adds count towards the replication factor.
    Basic,
    /// Also eligible leader replicas and reassignments, as `kafka-topics` shows them. A leader that is not a live
    /// broker counts as absent.
    Full {
        /// The largest number of partitions in one DescribeTopicPartitions response.
        page_size: i32,
    },
}

impl From<&TopicMetadata> for TopicView {
    fn from(topic: &TopicMetadata) -> Self {
        let partition = |(index, known): (i32, &PartitionMetadata)| PartitionView {
            index,
            leader: known.leader.map(|leader| leader.0),
            leader_epoch: known.leader_epoch.0,
            replicas: ids(&known.replicas),
            isr: ids(&known.isr),
            offline: ids(&known.offline),
            ..PartitionView::default()
        };
        let partitions = (0..).zip(&topic.partitions).map(partition).collect();
        let (name, id, is_internal) = (topic.name.to_string(), topic.id, topic.is_internal);
        Self { name, id, is_internal, partitions, configs: Vec::new() }
    }
}

impl TopicView {
    /// Returns the largest replication factor of any partition.
    pub fn replication_factor(&self) -> usize {
        self.partitions.iter().map(PartitionView::replication_factor).max().unwrap_or(0)
    }

    /// Returns whether the configs turn tiered storage on.
    pub fn is_tiered(&self) -> bool {
        self.configs
            .iter()
            .any(|config| config.name == tiering::ENABLE && config.value.as_deref() == Some("true"))
    }

    /// Returns whether a partition of this topic is in the given condition.
    pub fn is(&self, partition: &PartitionView, health: Health) -> bool {
        let min_isr = || {
            let config = self.configs.iter().find(|config| config.name == "min.insync.replicas");
            config.and_then(|config| config.value.as_ref()?.parse().ok()).unwrap_or(1)
        };
        match health {
            Health::UnderReplicated => partition.isr.len() < partition.replication_factor(),
            Health::Unavailable => partition.leader.is_none(),
            Health::UnderMinIsr => partition.leader.is_none() || partition.isr.len() < min_isr(),
            Health::AtMinIsr => partition.isr.len() == min_isr(),
            Health::NotPreferred => partition.leader != partition.replicas.first().copied(),
        }
    }
}

impl PartitionView {
    /// Returns the number of replicas, without those that a known reassignment is adding.
    pub fn replication_factor(&self) -> usize {
        let moving = self.reassignment.as_ref();
        moving.map_or(self.replicas.len(), |moving| moving.replicas.len() - moving.adding.len())
    }
}

/// Describes topics, in the given order. A topic that is deleted before its configs are read is left out.
pub async fn describe(admin: &Admin, topics: &[&TopicMetadata], detail: Detail) -> Result<Vec<TopicView>> {
    let mut views: Vec<TopicView> = topics.iter().map(|topic| TopicView::from(*topic)).collect();
    if views.is_empty() {
        return Ok(views);
    }
    if let Detail::Full { page_size } = detail {
        let mut described = match describe_partitions(admin, topics, page_size).await {
            Err(error) if error.is_unsupported() => BTreeMap::new(),
            described => described?,
        };
        let metadata = admin.metadata().await?;
        let mut moving = match admin.list_partition_reassignments(None).await {
            // Brokers before 2.4 keep reassignments in ZooKeeper only.
            Err(error) if error.is_unsupported() => BTreeMap::new(),
            moving => moving?,
        };
        for view in &mut views {
            if let Some(partitions) = described.remove(&view.name) {
                view.partitions = partitions;
                view.partitions.sort_by_key(|partition| partition.index);
            }
            for partition in &mut view.partitions {
                partition.leader = partition.leader.filter(|id| metadata.broker(NodeId(*id)).is_some());
                partition.reassignment = moving.remove(&TopicPartition::new(&*view.name, partition.index));
            }
        }
    }
    let mut configs = describe_configs(admin, topics).await?;
    let complete = |view: TopicView| Some(TopicView { configs: configs.remove(&view.name)?, ..view });
    Ok(views.into_iter().filter_map(complete).collect())
}

async fn describe_partitions(
    admin: &Admin,
    topics: &[&TopicMetadata],
    page_size: i32,
) -> ottla_client::Result<BTreeMap<String, Vec<PartitionView>>> {
    let mut names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    names.sort_unstable();
    let mut found = BTreeMap::<String, Vec<PartitionView>>::new();
    let mut cursor = None;
    loop {
        let topics = names.iter().map(|name| TopicRequest { name: (*name).into() }).collect();
        let request = DescribeTopicPartitionsRequest { topics, response_partition_limit: page_size, cursor };
        let response = send(admin, Target::Any, request, |_| Ok(())).await?;
        for topic in response.topics {
            ClientError::check(topic.error_code, None::<&str>)?;
            let partitions = topic.partitions.into_iter().map(|partition| PartitionView {
                index: partition.partition_index,
                leader: Some(partition.leader_id),
                leader_epoch: partition.leader_epoch,
                replicas: partition.replica_nodes,
                isr: partition.isr_nodes,
                offline: partition.offline_replicas,
                elr: partition.eligible_leader_replicas,
                last_known_elr: partition.last_known_elr,
                reassignment: None,
            });
            found.entry(topic.name.as_deref().unwrap_or_default().to_owned()).or_default().extend(partitions);
        }
        let Some(next) = response.next_cursor else { return Ok(found) };
        names.retain(|name| *name >= next.topic_name.as_str());
        let (topic_name, partition_index) = (next.topic_name, next.partition_index);
        cursor = Some(DescribeTopicPartitionsRequestCursor { topic_name, partition_index });
    }
}

/// Returns the configs of those topics that still exist, from one request.
async fn describe_configs(
    admin: &Admin,
    topics: &[&TopicMetadata],
) -> Result<BTreeMap<String, Vec<TopicConfig>>> {
    const DYNAMIC_TOPIC_CONFIG: i8 = 1;
    const DEFAULT_CONFIG: i8 = 5;
    let resources = topics.iter().map(|topic| DescribeConfigsResource {
        resource_type: ConfigResourceType::Topic as i8,
        resource_name: (&*topic.name).into(),
        configuration_keys: None,
    });
    let resources = resources.collect();
    let request = DescribeConfigsRequest { resources, include_synonyms: false, include_documentation: false };
    let check = |response: &DescribeConfigsResponse| {
        response.results.iter().try_for_each(|result| {
            match ClientError::check(result.error_code, result.error_message.as_deref()) {
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(()),
                checked => checked,
            }
        })
    };
    let results = send(admin, Target::Any, request, check).await?.results;
    let found = results.into_iter().filter(|result| result.error_code == 0).map(|result| {
        let configs = result.configs.into_iter().map(|config| TopicConfig {
            name: config.name.as_str().to_owned(),
            value: config.value.map(|value| value.as_str().to_owned()),
            is_override: config.config_source == DYNAMIC_TOPIC_CONFIG,
            is_default: config.config_source == DEFAULT_CONFIG,
        });
        (result.resource_name.as_str().to_owned(), configs.collect())
    });
    Ok(found.collect())
}

/// Grows topics to `count` partitions each. `assignments` is empty, or lists the replicas of every partition including
/// the existing ones. Returns the first error of any topic.
pub async fn add_partitions(
    admin: &Admin,
    topics: &[&TopicMetadata],
    count: i32,
    assignments: &[Vec<i32>],
) -> Result<()> {
    if topics.is_empty() {
        return Ok(());
    }
    let topics = topics.iter().map(|topic| CreatePartitionsTopic {
        name: (&*topic.name).into(),
        count,
        assignments: (!assignments.is_empty()).then(|| {
            let new = assignments.iter().skip(topic.partitions.len());
            new.map(|ids| CreatePartitionsAssignment { broker_ids: ids.clone() }).collect()
        }),
    });
    let request =
        CreatePartitionsRequest { topics: topics.collect(), timeout_ms: 60_000, validate_only: false };
    for result in send(admin, Target::Controller, request, |_| Ok(())).await?.results {
        ClientError::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

/// Returns the topics that a deletion by these globs covers: none without globs, and an internal topic only if it is
/// named in full, so that a wildcard cannot delete the cluster's own state.
pub fn to_delete(metadata: &Metadata, internal: &InternalTopics, globs: &[Glob]) -> Result<Vec<String>> {
    let is_named = |topic: &TopicMetadata| globs.iter().any(|glob| glob.as_str() == &*topic.name);
    let mut topics = selection::topics(metadata, globs)?;
    topics.retain(|topic| !globs.is_empty() && (!internal.contains(topic) || is_named(topic)));
    Ok(topics.iter().map(|topic| topic.name.to_string()).collect())
}

/// Sends a request, and retries after a network error or a retriable error from `check`.
async fn send<R: Request>(
    admin: &Admin,
    target: Target,
    request: R,
    check: impl Fn(&R::Response) -> ottla_client::Result<()>,
) -> ottla_client::Result<R::Response> {
    let client = admin.client();
    let attempt = async |_| {
        let response = client.call(target.clone(), request.clone()).await?;
        check(&response).map(|()| response)
    };
    client.retry(client.api_timeout(), &format!("{:?}", R::KEY), attempt).await
}
