//! Transactions as coordinators and partitions see them, and the search for hanging ones.
//!
//! A transaction hangs if it is open in a partition that its coordinator does not have in the transaction. No marker
//! will ever end it, so the partition's last stable offset stays at its first record (KIP-664).

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Admin;
use ottla_client::admin::{
    ActiveProducer, OpenTransaction, TransactionDescription, TransactionFilter, TransactionListing,
};
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset, ProducerId, TopicPartition};

use crate::coordinator_roles::Roles;
use crate::pattern::{self, Glob};
use crate::reach::Coordinated;
use crate::{Error, Result, mirror_topics, selection};

/// The state of a transaction that is neither committed nor aborted yet.
pub const ONGOING: &str = "Ongoing";

/// The states that a coordinator reports.
pub const STATES: [&str; 7] = [
    "Empty",
    ONGOING,
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "CompleteCommit",
    "CompleteAbort",
];

const STATE_TOPIC: &str = Coordinated::Transactions.topic();

/// The most producer ids in one ListTransactions request.
const FILTER_IDS_MAX: usize = 500;

/// A transactional id and the broker that coordinates it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// The id, its producer and its state.
    pub transaction: TransactionListing,
    /// The coordinator.
    pub coordinator: NodeId,
}

/// Returns the transactional ids that match the filter, sorted by id.
pub async fn list(admin: &Admin, filter: &TransactionFilter) -> Result<Vec<Listed>> {
    let mut listed = Vec::new();
    for (coordinator, transactions) in admin.list_transactions_by_broker(filter).await? {
        listed.extend(transactions.into_iter().map(|transaction| Listed { transaction, coordinator }));
    }
    listed.sort();
    Ok(listed)
}

/// Returns the transactional ids that the globs match, sorted by id; all ids if there are no globs. A glob without
/// wildcards must name an existing id.
pub async fn choose(admin: &Admin, globs: &[Glob]) -> Result<Vec<Listed>> {
    let mut listed = list(admin, &TransactionFilter::default()).await?;
    let all = listed.iter().map(|listed| listed.transaction.transactional_id.as_str());
    let ids = pattern::choose(all, globs).map_err(Error::UnknownTransactionalId)?;
    listed.retain(|listed| ids.binary_search(&listed.transaction.transactional_id).is_ok());
    Ok(listed)
}

/// Returns the partitions of a transaction that have no marker yet.
pub fn partitions(transaction: &TransactionDescription) -> BTreeSet<TopicPartition> {
    let topics = transaction.topics.iter();
    topics
        .flat_map(|of| of.partitions.iter().map(|index| TopicPartition::new(of.topic.as_str(), *index)))
        .collect()
}

/// A transaction that is open in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Open {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset of the transaction's first record.
    pub start: Offset,
    /// The partition's state of the producer.
    pub producer: ActiveProducer,
}

impl Open {
    /// Returns the argument of [`Admin::abort_transaction`] for this transaction.
    pub fn to_abort(&self) -> OpenTransaction {
        OpenTransaction {
            partition: self.partition.clone(),
            producer_id: self.producer.id,
            // Epochs have 16 bits everywhere except in DescribeProducers.
            producer_epoch: self.producer.epoch as i16,
            // The partition has no marker of this producer yet. Epoch 0 fences no coordinator.
            coordinator_epoch: self.producer.coordinator_epoch.unwrap_or(0),
        }
    }

    fn key(&self) -> (&TopicPartition, Offset, ProducerId) {
        (&self.partition, self.start, self.producer.id)
    }
}

/// Returns the open transactions of these partitions, sorted by partition and offset. They are read from the replicas
/// on `broker`, or else from the leaders.
pub async fn open(admin: &Admin, partitions: &[TopicPartition], broker: Option<NodeId>) -> Result<Vec<Open>> {
    let mut found = Vec::new();
    if partitions.is_empty() {
        return Ok(found);
    }
    for (partition, producers) in producers(admin, partitions, broker).await? {
        found.extend(producers.into_iter().filter_map(|producer| {
            Some(Open { partition: partition.clone(), start: producer.transaction_start?, producer })
        }));
    }
    found.sort_by(|a, b| a.key().cmp(&b.key()));
    Ok(found)
}

