//! Resets the offsets of a running group: pauses the partitions, commits the new offsets, and removes that pause.

use std::time::Duration;

use ottla_client::Admin;
use ottla_model::{Millis, TopicPartition};

use crate::pause::{self, Pausable, Pause};
use crate::reset::ResetPlan;
use crate::{Error, Result};

/// How long after the wait for the members the pause ends by itself.
pub const COMMIT_TIME: Duration = Duration::from_secs(60);

/// The reset of some partitions of a running group.
pub struct LiveReset<'a> {
    admin: &'a Admin,
    group: &'a Pausable<'a>,
    id: &'a str,
    /// The entries that this reset adds to the group's pauses.
    pub entries: Vec<Pause>,
    /// Their end. It distinguishes them from the entries of others, and resumes the group if the caller is killed.
    pub end: Millis,
}

/// The results of the two changes of a live reset.
pub struct LiveResetOutcome<E> {
    /// The committed plan.
    pub reset: Result<ResetPlan, E>,
    /// The removal of the pause. If it has failed, the partitions may stay paused until [`LiveReset::end`].
    pub resumed: Result<()>,
}

impl<'a> LiveReset<'a> {
    /// Prepares the reset of sorted partitions of the group `id`, whose members get `wait` to release them.
    pub fn new(
        admin: &'a Admin,
        group: &'a Pausable<'a>,
        id: &'a str,
        partitions: &[TopicPartition],
        wait: Duration,
    ) -> Self {
        let end = pause::end_after(Some(wait.saturating_add(COMMIT_TIME))).min(Millis::MAX + -1);
        Self { admin, group, id, entries: pause::entries_of(admin, partitions, end), end }
    }

    /// Pauses the partitions, commits the result of `plan`, and removes the pause, also after a failure.
    ///
    /// `plan` is polled only during the pause. It must first await the release of [`Self::entries`].
    pub async fn run<E: From<Error>>(
        &self,
        plan: impl Future<Output = Result<ResetPlan, E>>,
    ) -> LiveResetOutcome<E> {
        let reset = async {
            self.group.add(&self.entries).await?;
            let plan = plan.await?;
            plan.commit(self.admin).await?;
            Ok(plan)
        };
        let reset = reset.await;
        LiveResetOutcome { reset, resumed: pause::remove(self.admin, self.id, &self.entries).await }
    }
}
