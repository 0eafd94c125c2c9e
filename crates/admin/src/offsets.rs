//! Offset lookup for many partitions at once.

use std::collections::BTreeMap;

use ottla_client::admin::{OffsetAndTimestamp, OffsetSpec};
use ottla_client::{Admin, ClientConfig, Consumer};
use ottla_model::{Offset, TopicPartition};

use crate::{Error, Result};

/// How a lookup treats a partition that has no leader or does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaderless {
    /// The partition has no offset, and does not delay the others.
    Skip,
    /// The lookup waits for a leader until `default.api.timeout.ms` and then fails, as Apache Kafka's tools do.
    Wait,
}

/// Looks up one offset in each partition. The entry is `None` if no record matches or the partition is skipped.
pub async fn lookup(
    admin: &Admin,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
    leaderless: Leaderless,
) -> Result<BTreeMap<TopicPartition, Option<OffsetAndTimestamp>>> {
    let mut found: BTreeMap<_, _> = partitions.iter().map(|partition| (partition.clone(), None)).collect();
    let mut requested = partitions.to_vec();
    if leaderless == Leaderless::Skip {
        let metadata = admin.metadata().await?;
        requested
            .retain(|of| metadata.partition(&of.topic, of.partition).is_some_and(|it| it.leader.is_some()));
    }
    for (partition, offset) in admin.list_offsets(&requested, spec).await {
        match offset {
            Ok(offset) => drop(found.insert(partition, offset)),
            // The partition lost its leader during the lookup.
            Err(error) if leaderless == Leaderless::Skip && error.is_retriable() => {}
            Err(error) => return Err(Error::Partition(partition, error)),
        }
    }
    Ok(found)
}

/// Returns the last stable offset of each partition, which is the end for a `read_committed` consumer.
pub async fn last_stable(
    admin: &Admin,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Offset>> {
    let config = ClientConfig::default().with("isolation.level", "read_committed");
    let consumer =
        Consumer::with_client(admin.client().clone(), &config.map_err(ottla_client::Error::from)?)?;
    Ok(consumer.end_offsets(partitions).await?)
}

/// Returns the log start offset and the end offset of each partition.
pub async fn ranges(
    admin: &Admin,
    partitions: &[TopicPartition],
    leaderless: Leaderless,
) -> Result<BTreeMap<TopicPartition, (Option<i64>, Option<i64>)>> {
    let starts = lookup(admin, partitions, OffsetSpec::Earliest, leaderless).await?;
    let ends = lookup(admin, partitions, OffsetSpec::Latest, leaderless).await?;
    let offset = |found: Option<OffsetAndTimestamp>| found.map(|found| found.offset.0);
    let both = starts.into_iter().zip(ends.into_values());
    Ok(both.map(|((partition, start), end)| (partition, (offset(start), offset(end)))).collect())
}
