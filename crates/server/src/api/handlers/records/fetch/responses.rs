//! The errors of a Fetch response, in the shape and order that Apache Kafka gives them.

use std::collections::HashSet;

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData};
use ottla_protocol::{Records, Str};

use crate::api::response::{IntoReply, Rejected, Reply};
use crate::broker::fetch_session::TOPIC_ID_VERSION;

/// Why a fetch returns no partitions.
pub enum FetchError {
    /// An error of the fetch session, for the top level of the response.
    Session(ErrorCode),
    Rejected(Rejected),
}

impl From<ErrorCode> for FetchError {
    fn from(error: ErrorCode) -> Self {
        Self::Session(error)
    }
}

impl From<Rejected> for FetchError {
    fn from(rejected: Rejected) -> Self {
        Self::Rejected(rejected)
    }
}

/// Returns a response with a top-level error.
pub fn failed(error: ErrorCode) -> Reply<FetchResponse> {
    FetchResponse { error_code: error.code(), ..Default::default() }.into_reply()
}

/// Returns a response with a top-level error. As in Kafka, versions without topic ids repeat the error for each
/// partition, because the oldest of them have no top-level error code.
pub fn failed_request(request: FetchRequest, version: i16, error: ErrorCode) -> Reply<FetchResponse> {
    let mut reply = failed(error);
    if version < TOPIC_ID_VERSION {
        reply.message.responses = failed_partitions(&request, error);
    }
    reply
}

/// Returns the response to a follower's fetch whose sender lacks CLUSTER_ACTION. It gets no session. An incremental
/// fetch must start again with all its partitions, so that each can report the error.
pub fn denied_to_follower(request: FetchRequest) -> Reply<FetchResponse> {
    if !matches!(request.session_epoch, -1 | 0) {
        return failed(ErrorCode::FetchSessionIdNotFound);
    }
    let responses = failed_partitions(&request, ErrorCode::TopicAuthorizationFailed);
    FetchResponse { responses, ..Default::default() }.into_reply()
}

fn failed_partitions(request: &FetchRequest, error: ErrorCode) -> Vec<FetchableTopicResponse> {
    let (mut topics, mut seen) = (Vec::new(), HashSet::new());
    for topic in &request.topics {
        let key = (topic.topic_id, &topic.topic);
        for partition in topic.partitions.iter().filter(|it| seen.insert((key, it.partition))) {
            push(&mut topics, key, failed_partition(partition.partition, error));
        }
    }
    topics
}

pub fn failed_partition(index: i32, error: ErrorCode) -> PartitionData {
    // Kafka sends an empty list if the partition does not exist or is denied, and null for the errors of a read.
    let is_unknown = matches!(
        error,
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId | ErrorCode::TopicAuthorizationFailed
    );
    PartitionData {
        aborted_transactions: is_unknown.then(Vec::new),
        partition_index: index,
        error_code: error.code(),
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        records: Some(Records::default()),
        ..Default::default()
    }
}

/// Adds a partition to a response, which groups consecutive partitions of the same topic.
fn push(topics: &mut Vec<FetchableTopicResponse>, (topic_id, name): (Uuid, &Str), data: PartitionData) {
    match topics.last_mut() {
        Some(last) if last.topic_id == topic_id && last.topic == *name => last.partitions.push(data),
        _ => topics.push(FetchableTopicResponse { topic_id, topic: name.clone(), partitions: vec![data] }),
    }
}
