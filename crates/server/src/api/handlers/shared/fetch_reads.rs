//! The parts of Fetch that consumers and followers share.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::{FileHandle, LogView, ReadPart, ReadPlan};
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_protocol::Records;
use ottla_protocol::api::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use ottla_transport::{FileRange, FileSource, SendFromFd};

use crate::api::response::{IntoReply, Reply};
use crate::broker::Broker;
use crate::broker::fetch_session::{TopicKey, by_topic, targets_of};

/// The first version that identifies topics by id.
pub const TOPIC_ID_VERSION: i16 = 13;
/// The cap on `max_wait_ms`. A peer that vanished without closing its connection is detected only by sending to it.
pub const WAIT_MAX: Duration = Duration::from_secs(600);

/// Returns the limit on the records in a response: the request's `max_bytes`, capped by `fetch.max.bytes`.
pub fn response_bytes_max(broker: &Broker, request: &FetchRequest) -> u64 {
    (request.max_bytes.max(0) as u64).min(broker.context.config.fetch.bytes_max.max(0) as u64)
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
        reply.message.responses = failed_partitions(request, error);
    }
    reply
}

/// Returns the response to a follower's fetch whose sender lacks CLUSTER_ACTION. It gets no session. An incremental
/// fetch must start again with all its partitions, so that each can report the error.
pub fn denied_to_follower(request: FetchRequest) -> Reply<FetchResponse> {
    if !matches!(request.session_epoch, -1 | 0) {
        return failed(ErrorCode::FetchSessionIdNotFound);
    }
    let responses = failed_partitions(request, ErrorCode::TopicAuthorizationFailed);
    FetchResponse { responses, ..Default::default() }.into_reply()
}

fn failed_partitions(request: FetchRequest, error: ErrorCode) -> Vec<FetchableTopicResponse> {
    by_topic(
        targets_of(request).into_iter().map(|it| (it.topic, failed_partition(it.request.partition, error))),
    )
}

/// Moves the partitions that do not exist or are denied to the end of a response, where Kafka lists them.
pub fn unknown_partitions_last(topics: Vec<FetchableTopicResponse>) -> Vec<FetchableTopicResponse> {
    let codes = [ErrorCode::UnknownTopicOrPartition.code(), ErrorCode::TopicAuthorizationFailed.code()];
    let is_unknown = |data: &PartitionData| codes.contains(&data.error_code);
    if topics.len() < 2 || !topics.iter().flat_map(|topic| &topic.partitions).any(is_unknown) {
        return topics;
    }
    let all = topics.into_iter().flat_map(|topic| {
        let key = TopicKey { id: topic.topic_id, name: topic.topic };
        topic.partitions.into_iter().map(move |data| (key.clone(), data))
    });
    let (unknown, known): (Vec<_>, Vec<_>) = all.partition(|(_, data)| is_unknown(data));
    by_topic(known.into_iter().chain(unknown))
}

/// Returns the epoch and end offset at which the fetcher's log diverges from this one, based on its last fetched epoch.
///
/// Errors: OFFSET_OUT_OF_RANGE if this log cannot determine it.
pub fn diverging_epoch(
    view: &LogView,
    request: &FetchPartition,
) -> Result<Option<EpochEndOffset>, ErrorCode> {
    if request.last_fetched_epoch < 0 {
        return Ok(None);
    }
    let offset = Offset(request.fetch_offset);
    let (epoch, end) = view
        .end_offset_for_epoch(LeaderEpoch(request.last_fetched_epoch))
        .filter(|_| offset >= view.log_start_offset())
        .ok_or(ErrorCode::OffsetOutOfRange)?;
    let diverges = epoch.0 < request.last_fetched_epoch || end < offset;
    Ok(diverges.then_some(EpochEndOffset { epoch: epoch.0, end_offset: end.0 }))
}

/// The file ranges of a response.
#[derive(Default)]
pub struct Files(pub Vec<FileRange>);

impl Files {
    /// Converts a read plan to the records field of a response. A file range is sent directly from the file.
    pub fn records(&mut self, plan: ReadPlan) -> Records {
        let mut memory: Vec<Bytes> = Vec::with_capacity(plan.parts.len());
        for part in plan.parts {
            match part {
                ReadPart::Memory(bytes) => memory.push(bytes),
                ReadPart::File { file, position, len } => {
                    debug_assert!(memory.is_empty(), "a read plan must not mix memory and file parts");
                    let id = self.0.len() as u32;
                    self.0.push(FileRange { file: Arc::new(LogFile(file)), position, len: len as u64 });
                    return Records::External { len: len as u32, id };
                }
            }
        }
        Records::Chunks(memory)
    }
}

/// A log file from which the transport sends. A response that waits for a slow consumer holds no descriptor.
#[derive(Debug)]
struct LogFile(Arc<FileHandle>);

impl FileSource for LogFile {
    fn with_fd(&self, send: &mut SendFromFd<'_>) -> Option<io::Result<usize>> {
        match self.0.get() {
            Ok(file) => file.as_fd().map(send),
            Err(error) => Some(Err(error)),
        }
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.get()?.read_at(buf, position)
    }

    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.get()?.read_cached_at(buf, position)
    }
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
