//! What one round knows about the two clusters. What could not be read is absent, and never counts as deleted.

use std::collections::{BTreeMap, BTreeSet};

use ottla_auth::acl::AclBinding;
use ottla_metadata::configs::mirrors::{self, MirrorState, PartitionSet};
use ottla_model::{TopicPartition, Uuid};
use ottla_protocol::api::mirrors::MirrorPartition;

pub use crate::receipts::GroupOffset;
use crate::receipts::Receipt;

/// The effective configs of a topic by name, each with whether it is set on the topic itself.
pub type TopicConfigs = BTreeMap<String, (String, bool)>;

/// Something that a cluster may not reveal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Reading<T> {
    /// The request was not sent, or may succeed next time.
    #[default]
    Unknown,
    /// The cluster rejects the request.
    Denied,
    /// The cluster has responded.
    Known(T),
}

/// The source of a mirror.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// The topics that the mirror's user may describe.
    pub topics: BTreeMap<String, SourceTopic>,
    /// The groups whose offsets were read.
    pub groups: BTreeMap<String, Group>,
    /// Whether a selected group that is not in `groups` is known not to exist.
    pub has_all_groups: bool,
    /// All ACLs. A cluster without an authorizer leaves them unknown.
    pub acls: Reading<BTreeSet<AclBinding>>,
    /// The topics that the source is known to mirror from the destination.
    pub looped: BTreeSet<String>,
}

/// A topic of the source.
#[derive(Clone, Debug, Default)]
pub struct SourceTopic {
    /// `None` before Apache Kafka 2.8.
    pub id: Option<Uuid>,
    /// The number of partitions.
    pub partition_count: i32,
    /// The effective configs. A topic is not created while they are unknown.
    pub configs: Reading<TopicConfigs>,
}

/// The cluster that runs the mirror.
#[derive(Clone, Debug, Default)]
pub struct Destination {
    /// All topics.
    pub topics: BTreeMap<String, LocalTopic>,
    /// The groups whose offsets were read. A group that does not exist is here without offsets.
    pub groups: BTreeMap<String, Group>,
    /// Whether `groups` has all groups that exist. An alignment does not end without that.
    pub has_all_groups: bool,
    /// Whether a topic without `acks.durability` inherits `fsync` from the brokers.
    pub is_fsync_default: bool,
    /// All ACLs. They are denied if the cluster has no authorizer.
    pub acls: Reading<BTreeSet<AclBinding>>,
}

/// A topic of the destination.
#[derive(Clone, Debug, Default)]
pub struct LocalTopic {
    /// The local topic id.
    pub id: Uuid,
    /// The configs that are set on the topic. They are needed only for the mirror's own topics.
    pub configs: BTreeMap<String, String>,
    /// For each partition, what its leader reports about the `mirror.state` in `configs`. In `STOPPING`,
    /// `alignment_offset` is that of a preview, and the source's offsets are copied only up to it.
    pub partitions: Vec<Option<MirrorPartition>>,
}

impl LocalTopic {
    /// Returns the value of a config that is set on the topic.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.configs.get(name).map(String::as_str)
    }

    /// Returns the topic's state if it belongs to this mirror.
    pub fn state_in(&self, mirror: &str) -> Option<MirrorState> {
        MirrorState::parse(self.get(mirrors::STATE)?).filter(|_| self.get(mirrors::NAME) == Some(mirror))
    }

    /// Returns the partitions that accept writes although the topic is still `STOPPING`.
    pub fn writable(&self) -> PartitionSet {
        self.get(mirrors::WRITABLE).and_then(PartitionSet::parse).unwrap_or_default()
    }

    pub(crate) fn is_larger_than(&self, remote: &SourceTopic) -> bool {
        (1..self.partitions.len()).contains(&(remote.partition_count as usize))
    }

    pub(crate) fn has_finished(&self, index: i32, writable: &PartitionSet) -> bool {
        writable.contains(index) || self.partitions[index as usize].as_ref().is_some_and(|it| it.is_step_done)
    }

    pub(crate) fn is_step_done(&self) -> bool {
        let (count, writable) = (self.partitions.len() as i32, self.writable());
        count > 0 && (0..count).all(|index| self.has_finished(index, &writable))
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.partitions.iter().flatten().any(|report| report.is_failed)
    }
}

/// A group of any type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// Whether it is a share group, whose offsets are start offsets.
    pub is_share: bool,
    /// Whether the cluster lists it, so that its type is fixed.
    pub exists: bool,
    /// Whether it has members.
    pub has_members: bool,
    /// Its offsets.
    pub offsets: BTreeMap<TopicPartition, GroupOffset>,
    /// In the destination: the offsets that mirrors have committed for it.
    pub receipts: BTreeMap<TopicPartition, Receipt>,
    /// In the source, before a planned switch: its own configs that the destination lacks, as `name=value`.
    pub missing_configs: Vec<String>,
}
