//! Checks, before a reader continues in a partition, that the log still has the record that was copied last.
//!
//! Leader epochs show most truncations. They repeat if a node comes back from an older copy of its files.

use std::collections::BTreeMap;
use std::time::Instant;

use ottla_client::RecordRef;
use ottla_model::{Offset, TopicPartition};
use ottla_tables::LastRecord;
use tracing::warn;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::last_rows::FETCH_TIMEOUT;
use crate::reader::TICK;

/// Fails if a log has another record at the offset of the last copied one.
///
/// A missing record proves nothing, because retention or compaction may have deleted it. An unreadable one must not
/// block the table either: it may be damaged or only in an unavailable tier, while the new records are readable.
pub async fn check(
    context: &Context,
    topic: &str,
    wanted: BTreeMap<TopicPartition, LastRecord>,
) -> Result<()> {
    match compare(context, wanted).await {
        Err(error) if !matches!(error, Error::Diverged(_)) => {
            warn!(topic, "continuing without comparing the last copied records with the log: {error}");
            Ok(())
        }
        compared => compared,
    }
}

async fn compare(context: &Context, mut wanted: BTreeMap<TopicPartition, LastRecord>) -> Result<()> {
    let mut consumer = context.cluster.consumer()?;
    let starts = consumer.beginning_offsets(&Vec::from_iter(wanted.keys().cloned())).await?;
    wanted.retain(|of, last| starts.get(of).is_none_or(|start| start.0 <= last.offset));
    consumer.assign(wanted.keys().cloned())?;
    for (of, last) in &wanted {
        consumer.seek(of, Offset(last.offset))?;
    }
    let mut progressed = Instant::now();
    while let Some((of, last)) = wanted.first_key_value() {
        if progressed.elapsed() > FETCH_TIMEOUT {
            return Err(Error::Outage(format!("the brokers do not return offset {} of {of}", last.offset)));
        }
        for batch in consumer.poll_encoded(TICK).await? {
            let of = batch.partition();
            let Some(last) = wanted.get(of).filter(|it| batch.offsets().start.0 <= it.offset) else {
                continue;
            };
            let (records, _permit) = context.memory.decode(&batch).await?;
            if records.iter().any(|it| replaces(&it, last)) {
                return Err(diverged(of, last));
            }
        }
        let (positions, count) = (consumer.positions(), wanted.len());
        wanted.retain(|of, last| positions.get(of).is_none_or(|at| at.offset.0 <= last.offset));
        if wanted.len() < count {
            consumer.assign(wanted.keys().cloned())?;
            progressed = Instant::now();
        }
    }
    Ok(())
}

fn replaces(record: &RecordRef<'_>, last: &LastRecord) -> bool {
    record.offset().0 == last.offset && record.timestamp().0 != last.timestamp_ms
}

fn diverged(of: &TopicPartition, last: &LastRecord) -> Error {
    Error::Diverged(format!(
        "the record at offset {} of {of} is not the one that was copied, so the log has been truncated. To continue at \
         the table's offsets, without any new records before them, run `ottla iceberg adopt FILE {}`; to copy the \
         whole topic again, add --to-earliest",
        last.offset, of.topic
    ))
}