/// Returns the producers of these partitions, from the replicas on `broker` or else from the leaders.
pub async fn producers(
    admin: &Admin,
    partitions: &[TopicPartition],
    broker: Option<NodeId>,
) -> Result<BTreeMap<TopicPartition, Vec<ActiveProducer>>> {
    Ok(match broker {
        Some(broker) => admin.describe_producers_on(broker, partitions).await?,
        None => admin.describe_producers(partitions).await?,
    })
}

/// Returns the hanging transactions among `candidates`, which [`open`] has returned for the same `broker`.
///
/// A transaction counts only if it is still open after the coordinators were queried, so one that ends meanwhile is not
/// reported, however young it is. Mirror topics are skipped.
///
/// # Errors
/// [`Error::NoCoordinator`] if a coordinator is missing or moves, because its transactions would all appear to hang.
pub async fn hanging(admin: &Admin, mut candidates: Vec<Open>, broker: Option<NodeId>) -> Result<Vec<Open>> {
    if candidates.is_empty() {
        return Ok(candidates);
    }
    // The coordinators of a mirror topic's transactions are in its source.
    let topics: BTreeSet<_> = candidates.iter().map(|open| &*open.partition.topic).collect();
    let mirrored = mirror_topics::read_only_topics(admin, &Vec::from_iter(topics)).await?;
    candidates.retain(|open| !mirrored.contains_key(&*open.partition.topic));
    let before = coordinator_epochs(admin).await?;
    let roles = Roles::ask(admin, Coordinated::Transactions, &admin.client().metadata()).await;
    let producers: BTreeSet<_> = candidates.iter().map(|open| open.producer.id).collect();
    let coordinated = coordinated(admin, &Vec::from_iter(producers)).await?;
    candidates.retain(|open| !coordinated.contains(&(open.producer.id, open.partition.clone())));
    let after = coordinator_epochs(admin).await?;
    if let Some(moved) = after.keys().find(|partition| before.get(*partition) != after.get(*partition)) {
        return Err(Error::NoCoordinator(moved.clone()));
    } else if let Some(unconfirmed) = roles.unconfirmed(admin).await {
        return Err(Error::NoCoordinator(unconfirmed));
    }
    let partitions: BTreeSet<_> = candidates.iter().map(|open| open.partition.clone()).collect();
    let suspects: BTreeSet<_> = candidates.iter().map(Open::key).collect();
    let mut still_open = open(admin, &Vec::from_iter(partitions), broker).await?;
    still_open.retain(|open| suspects.contains(&open.key()));
    Ok(still_open)
}

/// Returns the partitions to which the coordinators have yet to send a marker for these producers.
async fn coordinated(
    admin: &Admin,
    producers: &[ProducerId],
) -> Result<BTreeSet<(ProducerId, TopicPartition)>> {
    let mut found = BTreeSet::new();
    for chunk in producers.chunks(FILTER_IDS_MAX) {
        let filter = TransactionFilter { producer_ids: chunk.to_vec(), ..TransactionFilter::default() };
        for listed in admin.list_transactions(&filter).await? {
            match admin.describe_transaction(&listed.transactional_id).await {
                Ok(described) => {
                    found.extend(partitions(&described).into_iter().map(|of| (listed.producer_id, of)))
                }
                // The id has expired since it was listed.
                Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(found)
}

/// Returns the leader epoch of each partition of `__transaction_state`. Fails if one has no leader.
async fn coordinator_epochs(admin: &Admin) -> Result<BTreeMap<TopicPartition, LeaderEpoch>> {
    let metadata = admin.metadata().await?;
    let Some(topic) = metadata.topic(STATE_TOPIC) else { return Ok(BTreeMap::new()) };
    let partitions = selection::partitions_of(topic).zip(&topic.partitions);
    partitions
        .map(|(partition, state)| match state.leader {
            Some(_) => Ok((partition, state.leader_epoch)),
            None => Err(Error::NoCoordinator(partition)),
        })
        .collect()
}
