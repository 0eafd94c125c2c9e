//! Removal of expired offsets, offsets of deleted topics, and groups that have neither members nor offsets.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::configs::mirrors::TopicMirror;
use ottla_model::{Millis, Now, Uuid};
use ottla_protocol::Str;

use super::deletion::Tombstone;
use super::{Group, GroupCoordinator};
use crate::group::body::Body;
use crate::group::classic_state::GroupState;
use crate::group::offsets::{OffsetAndMetadata, Slot};
use crate::group::outbox::Effect;
use crate::group::timers::TimerKey;

/// The delay between a failed append of tombstones and the next scan for offsets of deleted topics.
const RETRY_MS: i64 = 5_000;

impl GroupCoordinator {
    /// Runs the periodic cleanup. Removes the remaining offsets of deleted topics, then expired offsets, then groups
    /// that have neither members nor offsets.
    pub(super) fn expire_offsets(&mut self, now: Now) {
        self.schedule_expiry(now);
        let deleted = std::mem::take(&mut self.deleted_topics);
        self.topics_deleted(now, deleted);
        let mut tombstones = Vec::new();
        let mut dead = Vec::new();
        // Offsets in mirrored topics must not expire. While a mirror is paused, nothing refreshes the offsets that it
        // has copied, or their receipts.
        let configs = &self.cluster.image.configs;
        let is_mirrored =
            |topic: &str| TopicMirror::of(&configs.topic(topic)).is_some_and(|it| it.state.is_read_only());
        for (group_id, group) in &self.groups {
            if group.in_flight > 0 || !group.is_settled() {
                continue;
            }
            let Some(expires) = expiry_rule(group, now.wall, self.config.offsets_retention_ms) else {
                continue;
            };
            let mut has_offsets_left = self.transactions.slots_of(group_id).next().is_some();
            let mut expired = BTreeMap::<&str, usize>::new();
            for (topic, partition, value) in group.offsets.iter() {
                if expires(topic, value)
                    && !is_mirrored(topic)
                    && !self.transactions.holds(group_id, topic, partition)
                {
                    tombstones.push(Tombstone::offset(group_id, topic.clone(), partition));
                    *expired.entry(topic).or_default() += 1;
                } else {
                    has_offsets_left = true;
                }
            }
            let id = group_id.as_str();
            for (topic, partitions) in expired {
                tracing::info!(
                    group = id,
                    topic,
                    partitions,
                    "deleting offsets, because of offsets.retention.minutes"
                );
            }
            if !has_offsets_left && may_delete(group) {
                tracing::info!(group = id, "deleting the group, because it has neither members nor offsets");
                dead.push(group_id.clone());
            }
        }
        for group_id in &dead {
            self.add_group_tombstones(group_id, &mut tombstones);
        }
        self.append_tombstones(now, tombstones, None);
    }

    pub(crate) fn schedule_expiry(&mut self, now: Now) {
        let due = now + self.config.offsets_retention_check_interval_ms;
        self.timers.set(&mut self.expiry_timer, due, || TimerKey::Expiry);
    }

    /// Schedules an early cleanup after an append of tombstones has failed, for example because the ISR is too small.
    ///
    /// No client retries the removal of a deleted topic's offsets, and consumers of a new topic with the same name
    /// would resume from them.
    pub(super) fn schedule_cleanup_retry(&mut self, now: Now) {
        if !self.deleted_topics.is_empty() {
            self.timers.set(&mut self.expiry_timer, now + RETRY_MS, || TimerKey::Expiry);
        }
    }

    /// Appends tombstones for the offsets of deleted topics.
    pub(crate) fn topics_deleted(&mut self, now: Now, topics: Vec<(Str, Uuid)>) {
        if topics.is_empty() {
            return;
        }
        let names: BTreeSet<&Str> = topics.iter().map(|(name, _)| name).collect();
        let ids: BTreeSet<Uuid> = topics.iter().map(|(_, id)| *id).collect();
        // Tombstones are keyed by topic name, so skip partitions with an offset for a new topic of the same name.
        let mut slots: BTreeMap<Slot, bool> = BTreeMap::new();
        let mut note = |group: &Str, topic: &Str, partition, value: &OffsetAndMetadata| {
            if names.contains(topic) {
                let is_deleted = value.topic_id.is_zero() || ids.contains(&value.topic_id);
                *slots.entry((group.clone(), topic.clone(), partition)).or_insert(true) &= is_deleted;
            }
        };
        for (group_id, group) in &self.groups {
            for (topic, partitions) in group.offsets.of_topics(&names) {
                partitions.iter().for_each(|(partition, value)| note(group_id, topic, *partition, value));
            }
        }
        for ((group, topic, partition), value) in self.transactions.iter() {
            note(group, topic, *partition, value);
        }
        // In-flight commits precede the tombstones in the log, so they need tombstones too.
        for pending in &self.outbox.pending {
            if let Effect::Commit { group, offsets, .. } = &pending.effect {
                offsets.iter().for_each(|(topic, partition, value)| note(group, topic, *partition, value));
            }
        }
        let tombstones: Vec<_> = slots
            .into_iter()
            .filter(|(_, is_deleted)| *is_deleted)
            .map(|((group, topic, partition), _)| Tombstone::offset(&group, topic, partition))
            .collect();
        if !tombstones.is_empty() {
            let names = Vec::from_iter(names.iter().map(|it| it.as_str())).join(",");
            tracing::info!(
                topics = names,
                count = tombstones.len(),
                "deleting offsets, because their topics are deleted"
            );
            self.deleted_topics.extend(topics);
        }
        self.append_tombstones(now, tombstones, None);
    }
}

/// Returns a predicate for the expired offsets of a group, or `None` if no offset can expire in its current state.
fn expiry_rule(
    group: &Group,
    now: Millis,
    retention_ms: i64,
) -> Option<impl Fn(&Str, &OffsetAndMetadata) -> bool + '_> {
    // Retention starts when an offset is committed, or when the group becomes empty.
    let body = group.body.as_ref();
    let empty_since = match body {
        // The log has offsets whose group was deleted without them.
        None => None,
        Some(Body::Classic(group)) => match (&group.protocol_type, group.state) {
            (None, GroupState::Empty) => None,
            (Some(_), GroupState::Empty) => group.state_since,
            (Some(_), GroupState::Stable) if group.subscribed_topics.is_some() => None,
            _ => return None,
        },
        Some(Body::Modern(group)) if group.has_offsets() => None,
        Some(Body::Modern(_)) => return None,
    };
    Some(move |topic: &Str, value: &OffsetAndMetadata| {
        let has_expired = match value.expire_timestamp {
            Some(expire_timestamp) => now >= expire_timestamp,
            None => now - empty_since.unwrap_or(value.commit_timestamp) >= retention_ms,
        };
        has_expired && !body.is_some_and(|body| body.is_subscribed_to(topic))
    })
}

/// Returns whether a group without offsets may be deleted.
fn may_delete(group: &Group) -> bool {
    match &group.body {
        Some(Body::Classic(group)) => group.state == GroupState::Empty && group.pending_members.is_empty(),
        Some(Body::Modern(group)) => group.validate_delete().is_ok(),
        None => false,
    }
}
