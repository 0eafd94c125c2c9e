//! Accepts the reset of paused partitions in a running group, and protects its offsets from late commits.
//!
//! The offset of a reset is stored with a mark. Only the partition's owner can replace a marked offset, and any commit
//! that is stored removes the mark. A group that was never reset has no mark, and commits as in Apache Kafka.

use std::collections::BTreeSet;

use ottla_metadata::MetadataImage;
use ottla_model::Now;
use ottla_protocol::Str;
use ottla_protocol::api::offset_commit::OffsetCommitRequest;

use super::{Group, GroupCoordinator};
use crate::group::body::{Body, Modern};
use crate::group::outbox::Effect;
use crate::group::pause::NamedPartition;

impl Group {
    /// Removes the partitions that a member owns, or may own. An empty id stands for any member.
    pub(super) fn retain_unowned(
        &self,
        image: &MetadataImage,
        member_id: &Str,
        partitions: &mut BTreeSet<NamedPartition>,
    ) {
        match &self.body {
            _ if partitions.is_empty() => {}
            Some(Body::Classic(group)) => {
                for id in group.members.keys().filter(|id| member_id.is_empty() || *id == member_id) {
                    let owned = group.owned_by(id);
                    partitions.retain(|it| owned.as_ref().is_some_and(|owned| !owned.contains(it)));
                }
            }
            Some(Body::Modern(modern @ Modern::Consumer(group))) => {
                partitions.retain(|partition @ (topic, index)| {
                    let topic_id = image.topics.id(topic).unwrap_or_default();
                    match member_id.is_empty() {
                        true => !group.is_owned(image, partition),
                        false => modern.assignment_epoch(member_id, topic, topic_id, *index).is_none(),
                    }
                })
            }
            _ => partitions.clear(),
        }
    }
}

impl GroupCoordinator {
    /// Returns whether a commit comes from outside the group, and has only partitions that are paused and released.
    pub(super) fn is_reset(&mut self, now: Now, request: &OffsetCommitRequest) -> bool {
        let Some(group) = self.groups.get_mut(&request.group_id).filter(|_| is_outside(request)) else {
            return false;
        };
        group.refresh_pauses(&self.cluster, &request.group_id, now);
        let (image, partitions) = (&self.cluster.image, Vec::from_iter(partitions_in(request)));
        if partitions.is_empty()
            || !partitions.iter().all(|(topic, index)| group.pause.pauses.covers(topic, *index))
        {
            return false;
        }
        // The group may have offsets in topics to which it does not subscribe.
        group.release(image, partitions.clone());
        partitions.iter().all(|it| group.is_released(it) && !group.is_being_assigned(image, it))
    }

    /// Returns whether a group has pauses and no members. A commit for such a group counts as a reset of the paused
    /// partitions. That protects the offsets from a removed member that joins again and commits the record it was
    /// processing.
    pub(super) fn is_paused_and_empty(&mut self, now: Now, group_id: &str) -> bool {
        let is_empty = |group: &&mut Group| group.body.as_ref().is_some_and(Body::is_empty);
        self.groups.get_mut(group_id).filter(is_empty).is_some_and(|group| {
            group.refresh_pauses(&self.cluster, group_id, now);
            !group.pause.pauses.is_empty()
        })
    }

    /// Returns the partitions in which a commit would replace a reset, although its member does not own them.
    pub(super) fn late_partitions(&self, request: &OffsetCommitRequest) -> BTreeSet<NamedPartition> {
        let has_members = |group: &&Group| group.body.as_ref().is_some_and(|body| !body.is_empty());
        let Some(group) = self.groups.get(&request.group_id).filter(has_members) else {
            return BTreeSet::new();
        };
        // Resets that are still being written count too. Only a group with pause state can have any, because a
        // partition stays released until a record after its reset is committed.
        let pending = match group.in_flight > 0 && !group.pause.is_unused() {
            true => self.pending_resets(&request.group_id),
            false => BTreeSet::new(),
        };
        if pending.is_empty() && !group.offsets.has_resets() {
            return BTreeSet::new();
        }
        let is_reset = |partition @ (topic, index): &NamedPartition| {
            group.offsets.get(topic, *index).is_some_and(|it| it.is_reset) || pending.contains(partition)
        };
        let mut late = BTreeSet::from_iter(partitions_in(request).filter(is_reset));
        group.retain_unowned(&self.cluster.image, &request.member_id, &mut late);
        late
    }

    /// Returns the partitions of a group whose resets are still being written.
    fn pending_resets(&self, group_id: &Str) -> BTreeSet<NamedPartition> {
        let commits = self.outbox.pending.iter().filter_map(|it| match &it.effect {
            Effect::Commit { group, offsets, .. } if group == group_id => Some(offsets),
            _ => None,
        });
        let resets = commits.flatten().filter(|(.., offset)| offset.is_reset);
        resets.map(|(topic, index, _)| (topic.clone(), *index)).collect()
    }
}

fn is_outside(request: &OffsetCommitRequest) -> bool {
    request.generation_id_or_member_epoch < 0
        && request.member_id.is_empty()
        && request.group_instance_id.is_none()
}

fn partitions_in(request: &OffsetCommitRequest) -> impl Iterator<Item = NamedPartition> {
    request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|it| (topic.name.clone(), it.partition_index)))
}
