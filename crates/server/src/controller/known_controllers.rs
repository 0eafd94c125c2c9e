//! The addresses of the controllers that could become active, to which a broker keeps its watch connections.

use std::collections::BTreeMap;

use ottla_model::NodeId;
use ottla_rpc::NodeAddress;

/// What a node knows about the controllers besides the voters. With a static quorum, a broker that has only bootstrap
/// servers knows no voters.
pub struct KnownControllers {
    own_id: NodeId,
    bootstrap: Vec<NodeAddress>,
    /// The nodes that have led the quorum since the voters were last known.
    leaders: BTreeMap<NodeId, NodeAddress>,
}

impl KnownControllers {
    pub fn new(own_id: NodeId, bootstrap_servers: &[(String, u16)]) -> Self {
        let address = |(host, port): &(String, u16)| NodeAddress { host: host.clone(), port: *port };
        Self { own_id, bootstrap: bootstrap_servers.iter().map(address).collect(), leaders: BTreeMap::new() }
    }

    /// Records the current leader, and returns the addresses of the controllers other than this node.
    pub fn others(
        &mut self,
        voters: impl Iterator<Item = (NodeId, NodeAddress)>,
        leader: Option<(NodeId, NodeAddress)>,
    ) -> Vec<NodeAddress> {
        let (mut known, mut others) = (Vec::from_iter(voters), Vec::new());
        if known.is_empty() {
            self.leaders.extend(leader);
            known.extend(self.leaders.clone());
            others.clone_from(&self.bootstrap);
        } else {
            self.leaders.clear();
            known.extend(leader.filter(|(id, _)| known.iter().all(|(voter, _)| voter != id)));
        }
        for (id, address) in known {
            if id != self.own_id && !others.contains(&address) {
                others.push(address);
            }
        }
        others
    }
}
