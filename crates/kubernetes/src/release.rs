//! The StatefulSets and pods of one release of the chart.

use std::ops::Range;

use ottla_model::NodeId;
use serde_json::Value;

use crate::pod::Pod;

/// The id of the first node that is only a broker.
pub(crate) const FIRST_BROKER: i32 = 100;

/// What Kubernetes has of a release at one moment.
#[derive(Clone, Debug)]
pub struct Release {
    pub(crate) sets: Vec<StatefulSet>,
    /// They may lack their StatefulSet, after an interrupted upgrade.
    pub(crate) pods: Vec<(Role, Pod)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Both controller and broker.
    Controller,
    Broker,
}

#[derive(Clone, Debug)]
pub(crate) struct StatefulSet {
    pub role: Role,
    pub name: String,
    /// The ordinals of the pods that it should have.
    pub nodes: Range<i32>,
    pub object: Value,
}

impl Role {
    pub const ALL: [Self; 2] = [Self::Controller, Self::Broker];

    pub fn set_name(self, prefix: &str) -> String {
        match self {
            Self::Controller => format!("{prefix}-controller"),
            Self::Broker => format!("{prefix}-broker"),
        }
    }
}

impl StatefulSet {
    /// Returns the revision of new pods, once Kubernetes has derived it from the latest template.
    pub fn revision(&self) -> Option<&str> {
        let (metadata, status) = (&self.object["metadata"], &self.object["status"]);
        let is_current = status["observedGeneration"].as_i64()? >= metadata["generation"].as_i64()?;
        status["updateRevision"].as_str().filter(|_| is_current && !self.is_terminating())
    }

    /// Returns whether it has the strategy of chart 0.3.0. Helm cannot remove the defaults of that strategy, and
    /// Kubernetes rejects them beside `OnDelete`.
    pub fn rolls_itself(&self) -> bool {
        self.object["spec"]["updateStrategy"]["type"] == "RollingUpdate"
    }

    pub fn is_terminating(&self) -> bool {
        self.object["metadata"]["deletionTimestamp"].is_string()
    }
}

impl Release {
    /// Returns `None` if an object lacks a field that it must have.
    pub(crate) fn parse(prefix: &str, sets: &[(Role, Value)], pods: &Value) -> Option<Self> {
        let set = |(role, object): &(Role, Value)| {
            let number = |value: &Value| i32::try_from(value.as_i64()?).ok();
            let first = number(&object["spec"]["ordinals"]["start"]).unwrap_or(0);
            let nodes = first..first.checked_add(number(&object["spec"]["replicas"])?)?;
            Some(StatefulSet { role: *role, name: role.set_name(prefix), nodes, object: object.clone() })
        };
        let pod =
            |it| Role::ALL.into_iter().find_map(|role| Some((role, Pod::parse(&role.set_name(prefix), it)?)));
        let pods = pods["items"].as_array()?.iter().filter_map(pod).collect();
        Some(Self { sets: sets.iter().map(set).collect::<Option<_>>()?, pods })
    }

    /// Returns whether there is neither a StatefulSet nor a pod.
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty() && self.pods.is_empty()
    }

    /// Returns whether the further brokers have a StatefulSet.
    pub fn has_broker_set(&self) -> bool {
        self.set(Role::Broker).is_some()
    }

    /// Returns whether a running node has joined the cluster.
    pub(crate) fn is_running(&self) -> bool {
        self.pods().any(Pod::has_joined)
    }

    pub(crate) fn set(&self, role: Role) -> Option<&StatefulSet> {
        self.sets.iter().find(|set| set.role == role)
    }

    pub(crate) fn pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().map(|(_, pod)| pod)
    }

    pub(crate) fn pod(&self, node: NodeId) -> Option<&Pod> {
        self.pods().find(|pod| pod.node == node)
    }

    /// Returns whether a StatefulSet should have a pod for this node.
    pub(crate) fn includes(&self, node: NodeId) -> bool {
        self.sets.iter().any(|set| set.nodes.contains(&node.0))
    }

    /// Returns the ids that the nodes of a role have if there are `count` of them.
    pub(crate) fn ids(&self, role: Role, count: u16) -> Range<i32> {
        let default = if role == Role::Broker { FIRST_BROKER } else { 0 };
        let first = self.set(role).map_or(default, |set| set.nodes.start);
        first..first.saturating_add(count.into())
    }
}
