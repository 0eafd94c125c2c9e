//! Resets the offsets of a running group: pauses the partitions, commits the new offsets, and removes that pause.

use std::time::Duration;

use ottla_client::Admin;
use ottla_model::{Millis, TopicPartition};

use crate::pause::{self, Pausable, Pause, Positions, positions};
use crate::reset::ResetPlan;
use crate::{Error, Result};

/// The time allowed for committing the offsets, after the wait for the members. The pause then expires by itself.
pub const COMMIT_TIME: Duration = Duration::from_secs(60);

/// The most bytes of one round's entries. The rest of the config's 32,767 is left to other pauses.
const ENTRIES_BYTES_MAX: usize = 24_000;

/// Splits sorted partitions into rounds whose entries fit into the group's config. Usually there is one.
pub fn rounds<'a>(admin: &Admin, partitions: &'a [TopicPartition]) -> Vec<&'a [TopicPartition]> {
    let bytes = |part: &[TopicPartition]| -> usize {
        let entries = pause::entries_of(admin, part, pause::end_after(Some(COMMIT_TIME)));
        entries.iter().map(|entry| entry.to_string().len() + 1).sum()
    };
    if partitions.len() <= 1 || bytes(partitions) <= ENTRIES_BYTES_MAX {
        return vec![partitions];
    }
    let (first, second) = partitions.split_at(partitions.len() / 2);
    [rounds(admin, first), rounds(admin, second)].concat()
}

/// The reset of some partitions of a running group: one of the [`rounds`].
pub struct LiveReset<'a> {
    admin: &'a Admin,
    group: &'a Pausable<'a>,
    id: &'a str,
    partitions: &'a [TopicPartition],
    /// The entries that this reset adds to the group's pauses.
    pub entries: Vec<Pause>,
    /// The time at which the entries expire. It distinguishes them from other pauses, and makes the group resume even
    /// if the caller is killed.
    pub end: Millis,
}

/// The results of a live reset's two changes: committing the offsets, and removing the pause.
pub struct LiveResetOutcome<E> {
    /// The committed plan.
    pub reset: Result<ResetPlan, E>,
    /// What a user should know about the partitions without a committed offset after a failure.
    pub notes: Vec<String>,
    /// The removal of the pause. If it has failed, the partitions may stay paused until [`LiveReset::end`].
    pub resumed: Result<()>,
}

impl<'a> LiveReset<'a> {
    /// Prepares the reset of sorted partitions of the group `id`, whose members get `wait` to release them.
    pub fn new(
        admin: &'a Admin,
        group: &'a Pausable<'a>,
        id: &'a str,
        partitions: &'a [TopicPartition],
        wait: Duration,
    ) -> Self {
        let end = pause::end_after(Some(wait.saturating_add(COMMIT_TIME))).min(Millis::MAX + -1);
        Self { admin, group, id, partitions, entries: pause::entries_of(admin, partitions, end), end }
    }

    /// Pauses the partitions, commits the result of `plan`, and removes the pause, also after a failure.
    ///
    /// `plan` is polled only during the pause. It must first await the release of [`Self::entries`].
    /// If the reset fails, a released partition without a committed offset gets its log start offset. The member has
    /// forgotten its position there, and any other offset could skip records.
    pub async fn run<E: From<Error>>(
        &self,
        plan: impl Future<Output = Result<ResetPlan, E>>,
    ) -> LiveResetOutcome<E> {
        let (mut positions, mut rewound) = (Positions::default(), Vec::new());
        let reset = async {
            let bounds = positions::uncommitted(self.admin, self.id, self.partitions.to_vec()).await?;
            rewound.extend(bounds.iter().filter(|(_, it)| !it.is_empty).map(|(of, _)| of.clone()));
            positions = bounds.into_iter().map(|(of, it)| (of, it.start)).collect();
            self.group.add_entries(&self.entries).await?;
            let plan = plan.await?;
            plan.commit(self.admin).await?;
            Ok(plan)
        };
        let reset = reset.await;
        let mut notes = Vec::new();
        if reset.is_err() {
            // Ignore a failure to store the positions, so that it does not hide the error of the reset.
            let stored = self.group.store_released(&mut positions).await.unwrap_or_default();
            rewound.retain(|of| stored.contains(of));
            notes.extend(
                positions::describe_rewound(&rewound).into_iter().chain(positions.describe_unstored()),
            );
        }
        LiveResetOutcome { reset, notes, resumed: pause::remove(self.admin, self.id, &self.entries).await }
    }
}
