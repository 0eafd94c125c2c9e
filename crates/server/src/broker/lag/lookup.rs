//! The leader's lookup of the first record at or after an offset. It uses the read path, and locks no shard.

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::ReadLimit;
use ottla_lag::{FirstRecord, Scan, Scanner};
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_protocol::api::diagnose::{NextRecord, NextRecordQuery};
use ottla_runtime::loops;
use tokio::time::{Instant, timeout_at};

use crate::broker::partition::{PartitionHandle, Partitions, ReadBudget, Subscription, Waiter};

/// The time after which a request starts no more reads, and waits no longer for the tier.
const TIME_MAX: Duration = Duration::from_secs(1);
/// The size of one read. A larger first batch is read completely.
const READ_BYTES: usize = 16 << 10;
/// The most lookups of one request that wait for the tier. More would evict the blocks that consumers read.
const TIER_LOADS_MAX: usize = 16;

/// The error of a lookup whose records are being loaded from the tier, or that may not start a load.
const LOADING: ErrorCode = ErrorCode::ReplicaNotAvailable;

/// Returns a result for each query. An offset below the log start stands for the log start.
///
/// Errors: those of a fetch, REQUEST_TIMED_OUT after [`TIME_MAX`], and REPLICA_NOT_AVAILABLE for a record that is still
/// being loaded from the tier.
pub async fn next_records(partitions: &Partitions, queries: &[NextRecordQuery]) -> Vec<NextRecord> {
    let (deadline, waiter) = (Instant::now() + TIME_MAX, Waiter::new(None));
    let (mut results, mut loading) = (Vec::with_capacity(queries.len()), Vec::new());
    loops::run_long_here(|| {
        for (index, query) in queries.iter().enumerate() {
            let result = partitions.by_name(&query.topic, query.partition_index).and_then(|handle| {
                let offset = Offset(query.offset).max(handle.view().log_start_offset());
                if offset < handle.view().local_start_offset() && loading.len() == TIER_LOADS_MAX {
                    return Err(LOADING);
                }
                let result = next_record(&handle, offset, deadline);
                if matches!(result, Err(LOADING)) && loading.len() < TIER_LOADS_MAX {
                    loading.push((index, offset, Subscription::new(handle, &waiter, loading.len() as u32)));
                }
                result
            });
            results.push(result);
        }
    });
    // A load may have ended before its subscription began, so the first repetition does not wait.
    while !loading.is_empty() {
        waiter.take(|_| ());
        loops::run_long_here(|| {
            loading.retain(|(index, offset, subscription)| {
                results[*index] = next_record(subscription.handle(), *offset, deadline);
                matches!(results[*index], Err(LOADING))
            })
        });
        if !loading.is_empty() && timeout_at(deadline, waiter.changed(1)).await.is_err() {
            break;
        }
    }
    let failed = |error: ErrorCode| NextRecord { error_code: error.code(), ..Default::default() };
    results.into_iter().map(|result| result.unwrap_or_else(failed)).collect()
}

/// Looks up one record. The producer of the oldest open transaction is set if this is that transaction's first record.
fn next_record(
    handle: &Arc<PartitionHandle>,
    offset: Offset,
    deadline: Instant,
) -> Result<NextRecord, ErrorCode> {
    handle.check_leader_epoch(LeaderEpoch::NONE)?;
    let ends = handle.offsets();
    let record = find(handle, offset, ends.high_watermark, deadline)?;
    let open_producer = record.filter(|it| it.offset == ends.last_stable).and_then(|it| it.producer);
    Ok(NextRecord {
        error_code: 0,
        offset: record.map_or(-1, |it| it.offset.0),
        timestamp_ms: record.map_or(-1, |it| it.timestamp.0),
        high_watermark: ends.high_watermark.0,
        last_stable_offset: ends.last_stable.0,
        open_producer_id: open_producer.map_or(-1, |id| id.0),
    })
}

fn find(
    handle: &PartitionHandle,
    mut offset: Offset,
    end: Offset,
    deadline: Instant,
) -> Result<Option<FirstRecord>, ErrorCode> {
    while offset < end {
        if Instant::now() >= deadline {
            return Err(ErrorCode::RequestTimedOut);
        }
        let mut budget = ReadBudget::new(0, READ_BYTES);
        let read = handle.read(offset, ReadLimit::HighWatermark, READ_BYTES, &mut budget);
        let read = read.map_err(|error| error.error_code())?;
        if budget.awaits_records {
            return Err(LOADING);
        }
        let batches = read.records.to_bytes().map_err(|_| ErrorCode::KafkaStorageError)?;
        match Scanner::default().scan(batches, offset).map_err(|error| error.error_code())? {
            Scan::Found(record) => return Ok((record.offset < end).then_some(record)),
            Scan::ContinueAt(next) if next > offset => offset = next,
            // Compaction has removed the remaining batches.
            Scan::ContinueAt(_) => break,
        }
    }
    Ok(None)
}
