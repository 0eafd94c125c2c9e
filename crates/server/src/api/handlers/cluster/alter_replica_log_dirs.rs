//! AlterReplicaLogDirs (34): versions 1 and 2. Moves partitions between this broker's log directories.

use std::path::Path;
use std::sync::Arc;

use ottla_commit_log::names::{NAME_BYTES_MAX, suffixed_dir};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};

use crate::api::context::RequestContext;
use crate::api::handlers::shared::repeats;
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let targets = request.dirs.into_iter().flat_map(|dir| {
        let to = directory(broker, &dir.path);
        let topics = dir.topics.into_iter();
        topics.map(move |topic| (topic.name, topic.partitions.into_iter().map(move |index| (index, to))))
    });
    let mut results = Vec::new();
    for (topic_name, targets) in repeats::merge(targets, repeats::keep_last) {
        let partitions = targets.into_iter().map(|(partition_index, to)| {
            let started = to.and_then(|to| start(broker, &topic_name, partition_index, to));
            let error_code = started.err().unwrap_or(ErrorCode::None).code();
            AlterReplicaLogDirPartitionResult { partition_index, error_code }
        });
        let partitions = partitions.collect();
        results.push(AlterReplicaLogDirTopicResult { topic_name, partitions });
    }
    AlterReplicaLogDirsResponse { results, ..Default::default() }
}

/// Returns the id of the log directory at `path`, which must be absolute and spelled as DescribeLogDirs reports it.
///
/// Errors: LOG_DIR_NOT_FOUND, KAFKA_STORAGE_ERROR.
fn directory(broker: &Broker, path: &Str) -> Result<Uuid, ErrorCode> {
    let is_wanted = |known: &Path| {
        std::path::absolute(known).unwrap_or_else(|_| known.to_owned()).as_os_str() == path.as_str()
    };
    if broker.log_dirs.unopened().iter().any(|path| is_wanted(path)) {
        return Err(ErrorCode::KafkaStorageError);
    }
    let found = broker.log_dirs.opened().iter().find(|dir| is_wanted(dir.dir.path()));
    let dir = found.ok_or(ErrorCode::LogDirNotFound)?;
    if broker.log_dirs.has_failed(dir.id) { Err(ErrorCode::KafkaStorageError) } else { Ok(dir.id) }
}

/// Starts moving a partition to the log directory `to`, or cancels its move if it is already stored there.
///
/// Errors: UNKNOWN_TOPIC_OR_PARTITION, REPLICA_NOT_AVAILABLE, KAFKA_STORAGE_ERROR, INVALID_REPLICA_ASSIGNMENT, and
/// INVALID_TOPIC_EXCEPTION if the name of the future replica's directory would be too long.
fn start(broker: &Arc<Broker>, topic: &str, partition: i32, to: Uuid) -> Result<(), ErrorCode> {
    let handle = broker.partitions.by_name(topic, partition).map_err(|error| match error {
        ErrorCode::NotLeaderOrFollower => ErrorCode::ReplicaNotAvailable,
        error => error,
    })?;
    if handle.view().is_offline() {
        return Err(ErrorCode::KafkaStorageError);
    }
    if suffixed_dir(&handle.name, 0, "-future").len() > NAME_BYTES_MAX {
        return Err(ErrorCode::InvalidTopicException);
    }
    let is_moving_there = || {
        let running = broker.log_dir_moves.running();
        running.iter().any(|known| known.partition == handle.name && known.to == to)
    };
    match handle.dir_id == to {
        true => broker.log_dir_moves.cancel(&handle.name),
        false if broker.log_dirs.cordoned().contains(&to) => return Err(ErrorCode::InvalidReplicaAssignment),
        // An offline directory may hold the future replica of an earlier move, which would reappear with it.
        false if broker.log_dirs.any_offline() && !is_moving_there() => {
            return Err(ErrorCode::KafkaStorageError);
        }
        false => broker.start_move(&handle, to),
    }
    Ok(())
}
