//! The topics that hold a cluster's own state, which patterns skip and the console lists apart.
//!
//! Brokers mark only the topics of their coordinators, as Apache Kafka's do. The list of remote segments and the schema
//! registry's topic are recognised by their names.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_client::Admin;
use ottla_client::admin::{ConfigResourceType, Operation, Resource, ResourceType};
use ottla_client::metadata::{Metadata, TopicMetadata};
use ottla_model::NodeId;
use tokio::time::timeout;

use crate::Result;

/// The topic that lists the remote segments of all tiered topics.
pub const TIER_METADATA: &str = "__remote_log_metadata";

/// What more partitions do to an internal topic, as the words after "adding partitions".
pub const GROWTH_LOSS: &str =
    "loses its state, such as offsets or schemas, because that is then looked up in other partitions";

const REGISTRY_CONFIG: &str = "schema.registry.topic";
const REGISTRY_DEFAULT: &str = "_schemas";
/// How long the other brokers may take after the first has responded, so that a dead one delays a command only briefly.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a command that changes nothing waits for the brokers' configs.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

/// The internal topics of one cluster. The default has those with the usual names.
#[derive(Clone, Debug, Default)]
pub struct InternalTopics {
    /// The values of `schema.registry.topic` that brokers have set.
    registries: BTreeSet<String>,
}

impl InternalTopics {
    /// Reads `schema.registry.topic` from the brokers, if this client may describe their configs. Fails if no broker
    /// responds.
    pub async fn fetch(admin: &Admin, metadata: &Metadata) -> Result<Self> {
        // A denied request would appear in the audit log of every broker.
        let operations = admin.authorized_operations(ResourceType::Cluster, "").await;
        if operations.is_ok_and(|it| !it.contains(&Operation::DescribeConfigs)) {
            return Ok(Self::default());
        }
        let mut pending: FuturesUnordered<_> =
            metadata.brokers.keys().map(|id| registry_of(admin, *id)).collect();
        let mut registries = BTreeSet::new();
        while let Some(result) = pending.next().await {
            if result.is_ok() || pending.is_empty() {
                registries.extend(result?);
                break;
            }
        }
        let others = async {
            while let Some(result) = pending.next().await {
                registries.extend(result.unwrap_or_default());
            }
        };
        let _ = timeout(STRAGGLER_TIMEOUT, others).await;
        Ok(Self { registries })
    }

    /// As [`Self::fetch`], for a listing: it returns the default unless a broker responds soon.
    pub async fn fetch_or_default(admin: &Admin, metadata: &Metadata) -> Self {
        timeout(LISTING_TIMEOUT, Self::fetch(admin, metadata))
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default()
    }

    /// Returns whether a topic is internal.
    pub fn contains(&self, topic: &TopicMetadata) -> bool {
        self.loss(topic).is_some()
    }

    /// Returns what the deletion of an internal topic does, as the words after "deleting it". Returns `None` for
    /// other topics.
    pub fn loss(&self, topic: &TopicMetadata) -> Option<&'static str> {
        Some(match &*topic.name {
            TIER_METADATA => {
                "loses the list of all remote segments, without which the records that are only in the object store \
                 cannot be read"
            }
            name if name == REGISTRY_DEFAULT || self.registries.contains(name) => {
                "loses all schemas of the registry, without which the records that refer to them cannot be decoded"
            }
            _ if is_internal_in_kafka(topic) => "destroys the state of groups or transactions",
            _ => return None,
        })
    }
}

/// Returns whether the broker marks the topic as internal, or Apache Kafka's tools know its name as internal.
pub fn is_internal_in_kafka(topic: &TopicMetadata) -> bool {
    topic.is_internal
        || matches!(&*topic.name, "__consumer_offsets" | "__transaction_state" | "__share_group_state")
}

/// Returns a broker's `schema.registry.topic`, or `None` if it has not set it or does not disclose its configs.
async fn registry_of(admin: &Admin, broker: NodeId) -> ottla_client::Result<Option<String>> {
    let resource = Resource { kind: ConfigResourceType::Broker, name: broker.to_string() };
    match admin.describe_configs(&resource).await {
        Ok(configs) => Ok(configs.into_iter().find(|it| it.name == REGISTRY_CONFIG).and_then(|it| it.value)),
        Err(error) if error.is_unsupported() || error.code().is_some_and(|code| !code.is_retriable()) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
