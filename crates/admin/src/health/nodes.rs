//! The problems that a node's configs can cause although it is ready and in sync.

use ottla_model::{NodeId, TopicPartition};

use super::Health;

/// The kind of problem of a broker that cannot use its store.
pub const STORE: &str = "store";
/// The kind of problem of an object that a reader has found missing or damaged.
pub const TIER_READS: &str = "tier_reads";
/// The kind of problem of a replica that cannot be tiered, or whose objects are missing.
pub const TIER_COPIES: &str = "tier_copies";

/// A problem of one node.
#[derive(Clone, Debug)]
pub struct NodeProblem {
    /// The node that reports it.
    pub node: NodeId,
    /// A word such as `store`, which is the same on all nodes and at all times.
    pub kind: String,
    /// Whether the next leader of a partition may report it instead.
    pub follows_leaders: bool,
    /// The line of `cluster health`.
    pub text: String,
}

impl NodeProblem {
    pub(super) fn new(node: NodeId, kind: &str, text: String) -> Self {
        Self { node, kind: kind.to_owned(), follows_leaders: false, text }
    }
}

impl Health {
    /// Returns the problems that a node's configs can cause, or `None` if a broker's report has not arrived.
    pub fn node_problems(&self) -> Option<Vec<NodeProblem>> {
        let mut problems = self.store_problems();
        problems.extend(self.reported.iter().cloned());
        let expired = self.certificates.iter().filter(|it| it.has_expired);
        problems.extend(expired.map(|it| NodeProblem::new(it.node, "certificate", it.to_string())));
        let of_leader =
            |node, kind, text| NodeProblem { follows_leaders: true, ..NodeProblem::new(node, kind, text) };
        for (id, store) in &self.tiers.stores {
            problems.extend(store.damages.iter().map(|it| of_leader(*id, TIER_READS, damage(it))));
        }
        for ((of, id), cause) in &self.tiers.problems {
            problems.push(of_leader(*id, TIER_COPIES, untiered(of, *id, cause)));
        }
        (self.tiers_pending == 0).then_some(problems)
    }

    /// Returns the outages of the store, the brokers that lack one, and the failing backups.
    pub(super) fn store_problems(&self) -> Vec<NodeProblem> {
        let (stores, mut problems) = (&self.tiers.stores, Vec::new());
        for (id, store) in stores {
            let (Some(cause), location) = (&store.outage, &store.location) else { continue };
            let text = match store.is_split {
                true => format!("broker {id} leaves the object store {location} unchanged: {cause}"),
                false => format!("the object store {location} is unavailable to broker {id}: {cause}"),
            };
            problems.push(NodeProblem::new(*id, STORE, text));
        }
        for (id, topic) in &self.untiering {
            let text = format!(
                "broker {id} has a replica of the tiered topic {topic}, but no remote.log.storage.system.enable"
            );
            problems.push(NodeProblem::new(*id, "no_store", text));
        }
        for (id, backup) in &self.tiers.backups {
            // The store's problem is the cause.
            let is_explained = stores.get(id).is_some_and(|store| store.outage.is_some());
            if let Some(cause) = backup.problem.as_ref().filter(|_| !is_explained) {
                problems.push(NodeProblem::new(
                    *id,
                    "backup",
                    format!("broker {id} cannot write the backup: {cause}"),
                ));
            }
        }
        problems
    }
}

pub(super) fn damage(description: &str) -> String {
    format!("records cannot be read from the tier: {description}")
}

pub(super) fn untiered(partition: &TopicPartition, broker: NodeId, cause: &str) -> String {
    format!("{partition} cannot be tiered on broker {broker}: {cause}")
}
