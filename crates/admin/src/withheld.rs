//! The records that open transactions withhold from `read_committed` consumers: those past the last stable offset.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ottla_client::admin::{OffsetSpec, TransactionFilter};
use ottla_client::{Admin, Result};
use ottla_model::{ProducerId, TopicPartition};

use crate::survey;
use crate::utc::Timestamp;
use crate::{transactions, units};

/// The most transactions that are named. The records of further ones are counted together.
const NAMED_MAX: usize = 5;

/// The records that wait for one transaction. A partition's records count for its oldest open transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Withheld {
    /// The number of offsets, which includes those of other producers and of markers.
    pub records: i64,
    /// The transaction's producer, if the leader reports it.
    pub producer: Option<ProducerId>,
    /// The transactional id, unless the transaction hangs or this client may not describe it.
    pub transactional_id: Option<String>,
    /// When the transaction began, in milliseconds since the epoch. Known together with the id.
    pub start_ms: Option<i64>,
}

impl Withheld {
    /// Returns what is withheld in these partitions, the largest amount first. Each of its steps takes at most
    /// `timeout`, and a partition whose leader does not respond is left out.
    pub async fn find(admin: &Admin, partitions: &[TopicPartition], timeout: Duration) -> Vec<Self> {
        let (client, counts) = (admin.client(), unstable_counts(admin, partitions, timeout).await);
        if counts.is_empty() {
            return Vec::new();
        }
        let blocked: Vec<_> = counts.keys().cloned().collect();
        let described = client.within(timeout, "DescribeProducers", admin.describe_producers(&blocked)).await;
        let (described, mut sums) = (described.unwrap_or_default(), BTreeMap::new());
        let mut blocks = BTreeMap::new();
        for (partition, count) in counts {
            let producers = described.get(&partition).into_iter().flatten();
            let oldest =
                producers.filter_map(|it| Some((it.transaction_start?, it.id))).min().map(|(_, id)| id);
            *sums.entry(oldest).or_default() += count;
            blocks.extend(oldest.map(|id| (id, partition)));
        }
        let mut found: Vec<_> = sums
            .into_iter()
            .map(|(producer, records)| Self { records, producer, ..Self::default() })
            .collect();
        found.sort_by_key(|withheld| Reverse(withheld.records));
        if found.len() > NAMED_MAX {
            let records = found.drain(NAMED_MAX..).map(|withheld| withheld.records).sum();
            found.push(Self { records, ..Self::default() });
        }
        // The counts are useful without the names.
        let _ =
            client.within(timeout, "describing transactions", add_names(admin, &mut found, &blocks)).await;
        found
    }
}

/// Returns the number of offsets past the last stable offset, for the partitions that have any.
async fn unstable_counts(
    admin: &Admin,
    partitions: &[TopicPartition],
    timeout: Duration,
) -> BTreeMap<TopicPartition, i64> {
    let mut topics: Vec<_> = partitions.iter().map(|partition| partition.topic.clone()).collect();
    topics.sort_unstable();
    topics.dedup();
    let metadata = admin.client().metadata();
    // In this order, a record that arrives between the two requests is not counted.
    let ends = survey::offsets(admin, &metadata, &topics, OffsetSpec::Latest, timeout).await;
    let stable = survey::stable_offsets(admin, &metadata, &topics, timeout).await;
    let counts = partitions.iter().filter_map(|of| Some((of.clone(), ends.get(of)? - stable.get(of)?)));
    counts.filter(|(_, count)| *count > 0).collect()
}

/// Adds what the coordinators know. `blocks` has a partition that each producer blocks.
async fn add_names(
    admin: &Admin,
    found: &mut [Withheld],
    blocks: &BTreeMap<ProducerId, TopicPartition>,
) -> Result<()> {
    let producer_ids: Vec<_> = found.iter().filter_map(|withheld| withheld.producer).collect();
    if producer_ids.is_empty() {
        return Ok(());
    }
    for listed in admin.list_transactions(&TransactionFilter { producer_ids, ..Default::default() }).await? {
        let described = admin.describe_transaction(&listed.transactional_id).await?;
        if let Some(withheld) =
            found.iter_mut().find(|withheld| withheld.producer == Some(listed.producer_id))
            && transactions::partitions(&described).contains(&blocks[&listed.producer_id])
        {
            withheld.transactional_id = Some(listed.transactional_id);
            withheld.start_ms = Some(described.transaction_start_time_ms).filter(|ms| *ms >= 0);
        }
    }
    Ok(())
}

impl fmt::Display for Withheld {
    /// Writes a sentence such as `12 newer records wait for transaction import, open for 4 min`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.records == 1 { "waits" } else { "wait" };
        write!(f, "{} {verb} for ", units::plural(self.records as usize, "newer record"))?;
        match (&self.transactional_id, self.producer) {
            (Some(id), _) => write!(f, "transaction {}", id.escape_debug())?,
            (None, Some(producer)) => write!(f, "an open transaction of producer {}", producer.0)?,
            (None, None) => f.write_str("open transactions")?,
        }
        let open_ms = self.start_ms.map(|start| (Timestamp::now().0 - start).max(0));
        open_ms.map_or(Ok(()), |ms| write!(f, ", open for {}", units::period(ms)))
    }
}
