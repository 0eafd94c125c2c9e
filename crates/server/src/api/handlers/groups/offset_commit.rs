//! OffsetCommit (8): versions 2 to 10. Version 10 identifies topics by id.

use std::collections::HashMap;
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::{Request, Response};
use ottla_metadata::broker_key;
use ottla_metadata::configs::mirrors::RECEIPTS_PREFIX;
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};

use crate::api::access::Access;
use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::api::mistakes::{self, Object};
use crate::authorizer::commit_budget::COMMITS_MAX;
use crate::broker::Broker;

/// The first version that identifies topics by id.
const TOPIC_ID_VERSION: i16 = 10;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let send = |request: OffsetCommitRequest| async move {
        let group_id = request.group_id.clone();
        let from_outside = (request.generation_id_or_member_epoch < 0).then(|| request.topics.clone());
        let outcome = groups::request(broker, context, &group_id, Request::OffsetCommit(request)).await;
        if let Ok(Response::OffsetCommit(response)) = &outcome {
            report_large_metadata(broker, context, &group_id, response);
        }
        if let (Some(topics), Ok(Response::OffsetCommit(response))) = (from_outside, &outcome) {
            audit_reset(broker, context, &group_id, &topics, response);
        }
        outcome
    };
    commit(
        broker,
        Access::new(broker, context),
        TopicsBy::of(context.api_version, TOPIC_ID_VERSION),
        request,
        send,
    )
    .await
}

fn report_large_metadata(
    broker: &Broker,
    context: &RequestContext,
    group_id: &str,
    response: &OffsetCommitResponse,
) {
    const ERROR: ErrorCode = ErrorCode::OffsetMetadataTooLarge;
    if response.topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.error_code == ERROR.code()) {
        let limit = broker.context.layers().get(broker_key!("offset.metadata.max.bytes"));
        let details = format_args!("the metadata of an offset exceeds the limit of {limit} bytes");
        mistakes::report(broker, context, ERROR, Object::Group(group_id), details);
    }
}

/// Logs the offsets that a client outside the group has committed. `response` has the order of `topics`.
fn audit_reset(
    broker: &Broker,
    context: &RequestContext,
    group_id: &str,
    topics: &[OffsetCommitRequestTopic],
    response: &OffsetCommitResponse,
) {
    let mut accepted =
        response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code == 0);
    if !accepted.clone().any(|is_accepted| is_accepted) || group_id.starts_with(RECEIPTS_PREFIX) {
        return;
    }
    let now = tokio::time::Instant::now();
    let remark = match broker.context.audited_commits.admit(now, context.connection_id, group_id) {
        None => return,
        Some(COMMITS_MAX) => " (further commits on this connection are omitted until it pauses)",
        Some(_) => "",
    };
    for topic in topics {
        let offsets = topic.partitions.iter().filter(|_| accepted.next() == Some(true));
        let offsets = offsets.map(|it| (it.partition_index, it.committed_offset));
        audit::offsets_reset(context, (group_id, &topic.name), offsets, remark);
    }
}

/// How a request identifies topics.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TopicsBy {
    Name,
    Id,
}

impl TopicsBy {
    pub fn of(version: i16, topic_id_version: i16) -> Self {
        if version >= topic_id_version { Self::Id } else { Self::Name }
    }
}

/// Rejects unauthorized and unknown partitions, and passes the others to the group coordinator with `send`.
pub async fn commit<F: Future<Output = Result<Response, ErrorCode>>>(
    broker: &Broker,
    access: Access<'_>,
    topics_by: TopicsBy,
    mut request: OffsetCommitRequest,
    send: impl FnOnce(OffsetCommitRequest) -> F,
) -> OffsetCommitResponse {
    if let Err(error) = access.check(Operation::Read, ResourceType::Group, &request.group_id) {
        return failed(request, error);
    }
    let requested: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let mut response = reject_topics(broker, access, topics_by, &mut request);
    if request.topics.is_empty() {
        merge_topics(&mut response);
        return response;
    }
    let accepted: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let (committed, failure) = match send(request).await {
        Err(error) => (OffsetCommitResponse::default(), error),
        outcome => {
            (expect_response!(outcome, OffsetCommit, error => unreachable!("{error}")), ErrorCode::None)
        }
    };
    // The coordinator returns results for the remaining partitions, in request order.
    let mut errors = committed.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
    let mut left = accepted;
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if partition.error_code == 0 && left > 0 {
            left -= 1;
            partition.error_code = errors.next().unwrap_or(failure.code());
        }
    }
    if accepted < requested {
        merge_topics(&mut response);
    }
    response
}

/// Returns the response that fails every partition.
pub fn failed(request: OffsetCommitRequest, error: ErrorCode) -> OffsetCommitResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: error.code(),
        });
        OffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    OffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}

/// Merges the response entries of a topic that the request names more than once. Kafka does this only if the broker
/// itself rejects a partition. Otherwise it returns the coordinator's response unchanged.
fn merge_topics(response: &mut OffsetCommitResponse) {
    if response.topics.len() < 2 {
        return;
    }
    let mut positions: HashMap<(Uuid, Str), usize> = HashMap::with_capacity(response.topics.len());
    let mut merged: Vec<OffsetCommitResponseTopic> = Vec::with_capacity(response.topics.len());
    for topic in response.topics.drain(..) {
        let position = *positions.entry((topic.topic_id, topic.name.clone())).or_insert(merged.len());
        match merged.get_mut(position) {
            Some(known) => known.partitions.extend(topic.partitions),
            None => merged.push(topic),
        }
    }
    response.topics = merged;
}

/// Removes unauthorized and unknown topics and partitions from the request, and fills in the names and ids of the other
/// topics. Returns a response for the whole original request, in which only the removed partitions have errors.
fn reject_topics(
    broker: &Broker,
    access: Access<'_>,
    topics_by: TopicsBy,
    request: &mut OffsetCommitRequest,
) -> OffsetCommitResponse {
    let image = broker.image();
    let mut response = OffsetCommitResponse::default();
    for topic in &mut request.topics {
        let known = if topics_by == TopicsBy::Id {
            image.topics.by_id(topic.topic_id)
        } else {
            image.topics.by_name(&topic.name)
        };
        let name = known.map_or(&*topic.name, |known| &*known.name);
        let (known, missing) = match known {
            None if topics_by == TopicsBy::Id => (None, ErrorCode::UnknownTopicId),
            _ if !access.allows_topic(Operation::Read, name) => (None, ErrorCode::TopicAuthorizationFailed),
            known => (known, ErrorCode::UnknownTopicOrPartition),
        };
        let exists = |partition: i32| known.is_some_and(|topic| topic.partitions.contains_key(&partition));
        let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: if exists(partition.partition_index) { 0 } else { missing.code() },
        });
        if known.is_none() || !topic.partitions.is_empty() {
            response.topics.push(OffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            });
        }
        topic.partitions.retain(|partition| exists(partition.partition_index));
        if let Some(known) = known {
            if topics_by == TopicsBy::Id {
                topic.name = Str::from(known.name.as_ref());
            }
            topic.topic_id = known.id;
        }
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
    response
}
