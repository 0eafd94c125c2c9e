//! The health check behind every page. The metadata alone looks healthy when brokers or the quorum have just failed.

use std::sync::Arc;
use std::time::Duration;

use ottla_admin::health::{Health, Quorum, Status};
use ottla_admin::reach::{Condition, Coordinated, Reach};
use ottla_client::Admin;
use ottla_client::metadata::PartitionMetadata;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::ui::blocks::{Figures, Notice};
use crate::ui::cell::{Cell, Tone};

/// The most problems that a notice lists.
const PROBLEMS_MAX: usize = 10;

/// The result of a health check.
pub type Checked = Result<Arc<Health>, Failure>;

/// The health checks of one session, of which one runs at a time.
#[derive(Default)]
pub struct HealthChecks {
    /// The latest result, which also serves the callers that arrived before this time.
    latest: Mutex<Option<(Checked, Instant)>>,
}

impl HealthChecks {
    /// Checks the cluster. A good result is never older than the call. A bad one is reused for twice as long as it
    /// took, so that not every page waits for a node that does not respond.
    pub async fn check(&self, admin: &Admin, timeout: Duration) -> Checked {
        // A new session's first connection may take longer than the health check allows.
        if admin.client().metadata().brokers.is_empty() {
            admin.metadata().await?;
        }
        let called = Instant::now();
        let mut latest = self.latest.lock().await;
        if let Some((checked, _)) = latest.as_ref().filter(|(_, until)| called < *until) {
            return checked.clone();
        }
        let started = Instant::now();
        let checked = Health::check(admin, timeout).await.map(Arc::new).map_err(Failure::from);
        let until = if reach(&checked).is_complete() { started } else { started + 3 * started.elapsed() };
        *latest = Some((checked.clone(), until));
        checked
    }
}

pub fn reach(checked: &Checked) -> Reach {
    checked.as_deref().map(Reach::of).unwrap_or_default()
}

/// Returns the status of the cluster with its problems.
pub fn status(checked: &Checked) -> Notice {
    let health = match checked {
        Ok(health) => health,
        Err(failure) => return Notice::new(Tone::Bad, failure.title).lines([failure.message.clone()]),
    };
    let (tone, title) = match health.status() {
        Status::Healthy if matches!(health.quorum, Quorum::Unknown(_)) => {
            (Tone::Neutral, "No problem was found in the part of the cluster that you can see")
        }
        Status::Healthy => (Tone::Good, "The cluster is healthy"),
        Status::Degraded => (Tone::Warn, "The cluster is degraded"),
        Status::Unavailable => (Tone::Bad, "The cluster is not fully available"),
    };
    let problems = health.problems().into_iter().take(PROBLEMS_MAX).map(|(_, text)| text);
    let caveat =
        (!Reach::of(health).is_complete()).then(|| "What this page shows may be out of date.".to_owned());
    let omissions =
        [Coordinated::Groups, Coordinated::Transactions].map(|list| list.omission(&health.metadata));
    Notice::new(tone, title).lines(problems.chain(omissions.into_iter().flatten()).chain(caveat))
}

/// Returns the status for the top of any page, unless the cluster is healthy.
pub fn warning(checked: &Checked) -> Option<Notice> {
    let is_healthy = checked.as_ref().is_ok_and(|health| health.status() == Status::Healthy);
    (!is_healthy).then(|| status(checked))
}

/// Adds the numbers of under-replicated and of offline partitions. The latter include those with an unreachable leader.
pub fn with_alarms<'a>(
    figures: Figures,
    reach: &Reach,
    partitions: impl Iterator<Item = &'a PartitionMetadata>,
) -> Figures {
    let conditions: Vec<_> = partitions.map(|partition| reach.partition(partition)).collect();
    let count = |condition| conditions.iter().filter(|it| **it == condition).count();
    let alarms = [
        ("Under-replicated", count(Condition::UnderReplicated), Tone::Warn),
        ("Offline partitions", count(Condition::Offline) + count(Condition::Unreachable), Tone::Bad),
    ];
    alarms.into_iter().fold(figures, |figures, (label, count, tone)| match count {
        0 if !reach.has_controller => figures.with(label, Cell::unknown()),
        _ => figures.alarm(label, count, tone),
    })
}
