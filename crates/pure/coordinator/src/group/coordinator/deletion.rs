//! Writes the tombstones of offsets and groups, in batches that succeed or fail independently.
//!
//! Invariants: a group's own tombstones are in the same batch as all those of its offsets, or are appended after those
//! have been committed. A request succeeds only if all of its batches are committed.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::{ErrorCode, Now};
use ottla_protocol::Str;

use super::GroupCoordinator;
use crate::group::body::Body;
use crate::group::classic_state::GroupState;
use crate::group::outbox::{DeletionId, Effect, Removal, ReplyId, append_error};
use crate::group::records;
use crate::group::request::Response;
use crate::machine::{Record, Ticket};

/// The size of a batch of tombstones, if the topic allows that much.
const BATCH_BYTES_MAX: usize = 512 * 1024;

/// The records that delete an offset or a group, and the state to remove once they are committed.
#[derive(Debug)]
pub(super) struct Tombstone {
    records: Vec<Record>,
    removal: Removal,
}

impl Tombstone {
    pub fn offset(group: &Str, topic: Str, partition: i32) -> Self {
        let records = vec![records::offset_tombstone(group, &topic, partition)];
        Self { records, removal: Removal::Offset { group: group.clone(), topic, partition } }
    }

    fn bytes(&self) -> usize {
        self.records.iter().map(Record::batch_bytes).sum()
    }
}

/// The deletions that have batches in flight.
#[derive(Debug, Default)]
pub(super) struct Deletions {
    pending: BTreeMap<DeletionId, Deletion>,
    count: u64,
}

/// The tombstones of one request or scan.
#[derive(Debug, Default)]
struct Deletion {
    batches_in_flight: usize,
    /// The tombstones of groups, which wait for those of the offsets.
    groups: Vec<Tombstone>,
    /// The groups that had a tombstone in a failed batch.
    failed_groups: BTreeSet<Str>,
    failure: Option<ErrorCode>,
    reply: Option<ReplyId>,
}

impl GroupCoordinator {
    /// Appends tombstones, in several batches if necessary. The response waits for all of them.
    pub(super) fn append_tombstones(
        &mut self,
        now: Now,
        mut tombstones: Vec<Tombstone>,
        reply: Option<(Ticket, Response)>,
    ) {
        let deadline = now + self.config.write_timeout_ms;
        let reply = reply.map(|(ticket, response)| self.outbox.defer(deadline, ticket, response));
        let mut deletion = Deletion { reply, ..Default::default() };
        let is_group = |tombstone: &Tombstone| matches!(tombstone.removal, Removal::Group(_));
        let is_atomic =
            tombstones.iter().map(Tombstone::bytes).sum::<usize>() <= self.batch_limit.room(BATCH_BYTES_MAX);
        if !is_atomic && !tombstones.iter().all(is_group) {
            (deletion.groups, tombstones) = tombstones.into_iter().partition(is_group);
        }
        self.continue_deletion(now, deletion, tombstones);
    }

    /// Appends the next tombstones of a deletion, or completes it if there are none.
    fn continue_deletion(&mut self, now: Now, mut deletion: Deletion, tombstones: Vec<Tombstone>) {
        if tombstones.is_empty() {
            return self.complete_deletion(now, &deletion);
        }
        self.deletions.count += 1;
        let id = DeletionId(self.deletions.count);
        for batch in self.batch_limit.split(BATCH_BYTES_MAX, tombstones, Tombstone::bytes) {
            let (records, removals): (Vec<_>, _) =
                batch.into_iter().map(|it| (it.records, it.removal)).unzip();
            self.append(now, records.into_iter().flatten().collect(), Effect::Remove(id, removals), None);
            deletion.batches_in_flight += 1;
        }
        self.deletions.pending.insert(id, deletion);
    }

    fn complete_deletion(&mut self, now: Now, deletion: &Deletion) {
        if let Some(cause) = deletion.failure {
            tracing::warn!(
                groups = deletion.failed_groups.len(),
                first = deletion.failed_groups.first().map(Str::as_str),
                "cannot delete offsets or groups: an append to __consumer_offsets failed with {}",
                cause.name()
            );
            self.schedule_cleanup_retry(now);
        }
        if let Some(reply) = deletion.reply {
            self.outbox.release(reply, deletion.failure.map(append_error).map_or(Ok(()), Err));
        }
    }

    /// Applies the outcome of one batch. After the last one, deletes the groups that have lost all of their offsets.
    pub(super) fn tombstones_decided(
        &mut self,
        now: Now,
        id: DeletionId,
        removals: Vec<Removal>,
        outcome: Result<(), ErrorCode>,
    ) {
        let mut deletion =
            self.deletions.pending.remove(&id).expect("invariant: a deletion outlasts its batches");
        deletion.failure = deletion.failure.or(outcome.err());
        for removal in removals {
            if outcome.is_ok() {
                self.remove(now, removal);
                continue;
            }
            if let Removal::Group(group_id) = &removal {
                self.set_ending(group_id, false);
            }
            deletion.failed_groups.insert(removal.group().clone());
        }
        deletion.batches_in_flight -= 1;
        if deletion.batches_in_flight > 0 {
            self.deletions.pending.insert(id, deletion);
            return;
        }
        let mut groups = std::mem::take(&mut deletion.groups);
        for kept in groups.extract_if(.., |it| deletion.failed_groups.contains(it.removal.group())) {
            self.set_ending(kept.removal.group(), false);
        }
        self.continue_deletion(now, deletion, groups);
    }

    /// Adds the tombstones for an empty group's own records. The group accepts no changes until they are committed.
    pub(super) fn add_group_tombstones(&mut self, group_id: &Str, tombstones: &mut Vec<Tombstone>) {
        let records = match self.groups.get(group_id).and_then(|group| group.body.as_ref()) {
            None => return,
            Some(Body::Classic(group)) => vec![records::group_tombstone(&group.id)],
            Some(Body::Modern(group)) => group.tombstones(),
        };
        self.set_ending(group_id, true);
        tombstones.push(Tombstone { records, removal: Removal::Group(group_id.clone()) });
    }

    /// Marks an empty group as being deleted, or reverts that.
    fn set_ending(&mut self, group_id: &Str, is_ending: bool) {
        let Some(group) = self.groups.get_mut(group_id) else { return };
        match &mut group.body {
            // Bypasses `transition` so that a failed append does not reset the time at which the group became empty.
            Some(Body::Classic(group)) => {
                group.state = if is_ending { GroupState::Dead } else { GroupState::Empty }
            }
            Some(Body::Modern(_)) => group.soft.get_or_insert_default().is_ending = is_ending,
            None => {}
        }
    }

    /// Applies the removal of a committed tombstone.
    fn remove(&mut self, now: Now, removal: Removal) {
        match removal {
            Removal::Offset { group: group_id, topic, partition } => {
                self.transactions.remove(&group_id, &topic, partition);
                if let Some(group) = self.groups.get_mut(&group_id) {
                    group.offsets.remove(&topic, partition);
                }
            }
            Removal::Group(group_id) => {
                self.with_classic(now, &group_id, |group, step| group.stop_timers(step));
                self.replace_body(&group_id, None);
            }
        }
    }
}
