//! Metadata (3): versions 0 to 13. Returns this broker's view of brokers, topics and leaders, and may create topics.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_controller::invalid_topic_name;
use ottla_metadata::{BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage};
use ottla_model::{ErrorCode, NodeId, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_runtime::log_limit::unknown_error;

use super::create_topics::create_for_client;
use super::metadata_hold::{CreationState, await_topics, hold};
use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::leaders;
use crate::api::listener::ListenerContext;
use crate::api::mistakes;
use crate::broker::Broker;
use crate::broker::context::auto_topics::Creation;
use crate::broker::context::internal_topics;

/// The last version that omits replicas on unavailable brokers.
const LIVE_REPLICAS_ONLY_VERSION: i16 = 0;
/// The first version that reports a missing listener as LISTENER_NOT_FOUND.
const LISTENER_NOT_FOUND_VERSION: i16 = 6;
/// The first version with a top-level error code.
const ERROR_CODE_VERSION: i16 = 13;
/// The versions whose request has a topic id field but must identify topics by name.
const IDS_NOT_ALLOWED_VERSIONS: std::ops::RangeInclusive<i16> = 10..=11;
const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

pub async fn handle(
    listener: &ListenerContext,
    context: &RequestContext,
    request: MetadataRequest,
) -> MetadataResponse {
    let broker = listener.node.broker();
    let has_operations = request.include_topic_authorized_operations;
    let (mut response, creations) = if let Some(long_poll) = &context.long_poll
        && !broker.context.lost_leaders.recent().is_empty()
    {
        let first = respond(broker, context, request.clone());
        if hold(&broker.context, &first.0, long_poll).await {
            respond(broker, context, request)
        } else {
            first
        }
    } else {
        respond(broker, context, request)
    };
    if !creations.is_empty() {
        let states = Box::pin(await_topics(&listener.node, creations)).await;
        let image = broker.image();
        let describe = Describe {
            image: &image,
            listener: &context.listener,
            version: context.api_version,
            operations_of: has_operations.then(|| Access::new(broker, context)),
        };
        describe.update_created(&mut response, &states);
        response.brokers = brokers(broker, &image, context);
    }
    mistakes::check_advertised_host(listener, context, &response.brokers);
    response
}

fn brokers(broker: &Broker, image: &MetadataImage, context: &RequestContext) -> Vec<MetadataResponseBroker> {
    let is_own = |it: &BrokerRegistration| it.id == broker.context.node_id;
    let departed = image
        .cluster
        .brokers()
        .filter(|it| broker.context.departures.is_recent(it) && !is_own(it) && context.is_from_librdkafka());
    leaders::brokers(image, broker.context.node_id, &context.listener)
        .chain(departed.filter_map(|it| Some((&**it, it.listener(&context.listener)?))))
        .map(|(registration, listener)| MetadataResponseBroker {
            node_id: registration.id.0,
            host: Str::from(listener.host.as_ref()),
            port: i32::from(listener.port),
            rack: registration.rack.as_deref().map(Str::from),
        })
        .collect()
}

/// Returns the response as of now, and the creations of the topics that it lacks.
fn respond(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: MetadataRequest,
) -> (MetadataResponse, Vec<(Str, Arc<Creation>)>) {
    let version = context.api_version;
    let (image, access) = (broker.image(), Access::new(broker, context));
    let mut response = MetadataResponse {
        cluster_id: Some(Str::from(broker.context.cluster_id.as_ref())),
        controller_id: leaders::controller(&image, broker.context.node_id, &context.listener),
        ..Default::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = access.cluster_operations();
    }
    let mut wanted = match request.topics {
        // Version 0 has no null list: an empty list requests all topics.
        Some(topics) if version > 0 || !topics.is_empty() => Some(topics),
        _ => None,
    };
    if let Some(topics) = &wanted
        && IDS_NOT_ALLOWED_VERSIONS.contains(&version)
        && topics.iter().any(|topic| !topic.topic_id.is_zero() || topic.name.is_none())
    {
        return (failed(topics, version, ErrorCode::InvalidRequest), Vec::new());
    }
    if let Some(topics) = &mut wanted
        && topics.iter().any(|topic| !topic.topic_id.is_zero())
    {
        // As in Kafka, a request with topic ids ignores all names.
        topics.retain(|topic| !topic.topic_id.is_zero());
        topics.iter_mut().for_each(|topic| topic.name = None);
    }
    if let Some(topics) = &wanted
        && topics.iter().any(|topic| topic.topic_id.is_zero() && topic.name.is_none())
    {
        let error = unknown_error("Metadata names a topic by neither name nor id");
        return (failed(topics, version, error), Vec::new());
    }
    response.brokers = brokers(broker, &image, context);
    let describe = Describe {
        image: &image,
        listener: &context.listener,
        version,
        operations_of: request.include_topic_authorized_operations.then_some(access),
    };
    let Some(wanted) = wanted else {
        let visible =
            image.topics.iter().filter(|topic| access.quiet().allows_topic(Operation::Describe, &topic.name));
        response.topics = visible.map(|topic| describe.topic(topic)).collect();
        return (response, Vec::new());
    };
    let auto_create = request.allow_auto_topic_creation && broker.context.config.topic_defaults.auto_create;
    let mut missing: Vec<Str> = Vec::new();
    let mut seen = HashSet::new();
    let key = |topic: &MetadataRequestTopic| {
        (topic.topic_id, topic.name.clone().filter(|_| topic.topic_id.is_zero()))
    };
    let may_create = |name: &str| {
        access.quiet().allows_cluster(Operation::Create) || access.allows_topic(Operation::Create, name)
    };
    for topic in wanted.into_iter().filter(|topic| seen.insert(key(topic))) {
        response.topics.push(match (topic.topic_id, topic.name) {
            // The response must not reveal whether the topic exists, or its id.
            (Uuid::ZERO, Some(name)) if !access.allows_topic(Operation::Describe, &name) => {
                MetadataResponseTopic { is_internal: false, ..failed_name(name, DENIED) }
            }
            (Uuid::ZERO, Some(name)) => match image.topics.by_name(&name) {
                Some(known) => describe.topic(known),
                None if auto_create && !may_create(&name) => failed_name(name, DENIED),
                None if invalid_topic_name(&name).is_some() => {
                    describe.missing(name, ErrorCode::InvalidTopicException)
                }
                None => {
                    missing.push(name.clone());
                    describe.missing(name, ErrorCode::UnknownTopicOrPartition)
                }
            },
            (id, _) => match image.topics.by_id(id) {
                Some(known) if access.allows_topic(Operation::Describe, &known.name) => describe.topic(known),
                known => MetadataResponseTopic {
                    error_code: if known.is_some() { DENIED } else { ErrorCode::UnknownTopicId }.code(),
                    name: None,
                    topic_id: id,
                    ..Default::default()
                },
            },
        });
    }
    // Kafka lists the denied topics last.
    response.topics.sort_by_key(|topic| topic.error_code == DENIED.code());
    if !auto_create || missing.is_empty() {
        return (response, Vec::new());
    }
    let send = |request| create_for_client(Arc::clone(broker), context.clone(), request);
    (response, broker.auto_topics.create_through(missing, context.requester(), send))
}

/// Returns the response to an invalid request, which says nothing about the cluster.
fn failed(topics: &[MetadataRequestTopic], version: i16, error: ErrorCode) -> MetadataResponse {
    MetadataResponse {
        error_code: if version >= ERROR_CODE_VERSION { error.code() } else { 0 },
        topics: topics.iter().map(|topic| failed_topic(topic, error)).collect(),
        ..Default::default()
    }
}

fn failed_topic(topic: &MetadataRequestTopic, error: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: error.code(),
        name: topic.name.clone().or(Some(Str::default())),
        topic_id: topic.topic_id,
        ..Default::default()
    }
}

