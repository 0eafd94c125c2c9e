//! Start positions for a consumer with manually assigned partitions.

use ottla_client::consumer::OffsetSpec;
use ottla_client::{Consumer, Error, Result};
use ottla_model::{ErrorCode, Offset, TopicPartition};

/// The position at which to start in every partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The offset that the leader finds: the start, the end or a time.
    Spec(OffsetSpec),
    /// This offset. [`Start::seek`] fails with OFFSET_OUT_OF_RANGE if it is outside the log.
    Checked(i64),
    /// This offset. If it is outside the log, `auto.offset.reset` applies, as in `kafka-console-consumer`.
    Unchecked(i64),
    /// This many offsets before the end, but not before the log start offset.
    BeforeEnd(i64),
}

impl Start {
    /// Sets the consumer's position in partitions that are assigned to it.
    pub async fn seek(self, consumer: &mut Consumer, partitions: &[TopicPartition]) -> Result<()> {
        let number = match self {
            Self::Spec(spec) => return partitions.iter().try_for_each(|of| consumer.seek_to(of, spec)),
            Self::Unchecked(at) => return partitions.iter().try_for_each(|of| consumer.seek(of, Offset(at))),
            Self::Checked(number) | Self::BeforeEnd(number) => number,
        };
        let starts = consumer.beginning_offsets(partitions).await?;
        for (partition, Offset(end)) in consumer.end_offsets(partitions).await? {
            let start = starts.get(&partition).map_or(0, |start| start.0);
            let offset = if let Self::BeforeEnd(_) = self { start.max(end - number) } else { number };
            if matches!(self, Self::Checked(_)) && !(start..=end).contains(&offset) {
                let message = format!("offset {offset} is outside the range {start} to {end} of {partition}");
                return Err(Error::broker(ErrorCode::OffsetOutOfRange, Some(message)));
            }
            consumer.seek(&partition, Offset(offset))?;
        }
        Ok(())
    }
}
