//! Waits for the pods of a new release, because `helm install --wait` does not with the strategy `OnDelete`.
//!
//! The wait never fails the installation. The Job cannot know whether Helm was asked to wait, and a Secret or a volume
//! may still be to come.

use std::time::Duration;

use tokio::time::timeout;

use crate::error::Result;
use crate::job::{Job, Poll};
use crate::pod::State;
use crate::release::{FIRST_BROKER, Role};
use crate::step::{Step, by_revision, next_step};
use crate::volumes::{CLAIMS, claim_name};

/// The longest wait. It is well below Helm's default timeout.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Returns whether the cluster has not formed, no StatefulSet has changed, no pod is old, and no broker has left. A
/// rollback to the first revision runs the Job of the installation.
pub async fn is_new(job: &Job) -> Result<bool> {
    job.until(async || {
        let release = job.read_release()?;
        let next_broker = release.set(Role::Broker).map_or(FIRST_BROKER, |set| set.nodes.end);
        let is_unchanged = !job.has_recorded_cluster()?
            && release.sets.iter().all(|set| set.object["metadata"]["generation"] == 1)
            && job.find(CLAIMS, &claim_name(job, Role::Broker, next_broker))?.is_none();
        Ok(by_revision(&release)
            .map_or_else(Poll::Pending, |(old, _)| Poll::Ready(is_unchanged && old.is_empty())))
    })
    .await
}

/// Waits until all pods are ready. Only warns if one fails, or after `limit`.
pub async fn wait(job: &Job, limit: Duration) -> Result<()> {
    let failure = job.until(async || {
        let release = job.read_release()?;
        let failed = release.pods().find(|pod| pod.restarts > 0 && matches!(pod.state, State::Down(_)));
        Ok(match (next_step(&release), failed) {
            (Step::Wait(obstacle), None) => Poll::Pending(obstacle),
            _ => Poll::Ready(failed.map(|pod| pod.describe())),
        })
    });
    match timeout(limit.min(WAIT_MAX), failure).await.unwrap_or_else(|_| Ok(job.awaited()))? {
        Some(obstacle) => job.warn(&format!(
            "the cluster is not ready yet: {obstacle}. Run an upgrade once it is, which records that it exists"
        )),
        None => job.done("all pods are ready"),
    }
    Ok(())
}
