//! AlterReplicaLogDirs (34): versions 1 and 2. Moves partitions between this broker's log directories.

use std::path::Path;
use std::sync::Arc;

use ottla_commit_log::names::{NAME_BYTES_MAX, suffixed_dir};
use ottla_model::{ErrorCode, TopicPartition, Uuid};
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
            let partition = TopicPartition::new(topic_name.as_str(), partition_index);
            let started = check_name(&partition).and(to).and_then(|to| start(broker, partition, to));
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

/// Errors: INVALID_TOPIC_EXCEPTION if the name of the future replica's directory would be too long.
fn check_name(partition: &TopicPartition) -> Result<(), ErrorCode> {
    match suffixed_dir(partition, 0, "-future").len() > NAME_BYTES_MAX {
        true => Err(ErrorCode::InvalidTopicException),
        false => Ok(()),
    }
}

/// Starts moving a partition to the log directory `to`, or cancels its move if it is already stored there. If this
/// broker has no such replica yet, the request fails, but a later replica is created in `to`.
///
/// Errors: UNKNOWN_TOPIC_OR_PARTITION, REPLICA_NOT_AVAILABLE, KAFKA_STORAGE_ERROR and INVALID_REPLICA_ASSIGNMENT.
fn start(broker: &Arc<Broker>, partition: TopicPartition, to: Uuid) -> Result<(), ErrorCode> {
    let handle = match broker.partitions.by_name(&partition.topic, partition.partition) {
        Ok(handle) => handle,
        Err(ErrorCode::KafkaStorageError) => return Err(ErrorCode::KafkaStorageError),
        Err(_) if broker.log_dirs.cordoned().contains(&to) => {
            return Err(ErrorCode::InvalidReplicaAssignment);
        }
        Err(error) => {
            broker.log_dirs.requested.lock().insert(partition, to);
            return Err(if error == ErrorCode::NotLeaderOrFollower {
                ErrorCode::ReplicaNotAvailable
            } else {
                error
            });
        }
    };
    // Drop the directory that an earlier request has stored. That request may have arrived while the log was being
    // created, too late to be used.
    broker.log_dirs.requested.lock().take(&partition);
    if handle.view().is_offline() {
        return Err(ErrorCode::KafkaStorageError);
    }
    let is_moving_there = || {
        let running = broker.log_dir_moves.running();
        running.iter().any(|known| known.partition == handle.name && known.to == to)
    };
    match handle.dir_id == to {
        true => broker.log_dir_moves.revert(&handle, broker.reconciler.clone()),
        false if broker.log_dirs.cordoned().contains(&to) => return Err(ErrorCode::InvalidReplicaAssignment),
        // An offline directory may hold the future replica of an earlier move, which would reappear with it.
        false if broker.log_dirs.any_offline() && !is_moving_there() => {
            return Err(ErrorCode::KafkaStorageError);
        }
        false => broker.start_move(&handle, to),
    }
    Ok(())
}
