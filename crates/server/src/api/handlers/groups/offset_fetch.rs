//! OffsetFetch (9): versions 1 to 10. Version 8 added multiple groups, and version 10 added topic ids.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::Request;
use ottla_metadata::MetadataImage;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::api::handlers::shared::repeats::SeenPartitions;
use crate::broker::Broker;

/// The first version whose response has a group-level error code.
const GROUP_ERROR_VERSION: i16 = 2;
/// The first version with several groups per request.
const GROUPS_VERSION: i16 = 8;
/// The first version that identifies topics by id.
const TOPIC_ID_VERSION: i16 = 10;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let version = context.api_version;
    if version >= GROUPS_VERSION {
        drop_repeated(&mut request.groups);
        let fetched =
            request.groups.into_iter().map(|group| fetch(broker, context, group, request.require_stable));
        return OffsetFetchResponse { groups: groups::all(fetched).await, ..Default::default() };
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..Default::default()
        });
        topics.collect::<Vec<_>>()
    });
    let mut groups =
        vec![OffsetFetchRequestGroup { group_id: request.group_id, topics, ..Default::default() }];
    drop_repeated(&mut groups);
    let group = groups.remove(0);
    let requested = group.topics.clone().unwrap_or_default();
    let group = fetch(broker, context, group, request.require_stable).await;
    if group.error_code != 0 && version < GROUP_ERROR_VERSION {
        let failed = |topic: OffsetFetchRequestTopics| OffsetFetchResponseTopics {
            name: topic.name,
            partitions: topic
                .partition_indexes
                .iter()
                .map(|index| failed(*index, group.error_code))
                .collect(),
            ..Default::default()
        };
        let topics = requested.into_iter().map(failed).map(single_group_topic).collect();
        return OffsetFetchResponse { topics, ..Default::default() };
    }
    let topics = group.topics.into_iter().map(single_group_topic).collect();
    OffsetFetchResponse { topics, error_code: group.error_code, ..Default::default() }
}

/// Removes what earlier entries already request, because committed metadata can be large. The first entry of each group
/// always remains.
fn drop_repeated(groups: &mut Vec<OffsetFetchRequestGroup>) {
    let mut with_all_topics = HashSet::new();
    let mut seen: HashMap<Str, SeenPartitions> = HashMap::new();
    groups.retain_mut(|group| {
        let Some(topics) = &mut group.topics else { return with_all_topics.insert(group.group_id.clone()) };
        let is_first = !seen.contains_key(&group.group_id);
        let seen = seen.entry(group.group_id.clone()).or_default();
        topics.retain_mut(|topic| seen.retain_new(topic.topic_id, &topic.name, &mut topic.partition_indexes));
        is_first || !topics.is_empty()
    });
}

async fn fetch(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut group: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let by_id = context.api_version >= TOPIC_ID_VERSION;
    let access = Access::new(broker, context);
    if let Err(error) = access.check(Operation::Describe, ResourceType::Group, &group.group_id) {
        return OffsetFetchResponseGroup {
            group_id: group.group_id,
            error_code: error.code(),
            ..Default::default()
        };
    }
    let rejected = resolve_topics(&broker.image(), access, context.api_version, &mut group);
    let lists_all = group.topics.is_none();
    let group_id = group.group_id.clone();
    let request = Request::OffsetFetch { group, require_stable };
    let outcome = groups::request(broker, context, &group_id, request).await;
    let mut response = expect_response!(outcome, OffsetFetch, error => {
        OffsetFetchResponseGroup { group_id, error_code: error.code(), ..Default::default() }
    });
    if response.error_code != 0 {
        return response;
    }
    if lists_all {
        response.topics.retain(|topic| access.quiet().allows_topic(Operation::Describe, &topic.name));
    }
    if by_id {
        let image = broker.image();
        // A fetch of all of a group's offsets may include deleted topics. Omit them, because they have no id.
        response.topics.retain_mut(|topic| {
            if topic.topic_id.is_zero() {
                topic.topic_id = image.topics.id(&topic.name).unwrap_or_default();
            }
            !topic.topic_id.is_zero()
        });
    }
    response.topics.extend(rejected);
    response
}

/// Fills in the names or ids of topics. Removes unauthorized topics and unknown ids, and returns their error results.
fn resolve_topics(
    image: &MetadataImage,
    access: Access<'_>,
    version: i16,
    group: &mut OffsetFetchRequestGroup,
) -> Vec<OffsetFetchResponseTopics> {
    let resolve = |topic: &mut OffsetFetchRequestTopics| {
        if version >= TOPIC_ID_VERSION {
            let known = image.topics.by_id(topic.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
            access.check(Operation::Describe, ResourceType::Topic, &known.name)?;
            topic.name = Str::from(known.name.as_ref());
        } else {
            access.check(Operation::Describe, ResourceType::Topic, &topic.name)?;
            // Pass the id, so that the offsets of a deleted topic do not apply to a new topic with the same name.
            topic.topic_id = image.topics.id(&topic.name).unwrap_or_default();
        }
        Ok::<(), ErrorCode>(())
    };
    let mut rejected = Vec::new();
    let Some(topics) = &mut group.topics else { return rejected };
    topics.retain_mut(|topic| {
        let Err(error) = resolve(topic) else { return true };
        let partitions = topic.partition_indexes.iter().map(|index| failed(*index, error.code())).collect();
        rejected.push(OffsetFetchResponseTopics {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions,
        });
        false
    });
    rejected
}

fn failed(partition_index: i32, error_code: i16) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::EMPTY),
        error_code,
    }
}

/// Converts a topic to the single-group format of versions before 8.
fn single_group_topic(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter().map(|partition| OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
    });
    OffsetFetchResponseTopic { name: topic.name, partitions: partitions.collect() }
}
