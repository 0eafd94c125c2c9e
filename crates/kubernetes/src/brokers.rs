//! Removes brokers from a release: retires them before their pods stop, and unregisters them afterwards.

use std::collections::BTreeSet;

use ottla_admin::Error as AdminError;
use ottla_admin::balancer::retire::{self, Report, Retirement};
use ottla_admin::balancer::{self, Configs, Event, Settings, TIMEOUT};
use ottla_admin::units::plural;
use ottla_client::Admin;
use ottla_model::NodeId;
use serde_json::json;

use crate::error::{Error, Result};
use crate::job::{Job, Poll};
use crate::release::{Release, Role};
use crate::volumes::{CLAIMS, claim_name};

/// The annotation on the claim of a broker whose retirement an upgrade has started. An operator's own retirement has
/// none, and no upgrade cancels it.
const MARK: &str = "ottla/retired-by-upgrade";

/// Moves all replicas off the brokers that the release loses if it keeps `count`, and waits for that.
pub async fn retire(job: &Job, release: &Release, admin: &Admin, count: u16) -> Result<()> {
    let kept = release.ids(Role::Broker, count);
    let of_set = release.set(Role::Broker).into_iter().flat_map(|set| set.nodes.clone()).map(NodeId);
    let of_pods = release.pods.iter().filter(|(role, _)| *role == Role::Broker).map(|(_, pod)| pod.node);
    let leaving: BTreeSet<_> = of_set.chain(of_pods).filter(|id| !kept.contains(&id.0)).collect();
    if leaving.is_empty() {
        return Ok(());
    }
    let ids = Vec::from_iter(leaving.iter().map(NodeId::to_string)).join(" ");
    let subject = if leaving.len() == 1 { format!("broker {ids}") } else { format!("brokers {ids}") };
    let retired = job.until(async || {
        let snapshot = balancer::snapshot(admin, TIMEOUT).await?;
        // A broker that is not registered and has no replicas counts as retired.
        let is_known = |id: &NodeId| balancer::require_known(&snapshot, &[*id].into()).is_ok();
        let known: BTreeSet<_> = leaving.iter().copied().filter(is_known).collect();
        if known.is_empty() {
            return Ok(Poll::Ready(()));
        }
        let retirement = Retirement::check(admin, known, Configs::new(), TIMEOUT).await?;
        retirement.plan.obstacles.iter().chain(&retirement.plan.warnings).for_each(|text| job.warn(text));
        let retiring = retirement.settings.config(&Configs::new())?.retiring_brokers;
        retirement.brokers.difference(&retiring).try_for_each(|id| mark(job, *id, Some("true")))?;
        retirement.start(admin, TIMEOUT).await?;
        job.done(&format!(
            "retiring {subject}; that continues until an upgrade or a rollback restores the number"
        ));
        let report = |report| match report {
            Report::Progress(progress) if progress.replicas > 0 => {
                let left = plural(progress.replicas, "replica");
                job.waiting(format!("{left} must still leave {subject} ({})", progress.status.reason));
            }
            Report::Loop(Event::Warning(text)) => job.warn(&text),
            _ => {}
        };
        Ok(Poll::Ready(retirement.wait(admin, report).await?))
    });
    retired.await.map_err(|error| {
        let remedy = match &error {
            Error::Cluster(AdminError::Misfit(_)) => {
                "keep more brokers, or first lower the replication factor or enlarge the volumes".to_owned()
            }
            Error::Cluster(AdminError::Stranded { partitions, .. }) => retire::remedy(partitions),
            _ => return error,
        };
        Error::rejected(format!("cannot retire {subject}: {error}"), remedy)
    })?;
    job.done(&format!("no replica is left on {subject}"));
    Ok(())
}

/// Retires the further brokers, and deletes their StatefulSet. Helm does not delete one that a failed upgrade created.
pub async fn remove_set(job: &Job, admin: &Admin) -> Result<()> {
    let release = job.release().await?;
    let Some(set) = release.set(Role::Broker) else { return Ok(()) };
    retire(job, &release, admin, 0).await?;
    job.delete_set(&set.name, &set.object["metadata"]["uid"], "Background").await
}

/// Unregisters the retired brokers whose pods are gone, and cancels an upgrade's retirement of those that stay.
pub async fn unregister(job: &Job, admin: &Admin) -> Result<()> {
    job.until(async || {
        let release = job.read_release()?;
        let retiring = Settings::read(admin, TIMEOUT).await?.config(&Configs::new())?.retiring_brokers;
        let cluster = admin.describe_cluster().await?;
        for broker in &cluster.brokers {
            let id = NodeId(broker.broker_id);
            if release.includes(id) || !is_of_release(job, id, &broker.host)? {
                continue;
            }
            if !retiring.contains(&id) {
                // The cleanup of a failed upgrade deletes the brokers that it has added.
                if broker.is_fenced {
                    require_empty(admin, id).await?;
                }
                continue;
            }
            if release.pod(id).is_some() || !broker.is_fenced {
                return Ok(Poll::Pending(format!("the retired broker {id} has not stopped yet")));
            }
            require_empty(admin, id).await?;
            mark(job, id, None)?;
            admin.unregister_broker(id).await?;
            balancer::unlist(admin, id, TIMEOUT).await?;
            job.done(&format!(
                "unregistered broker {id}; its claim {} stays",
                claim_name(job, Role::Broker, id.0)
            ));
        }
        for id in release.set(Role::Broker).into_iter().flat_map(|set| set.nodes.clone()).map(NodeId) {
            let claim = job.find(CLAIMS, &claim_name(job, Role::Broker, id.0))?;
            if claim.is_some_and(|claim| claim["metadata"]["annotations"][MARK].is_string()) {
                retire::cancel(admin, &[id].into(), TIMEOUT).await?;
                mark(job, id, None)?;
                job.done(&format!("cancelled the retirement of broker {id}"));
            }
        }
        Ok(Poll::Ready(()))
    })
    .await
}

/// Sets or removes the [`MARK`] of a broker that has a claim.
fn mark(job: &Job, id: NodeId, value: Option<&str>) -> Result<()> {
    let (claim, patch) =
        (claim_name(job, Role::Broker, id.0), json!({"metadata": {"annotations": {MARK: value}}}));
    match job.api.patch(&format!("{}/{claim}", job.path(CLAIMS)), &patch) {
        Err(error) if !error.is_not_found() => Err(Error::api(format!("annotate claim {claim}"))(error)),
        _ => Ok(()),
    }
}

/// Returns whether a broker has run in a pod of the release. Others may have joined the cluster from outside.
fn is_of_release(job: &Job, id: NodeId, host: &str) -> Result<bool> {
    Ok(host.starts_with(&format!("{}-{id}.", Role::Broker.set_name(&job.name)))
        || job.find(CLAIMS, &claim_name(job, Role::Broker, id.0))?.is_some())
}

async fn require_empty(admin: &Admin, id: NodeId) -> Result<()> {
    let snapshot = balancer::snapshot(admin, TIMEOUT).await?;
    match snapshot.partitions().filter(|(.., partition)| partition.replicas.contains(&id)).count() {
        0 => Ok(()),
        count => Err(Error::rejected(
            format!(
                "broker {id} has no pod, but still has {}, so it stays registered",
                plural(count, "replica")
            ),
            format!("raise the value `brokers` to start it again, or run `ottla cluster retire {id} --wait`"),
        )),
    }
}
