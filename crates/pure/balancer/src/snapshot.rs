//! The state of a cluster as Kafka's protocol shows it. `None` means unknown, not zero.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_model::{NodeId, Uuid};

/// A partition by topic id and index. A topic that is deleted and created again has other partitions.
pub type PartitionId = (Uuid, i32);

/// The brokers and topics of a cluster. [`Snapshot::new`] and the `add_` methods build it from responses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snapshot {
    /// The registered brokers. A broker that has replicas and is missing here counts as fenced.
    pub brokers: BTreeMap<NodeId, Broker>,
    /// All topics, also the internal ones, by id.
    pub topics: BTreeMap<Uuid, Topic>,
}

impl Snapshot {
    /// Returns a partition, if it exists.
    pub fn partition(&self, (topic, index): PartitionId) -> Option<&Partition> {
        self.topics.get(&topic)?.partitions.get(&index)
    }

    /// Returns all partitions with their topics.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &Topic, &Partition)> {
        self.topics.iter().flat_map(|(id, topic)| {
            topic.partitions.iter().map(move |(index, partition)| ((*id, *index), topic, partition))
        })
    }

    /// Returns whether a broker is registered and not fenced.
    pub fn is_live(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| !broker.is_fenced)
    }
}

/// A registered broker.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Broker {
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// Whether the controller has fenced it.
    pub is_fenced: bool,
    /// Its log directories. A broker that did not describe them receives no replica.
    pub log_dirs: Option<Vec<LogDir>>,
    /// Its throttle rates. No copy starts from or to a live broker whose rates are unknown.
    pub rates: Option<Rates>,
}

/// A log directory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogDir {
    /// The absolute path on its broker.
    pub path: String,
    /// The size of its file system.
    pub total_bytes: Option<u64>,
    /// The free bytes of its file system.
    pub usable_bytes: Option<u64>,
    /// Whether it has failed.
    pub is_offline: bool,
    /// Whether it is in `cordoned.log.dirs`.
    pub is_cordoned: bool,
}

/// A topic.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topic {
    /// The name, which requests use.
    pub name: Arc<str>,
    /// The partitions by index.
    pub partitions: BTreeMap<i32, Partition>,
    /// Its throttle lists. While they are unknown, none of its partitions is copied and no rate is removed.
    pub throttled: Option<ThrottledReplicas>,
}

/// A partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Partition {
    /// The replicas, with the preferred leader first. During a reassignment they include `adding` and `removing`.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// The replicas that a reassignment in progress adds.
    pub adding: Vec<NodeId>,
    /// The replicas that a reassignment in progress removes.
    pub removing: Vec<NodeId>,
    /// The logs that the brokers described, in any order.
    pub logs: Vec<ReplicaLog>,
    /// The leader's offsets. Only the rate of bytes in needs them.
    pub offsets: Option<LocalOffsets>,
}

impl Partition {
    /// Returns whether a reassignment is in progress.
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Returns the replicas that remain when the reassignment in progress, if any, has finished.
    pub fn target(&self) -> Vec<NodeId> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }

    /// Returns the replicas from before the reassignment in progress, if any.
    pub fn sources(&self) -> Vec<NodeId> {
        self.replicas.iter().copied().filter(|id| !self.adding.contains(id)).collect()
    }

    /// Returns the log from which a broker serves the partition.
    pub fn log_on(&self, broker: NodeId) -> Option<&ReplicaLog> {
        self.logs.iter().find(|log| log.broker == broker && !log.is_future)
    }

    /// Returns the bytes that a new replica copies: the leader's local bytes, or else those of the largest replica.
    pub fn bytes(&self) -> u64 {
        let largest = || self.logs.iter().map(|log| log.bytes).max().unwrap_or(0);
        self.leader.and_then(|leader| self.log_on(leader)).map_or_else(largest, |log| log.bytes)
    }
}

/// The log of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ReplicaLog {
    /// The broker that stores it.
    pub broker: NodeId,
    /// An index into the broker's [`log_dirs`](Broker::log_dirs).
    pub dir: usize,
    /// The size of its local segments. Segments that are only in the tier do not count.
    pub bytes: u64,
    /// Whether it is the copy that a move between the broker's directories is writing.
    pub is_future: bool,
}

/// The offsets of the records on the leader's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LocalOffsets {
    /// The earliest local offset (timestamp -4 in ListOffsets). In a tiered partition it is past the log start offset.
    pub start: i64,
    /// The latest offset.
    pub end: i64,
}

/// A broker config that limits the rate of copying.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rate {
    /// What the broker sends to throttled followers.
    Leader,
    /// What its throttled replicas fetch.
    Follower,
    /// What it copies between its log directories.
    LogDir,
}

impl Rate {
    /// All rates.
    pub const ALL: [Self; 3] = [Self::Leader, Self::Follower, Self::LogDir];

    /// Returns the name of the config.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader.replication.throttled.rate",
            Self::Follower => "follower.replication.throttled.rate",
            Self::LogDir => "replica.alter.log.dirs.io.max.bytes.per.second",
        }
    }
}

/// The rates that are set dynamically for one broker, in bytes per second. A cluster-wide default is not among them.
pub type Rates = BTreeMap<Rate, u64>;

/// The two throttle lists of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottledReplicas {
    /// The replicas whose sending is throttled.
    pub leaders: ReplicaList,
    /// The replicas whose fetching is throttled.
    pub followers: ReplicaList,
}

impl ThrottledReplicas {
    /// The topic configs of `leaders` and `followers`.
    pub const NAMES: [&str; 2] =
        ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
}

/// The value of a throttle list. It is displayed as the config's value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaList {
    /// Whether the list is `*`.
    pub is_wildcard: bool,
    /// The `partition:broker` entries.
    pub entries: BTreeSet<(i32, NodeId)>,
}

impl ReplicaList {
    /// Parses a config value, and skips what is no entry.
    pub fn parse(value: &str) -> Self {
        let entry = |text: &str| {
            let (partition, broker) = text.trim().split_once(':')?;
            Some((partition.parse().ok()?, NodeId(broker.parse().ok()?)))
        };
        Self { is_wildcard: value.trim() == "*", entries: value.split(',').filter_map(entry).collect() }
    }

    /// Returns whether the list throttles nothing.
    pub fn is_empty(&self) -> bool {
        !self.is_wildcard && self.entries.is_empty()
    }

    /// Returns the brokers that the entries name for a partition.
    pub fn brokers_of(&self, partition: i32) -> impl Iterator<Item = NodeId> {
        self.entries.range((partition, NodeId(i32::MIN))..=(partition, NodeId(i32::MAX))).map(|entry| entry.1)
    }
}

impl std::fmt::Display for ReplicaList {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.is_wildcard {
            return f.write_str("*");
        }
        let entries: Vec<_> =
            self.entries.iter().map(|(index, broker)| format!("{index}:{broker}")).collect();
        f.write_str(&entries.join(","))
    }
}
