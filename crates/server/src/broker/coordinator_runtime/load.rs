//! Replays the log of an internal topic into a state machine.

use ottla_commit_log::{LogView, ReadError};
use ottla_coordinator::{Replayed, StateMachine, TransactionResult};
use ottla_model::Offset;
use ottla_record::control::{self, EndTxnMarker};
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, BatchError, Record};
use thiserror::Error;
use tracing::warn;

/// Why a partition cannot be loaded.
#[derive(Debug, Error)]
pub enum LoadError {
    #[error("cannot read the log: {0}")]
    Read(#[from] ReadError),
    #[error("invalid record batch: {0}")]
    Batch(#[from] BatchError),
    #[error("invalid record at offset {offset}: {source}")]
    Record { offset: Offset, source: ottla_coordinator::DecodeRecordError },
}

/// Converts a marker's result to the coordinator's type.
pub fn result_of(result: control::TransactionResult) -> TransactionResult {
    match result {
        control::TransactionResult::Commit => TransactionResult::Commit,
        control::TransactionResult::Abort => TransactionResult::Abort,
    }
}

/// Replays the batches of one read that starts at `offset`. Returns the offset of the next read.
pub fn replay_chunk<M: StateMachine>(
    view: &LogView,
    mut offset: Offset,
    end: Offset,
    bytes_max: usize,
    coordinator: &mut M,
) -> Result<Offset, LoadError> {
    let replay = |coordinator: &mut M, producer, record: &Record| {
        let offset = record.offset;
        let Some(key) = &record.key else { return Ok(()) };
        match coordinator.replay(offset, producer, key, record.value.as_ref()) {
            Ok(Replayed::Applied) => {}
            Ok(Replayed::UnknownType(record_type)) => {
                warn!(partition = %view.partition(), %offset, "skipping a record of unknown type {record_type}");
            }
            Err(source) => return Err(LoadError::Record { offset, source }),
        }
        Ok(())
    };
    let mut rest = view.read_bytes(offset, end, bytes_max)?;
    loop {
        let batch = match Batch::split_first(&rest) {
            Ok(Some((batch, after))) => {
                rest = after;
                batch
            }
            Ok(None) => return Ok(offset),
            // Brokers before 0.11 wrote this format, and compaction keeps such a record until its key is updated.
            Err(BatchError::Magic(0 | 1)) => {
                let Some((entry, after)) = LegacyEntry::split_first(&rest)? else { return Ok(offset) };
                rest = after;
                let records = entry.records(Batch::MAX_DECOMPRESSED_BYTES)?;
                for record in records.iter().filter(|record| record.offset >= offset) {
                    replay(coordinator, None, record)?;
                }
                offset = entry.offset + 1;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let header = &batch.header;
        if header.last_offset() < offset {
            continue;
        }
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
        offset = header.next_offset();
    }
}
