//! The group that is stored under a group id, of any type.

use std::sync::Arc;

use ottla_model::Uuid;
use ottla_protocol::Str;
use ottla_protocol::records::group::{GroupRecordKey, GroupRecordValue};

use crate::group::classic_state::ClassicGroup;
use crate::group::consumer::ConsumerGroup;
use crate::group::error::GroupError;
use crate::group::group_type::GroupType;
use crate::group::modern::{Committer, ModernGroup};
use crate::group::records;
use crate::group::share::ShareGroup;
use crate::group::streams::StreamsGroup;
use crate::machine::Record;

/// A group without its offsets.
#[derive(Debug)]
pub(crate) enum Body {
    Classic(Box<ClassicGroup>),
    Modern(Modern),
}

/// A modern group. A clone is a snapshot.
#[derive(Clone, Debug)]
pub(crate) enum Modern {
    Consumer(Arc<ConsumerGroup>),
    Share(Arc<ShareGroup>),
    Streams(Arc<StreamsGroup>),
}

/// A group type that is a variant of [`Modern`].
pub(crate) trait Variant: ModernGroup {
    fn of(modern: &Modern) -> Option<&Arc<Self>>;
    fn wrap(group: Arc<Self>) -> Modern;
}

macro_rules! variants {
    ($($variant:ident($group:ty)),*) => {$(
        impl Variant for $group {
            fn of(modern: &Modern) -> Option<&Arc<Self>> {
                if let Modern::$variant(group) = modern { Some(group) } else { None }
            }

            fn wrap(group: Arc<Self>) -> Modern {
                Modern::$variant(group)
            }
        }
    )*};
}
variants!(Consumer(ConsumerGroup), Share(ShareGroup), Streams(StreamsGroup));

/// Evaluates `$body` with `$group` bound to the `Arc` in any variant.
macro_rules! with_group {
    ($modern:expr, $group:ident => $body:expr) => {
        match $modern {
            Modern::Consumer($group) => $body,
            Modern::Share($group) => $body,
            Modern::Streams($group) => $body,
        }
    };
}
pub(crate) use with_group;

/// The methods of [`ModernGroup`] for a group of any type.
impl Modern {
    pub fn new(kind: GroupType, id: Str) -> Self {
        match kind {
            GroupType::Consumer => Self::Consumer(Arc::new(ModernGroup::new(id))),
            GroupType::Share => Self::Share(Arc::new(ModernGroup::new(id))),
            GroupType::Streams => Self::Streams(Arc::new(ModernGroup::new(id))),
        }
    }

    pub fn kind(&self) -> GroupType {
        match self {
            Self::Consumer(_) => GroupType::Consumer,
            Self::Share(_) => GroupType::Share,
            Self::Streams(_) => GroupType::Streams,
        }
    }

    /// Returns whether members commit offsets. Share groups keep their progress in the share coordinator instead.
    pub fn has_offsets(&self) -> bool {
        self.kind() != GroupType::Share
    }

    pub fn id(&self) -> &Str {
        with_group!(self, group => &group.membership().id)
    }

    pub fn is_empty(&self) -> bool {
        with_group!(self, group => group.membership().members.is_empty())
    }

    pub fn has_member(&self, member_id: &Str) -> bool {
        with_group!(self, group => group.membership().members.contains_key(member_id))
    }

    pub fn replay(&mut self, key: GroupRecordKey, value: Option<GroupRecordValue>) {
        with_group!(self, group => Arc::make_mut(group).replay(key, value))
    }

    pub fn tombstones(&self) -> Vec<Record> {
        with_group!(self, group => group.tombstones()).iter().map(|key| records::modern(key, None)).collect()
    }

    pub fn state_name(&self) -> &'static str {
        with_group!(self, group => group.state_name())
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        with_group!(self, group => group.is_subscribed_to(topic))
    }

    pub fn validate_delete(&self) -> Result<(), GroupError> {
        with_group!(self, group => group.validate_delete())
    }

    pub fn committer(&self, member_id: &Str) -> Option<Committer> {
        with_group!(self, group => group.committer(member_id))
    }

    pub fn assignment_epoch(
        &self,
        member_id: &Str,
        topic: &Str,
        topic_id: Uuid,
        partition: i32,
    ) -> Option<i32> {
        with_group!(self, group => group.assignment_epoch(member_id, topic, topic_id, partition))
    }
}

impl Body {
    /// Returns whether the group has no members.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Classic(group) => group.members.is_empty(),
            Self::Modern(group) => group.is_empty(),
        }
    }

    /// Returns whether the group consumes `topic`.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed_to(topic),
            Self::Modern(group) => group.is_subscribed_to(topic),
        }
    }
}
