//! Recompresses a batch with the topic's codec. The records stay the same, and their deltas are recomputed.

use ottla_model::{ErrorCode, Millis, Offset};

use super::{InvalidBatch, ProduceRules, ValidBatch};
use crate::batch::Batch;
use crate::builder::BatchBuilder;
use crate::compression::Compression;
use crate::error::BatchError;
use crate::header::{BatchHeader, TimestampType};
use crate::record::RecordView;

/// `data` are the decompressed records, which have been walked.
pub(super) fn rebuild(
    header: &BatchHeader,
    data: &[u8],
    target: Compression,
    rules: &ProduceRules,
    now: Millis,
) -> Result<ValidBatch, InvalidBatch> {
    // Kafka's batch builder rejects these batches, although Kafka stores them if no recompression is needed.
    let rejected = |reason| Err(InvalidBatch::new(ErrorCode::UnknownServerError, reason));
    if header.has_producer_id() && header.producer_epoch.0 < 0 {
        return rejected("producer id without an epoch");
    }
    let mut builder = BatchBuilder::new(target).base_offset(Offset::ZERO).producer(
        header.producer_id,
        header.producer_epoch,
        header.base_sequence,
    );
    if header.is_transactional() {
        builder = builder.transactional();
    }
    if rules.timestamp_type == TimestampType::LogAppendTime {
        builder = builder.log_append_time(now);
    }
    let mut at = 0;
    for index in 0..header.record_count {
        let record =
            RecordView::read(data, &mut at).map_err(|reason| BatchError::Record { index, reason })?;
        let timestamp = match header.timestamp_type() {
            TimestampType::CreateTime => Millis(header.base_timestamp.0.wrapping_add(record.timestamp_delta)),
            TimestampType::LogAppendTime => header.max_timestamp,
        };
        if timestamp.0 < -1 {
            return rejected("negative timestamp");
        }
        builder.append_with_headers(timestamp, record.key, record.value, record.headers);
    }
    let batch = Batch::parse(&builder.build())?;
    if batch.bytes.len() > rules.max_message_bytes {
        return Err(InvalidBatch::new(
            ErrorCode::MessageTooLarge,
            format!(
                "batch is too large with the topic's codec: {} bytes exceed the limit of {} bytes",
                batch.bytes.len(),
                rules.max_message_bytes
            ),
        ));
    }
    Ok(ValidBatch::trusted(batch))
}
