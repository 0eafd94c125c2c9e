//! Algorithms that assign the partitions of topics to the members of a group.
//!
//! Topics, subscriptions and members are indexes, so the algorithms neither hash nor compare names, and the caller
//! chooses their order. Every assignor gives each partition of a subscribed topic to one of its subscribers, or to
//! several in the case of [`simple()`], and returns the sorted partitions of each member. The result depends only on
//! the input.
//!
//! [`sticky()`] assigns the tasks of a streams group instead, and has input types of its own.

mod range;
mod simple;
mod sticky;
mod uniform;

pub use range::range;
pub use simple::simple;
pub use sticky::{StreamsGroup, StreamsMember, Subtopology, Task, Tasks, sticky};
pub use uniform::uniform;

/// The input of an assignor.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// The number of partitions of each topic.
    pub partition_counts: Vec<u32>,
    /// Lists of topics, as indexes into `partition_counts`. The assignors are fastest if members with the same topics
    /// share one list.
    pub subscriptions: Vec<Vec<u32>>,
    pub members: Vec<Member>,
}

/// A member of a [`Group`].
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// An index into [`Group::subscriptions`].
    pub subscription: usize,
    /// The member's previous assignment. Partitions that do not exist, that the member does not subscribe to, or that
    /// too many earlier members also list are ignored.
    pub owned: Vec<Partition>,
}

/// A partition of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partition {
    /// An index into [`Group::partition_counts`].
    pub topic: u32,
    pub index: u32,
}

impl Group {
    /// Returns the subscriptions that include each topic and have members, in ascending order.
    fn subscriptions_by_topic(&self) -> Vec<Vec<usize>> {
        let mut has_members = vec![false; self.subscriptions.len()];
        self.members.iter().for_each(|member| has_members[member.subscription] = true);
        let mut by_topic = vec![Vec::new(); self.partition_counts.len()];
        for (subscription, topics) in self.subscriptions.iter().enumerate().filter(|(at, _)| has_members[*at])
        {
            for topic in topics {
                let subscriptions = &mut by_topic[*topic as usize];
                if subscriptions.last() != Some(&subscription) {
                    subscriptions.push(subscription);
                }
            }
        }
        by_topic
    }
}
