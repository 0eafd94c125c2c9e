//! The check that a move removes no replica which a repair waits for. Such a replica may have the only intact copy.
//!
//! Reassignments, retirements and the balancer share it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use ottla_client::Client;
use ottla_model::{NodeId, TopicPartition};

use crate::scrub::{Damage, Replicas, Reports, State};

/// The most replicas that an error names.
const NAMED_MAX: usize = 5;

/// The brokers that lose their replica of each partition.
pub type Removals = BTreeMap<TopicPartition, BTreeSet<NodeId>>;

/// The reason why a move may not remove its replicas now.
#[derive(Clone, Debug, PartialEq)]
pub enum Obstacle {
    /// A repair waits for the replica on this broker.
    Awaited(NodeId),
    /// This running broker keeps its replica, and has not reported whether that is damaged.
    Unknown(NodeId, ottla_client::Error),
}

impl Obstacle {
    /// Returns the obstacle to removing replicas from one partition, if there is one. `damage` is what its replicas
    /// have reported, and `failures` has the running brokers whose report could not be fetched.
    pub fn of(
        replicas: &[NodeId],
        removed: &BTreeSet<NodeId>,
        damage: &[Damage],
        failures: &BTreeMap<NodeId, ottla_client::Error>,
    ) -> Option<Self> {
        let needs = |damage: &Damage, id: NodeId| match damage.state {
            // The first attempt has yet to find out which replica has the records.
            State::Repairing => id != damage.node,
            State::Waiting => damage.waiting_for.contains(&id),
            State::Lost => false,
        };
        if let Some(id) = removed.iter().find(|id| damage.iter().any(|it| needs(it, **id))) {
            return Some(Self::Awaited(*id));
        }
        // A missing report from a broker that loses its replica is no obstacle. Replicas are often moved because that
        // very broker hangs.
        let mut kept = replicas.iter().filter(|id| !removed.contains(id));
        kept.find_map(|id| Some(Self::Unknown(*id, failures.get(id)?.clone())))
    }
}

/// The partitions whose replicas may not be removed now.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Obstacles(pub BTreeMap<TopicPartition, Obstacle>);

impl Obstacles {
    /// Queries the running replicas of the partitions that lose one. Brokers that do not scrub have no repairs.
    /// The caller must have refreshed the client's metadata.
    ///
    /// # Errors
    /// CLUSTER_AUTHORIZATION_FAILED without DESCRIBE on the cluster.
    pub async fn find(client: &Client, removals: &Removals, timeout: Duration) -> ottla_client::Result<Self> {
        let affected = removals.iter().filter(|(_, brokers)| !brokers.is_empty());
        let partitions = Vec::from_iter(affected.clone().map(|(of, _)| of.clone()));
        if partitions.is_empty() {
            return Ok(Self::default());
        }
        let metadata = client.metadata();
        let replicas = Replicas::of(&metadata, &partitions).on_live_nodes(&metadata);
        let reports = Reports::fetch(client, &replicas, timeout).await?;
        let damage = reports.damage();
        let obstacle = |(of, removed): (&TopicPartition, &BTreeSet<NodeId>)| {
            let replicas = &metadata.partition(&of.topic, of.partition)?.replicas;
            let own = Vec::from_iter(damage.iter().filter(|it| it.partition == *of).cloned());
            Some((of.clone(), Obstacle::of(replicas, removed, &own, &reports.failures)?))
        };
        Ok(Self(affected.filter_map(obstacle).collect()))
    }

    /// Returns only the obstacles that a repair is known to cause, without those of brokers that have not reported.
    #[must_use]
    pub fn only_awaited(mut self) -> Self {
        self.0.retain(|_, it| matches!(it, Obstacle::Awaited(_)));
        self
    }

    /// Returns whether every replica may be removed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Obstacles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (of, obstacle) in self.0.iter().take(NAMED_MAX) {
            match obstacle {
                Obstacle::Awaited(id) => write!(
                    f,
                    "the repair of {of} waits for broker {id}, which may have the only intact copy; "
                )?,
                Obstacle::Unknown(id, error) => {
                    write!(f, "broker {id} has not reported whether {of} needs a repair ({error}); ")?
                }
            }
        }
        if self.0.len() > NAMED_MAX {
            write!(f, "likewise for {} more; ", self.0.len() - NAMED_MAX)?;
        }
        f.write_str(
            "let such a broker run until `ottla scrub status` shows no damage, or remove the replicas anyway with \
             `ottla reassign execute --force`",
        )
    }
}
