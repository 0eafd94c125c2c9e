//! Mirrors (20000, private): version 0. Describes the mirrors and the mirror partitions that this broker leads,
//! previews an alignment, and extends mirror topics.
//!
//! It needs DESCRIBE on the cluster, and omits the topics that the sender may not describe. A preview and new
//! partitions need ALTER on the cluster. A broker serves it even while no mirror exists, when it does not advertise it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_metadata::configs::mirrors::{self, MirrorConfigs, TopicMirror};
use ottla_metadata::{ConfigResource, MetadataImage, TopicImage};
use ottla_mirroring::status;
use ottla_model::{ConfigResourceType, ErrorCode};
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::mirrors::{
    MirrorConfigEntry, MirrorDescription, MirrorPartitionCount, MirrorPartitionsAdded, MirrorTopic,
    MirrorsRequest, MirrorsResponse,
};
use ottla_protocol::{ApiKey, Str};
use ottla_runtime::log_limit::unknown_error;

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::forwarding;
use crate::api::handlers::topics::create_partitions::{self, MIRROR_CLIENT_ID};
use crate::broker::Broker;
use crate::broker::mirror::LedPartition;
use crate::broker::partition::PartitionHandle;
use crate::roles::Node;

const CREATE_PARTITIONS_VERSION: i16 = 3;

pub async fn handle(node: &Node, context: &RequestContext, request: MirrorsRequest) -> MirrorsResponse {
    let (broker, access) = (node.broker(), Access::new(node.broker(), context));
    if (request.preview_alignment || !request.add_partitions.is_empty())
        && !access.allows_cluster(Operation::Alter)
    {
        return failed(ErrorCode::ClusterAuthorizationFailed, "This needs ALTER on the cluster.".into());
    }
    if request.preview_alignment && (request.mirror.is_none() || request.topics.is_none()) {
        return failed(ErrorCode::InvalidRequest, "A preview needs a mirror and its topics.".into());
    }
    let added_partitions = add_partitions(node, context, &request.add_partitions).await;
    let image = broker.image().clone();
    let mut mirrors = MirrorConfigs::all_in(&image.configs.of(&ConfigResource::default_broker()));
    mirrors.retain(|name, _| request.mirror.as_deref().is_none_or(|wanted| wanted == name));
    let mut selected = select(&image, &request);
    let hidden =
        selected.extract_if(.., |(topic, _)| !access.quiet().allows_topic(Operation::Describe, &topic.name));
    // Naming a topic must not reveal whether it exists.
    for mirror in
        hidden.filter_map(|(_, it)| it).filter(|it| it.state.is_read_only() && request.topics.is_none())
    {
        if let Some(configs) = mirrors.get_mut(&*mirror.name) {
            configs.0.insert(status::HAS_HIDDEN_TOPICS.to_owned(), "true".to_owned());
        }
    }
    let mut topics: Vec<_> =
        selected.iter().map(|(topic, mirror)| topic_of(topic, mirror.as_ref())).collect();
    if request.preview_alignment {
        let Some((name, described)) = mirrors.iter_mut().next() else {
            let message = format!("Mirror {} does not exist.", request.mirror.unwrap_or_default());
            return failed(ErrorCode::InvalidRequest, message);
        };
        let handles: Vec<_> = selected.iter().map(|(topic, _)| led_partitions(broker, topic)).collect();
        let (previews, configs) = broker.mirrors.preview(name, &handles.concat()).await;
        described.0.extend(
            configs.iter().map(|(topic, configs)| status::source_configs_entry(topic, configs.as_ref())),
        );
        described.0.insert(status::HAS_FULL_PREVIEW.to_owned(), "true".to_owned());
        let mut previews = previews.into_iter();
        for (topic, handles) in topics.iter_mut().zip(&handles) {
            topic.partitions.extend(previews.by_ref().take(handles.len()));
        }
    } else {
        for (described, (topic, mirror)) in topics.iter_mut().zip(&selected) {
            let Some(mirror) = mirror else { continue };
            if let Some(configs) = mirrors.get_mut(&*mirror.name) {
                let has_pending_offsets =
                    image.configs.topic(&topic.name).contains_key(mirrors::OFFSETS_PENDING);
                configs.0.extend(status::topic_entries(&topic.name, &mirror.writable, has_pending_offsets));
            }
            let is_current =
                |led: &&Arc<LedPartition>| *led.mirror == mirror.of_partition(led.handle.name.partition);
            for led in broker.mirrors.led_of(topic.id).iter().filter(is_current) {
                // The image may have returned to this state in a later epoch.
                let known = topic.partitions.get(&led.handle.name.partition);
                if known.is_some_and(|known| known.leader_epoch == led.epoch) {
                    described.partitions.extend(led.describe().await);
                }
            }
        }
    }
    let mirrors = mirrors.into_iter().map(description).collect();
    MirrorsResponse { mirrors, topics, added_partitions, ..Default::default() }
}

