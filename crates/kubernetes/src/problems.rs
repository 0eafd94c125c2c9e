//! Finds the problems in `cluster health` that a new pod adds, and that its probes do not show.
//!
//! Before a pod stops, the record gets the kinds of problems that its node has. The entry stays until a new pod has no
//! others, so that a repeated upgrade stops at the same pod.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_admin::health::{Health, NodeProblem, NodeState};
use ottla_client::Admin;
use ottla_model::NodeId;

use crate::error::{Error, Result};
use crate::job::{Job, Poll};
use crate::pod::Pod;
use crate::record::annotation;

/// The entry with the kinds of problems that the operator accepts, until the end of the roll.
const ACCEPTED: &str = "accepted";
const CHECK_TIMEOUT: Duration = Duration::from_secs(9);

/// The problems of the nodes at one moment.
pub struct Problems {
    up: BTreeSet<NodeId>,
    found: Vec<NodeProblem>,
}

impl Problems {
    /// Waits if a node responds, but has not reported its state.
    pub async fn read(admin: &Admin) -> Result<Poll<Self>> {
        let health = Health::check(admin, CHECK_TIMEOUT).await?;
        let up = health.nodes.iter().filter(|(_, it)| it.state == NodeState::Up).map(|(id, _)| *id).collect();
        Ok(match health.node_problems() {
            Some(found) => Poll::Ready(Self { up, found }),
            None => Poll::Pending("a broker has not reported the state of tiered storage".into()),
        })
    }

    /// Records the problems of a node that is about to stop.
    pub fn remember(&self, job: &Job, node: NodeId) -> Result<()> {
        let known = self.found.iter().filter(|it| it.node == node || it.follows_leaders);
        job.remember(&key(node), &Vec::from_iter(BTreeSet::from_iter(known.map(|it| &*it.kind))).join(","))
    }

    /// Returns whether the node of a new pod has responded.
    pub fn covers(&self, pod: &Pod) -> bool {
        self.up.contains(&pod.node)
    }

    /// Returns the first problem that one of these pods adds, as the error with which the roll ends if it lasts.
    /// A problem that all `witnesses` have too has another cause.
    pub fn added_by(&self, job: &Job, pods: &[&Pod], witnesses: &BTreeSet<NodeId>) -> Result<Option<Error>> {
        let accepted = job.recall(ACCEPTED)?.unwrap_or_default();
        let others = Vec::from_iter(
            self.up.intersection(witnesses).filter(|id| pods.iter().all(|pod| pod.node != **id)),
        );
        let has = |node: NodeId, kind: &str| self.found.iter().any(|it| it.node == node && it.kind == kind);
        for pod in pods {
            let before = job.recall(&key(pod.node))?.unwrap_or_default();
            let is_known = |kind: &str| before.split(',').chain(accepted.split(',')).any(|it| it == kind);
            // An outage of something else may begin during the roll.
            let is_general = |kind: &str| !others.is_empty() && others.iter().all(|id| has(**id, kind));
            let mut own = self.found.iter().filter(|it| it.node == pod.node);
            let Some(added) = own.find(|it| !is_known(&it.kind) && !is_general(&it.kind)) else { continue };
            let mut remedy = "correct the values, or roll back".to_owned();
            if let Some(map) = &job.record {
                let (name, kinds) = (annotation(ACCEPTED), format!("{accepted},{}", added.kind));
                remedy += &format!(
                    "; to continue anyway, run `kubectl annotate configmap {map} --overwrite {name}={}`, and repeat \
                     the upgrade",
                    kinds.trim_start_matches(',')
                );
            }
            let cause = format!("the new pod {} adds a problem: {}", pod.name, added.text);
            return Ok(Some(Error::rejected(cause, remedy)));
        }
        Ok(None)
    }
}

/// Records that no problem of a node is known, because it is down.
pub fn remember_none(job: &Job, node: NodeId) -> Result<()> {
    job.remember(&key(node), "")
}

/// Returns those of the pods that have replaced another, and have not passed the check.
pub fn unchecked<'a>(job: &Job, pods: &[&'a Pod]) -> Result<Vec<&'a Pod>> {
    let entry = |pod: &&'a Pod| job.recall(&key(pod.node)).map(|it| it.map(|_| *pod)).transpose();
    pods.iter().filter_map(entry).collect()
}

/// Records that a pod has passed the check.
pub fn pass(job: &Job, pod: &Pod) -> Result<()> {
    job.forget(&key(pod.node))
}

/// Ends the operator's acceptance of problems.
pub fn finish(job: &Job) -> Result<()> {
    job.forget(ACCEPTED)
}

fn key(node: NodeId) -> String {
    format!("problems-{node}")
}
