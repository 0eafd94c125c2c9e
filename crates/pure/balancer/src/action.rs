//! The requests that a round asks its caller to send.

use std::sync::Arc;

use ottla_model::{NodeId, TopicPartition, Uuid};

use crate::plan::Move;
use crate::snapshot::{Rate, Rates, ReplicaList};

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
    /// Replaces both throttle lists of a topic in one request. The values include the entries of other tools. An
    /// empty list deletes its config.
    SetThrottledReplicas {
        /// The topic's id.
        topic_id: Uuid,
        /// The topic's name.
        topic: Arc<str>,
        /// The new `leader.replication.throttled.replicas`.
        leaders: ReplicaList,
        /// The new `follower.replication.throttled.replicas`.
        followers: ReplicaList,
        /// The brokers whose entries this removes. They keep their rates if the request fails.
        released: Vec<NodeId>,
        /// The brokers whose entries this adds. They need their rates first.
        claimed: Vec<NodeId>,
    },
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
            (Self::SetThrottledReplicas { claimed, .. }, Self::SetRates { broker, .. }) => {
                claimed.contains(broker)
            }
            (Self::Reassign(it), Self::SetRates { broker, .. }) => {
                it.copies() && (it.replicas.contains(broker) || it.target.contains(broker))
            }
            (Self::Reassign(it), Self::SetThrottledReplicas { topic_id, .. }) => {
                it.copies() && it.topic_id == *topic_id
            }
            (Self::MoveToDir { broker, .. }, Self::SetRates { broker: failed, .. }) => broker == failed,
            (Self::RemoveRates { broker, .. }, Self::SetThrottledReplicas { released, .. }) => {
                released.contains(broker)
            }
            _ => false,
        }
    }
}
