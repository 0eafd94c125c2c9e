//! The pod of one node, as Kubernetes describes it.

use ottla_model::NodeId;
use serde_json::Value;

/// The name of the node's container. Other containers may have been injected.
const CONTAINER: &str = "ottla";

#[derive(Clone, Debug)]
pub struct Pod {
    pub name: String,
    /// The pod's ordinal.
    pub node: NodeId,
    pub state: State,
    pub restarts: u64,
    pub object: Value,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Terminating,
    /// The kubelet reports that the node's process does not run, for this reason.
    Down(String),
    /// The process may run, and has not been in sync since it started.
    Starting,
    /// The node has been in sync, but is not now. It may still lead partitions, and vote.
    NotReady,
    Ready,
}

impl Pod {
    /// Returns `None` unless the pod belongs to the StatefulSet `set`.
    pub fn parse(set: &str, object: &Value) -> Option<Self> {
        let (name, status) = (object["metadata"]["name"].as_str()?, &object["status"]);
        let node = NodeId(name.strip_prefix(set)?.strip_prefix('-')?.parse().ok().filter(|id| *id >= 0)?);
        let container = element(&status["containerStatuses"], "name", CONTAINER);
        let stopped = ["waiting", "terminated"].into_iter().find_map(|state| container["state"].get(state));
        let state = if object["metadata"]["deletionTimestamp"].is_string() {
            State::Terminating
        } else if let Some(stopped) = stopped {
            State::Down(stopped["reason"].as_str().unwrap_or("stopped").to_owned())
        } else if container.is_null() && status["phase"] == "Pending" {
            let reason = element(&status["conditions"], "type", "PodScheduled")["message"].as_str();
            State::Down(reason.unwrap_or("Pending").to_owned())
        } else if element(&status["conditions"], "type", "Ready")["status"] == "True" {
            State::Ready
        } else if container["started"] == false {
            State::Starting
        } else {
            State::NotReady
        };
        let restarts = container["restartCount"].as_u64().unwrap_or(0);
        Some(Self { name: name.to_owned(), node, state, restarts, object: object.clone() })
    }

    pub fn uid(&self) -> &Value {
        &self.object["metadata"]["uid"]
    }

    pub fn label(&self, name: &str) -> Option<&str> {
        self.object["metadata"]["labels"][name].as_str()
    }

    /// Returns a variable of the node, unless it is not set or comes from another object.
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.definition(name)["value"].as_str()
    }

    pub fn has_variable(&self, name: &str) -> bool {
        !self.definition(name).is_null()
    }

    fn definition(&self, variable: &str) -> &Value {
        element(&element(&self.object["spec"]["containers"], "name", CONTAINER)["env"], "name", variable)
    }

    /// Returns whether the process has joined the cluster, which shows that its configs are the cluster's.
    pub fn has_joined(&self) -> bool {
        matches!(self.state, State::Ready | State::NotReady)
    }

    /// Returns a sentence with the pod's state.
    pub fn describe(&self) -> String {
        let state = match &self.state {
            State::Terminating => "is stopping",
            State::Down(reason) => &format!("is not running: {reason}"),
            State::Starting => "is starting, and is not in sync yet",
            State::NotReady => "is not ready",
            State::Ready => "is ready",
        };
        format!("pod {} {state}", self.name)
    }
}

/// Returns the last element of `list` whose `field` is `value`, or null.
fn element<'a>(list: &'a Value, field: &str, value: &str) -> &'a Value {
    list.as_array().into_iter().flatten().rfind(|it| it[field] == value).unwrap_or(&Value::Null)
}