fn failed_name(name: Str, error: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: error.code(),
        is_internal: internal_topics::is_internal(&name),
        name: Some(name),
        ..Default::default()
    }
}

/// The parameters for describing the topics of one response.
struct Describe<'a> {
    image: &'a MetadataImage,
    listener: &'a str,
    version: i16,
    /// The sender's rights, if the request includes authorized operations.
    operations_of: Option<Access<'a>>,
}

impl Describe<'_> {
    fn topic(&self, topic: &TopicImage) -> MetadataResponseTopic {
        let described = MetadataResponseTopic {
            error_code: ErrorCode::None.code(),
            name: Some(Str::from(topic.name.as_ref())),
            topic_id: topic.id,
            is_internal: internal_topics::is_internal(&topic.name),
            partitions: topic
                .partitions
                .iter()
                .map(|(index, partition)| self.partition(*index, partition))
                .collect(),
            ..Default::default()
        };
        self.with_operations(described)
    }

    /// Replaces the entries of the topics that were unknown before their creation. A failed creation changes nothing.
    fn update_created(&self, response: &mut MetadataResponse, states: &HashMap<Str, CreationState>) {
        for entry in &mut response.topics {
            let Some((name, state)) = entry.name.as_ref().and_then(|name| states.get_key_value(name)) else {
                continue;
            };
            match self.image.topics.by_name(name) {
                Some(known) => *entry = self.topic(known),
                // Clients retry this error, also those that give up on an unknown topic.
                None if *state == CreationState::Pending => {
                    entry.error_code = ErrorCode::LeaderNotAvailable.code()
                }
                None => {}
            }
        }
    }

    fn missing(&self, name: Str, error: ErrorCode) -> MetadataResponseTopic {
        self.with_operations(failed_name(name, error))
    }

    fn with_operations(&self, mut topic: MetadataResponseTopic) -> MetadataResponseTopic {
        if let (Some(access), Some(name)) = (self.operations_of, &topic.name) {
            topic.topic_authorized_operations = access.operations(ResourceType::Topic, name);
        }
        topic
    }

    fn partition(&self, index: i32, partition: &PartitionRegistration) -> MetadataResponsePartition {
        let filter = |ids: &[NodeId]| -> Vec<i32> {
            let all_listed = self.version > LIVE_REPLICAS_ONLY_VERSION;
            let is_alive = |id: NodeId| leaders::endpoint(self.image, id, self.listener).is_some();
            ids.iter().filter(|id| all_listed || is_alive(**id)).map(|id| id.0).collect()
        };
        let replica_nodes = filter(&partition.replicas);
        let isr_nodes = filter(&partition.isr);
        let (error, leader_id) = match leaders::leader(self.image, partition, self.listener) {
            Err(ErrorCode::ListenerNotFound) if self.version < LISTENER_NOT_FOUND_VERSION => {
                (ErrorCode::LeaderNotAvailable, NodeId::NONE)
            }
            Err(error) => (error, NodeId::NONE),
            Ok(leader) if replica_nodes.len() < partition.replicas.len() => {
                (ErrorCode::ReplicaNotAvailable, leader)
            }
            Ok(leader) => (ErrorCode::None, leader),
        };
        MetadataResponsePartition {
            error_code: error.code(),
            partition_index: index,
            leader_id: leader_id.0,
            leader_epoch: partition.leader_epoch.0,
            replica_nodes,
            isr_nodes,
            offline_replicas: leaders::offline_replicas(self.image, partition, self.listener),
        }
    }
}
