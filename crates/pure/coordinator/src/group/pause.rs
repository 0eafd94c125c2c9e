//! The pauses of one group, and the partitions that they have taken from its members.
//!
//! A paused partition is *released* once no member owns it. While it is both, a commit from outside the group can reset
//! its offset. A new coordinator derives the released partitions from the pauses and the assignment.

use std::collections::BTreeSet;

use ottla_metadata::MetadataImage;
use ottla_metadata::configs::pauses::Pauses;
use ottla_model::Millis;
use ottla_protocol::Str;

use crate::group::cluster::Cluster;

/// A topic name and a partition index.
pub(crate) type NamedPartition = (Str, i32);

/// What a group id has in memory about pauses. It outlasts an upgrade or a downgrade of the group.
#[derive(Debug, Default)]
pub(crate) struct PauseState {
    /// The entries that have not ended.
    pub pauses: Pauses,
    /// The config version at which they were read, and when the first of them ends.
    valid: Option<(u64, Millis)>,
    pub released: BTreeSet<NamedPartition>,
}

impl PauseState {
    /// Returns the entries of a group that have not ended.
    pub fn read(cluster: &Cluster, group_id: &str, now: Millis) -> Pauses {
        Pauses::of(&cluster.image.configs.group(group_id)).at(now)
    }

    pub fn is_current(&self, cluster: &Cluster, now: Millis) -> bool {
        self.valid.is_some_and(|(version, end)| version == cluster.config_version() && now < end)
    }

    /// Reads the pauses again if necessary, and returns whether they have changed.
    pub fn refresh(&mut self, cluster: &Cluster, group_id: &str, now: Millis) -> bool {
        if self.is_current(cluster, now) {
            return false;
        }
        let pauses = Self::read(cluster, group_id, now);
        self.valid = Some((cluster.config_version(), pauses.first_end()));
        std::mem::replace(&mut self.pauses, pauses) != self.pauses
    }

    /// Ends the release of the partitions for which `keep` returns false.
    pub fn retain(&mut self, keep: impl Fn(&Self, &NamedPartition) -> bool) {
        self.released = self.released.iter().filter(|partition| keep(self, partition)).cloned().collect();
    }

    pub fn is_unused(&self) -> bool {
        self.pauses.is_empty() && self.released.is_empty()
    }
}

/// Returns the existing partitions of `topics`.
pub(crate) fn partitions_of<'a>(
    image: &'a MetadataImage,
    topics: impl IntoIterator<Item = &'a Str>,
) -> impl Iterator<Item = NamedPartition> {
    let existing = topics.into_iter().filter_map(|name| Some((name, image.topics.by_name(name)?)));
    existing.flat_map(|(name, topic)| topic.partitions.keys().map(|index| (name.clone(), *index)))
}

/// Returns the existing partitions of `topics` that are paused.
pub(crate) fn paused_of<'a>(
    image: &'a MetadataImage,
    pauses: &'a Pauses,
    topics: impl IntoIterator<Item = &'a Str>,
) -> impl Iterator<Item = NamedPartition> {
    let affected = topics.into_iter().take_while(|_| !pauses.is_empty()).filter(|name| pauses.affects(name));
    partitions_of(image, affected).filter(|(name, index)| pauses.covers(name, *index))
}
