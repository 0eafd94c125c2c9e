//! Replays the log of an internal topic into a state machine. Damage fails the load, because skipping it
//! would serve older offsets as if they were current.

use bytes::Bytes;
use ottla_commit_log::StorageError;
use ottla_coordinator::{Replayed, StateMachine, TransactionResult};
use ottla_model::Offset;
use ottla_record::control::{self, EndTxnMarker};
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, BatchError, Record};
use thiserror::Error;
use tracing::warn;

use crate::broker::partition::PartitionHandle;

/// Why a partition cannot be loaded.
#[derive(Debug, Error)]
pub enum LoadError {
    #[error("cannot read the log: {0}")]
    Read(StorageError),
    /// The load can succeed after the repair.
    #[error(transparent)]
    Damaged(StorageError),
    #[error("invalid record batch: {0}")]
    Batch(#[from] BatchError),
    #[error("invalid record at offset {offset}: {source}")]
    Record { offset: Offset, source: ottla_coordinator::DecodeRecordError },
}

impl From<StorageError> for LoadError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Damaged { .. } => Self::Damaged(error),
            _ => Self::Read(error),
        }
    }
}

/// Converts a marker's result to the coordinator's type.
pub fn result_of(result: control::TransactionResult) -> TransactionResult {
    match result {
        control::TransactionResult::Commit => TransactionResult::Commit,
        control::TransactionResult::Abort => TransactionResult::Abort,
    }
}

/// Replays the log up to `end`, in chunks of about `bytes_max`, for as long as `is_loading` returns true. After an
/// error the coordinator's state is incomplete and must not be used.
pub fn replay_log<M: StateMachine>(
    partition: &PartitionHandle,
    end: Offset,
    bytes_max: usize,
    coordinator: &mut M,
    is_loading: impl Fn() -> bool,
) -> Result<(), LoadError> {
    let start = partition.log_start_offset();
    let mut reader = partition.read_checked(start..end);
    while is_loading()
        && let Some(batches) = reader.read(bytes_max)?
    {
        replay_batches(partition, start, batches, coordinator)?;
    }
    Ok(())
}

/// Replays complete batches whose checksums have been verified. `start` is the log start offset.
fn replay_batches<M: StateMachine>(
    partition: &PartitionHandle,
    start: Offset,
    mut rest: Bytes,
    coordinator: &mut M,
) -> Result<(), LoadError> {
    let replay = |coordinator: &mut M, producer, record: &Record| {
        let offset = record.offset;
        let Some(key) = &record.key else { return Ok(()) };
        match coordinator.replay(offset, producer, key, record.value.as_ref()) {
            Ok(Replayed::Applied) => {}
            Ok(Replayed::UnknownType(record_type)) => {
                warn!(partition = %partition.name, %offset, "skipping a record of unknown type {record_type}");
            }
            Ok(Replayed::UnknownVersion(version)) => {
                warn!(partition = %partition.name, %offset, "skipping a record of unknown version {version}");
            }
            Err(source) => return Err(LoadError::Record { offset, source }),
        }
        Ok(())
    };
    loop {
        let batch = match Batch::split_first(&rest) {
            Ok(Some((batch, after))) => {
                rest = after;
                batch
            }
            Ok(None) => return Ok(()),
            // Brokers before 0.11 wrote this format, and compaction keeps such a record until its key is updated.
            Err(BatchError::Magic(0 | 1)) => {
                let Some((entry, after)) = LegacyEntry::split_first(&rest)? else { return Ok(()) };
                rest = after;
                let records = entry.records(Batch::MAX_DECOMPRESSED_BYTES)?;
                for record in records.iter().filter(|record| record.offset >= start) {
                    replay(coordinator, None, record)?;
                }
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let header = &batch.header;
        for record in batch.records()? {
            let record = record?;
            if header.is_control() {
                let marker = record.key.zip(record.value);
                let marker = marker.and_then(|(key, value)| EndTxnMarker::parse(&key, &value));
                if let Some(marker) = marker {
                    coordinator.replay_marker(header.producer_id, result_of(marker.result));
                }
                continue;
            }
            let producer = header.is_transactional().then_some(header.producer_id);
            replay(coordinator, producer, &record)?;
        }
    }
}
