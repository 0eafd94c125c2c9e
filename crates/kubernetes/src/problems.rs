//! Finds the problems in `cluster health` that a new pod adds, and that its probes do not show.
//!
//! Before a pod stops, the record gets the kinds of problems that its node has. The entry stays until a new pod has no
//! others, so that a repeated upgrade stops at the same pod.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_admin::health::{Health, NodeProblem, NodeState, STORE, TIER_COPIES, TIER_READS};
use ottla_client::Admin;
use ottla_model::NodeId;

use crate::error::{Error, Result};
use crate::job::{Job, Poll};
use crate::pod::Pod;
use crate::record::annotation;
use crate::tier::{Listings, StoreState};

/// The entry with the kinds of problems that the operator accepts, until the end of the roll.
const ACCEPTED: &str = "accepted";
/// The kind of problem of a store that lacks more objects than before.
const TIER_OBJECTS: &str = "tier_objects";
const CHECK_TIMEOUT: Duration = Duration::from_secs(9);

/// The problems of the nodes at one moment.
pub struct Problems {
    up: BTreeSet<NodeId>,
    found: Vec<NodeProblem>,
    /// The stores of the brokers that tier.
    stores: BTreeMap<NodeId, StoreState>,
    /// The brokers that use a different copy of the store than some other broker.
    split: BTreeSet<NodeId>,
}

impl Problems {
    /// Waits if a node responds, but has not reported its state.
    pub async fn read(admin: &Admin) -> Result<Poll<Self>> {
        let health = Health::check(admin, CHECK_TIMEOUT).await?;
        let up = health.nodes.iter().filter(|(_, it)| it.state == NodeState::Up).map(|(id, _)| *id).collect();
        let unlisted = |location: &str| StoreState { location: location.to_owned(), missing_offsets: None };
        let stores = health.tiers.stores.iter().map(|(id, it)| (*id, unlisted(&it.location))).collect();
        let split = health.tiers.stores.iter().filter(|(_, it)| it.is_split).map(|(id, _)| *id).collect();
        Ok(match health.node_problems() {
            Some(found) => Poll::Ready(Self { up, found, stores, split }),
            None => Poll::Pending("a broker has not reported the state of tiered storage".into()),
        })
    }

    /// Records how many offsets the store of a pod lacks. While the broker is still listing its objects, it returns the
    /// obstacle to wait for.
    pub async fn list_store(
        &mut self,
        job: &Job,
        admin: &Admin,
        listings: &mut Listings,
        pod: &Pod,
    ) -> Poll<()> {
        // A store that cannot be used is a problem of its own.
        let is_usable = !self.has(pod.node, STORE);
        if let Some(store) = self.stores.get_mut(&pod.node).filter(|_| is_usable) {
            match listings.missing_offsets(job, admin, pod).await {
                Poll::Ready(missing) => store.missing_offsets = missing,
                Poll::Pending(obstacle) => return Poll::Pending(obstacle),
            }
        }
        Poll::Ready(())
    }

    fn has(&self, node: NodeId, kind: &str) -> bool {
        self.found.iter().any(|it| it.node == node && it.kind == kind)
    }

    /// Records the problems of a node that is about to stop.
    pub fn remember(&self, job: &Job, node: NodeId) -> Result<()> {
        // A pod that has not passed the check may have the wrong store.
        if let Some(store) = self.stores.get(&node)
            && job.recall(&key(node))?.is_none()
        {
            job.forget(&store_key(node))?;
            job.remember(&store_key(node), &store.encode())?;
        }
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
        for pod in pods {
            let before = job.recall(&key(pod.node))?.unwrap_or_default();
            let is_known = |kind: &str| before.split(',').chain(accepted.split(',')).any(|it| it == kind);
            // A problem that all other brokers have too is an external outage, and not this pod's fault. A split store
            // is the exception: a single pod with a different copy of the store makes all brokers report it.
            let is_general = |kind: &str| {
                let is_split = kind == STORE && self.split.contains(&pod.node);
                !is_split && !others.is_empty() && others.iter().all(|id| self.has(**id, kind))
            };
            let lacks_objects = self.stores.get(&pod.node).is_some_and(|it| it.missing_offsets > Some(0));
            // Problems about missing objects are not compared by their kind. They are new only if more offsets are
            // missing than before.
            let is_counted = |kind: &str| lacks_objects && [TIER_COPIES, TIER_READS].contains(&kind);
            let mut own = self.found.iter().filter(|it| it.node == pod.node);
            let (kind, text) = if !is_known(TIER_OBJECTS) && self.has_worse_store(job, pod.node, &others)? {
                let reported = own.find(|it| it.kind == TIER_COPIES);
                (TIER_OBJECTS, reported.map_or("its store lacks tiered segments", |it| &it.text))
            } else {
                match own.find(|it| !is_known(&it.kind) && !is_general(&it.kind) && !is_counted(&it.kind)) {
                    Some(added) => (&*added.kind, &*added.text),
                    None => continue,
                }
            };
            let mut remedy = "correct the values, or roll back".to_owned();
            if let Some(map) = &job.record {
                let (name, kinds) = (annotation(ACCEPTED), format!("{accepted},{kind}"));
                remedy += &format!(
                    "; to continue anyway, run `kubectl annotate configmap {map} --overwrite {name}={}`, and repeat \
                     the upgrade",
                    kinds.trim_start_matches(',')
                );
            }
            let cause = format!("the new pod {} adds a problem: {text}", pod.name);
            return Ok(Some(Error::rejected(cause, remedy)));
        }
        Ok(None)
    }

    /// Returns whether a node's store lacks more offsets than it did before the pod was replaced. If nothing was
    /// recorded because the old pod was down, the store of `others` is the baseline.
    fn has_worse_store(&self, job: &Job, node: NodeId, others: &[&NodeId]) -> Result<bool> {
        let recorded = job.recall(&store_key(node))?.as_deref().and_then(StoreState::parse);
        let before = recorded.as_ref().or_else(|| others.iter().find_map(|id| self.stores.get(id)));
        Ok(self.stores.get(&node).zip(before).is_some_and(|(now, before)| now.is_worse_than(before)))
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
    job.forget(&key(pod.node))?;
    job.forget(&store_key(pod.node))
}

/// Ends the operator's acceptance of problems.
pub fn finish(job: &Job) -> Result<()> {
    job.forget(ACCEPTED)
}

fn key(node: NodeId) -> String {
    format!("problems-{node}")
}

fn store_key(node: NodeId) -> String {
    format!("store-{node}")
}
