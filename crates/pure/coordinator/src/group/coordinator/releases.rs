//! Keeps each group's [released partitions](crate::group::pause) current.

use std::collections::BTreeSet;

use ottla_metadata::MetadataImage;
use ottla_model::Now;
use ottla_protocol::Str;

use super::{Group, GroupCoordinator};
use crate::group::body::{Body, Modern};
use crate::group::classic::Join;
use crate::group::classic_state::GroupState;
use crate::group::cluster::Cluster;
use crate::group::consumer::ConsumerGroup;
use crate::group::pause::{NamedPartition, paused_of};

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
    pub(super) fn release(&mut self, image: &MetadataImage, mut partitions: Vec<NamedPartition>) {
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
    pub(super) fn is_released(&self, partition @ (topic, index): &NamedPartition) -> bool {
        let is_due = match &self.body {
            Some(Body::Classic(group)) => {
                group.is_subscribed_to(topic)
                    && (group.state != GroupState::Stable || group.withheld.covers(topic, *index))
            }
            Some(Body::Modern(Modern::Consumer(group))) => group.topics.contains(topic),
            _ => return false,
        };
        self.pause.released.contains(partition) && (is_due || self.pause.pauses.covers(topic, *index))
    }

    /// Returns whether an assignment that is not committed yet may give the partition to a member.
    pub(super) fn is_being_assigned(&self, image: &MetadataImage, partition: &NamedPartition) -> bool {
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
    /// Removes outdated claims from a joining member's list of owned partitions. A claim is outdated if its partition
    /// is released, or was reset and has not been assigned to the member since.
    ///
    /// Such claims would otherwise count as ownership: for the group's leader, in an upgrade of the group and after a
    /// failover.
    pub(super) fn void_claims(&self, group_id: &str, join: &mut Join) {
        let may_be_void = |group: &&Group| group.offsets.has_resets() || !group.pause.released.is_empty();
        let Some(group) = self.groups.get(group_id).filter(may_be_void) else { return };
        let reset = group.offsets.iter().filter(|(.., offset)| offset.is_reset);
        let mut reset = BTreeSet::from_iter(reset.map(|(topic, index, _)| (topic.clone(), index)));
        group.retain_unowned(&self.cluster.image, &join.member_id, &mut reset);
        join.disclaim(|topic, index| {
            let partition = (topic.clone(), index);
            reset.contains(&partition) || group.is_released(&partition)
        });
    }

    /// Follows a committed assignment of a classic group, which ends the release of what it assigns.
    pub(super) fn classic_assigned(&mut self, group_id: &str) {
        let Some(group) = self.groups.get_mut(group_id).filter(|group| !group.pause.is_unused()) else {
            return;
        };
        if let Some(Body::Classic(classic)) = &group.body {
            let assigned = classic.assigned();
            group.pause.retain(|_, it| {
                assigned.as_ref().is_some_and(|assigned| !assigned.contains(it))
                    && classic.withheld.covers(&it.0, it.1)
            });
        }
        group.release_paused(&self.cluster.image);
    }
}