fn failed(error: ErrorCode, message: String) -> MirrorsResponse {
    MirrorsResponse { error_code: error.code(), error_message: Some(message.into()), ..Default::default() }
}

/// Returns the topics that a request selects, by name.
fn select<'a>(
    image: &'a MetadataImage,
    request: &MirrorsRequest,
) -> Vec<(&'a TopicImage, Option<TopicMirror>)> {
    let names: BTreeSet<&str> = match &request.topics {
        Some(names) => names.iter().map(Str::as_str).collect(),
        None => {
            let resources = image.configs.iter().map(|(resource, _)| resource);
            resources.filter(|it| it.kind == ConfigResourceType::Topic).map(|it| &*it.name).collect()
        }
    };
    let is_wanted = |it: &TopicMirror| request.mirror.as_deref().is_none_or(|wanted| *wanted == *it.name);
    let found = names.into_iter().filter_map(|name| {
        Some((&**image.topics.by_name(name)?, TopicMirror::of(&image.configs.topic(name))))
    });
    found.filter(|(_, mirror)| request.preview_alignment || mirror.as_ref().is_some_and(is_wanted)).collect()
}

fn led_partitions(broker: &Broker, topic: &TopicImage) -> Vec<Arc<PartitionHandle>> {
    let hosted = topic.partitions.keys().filter_map(|index| broker.partitions.by_id(topic.id, *index).ok());
    hosted.filter(|handle| handle.leadership().leads).collect()
}

fn topic_of(topic: &TopicImage, mirror: Option<&TopicMirror>) -> MirrorTopic {
    MirrorTopic {
        name: (&*topic.name).into(),
        mirror: mirror.map(|it| (&*it.name).into()),
        state: mirror.map(|it| it.state.name().into()),
        partition_count: topic.partitions.len() as i32,
        partitions: Vec::new(),
    }
}

fn description((name, configs): (String, MirrorConfigs)) -> MirrorDescription {
    let entry = |(key, value): (String, String)| MirrorConfigEntry {
        value: mirrors::is_public(&key).then(|| value.into()),
        key: key.into(),
    };
    MirrorDescription { name: name.into(), configs: configs.0.into_iter().map(entry).collect() }
}

/// Has the active controller extend mirror topics, with the rights of the sender.
async fn add_partitions(
    node: &Node,
    context: &RequestContext,
    wanted: &[MirrorPartitionCount],
) -> Vec<MirrorPartitionsAdded> {
    if wanted.is_empty() {
        return Vec::new();
    }
    let context = RequestContext {
        api_key: ApiKey::CreatePartitions.into(),
        api_version: CREATE_PARTITIONS_VERSION,
        client_id: Some(MIRROR_CLIENT_ID.into()),
        ..context.clone()
    };
    let topic = |it: &MirrorPartitionCount| CreatePartitionsTopic {
        name: it.topic.clone(),
        count: it.count,
        assignments: None,
    };
    let request =
        CreatePartitionsRequest { topics: wanted.iter().map(topic).collect(), ..Default::default() };
    let decided = match forwarding::send(node.broker(), &context, &request, CREATE_PARTITIONS_VERSION).await {
        Ok(Some(response)) => Ok(response),
        Ok(None) => Ok(create_partitions::handle(node, &context, request).await),
        Err(error) => Err((error.error_code().code(), Some(Str::from(error.to_string())))),
    };
    let results = decided.map(|response| {
        let results = response.results.into_iter().map(|it| (it.name, (it.error_code, it.error_message)));
        results.collect::<BTreeMap<_, _>>()
    });
    let added = |MirrorPartitionCount { topic, .. }: &MirrorPartitionCount| {
        let (error_code, error_message) = match results.as_ref().map(|all| all.get(topic)) {
            // The topic has that many already.
            Ok(Some((code, _))) if *code == ErrorCode::InvalidPartitions.code() => (0, None),
            Ok(Some(result)) | Err(result) => result.clone(),
            Ok(None) => (unknown_error("the controller returned no result for a mirror topic").code(), None),
        };
        MirrorPartitionsAdded { topic: topic.clone(), error_code, error_message }
    };
    wanted.iter().map(added).collect()
}
