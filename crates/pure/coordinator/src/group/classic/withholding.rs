//! Withholds paused partitions from the assignments of a classic group, whose leader knows nothing of them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_metadata::configs::pauses::{Pause, Pauses};
use ottla_model::Millis;
use ottla_protocol::Str;
use ottla_protocol::records::embedded::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};

use super::Step;
use super::group::{ClassicGroup, GroupState};
use crate::group::pause::{NamedPartition, partitions_of, paused_of};
use crate::group::records::{self, EMBEDDED_VERSION_MAX, decode_embedded};

/// The protocol of Kafka Streams, which fails if its partitions differ from the tasks in its user data.
const STREAMS_PROTOCOL: &str = "stream";

impl ClassicGroup {
    /// Returns whether pauses apply to the group.
    pub fn is_pausable(&self) -> bool {
        self.members.is_empty() && self.protocol_type.is_none() || self.assigned().is_some()
    }

    /// Decodes the assignments of all members. Returns `None` if the group cannot be paused.
    fn decode<'a>(&self, all: impl Iterator<Item = &'a Bytes>) -> Option<Vec<ConsumerProtocolAssignment>> {
        let decode =
            |bytes: &Bytes| if bytes.is_empty() { Some(Default::default()) } else { decode_embedded(bytes) };
        let is_supported =
            self.uses_consumer_protocol() && self.protocol_name.as_deref() != Some(STREAMS_PROTOCOL);
        is_supported.then(|| all.map(decode).collect())?
    }

    /// Returns the partitions in the last stored assignment, or `None` if the group cannot be paused.
    fn assigned(&self) -> Option<BTreeSet<NamedPartition>> {
        let assignments = self.decode(self.members.values().map(|member| &member.state.assignment))?;
        let topics = assignments.into_iter().flat_map(|it| it.assigned_partitions);
        Some(topics.flat_map(|it| named(it.topic, it.partitions)).collect())
    }

    /// Returns whether every member knows the current assignment.
    pub fn is_synced(&self) -> bool {
        self.state == GroupState::Stable && self.pending_sync.is_empty()
    }

    /// Returns the partitions that members have been assigned, or had when they joined. It is `None` if a member may
    /// have others, or if the group cannot be paused.
    pub fn owned(&self) -> Option<BTreeSet<NamedPartition>> {
        let mut owned = self.is_synced().then(|| self.assigned())??;
        // Some eager clients claim version 1 of the subscription, and omit its list of owned partitions.
        let subscriptions = self.members.values().filter_map(|member| {
            decode_embedded::<ConsumerProtocolSubscription>(&member.metadata(self.protocol_name.as_ref()))
        });
        owned.extend(
            subscriptions.flat_map(|it| it.owned_partitions).flat_map(|it| named(it.topic, it.partitions)),
        );
        Some(owned)
    }

    /// Removes the paused partitions from the leader's assignment.
    pub(super) fn withhold(&mut self, pauses: &Pauses, assignments: &mut BTreeMap<Str, Bytes>) {
        self.withheld = Pauses::default();
        if !pauses.is_empty()
            && let Some(decoded) = self.decode(assignments.values())
        {
            assignments.values_mut().zip(decoded).for_each(|(bytes, decoded)| reduce(bytes, decoded, pauses));
            self.withheld = pauses.clone();
        }
    }

    /// Derives what a loaded assignment withholds. That is all that it lacks, because the pause may be gone.
    pub(super) fn derive_withheld(&mut self, step: &Step<'_>) {
        let Some(assigned) = self.assigned() else { return };
        let lacking = partitions_of(step.image, self.subscribed_topics.iter().flatten());
        let entries = lacking.filter(|partition| !assigned.contains(partition)).map(|(topic, index)| Pause {
            topic: topic.to_string(),
            partition: Some(index),
            end: Millis::MAX,
        });
        self.withheld = entries.collect();
    }

    /// Starts a rebalance if a stable assignment withholds other partitions than the paused ones.
    pub(super) fn follow_pauses(&mut self, step: &mut Step<'_>) {
        if self.state != GroupState::Stable || !std::mem::take(&mut self.must_check_pauses) {
            return;
        }
        let Some(assigned) = (self.withheld != *step.pauses).then(|| self.assigned()).flatten() else {
            return;
        };
        let topics = || self.subscribed_topics.iter().flatten();
        let is_resumed = paused_of(step.image, &self.withheld, topics())
            .any(|(topic, index)| !step.pauses.covers(&topic, index));
        // An unassigned partition needs no rebalance now, but one when it is resumed.
        if is_resumed || assigned.iter().any(|(topic, index)| step.pauses.covers(topic, *index)) {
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

/// Encodes an assignment again without its paused partitions. It keeps its version, its user data and unknown fields.
fn reduce(bytes: &mut Bytes, mut assignment: ConsumerProtocolAssignment, pauses: &Pauses) {
    let Some(version) = bytes.first_chunk().map(|version| i16::from_be_bytes(*version)) else { return };
    let encode =
        |it: &ConsumerProtocolAssignment| records::framed(version, it, version.min(EMBEDDED_VERSION_MAX));
    let unknown = bytes.get(encode(&assignment).len()..).unwrap_or_default();
    assignment.assigned_partitions.retain_mut(|it| {
        let count = it.partitions.len();
        it.partitions.retain(|index| !pauses.covers(&it.topic, *index));
        count == 0 || !it.partitions.is_empty()
    });
    *bytes = [&encode(&assignment), unknown].concat().into();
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
        reduce(&mut bytes, decoded, &Pause::parse_list("a:0,b").collect());
        assert_eq!(bytes, &b"\0\x09\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\x01\0\0\0\x02udmore"[..]);
    }
}
