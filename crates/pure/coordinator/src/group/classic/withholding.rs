//! Withholds paused partitions from the assignments of a classic group, whose leader knows nothing of them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_metadata::configs::pauses::{AssignorSupport, Pause, Pauses};
use ottla_model::Millis;
use ottla_protocol::records::embedded::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use ottla_protocol::{Message, Str};

use super::Step;
use super::join::Join;
use crate::group::classic_state::{Assignment, CONSUMER_PROTOCOL_TYPE, ClassicGroup, GroupState, Member};
use crate::group::pause::{NamedPartition, partitions_of, paused_of};
use crate::group::records::{self, EMBEDDED_VERSION_MAX, decode_embedded};

impl ClassicGroup {
    /// Returns whether pauses apply to the group.
    pub fn is_pausable(&self) -> bool {
        self.members.is_empty() && self.protocol_type.is_none()
            || self.stored_assignments().is_some_and(|it| self.may_reduce(&it))
    }

    /// Decodes the assignments of all members. Returns `None` if one cannot be decoded, or if they do not show what the
    /// members consume: with another protocol type, or with the assignor of Kafka Streams.
    fn decode<'a>(&self, all: impl Iterator<Item = &'a Bytes>) -> Option<Vec<ConsumerProtocolAssignment>> {
        let decode =
            |bytes: &Bytes| if bytes.is_empty() { Some(Default::default()) } else { decode_embedded(bytes) };
        let assignor = self.protocol_name.as_deref().unwrap_or_default();
        let is_standard = self.uses_consumer_protocol() && assignor != AssignorSupport::STREAMS;
        is_standard.then(|| all.map(decode).collect())?
    }

    /// Returns whether paused partitions may be removed from these assignments. That depends on the assignor, unless a
    /// pause has already removed partitions from the group.
    fn may_reduce(&self, assignments: &[ConsumerProtocolAssignment]) -> bool {
        let assignor = self.protocol_name.as_deref().unwrap_or_default();
        let has_user_data =
            assignments.iter().any(|it| it.user_data.as_ref().is_some_and(|it| !it.is_empty()));
        self.is_reduced || AssignorSupport::of(assignor, has_user_data) != AssignorSupport::Unsupported
    }

    fn stored_assignments(&self) -> Option<Vec<ConsumerProtocolAssignment>> {
        self.decode(self.members.values().map(|member| &member.state.assignment))
    }

    /// Returns the partitions in the last stored assignment, if they are known.
    pub fn assigned(&self) -> Option<BTreeSet<NamedPartition>> {
        let topics = self.stored_assignments()?.into_iter().flat_map(|it| it.assigned_partitions);
        Some(topics.flat_map(|it| named(it.topic, it.partitions)).collect())
    }

    /// Returns whether every member knows the current assignment.
    pub fn is_synced(&self) -> bool {
        self.state == GroupState::Stable && self.pending_sync.is_empty()
    }

    /// Returns the partitions that members have been assigned, had when they joined, or have not learned to give up.
    /// It is `None` during a rebalance, and if the group cannot be paused.
    pub fn owned(&self) -> Option<BTreeSet<NamedPartition>> {
        let mut owned = (matches!(self.state, GroupState::Stable | GroupState::Empty) && self.is_pausable())
            .then(|| self.assigned())??;
        if !self.pending_sync.is_empty() {
            owned.extend(self.previously_assigned.clone()?);
        }
        owned.extend(self.members.values().flat_map(|member| self.claims(member)));
        Some(owned)
    }

    /// Returns the partitions that a member has been assigned or had when it joined, if they are known.
    pub fn owned_by(&self, member_id: &str) -> Option<BTreeSet<NamedPartition>> {
        let member = self.members.get(member_id)?;
        let assignment = self.decode([&member.state.assignment].into_iter())?.pop()?;
        let assigned =
            assignment.assigned_partitions.into_iter().flat_map(|it| named(it.topic, it.partitions));
        Some(assigned.chain(self.claims(member)).collect())
    }

    fn claims(&self, member: &Member) -> impl Iterator<Item = NamedPartition> + use<> {
        // Some eager clients claim version 1 of the subscription, and omit its list of owned partitions.
        let subscription =
            decode_embedded::<ConsumerProtocolSubscription>(&member.metadata(self.protocol_name.as_ref()));
        subscription
            .into_iter()
            .flat_map(|it| it.owned_partitions)
            .flat_map(|it| named(it.topic, it.partitions))
    }

    /// Removes the paused partitions from the leader's assignment. If the leader repeats it, either one may take
    /// effect, so both follow the same pauses.
    ///
    /// Other topics than the subscribed ones stay, because the next coordinator could not tell that they are missing.
    pub(super) fn withhold(&mut self, pauses: &Pauses, mut members: BTreeMap<Str, Bytes>) -> Assignment {
        let pauses = self.withholding.get_or_insert_with(|| pauses.clone()).clone();
        let decoded = (!pauses.is_empty()).then(|| self.decode(members.values())).flatten();
        let Some((decoded, topics)) =
            decoded.filter(|it| self.may_reduce(it)).zip(self.subscribed_topics.as_ref())
        else {
            self.withholding = Some(Pauses::default());
            return Assignment { members, is_reduced: false };
        };
        let is_withheld = |topic: &Str, index| topics.contains(topic) && pauses.covers(topic, index);
        let mut assigned = decoded.iter().flat_map(|it| &it.assigned_partitions);
        let is_reduced = assigned.any(|it| it.partitions.iter().any(|index| is_withheld(&it.topic, *index)));
        members.values_mut().zip(decoded).for_each(|(bytes, decoded)| reduce(bytes, decoded, is_withheld));
        Assignment { members, is_reduced }
    }

    /// Notes what the committed assignment withholds. It must precede the replacement of the previous one.
    pub(super) fn complete_withholding(&mut self) {
        (self.withheld, self.must_check_pauses) = (self.withholding.take().unwrap_or_default(), true);
        self.previously_assigned = (!self.withheld.is_empty()).then(|| self.assigned()).flatten();
    }

    /// Reconstructs which partitions a pause has withheld, after the group was loaded from the log.
    ///
    /// If the assignment is marked as reduced, every subscribed partition that it lacks counts as withheld. The current
    /// pauses cannot tell which, because they may have been removed since.
    pub(super) fn derive_withheld(&mut self, step: &Step<'_>) {
        let entries = Pauses::of(&step.image.configs.group(&self.id));
        let Some(assigned) = (self.is_reduced || !entries.is_empty()).then(|| self.assigned()).flatten()
        else {
            return;
        };
        let subscribed = partitions_of(step.image, self.subscribed_topics.iter().flatten());
        let lacking = Vec::from_iter(subscribed.filter(|partition| !assigned.contains(partition)));
        // Ottla 0.5.0 did not store `is_reduced`, so infer it if a paused partition is missing from the assignment.
        self.is_reduced |= lacking.iter().any(|(topic, index)| entries.covers(topic, *index));
        if self.is_reduced {
            let entry = |(topic, index): NamedPartition| Pause {
                topic: topic.to_string(),
                partition: Some(index),
                end: Millis::MAX,
            };
            self.withheld = lacking.into_iter().map(entry).collect();
        }
    }

    /// Starts a rebalance if a stable assignment withholds other partitions than the paused ones.
    pub(super) fn follow_pauses(&mut self, step: &mut Step<'_>) {
        if self.state != GroupState::Stable || !std::mem::take(&mut self.must_check_pauses) {
            return;
        }
        let differs = self.withheld != *step.pauses && self.subscribed_topics.is_some() && self.is_pausable();
        let Some(assigned) = differs.then(|| self.assigned()).flatten() else {
            return;
        };
        let topics = || self.subscribed_topics.iter().flatten();
        let is_resumed = paused_of(step.image, &self.withheld, topics())
            .any(|(topic, index)| !step.pauses.covers(&topic, index));
        // An unassigned partition needs no rebalance now, but one when it is resumed.
        if is_resumed || paused_of(step.image, step.pauses, topics()).any(|it| assigned.contains(&it)) {
            tracing::info!(
                group = self.id.as_str(),
                "rebalancing because partitions are paused or lack an owner"
            );
            self.prepare_rebalance(step);
        } else {
            self.withheld = step.pauses.clone();
        }
    }
}

