//! Keeps each group's [released partitions](crate::group::pause) current, and judges commits by them.

use std::collections::BTreeSet;

use ottla_metadata::MetadataImage;
use ottla_model::Now;
use ottla_protocol::Str;
use ottla_protocol::api::offset_commit::OffsetCommitRequest;

use super::{Group, GroupCoordinator};
use crate::group::body::{Body, Modern};
use crate::group::classic::{GroupState, Join};
use crate::group::consumer::ConsumerGroup;
use crate::group::modern::Cluster;
use crate::group::pause::{NamedPartition, partitions_of, paused_of};

impl Group {
    /// Reads the group's pauses again if they may have changed. The group acts on them at its next heartbeat.
    pub(super) fn refresh_pauses(&mut self, cluster: &Cluster, group_id: &str, now: Now) {
        if !self.pause.refresh(cluster, group_id, now.wall) {
            return;
        }
        if let Some(soft) = &mut self.soft {
            soft.topics_version = None;
        }
        if let Some(classic) = self.classic_mut() {
            classic.must_check_pauses = true;
        }
        self.release_paused(&cluster.image);
    }

    /// Releases the paused partitions of the subscribed topics that have no owner.
    pub(super) fn release_paused(&mut self, image: &MetadataImage) {
        if !self.pause.pauses.is_empty() {
            let paused = paused_of(image, &self.pause.pauses, self.subscribed()).collect();
            self.release(image, paused);
        }
    }

    /// Follows a committed change of a consumer group.
    pub(super) fn consumers_changed(&mut self, image: &MetadataImage) {
        if self.pause.is_unused() {
            return;
        }
        let Some(Body::Modern(Modern::Consumer(group))) = self.committed() else { return };
        let group = group.clone();
        self.pause.retain(|pause, partition @ (topic, index)| {
            !group.is_owned(image, partition)
                && (group.topics.contains(topic) || pause.pauses.covers(topic, *index))
        });
        self.release_paused(image);
    }

    fn subscribed(&self) -> Vec<&Str> {
        match &self.body {
            Some(Body::Classic(group)) => group.subscribed_topics.iter().flatten().collect(),
            Some(Body::Modern(Modern::Consumer(group))) => group.topics.keys().collect(),
            _ => Vec::new(),
        }
    }

    /// Releases those of the partitions that certainly have no owner.
    fn release(&mut self, image: &MetadataImage, mut partitions: Vec<NamedPartition>) {
        partitions.retain(|partition| !self.pause.released.contains(partition));
        let is_owned = |group: &ConsumerGroup, partition| group.is_owned(image, partition);
        let unowned: Vec<_> = match (&self.body, self.committed()) {
            _ if partitions.is_empty() => return,
            (Some(Body::Classic(group)), _) => {
                let Some(owned) = group.owned() else { return };
                partitions.iter().filter(|partition| !owned.contains(*partition)).collect()
            }
            (Some(Body::Modern(Modern::Consumer(live))), Some(Body::Modern(Modern::Consumer(stored)))) => {
                partitions.iter().filter(|it| !is_owned(live, it) && !is_owned(stored, it)).collect()
            }
            _ => return,
        };
        self.pause.released.extend(unowned.into_iter().map(|(topic, index)| (topic.detached(), *index)));
    }

    /// Returns whether a partition is released. After its pause, that lasts only while an assignment of it is due.
    fn is_released(&self, partition @ (topic, index): &NamedPartition) -> bool {
        let is_due = match &self.body {
            Some(Body::Classic(group)) => {
                group.is_subscribed_to(topic)
                    && (group.state != GroupState::Stable
                        || group.withheld.covers(topic, *index)
                        || self.pause.reset.contains(partition))
            }
            Some(Body::Modern(Modern::Consumer(group))) => group.topics.contains(topic),
            _ => return false,
        };
        self.pause.released.contains(partition) && (is_due || self.pause.pauses.covers(topic, *index))
    }

    /// Returns whether an assignment that is not committed yet may give the partition to a member.
    fn is_being_assigned(&self, image: &MetadataImage, partition: &NamedPartition) -> bool {
        match &self.body {
            Some(Body::Classic(group)) => {
                group.withholding.as_ref().is_some_and(|pauses| !pauses.covers(&partition.0, partition.1))
            }
            Some(Body::Modern(Modern::Consumer(group))) => group.is_owned(image, partition),
            _ => true,
        }
    }
}

impl GroupCoordinator {
    /// Releases the subscribed partitions of a loaded group that have no owner, whether they are paused or not.
    pub(crate) fn release_unowned(&mut self, group_id: &str) {
        let (Some(group), image) = (self.groups.get_mut(group_id), &self.cluster.image) else { return };
        let subscribed = partitions_of(image, group.subscribed()).collect();
        group.release(image, subscribed);
    }

    /// Removes a joining member's claims on released partitions. They are out of date, and would otherwise count as
    /// ownership for the leader, in an upgrade and after a failover.
    pub(super) fn void_claims(&self, group_id: &str, join: &mut Join) {
        let Some(group) = self.groups.get(group_id).filter(|group| !group.pause.released.is_empty()) else {
            return;
        };
        join.disclaim(|topic, index| group.is_released(&(topic.clone(), index)));
    }

    /// Follows a committed assignment of a classic group, which ends the release of what it assigns.
    pub(super) fn classic_assigned(&mut self, group_id: &str) {
        let Some(group) = self.groups.get_mut(group_id).filter(|group| !group.pause.is_unused()) else {
            return;
        };
        if let Some(Body::Classic(classic)) = &group.body {
            let assigned = classic.assigned();
            group.pause.retain(|pause, it| {
                assigned.as_ref().is_some_and(|assigned| !assigned.contains(it))
                    && (classic.withheld.covers(&it.0, it.1)
                        || pause.reset.contains(it) && classic.is_subscribed_to(&it.0))
            });
        }
        group.release_paused(&self.cluster.image);
    }

    /// Returns the partitions of a commit that are released.
    pub(super) fn released_in(
        &mut self,
        now: Now,
        request: &OffsetCommitRequest,
    ) -> BTreeSet<NamedPartition> {
        let Some(group) = self.groups.get_mut(&request.group_id) else { return BTreeSet::new() };
        group.refresh_pauses(&self.cluster, &request.group_id, now);
        if group.pause.is_unused() {
            return BTreeSet::new();
        }
        // The group may have offsets in topics to which it does not subscribe.
        let paused = partitions_in(request)
            .filter(|(topic, index)| group.pause.pauses.covers(topic, *index))
            .collect();
        group.release(&self.cluster.image, paused);
        partitions_in(request).filter(|partition| group.is_released(partition)).collect()
    }

    /// Notes that a commit from outside the group sets the offsets of these released partitions.
    pub(super) fn note_reset(&mut self, group_id: &str, partitions: BTreeSet<NamedPartition>) {
        if let Some(group) = self.groups.get_mut(group_id) {
            group.pause.reset.extend(partitions.iter().map(|(topic, index)| (topic.detached(), *index)));
        }
    }

    /// Returns whether a commit comes from outside the group, and has only paused partitions among `released`.
    pub(super) fn is_reset(
        &self,
        request: &OffsetCommitRequest,
        released: &BTreeSet<NamedPartition>,
    ) -> bool {
        let Some(group) =
            self.groups.get(&request.group_id).filter(|_| is_outside(request) && !released.is_empty())
        else {
            return false;
        };
        partitions_in(request).all(|partition| {
            released.contains(&partition)
                && group.pause.pauses.covers(&partition.0, partition.1)
                && !group.is_being_assigned(&self.cluster.image, &partition)
        })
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
