//! What one round knows about the two clusters. What could not be read is absent, and never counts as deleted.

use std::collections::{BTreeMap, BTreeSet};

use ottla_auth::acl::AclBinding;
use ottla_metadata::mirrors::{self, MirrorState};
use ottla_model::{TopicPartition, Uuid};
use ottla_protocol::api::mirrors::MirrorPartition;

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
    /// For each partition, what its leader reports about the `mirror.state` in `configs`.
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

    /// Returns whether all leaders have finished the work of `LOG_ALIGNMENT` or `STOPPING`.
    pub fn is_step_done(&self) -> bool {
        let is_done = |report: &Option<MirrorPartition>| report.as_ref().is_some_and(|it| it.is_step_done);
        !self.partitions.is_empty() && self.partitions.iter().all(is_done)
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
    /// Whether it has members.
    pub has_members: bool,
    /// Its offsets.
    pub offsets: BTreeMap<TopicPartition, GroupOffset>,
}

/// A group's offset in one partition. It has no leader epoch, because the two clusters' epochs are unrelated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOffset {
    /// The next offset to consume.
    pub offset: i64,
    /// The application's metadata.
    pub metadata: String,
}
