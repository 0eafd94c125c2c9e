//! The brokers of the new cluster, and the replicas on them.

use ottla_model::NodeId;

/// The `process.roles` of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Broker,
    Controller,
    Combined,
}

/// Returns the broker ids if the operator names none, or `None` if this node cannot know them.
///
/// Voters that are brokers too are the only brokers that are certain to exist. Dedicated controllers get the `former`
/// brokers. A node that is only a broker infers the voters' roles from whether they were brokers before.
pub fn default_brokers(
    node: NodeId,
    role: Role,
    voters: &[NodeId],
    former: &[NodeId],
) -> Option<Vec<NodeId>> {
    let were_brokers = voters.iter().any(|id| former.contains(id));
    let brokers = match role {
        _ if voters.is_empty() => return None,
        Role::Combined if voters.contains(&node) => voters,
        Role::Broker if were_brokers => voters,
        Role::Broker if former.contains(&node) => former,
        Role::Controller if !were_brokers => former,
        _ => return None,
    };
    Some(brokers.to_vec()).filter(|brokers| !brokers.is_empty())
}

/// Assigns the partitions one after the other. Both lists of brokers are ascending, and `brokers` is not empty.
pub struct Placement<'a> {
    former: &'a [NodeId],
    brokers: &'a [NodeId],
    placed: usize,
}

impl<'a> Placement<'a> {
    pub fn new(former: &'a [NodeId], brokers: &'a [NodeId]) -> Self {
        Self { former, brokers, placed: 0 }
    }

    /// Returns the new replicas of a partition. With as many brokers as before, each takes over those of the former
    /// broker of the same rank, which keeps a placement by racks.
    pub fn replace(&mut self, replicas: &[NodeId]) -> Vec<NodeId> {
        let successor = |id| Some(self.brokers[self.former.binary_search(id).ok()?]);
        let same_size = self.former.len() == self.brokers.len() && !replicas.is_empty();
        let kept: Option<Vec<_>> = if same_size { replicas.iter().map(successor).collect() } else { None };
        kept.unwrap_or_else(|| self.add(replicas.len()))
    }

    /// Returns the next brokers in turn: `factor` of them, or all.
    pub fn add(&mut self, factor: usize) -> Vec<NodeId> {
        let (first, count) = (self.placed % self.brokers.len(), factor.clamp(1, self.brokers.len()));
        self.placed += 1;
        self.brokers.iter().cycle().skip(first).take(count).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[i32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn nodes_of_one_cluster_derive_the_same_brokers() {
        let derive =
            |node, role, voters: &[i32]| default_brokers(NodeId(node), role, &ids(voters), &ids(&[1, 2, 3]));
        assert_eq!(derive(7, Role::Combined, &[7, 8]), Some(ids(&[7, 8])));
        for (node, role) in [(1, Role::Combined), (2, Role::Broker), (9, Role::Broker)] {
            assert_eq!(derive(node, role, &[1]), Some(ids(&[1])));
        }
        for (node, role) in [(100, Role::Controller), (2, Role::Broker)] {
            assert_eq!(derive(node, role, &[100]), Some(ids(&[1, 2, 3])));
        }
    }

    #[test]
    fn node_that_cannot_know_the_brokers_has_no_default() {
        for (node, role, voters) in [
            (9, Role::Broker, &[100][..]),
            (1, Role::Controller, &[1]),
            (2, Role::Broker, &[]),
            (2, Role::Combined, &[1]),
        ] {
            assert_eq!(default_brokers(NodeId(node), role, &ids(voters), &ids(&[1, 2, 3])), None, "{node}");
        }
    }

    #[test]
    fn replicas_keep_their_rank_or_are_spread_over_another_number_of_brokers() {
        let place = |brokers: &[i32]| {
            let (former, brokers) = (ids(&[1, 2, 3]), ids(brokers));
            let mut placement = Placement::new(&former, &brokers);
            [ids(&[3, 1, 2]), ids(&[3, 2])].map(|replicas| placement.replace(&replicas))
        };
        assert_eq!(place(&[11, 12, 13]), [ids(&[13, 11, 12]), ids(&[13, 12])]);
        assert_eq!(place(&[5, 6]), [ids(&[5, 6]), ids(&[6, 5])]);
        assert_eq!(place(&[1, 2, 3, 4]), [ids(&[1, 2, 3]), ids(&[2, 3])]);
    }
}