fn named(topic: Str, indexes: Vec<i32>) -> impl Iterator<Item = NamedPartition> {
    indexes.into_iter().map(move |index| (topic.clone(), index))
}

impl Join {
    /// Removes partitions from the owned ones in each of the member's subscriptions.
    pub fn disclaim(&mut self, is_void: impl Fn(&Str, i32) -> bool) {
        for protocol in
            self.state.protocols.iter_mut().filter(|_| self.protocol_type == CONSUMER_PROTOCOL_TYPE)
        {
            let Some(decoded) = decode_embedded::<ConsumerProtocolSubscription>(&protocol.metadata) else {
                continue;
            };
            rewrite(&mut protocol.metadata, decoded, |subscription| {
                subscription
                    .owned_partitions
                    .retain_mut(|it| remove(&it.topic, &mut it.partitions, &is_void));
            });
        }
    }
}

fn reduce(bytes: &mut Bytes, decoded: ConsumerProtocolAssignment, is_withheld: impl Fn(&Str, i32) -> bool) {
    rewrite(bytes, decoded, |assignment| {
        assignment.assigned_partitions.retain_mut(|it| remove(&it.topic, &mut it.partitions, &is_withheld));
    });
}

/// Removes partitions from a topic's list. Returns false if that has emptied it.
fn remove(topic: &Str, indexes: &mut Vec<i32>, is_removed: impl Fn(&Str, i32) -> bool) -> bool {
    let count = indexes.len();
    indexes.retain(|index| !is_removed(topic, *index));
    count == 0 || !indexes.is_empty()
}

/// Encodes a changed subscription or assignment again. It keeps its version, its user data and unknown fields.
fn rewrite<T: Message>(bytes: &mut Bytes, mut decoded: T, change: impl FnOnce(&mut T)) {
    let Some(version) = bytes.first_chunk().map(|version| i16::from_be_bytes(*version)) else { return };
    let encode = |it: &T| records::framed(version, it, version.min(EMBEDDED_VERSION_MAX));
    let unknown = bytes.get(encode(&decoded).len()..).unwrap_or_default();
    change(&mut decoded);
    *bytes = [&encode(&decoded), unknown].concat().into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reduced_assignment_keeps_its_version_user_data_and_unknown_fields() {
        let mut bytes = Bytes::from_static(
            b"\0\x09\0\0\0\x02\0\x01a\0\0\0\x02\0\0\0\0\0\0\0\x01\0\x01b\0\0\0\x01\0\0\0\0\0\0\0\x02udmore",
        );
        let decoded = decode_embedded(&bytes).unwrap();
        reduce(&mut bytes, decoded, |_, index| index == 0);
        assert_eq!(bytes, &b"\0\x09\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\x01\0\0\0\x02udmore"[..]);
    }
}
