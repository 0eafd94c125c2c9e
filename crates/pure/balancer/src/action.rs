//! The requests that a round asks its caller to send.

use std::sync::Arc;

use ottla_model::{NodeId, TopicPartition, Uuid};

use crate::plan::Move;
use crate::snapshot::{Rate, Rates, ReplicaList, ThrottledReplicas};

/// One change to the cluster.
///
/// The caller applies a round's actions in order, and may stop after any of them. After a failure, or a request whose
/// result is unknown, it skips the actions that [depend on](Action::depends_on) the failed one and continues with the
/// others. Neighbours of the same kind are independent, so they can share a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Sets these configs of a broker (IncrementalAlterConfigs, sent to that broker).
    SetRates {
        /// The broker.
        broker: NodeId,
        /// The values, in bytes per second.
        rates: Rates,
    },
    /// Deletes these configs of a broker.
    RemoveRates {
        /// The broker.
        broker: NodeId,
        /// The configs.
        rates: Vec<Rate>,
    },
    /// Subtracts entries from the throttle lists of a topic. If this request fails, the brokers of those entries keep
    /// their throttle rates.
    Unlist(ListEdit),
    /// Appends entries to the throttle lists of a topic. The throttle rates of the entries' brokers must be set first.
    List(ListEdit),
    /// Reassigns a partition to the move's `target`, which may only reorder its replicas.
    ///
    /// The caller lists the reassignments again just before, and skips a partition that has one. Where the controller
    /// supports it, the request forbids a change of the replication factor.
    Reassign(Move),
    /// Cancels a reassignment. The caller lists the reassignments again just before, and skips the partition unless
    /// it is still being reassigned to `target`.
    Cancel {
        /// The topic's id.
        topic_id: Uuid,
        /// The partition.
        partition: TopicPartition,
        /// The target of the reassignment.
        target: Vec<NodeId>,
        /// Why, in words.
        reason: String,
    },
    /// Puts a replica into a log directory (AlterReplicaLogDirs, sent to that broker).
    ///
    /// If the broker has no replica yet, it responds with `REPLICA_NOT_AVAILABLE` and may remember the directory for
    /// the reassignment that follows. That is no failure.
    MoveToDir {
        /// The broker.
        broker: NodeId,
        /// The partition.
        partition: TopicPartition,
        /// The directory.
        path: String,
    },
    /// Elects the preferred leaders of these partitions. The election is never unclean.
    ElectPreferred(Vec<TopicPartition>),
}

impl Action {
    /// Returns the request that starts a move.
    pub(crate) fn starting(planned: &Move) -> Self {
        match &planned.dir {
            Some(dir) => Self::MoveToDir {
                broker: dir.broker,
                partition: planned.partition.clone(),
                path: dir.to.clone(),
            },
            None => Self::Reassign(planned.clone()),
        }
    }

    /// Returns the request that chooses the directory of a move's new replica.
    pub(crate) fn placing(planned: &Move, (broker, path): &(NodeId, String)) -> Self {
        Self::MoveToDir { broker: *broker, partition: planned.partition.clone(), path: path.clone() }
    }

    /// Returns whether this action must be skipped after an earlier action of its round failed or was skipped.
    pub fn depends_on(&self, failed: &Self) -> bool {
        match (self, failed) {
            (Self::List(edit), Self::SetRates { broker, .. }) => edit.names(*broker),
            (Self::List(edit), Self::Unlist(failed)) => edit.topic_id == failed.topic_id,
            (Self::Reassign(it), Self::SetRates { broker, .. }) => {
                it.copies() && (it.replicas.contains(broker) || it.target.contains(broker))
            }
            (Self::Reassign(it), Self::List(edit) | Self::Unlist(edit)) => {
                it.copies() && it.topic_id == edit.topic_id
            }
            (Self::MoveToDir { broker, .. }, Self::SetRates { broker: failed, .. }) => broker == failed,
            (Self::RemoveRates { broker, .. }, Self::Unlist(edit)) => edit.names(*broker),
            _ => false,
        }
    }
}

/// The entries that one request adds to a topic's throttle lists, or takes out of them.
///
/// It names only these entries, because it may arrive after another instance or tool has changed others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListEdit {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The entries for each list. A list without any stays as it is.
    pub entries: ThrottledReplicas,
    /// Whether these entries are all that the topic's lists have in the snapshot, and the lists are not empty. A
    /// removal then deletes the configs, because a subtraction would leave them with empty values.
    pub is_whole: bool,
}

impl ListEdit {
    /// Returns the name and the entries of each config that changes.
    pub fn configs(&self) -> impl Iterator<Item = (&'static str, &ReplicaList)> {
        let lists =
            ThrottledReplicas::NAMES.into_iter().zip([&self.entries.leaders, &self.entries.followers]);
        lists.filter(|(_, list)| !list.is_empty())
    }

    /// Returns for each entry whether these lists have it.
    pub fn found_in<'a>(&'a self, lists: &'a ThrottledReplicas) -> impl Iterator<Item = bool> {
        let sides = [(&self.entries.leaders, &lists.leaders), (&self.entries.followers, &lists.followers)];
        sides.into_iter().flat_map(|(edit, list)| edit.entries.iter().map(|it| list.entries.contains(it)))
    }

    fn names(&self, broker: NodeId) -> bool {
        self.configs().any(|(_, list)| list.entries.iter().any(|entry| entry.1 == broker))
    }
}
