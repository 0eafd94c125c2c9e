//! Replaces the pods whose revision is old.
//!
//! Pods that are down come first, and all at once, because the quorum may need several of them. While the new values
//! are unproven, the kubelet first gets time to restart them. A running node stops only while all new pods are ready
//! and add no problem, and `can-stop` passes. The active controller comes last.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use ottla_admin::Error as AdminError;
use ottla_admin::balancer::can_stop::{self, Finding, Verdict};
use ottla_admin::quorum::QuorumView;
use ottla_admin::survey::Storage;
use ottla_client::Admin;
use ottla_model::NodeId;
use ottla_timers::Timer;
use serde_json::json;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::job::{Job, Poll};
use crate::pod::{Pod, State};
use crate::problems::{self, Problems};
use crate::release::{Release, Role};
use crate::step::{Step, by_revision, next_step};
use crate::tier::Listings;

/// The time limit of one request to the cluster. A broker that has not responded by then does not count as in sync.
const CHECK_TIMEOUT: Duration = Duration::from_secs(6);
/// The time that an old pod gets to restart with its former values, as a multiple of [`CHECK_TIMEOUT`].
const RESTART_TIMEOUTS: u32 = 5;
/// The number of restarts after which a new pod counts as failed.
const RESTARTS_MAX: u64 = 3;
/// The time after which a problem that a new pod adds ends the roll.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(45);

struct Roll<'a> {
    job: &'a Job,
    admin: &'a Admin,
    /// Since when all new pods have been ready.
    ready_since: Option<Instant>,
    /// Since when a new pod has added a problem.
    problem_since: Option<Instant>,
    /// The controllers, and the brokers that this roll has seen with old configs, unlike those that the upgrade adds.
    witnesses: BTreeSet<NodeId>,
    /// The restarts of each new pod, by uid, when the roll first saw it.
    restarts: HashMap<String, u64>,
    /// Since when each old pod that was down has not joined the cluster again.
    down_since: HashMap<NodeId, Instant>,
    listings: Listings,
}

/// Returns once all pods have the current revision and are ready.
pub async fn run(job: &Job, admin: &Admin) -> Result<()> {
    let mut roll = Roll {
        job,
        admin,
        ready_since: None,
        problem_since: None,
        witnesses: BTreeSet::new(),
        restarts: HashMap::new(),
        down_since: HashMap::new(),
        listings: Listings::default(),
    };
    job.until(async || roll.advance().await).await?;
    job.done("all pods are up to date and in sync");
    Ok(())
}

impl Roll<'_> {
    async fn advance(&mut self) -> Result<Poll<()>> {
        let release = self.job.read_release()?;
        let Some(controllers) = release.set(Role::Controller) else {
            let cause = format!("StatefulSet {} does not exist", Role::Controller.set_name(&self.job.name));
            return Err(Error::rejected(cause, "run the upgrade again, which creates it"));
        };
        let (mut old, new) = by_revision(&release).unwrap_or_default();
        self.witnesses.extend(old.iter().map(|pod| pod.node).chain(controllers.nodes.clone().map(NodeId)));
        old.retain(|pod| pod.state != State::Terminating);
        let ready_since = self.ready_since.take();
        self.down_since.retain(|node, _| old.iter().any(|pod| pod.node == *node && !pod.has_joined()));
        // A pod that is stopping or missing will return with the new values.
        let expected: usize = release.sets.iter().map(|set| set.nodes.len()).sum();
        let is_unproven = old.len() + new.iter().filter(|pod| pod.state == State::Ready).count() < expected;
        let step = match next_step(&release) {
            Step::Delete(pods) if is_unproven && old.iter().any(|pod| pod.has_joined()) => {
                self.await_restart(pods)
            }
            // A cluster that has never formed cannot be asked, and must still be able to get correct configs.
            Step::Wait(_) | Step::Stop(_) if !old.is_empty() && self.serves_nothing(&release).await => {
                Step::Delete(old)
            }
            step => step,
        };
        let running = match step {
            Step::Wait(obstacle) => return self.check_restarts(&new).map(|()| Poll::Pending(obstacle)),
            Step::Delete(pods) => {
                for pod in &pods {
                    // Without a running node, nothing shows which problems the cluster had before.
                    if release.is_running() {
                        problems::remember_none(self.job, pod.node)?;
                    }
                    self.delete(pod)?;
                }
                return Ok(Poll::Pending(format!("pod {} is stopping", pods[0].name)));
            }
            Step::Stop(pods) => pods,
            Step::Finish => Vec::new(),
        };
        let unchecked = problems::unchecked(self.job, &new)?;
        if running.is_empty() && unchecked.is_empty() {
            return problems::finish(self.job).map(Poll::Ready);
        }
        // The pause also precedes the first stop. Argo CD then sees a healthy StatefulSet, and ends a sync whose roll
        // fails instead of waiting for the failed pod.
        let ready_since = *self.ready_since.insert(ready_since.unwrap_or_else(Instant::now));
        let seconds = controllers.object["spec"]["minReadySeconds"].as_u64().unwrap_or(0);
        if ready_since.elapsed().as_secs() < seconds {
            return Ok(Poll::Pending(format!("the pods must stay ready for {seconds} s")));
        }
        if let Some(obstacle) = self.check_visibility(&new).await? {
            return Ok(Poll::Pending(obstacle));
        }
        let found = match self.check_problems(&unchecked).await? {
            Poll::Ready(found) => found,
            Poll::Pending(obstacle) => return Ok(Poll::Pending(obstacle)),
        };
        match running.is_empty() {
            true => problems::finish(self.job).map(Poll::Ready),
            false => self.stop_one(running, controllers.nodes.len(), found).await.map(Poll::Pending),
        }
    }

    /// Waits for these pods for a limited time, because the quorum may need them to get the new values.
    fn await_restart<'p>(&mut self, pods: Vec<&'p Pod>) -> Step<'p> {
        let limit = Timer::JobContact.or(CHECK_TIMEOUT) * RESTART_TIMEOUTS;
        let mut is_recent =
            |pod: &&&Pod| self.down_since.entry(pod.node).or_insert_with(Instant::now).elapsed() < limit;
        match Vec::from_iter(pods.iter().filter(&mut is_recent)).first() {
            Some(pod) => Step::Wait(format!("{}, and may restart with its former values", pod.describe())),
            None => Step::Delete(pods),
        }
    }

    /// Returns the problems of the nodes, once these new pods add none.
    async fn check_problems(&mut self, unchecked: &[&Pod]) -> Result<Poll<Problems>> {
        let mut found = match Problems::read(self.admin).await? {
            Poll::Ready(found) => found,
            pending => return Ok(pending),
        };
        if let Some(pod) = unchecked.iter().find(|pod| !found.covers(pod)) {
            return Ok(Poll::Pending(format!("the new pod {} does not respond", pod.name)));
        }
        for pod in unchecked {
            if let Poll::Pending(obstacle) =
                found.list_store(self.job, self.admin, &mut self.listings, pod).await
            {
                return Ok(Poll::Pending(obstacle));
            }
        }
        if let Some(error) = found.added_by(self.job, unchecked, &self.witnesses)? {
            let has_lasted = self.problem_since.get_or_insert_with(Instant::now).elapsed() >= PROBLEM_TIMEOUT;
            return if has_lasted { Err(error) } else { Ok(Poll::Pending(error.to_string())) };
        }
        self.problem_since = None;
        unchecked.iter().try_for_each(|pod| problems::pass(self.job, pod))?;
        Ok(Poll::Ready(found))
    }

    /// Returns whether no node has been in sync since it started, and none responds.
    async fn serves_nothing(&self, release: &Release) -> bool {
        !release.is_running()
            && self
                .admin
                .client()
                .updated_metadata_within(Timer::JobContact.or(CHECK_TIMEOUT))
                .await
                .is_err_and(|it| !it.is_authentication())
    }

    fn check_restarts(&mut self, new: &[&Pod]) -> Result<()> {
        for pod in new {
            let before = *self.restarts.entry(pod.uid().to_string()).or_insert(pod.restarts);
            if pod.restarts >= before + RESTARTS_MAX && matches!(pod.state, State::Down(_)) {
                return Err(Error::rejected(
                    format!("{}, after {} restarts", pod.describe(), pod.restarts),
                    format!(
                        "`kubectl logs {}` has the cause; correct the values, or run `helm rollback`",
                        pod.name
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Returns the obstacle if the new configs lock the Job out, or if `can-stop` would not see all topics.
    async fn check_visibility(&self, new: &[&Pod]) -> Result<Option<String>> {
        let metadata = self.admin.client().updated_metadata_within(CHECK_TIMEOUT).await?;
        let described = Storage::fetch(self.admin, &metadata, None, CHECK_TIMEOUT).await.brokers;
        if let Some(pod) = new.iter().find(|pod| !described.contains_key(&pod.node)) {
            return Ok(Some(format!(
                "the new pod {} denies this Job, or is not at its advertised address",
                pod.name
            )));
        }
        let mut stored = described.values().flatten().flat_map(|directory| &directory.topics);
        let hidden = stored.find(|topic| metadata.topic(&topic.name).is_none());
        Ok(hidden
            .map(|topic| format!("topic {} is being deleted, or this Job may not describe it", topic.name)))
    }

    /// Stops the next of these running pods if that is safe, and returns what the roll waits for.
    async fn stop_one(&mut self, mut pods: Vec<&Pod>, voters: usize, mut found: Problems) -> Result<String> {
        let quorum =
            self.admin.client().within(CHECK_TIMEOUT, "DescribeQuorum", self.admin.describe_quorum());
        let leader = NodeId(QuorumView::new(quorum.await?)?.leader.replica_id);
        // The pod at which an earlier roll has stopped comes first, so that wrong values never reach a second one.
        let failed = Vec::from_iter(problems::unchecked(self.job, &pods)?.iter().map(|pod| pod.node));
        pods.sort_by_key(|pod| {
            (pod.state == State::Ready, !failed.contains(&pod.node), pod.node == leader, Reverse(pod.node))
        });
        // Any of the pods that are not ready may be the one that the others can spare.
        pods.truncate(pods.iter().filter(|pod| pod.state != State::Ready).count().max(1));
        let mut obstacles = Vec::new();
        for pod in pods {
            let verdict = self.can_stop(pod.node, voters).await?;
            if verdict.obstacles.is_empty() {
                if let Poll::Pending(obstacle) =
                    found.list_store(self.job, self.admin, &mut self.listings, pod).await
                {
                    return Ok(obstacle);
                }
                found.remember(self.job, pod.node)?;
                return self.stop(pod, &verdict);
            }
            // An object that is lost during the wait is not the new pod's fault.
            self.listings.forget(pod);
            let causes = Vec::from_iter(verdict.obstacles.iter().map(|it| it.text.as_str())).join("; ");
            obstacles.push(format!("pod {} cannot stop: {causes}", pod.name));
            if verdict.is_final() {
                let remedy = "remove that obstacle, or accept the outage and delete the pod yourself";
                return Err(Error::rejected(obstacles.join("; "), remedy));
            }
        }
        Ok(obstacles.join("; "))
    }

    async fn can_stop(&self, node: NodeId, voters: usize) -> Result<Verdict> {
        let mut verdict = match can_stop::check(self.admin, node, CHECK_TIMEOUT).await {
            // The node is no voter, is not registered, and has no replica.
            Err(AdminError::UnknownNode(_)) => Verdict::default(),
            verdict => verdict?,
        };
        // A release with one controller has accepted an outage for each restart.
        if voters == 1
            && verdict.is_final()
            && let Some(only) = can_stop::check_voter_count(self.admin, node, CHECK_TIMEOUT).await
        {
            verdict.obstacles.retain(|obstacle| *obstacle != only);
            verdict
                .warnings
                .push(Finding::new("the cluster has no controller while its only one restarts".into()));
        }
        Ok(verdict)
    }

    /// Stops a pod for which `can-stop` has just passed, unless the release has changed during that check.
    fn stop(&mut self, checked: &Pod, verdict: &Verdict) -> Result<String> {
        assert!(verdict.obstacles.is_empty(), "invariant: a running node stops only without an obstacle");
        let release = self.job.read_release()?;
        let running = if let Step::Stop(pods) = next_step(&release) { pods } else { Vec::new() };
        let Some(pod) = running.into_iter().find(|pod| pod.uid() == checked.uid()) else {
            return Ok("the pods have changed during the check".into());
        };
        // The disruption budget already counts a pod that is not ready, and would never allow evicting one of two.
        if pod.state == State::Ready { self.evict(pod) } else { self.delete(pod) }?;
        verdict.warnings.iter().for_each(|warning| self.job.warn(&warning.text));
        self.ready_since = None;
        Ok(format!("pod {} is stopping", pod.name))
    }

    fn evict(&self, pod: &Pod) -> Result<()> {
        let (job, name) = (self.job, &pod.name);
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": name},
            "deleteOptions": {"preconditions": {"uid": pod.uid()}},
        });
        match job.api.post(&format!("{}/{name}/eviction", job.path("pods")), &eviction) {
            Ok(_) => job.done(&format!("evicted pod {name}")),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(Error::api(format!("evict pod {name}"))(error)),
        }
        Ok(())
    }

    /// Deletes a pod that is not ready, unless its state has changed since it was read.
    fn delete(&self, pod: &Pod) -> Result<()> {
        assert!(pod.state != State::Ready, "invariant: a pod that is ready is only evicted");
        let (job, name, version) = (self.job, &pod.name, &pod.object["metadata"]["resourceVersion"]);
        let options = json!({"preconditions": {"uid": pod.uid(), "resourceVersion": version}});
        match job.api.delete(&format!("{}/{name}", job.path("pods")), &options) {
            Ok(_) => job.done(&format!("{}; deleted it", pod.describe())),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(Error::api(format!("delete pod {name}"))(error)),
        }
        Ok(())
    }
}
