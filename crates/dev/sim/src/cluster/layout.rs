//! The hosts and the workload of a simulated cluster.

use std::ops::RangeInclusive;

use crate::node::CLUSTER;
use crate::planted_bug::PlantedBug;
use crate::random::Random;

pub const CLIENT_PORT: u16 = 9092;

/// What a cluster is made of.
#[derive(Clone, Debug)]
pub struct Layout {
    pub brokers: RangeInclusive<i32>,
    /// The brokers themselves, or hosts of their own.
    pub controllers: RangeInclusive<i32>,
    /// The release whose feature levels it begins with; the newest's if none.
    pub release: Option<&'static str>,
    /// Whether the voters come from the config (`kraft.version` 0) and not from the metadata log.
    pub static_voters: bool,
    pub log_dirs: &'static [&'static str],
    /// Whether every record is synced before it counts: then no number of power losses may lose one.
    pub synced: bool,
    /// How long a sync of the metadata log or of a partition takes at most.
    pub sync_ms_max: i64,
    /// Which of them take how long.
    pub sync_seed: u64,
    /// Whether what a host has sent arrives though it has crashed.
    pub sent_arrives: bool,
    /// Whether controllers lose their disks, if these hold nothing but the metadata log, and voters can be changed.
    pub replaces_controllers: bool,
    pub scrub: Scrub,
    /// The lines that override every node's other properties.
    pub properties: String,
    /// The feature levels that differ from the release's.
    pub features: Vec<(String, i16)>,
    pub workload: Workload,
}

/// How intensively the nodes search for damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrub {
    Default,
    /// One pass follows the other, and every fetch verifies its batches.
    Constant,
    /// As above, with frequent checkpoints. A pass ends at the recovery point, which otherwise moves rarely.
    ConstantNearLogEnd,
}

impl Scrub {
    pub(super) fn of_run(seed: u64, workload: Workload, planted_bug: Option<PlantedBug>) -> Self {
        match Random::new(seed.rotate_left(32)).below(4) {
            // Checkpoints would hide the planted bugs that need unsynced records. The scripts need those too.
            _ if planted_bug.is_some() => Self::Default,
            0 | 1 => Self::Default,
            2 if !matches!(workload, Workload::Scenario(_)) => Self::ConstantNearLogEnd,
            _ => Self::Constant,
        }
    }
}

impl Layout {
    pub fn hosts(&self) -> RangeInclusive<i32> {
        *self.brokers.start()..=*self.brokers.end().max(self.controllers.end())
    }

    pub fn replaces_controllers(&self) -> bool {
        self.replaces_controllers && !self.static_voters && self.controllers != self.brokers
    }
}

/// The clients and faults of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Idempotent producers, consumers, groups and an operator, under random faults.
    Mixed,
    /// Pipelining producers, under scripted faults.
    Scenario(Scenario),
    /// The clients and faults of [`super::combined`].
    Combined,
    /// One of the two clusters of [`super::mirroring`].
    Mirroring(Site),
    /// The scripts of [`super::matrix`].
    Matrix,
}

/// The place of a cluster in the network. Only mirroring has a cluster in the west.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
    East,
    West,
}

impl Site {
    pub const ALL: [Self; 2] = [Self::East, Self::West];

    pub fn other(self) -> Self {
        Self::ALL[1 - self as usize]
    }

    pub fn name(self) -> &'static str {
        ["east", "west"][self as usize]
    }

    pub fn cluster_id(self) -> &'static str {
        [CLUSTER, "westClusterIdAAAAAAAAA"][self as usize]
    }

    /// Returns the address of a broker for the clients of any site.
    pub fn address(self, broker: i32) -> String {
        format!("node{broker}.{}:{CLIENT_PORT}", self.name())
    }
}

impl Workload {
    /// Returns whether the workload has its own clients, short timeouts and dense faults.
    pub fn has_sessions(self) -> bool {
        !matches!(self, Self::Mixed | Self::Scenario(_))
    }

    pub fn site(self) -> Site {
        if let Self::Mirroring(site) = self { site } else { Site::East }
    }

    /// Returns the factor by which timeouts and faults are shorter than those of the mixed workload.
    pub fn speedup(self) -> i64 {
        if self.has_sessions() { 3 } else { 1 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The followers die, and the leader shuts down with pipelined batches that wait for them.
    LeaderStopsWithPendingAcks,
    /// As above, but the leader is killed after it has written a producer snapshot.
    LeaderCrashesWithPendingAcks,
    /// A power failure takes the last batches of an inactive segment from a broker, but not the later segments.
    SegmentTailIsLost,
    /// As above, but the directory has no record of the rolls, as when Apache Kafka wrote it.
    SegmentTailIsLostWithoutMarkers,
    /// The disk of one broker is full until the others have taken over.
    OneDiskIsFull,
    /// All disks are full, and then all but one get space.
    AllDisksAreFull,
    /// A broker is killed, then the active controller, and then all brokers within moments.
    ProcessesAreKilled,
    /// Firewalls and proxies make live brokers look like killed ones.
    ConnectionsAreRejected,
    /// All brokers are killed, and one returns before the others.
    AllProcessesDie,
    /// All brokers lose power with unequal logs, and the longest returns last.
    AllReplicasLosePower,
    /// As above, but the machines keep running and mount their volumes again.
    AllVolumesAreRemounted,
    /// The eligible replicas lose their last segments after a clean shutdown.
    LastSegmentsAreDeleted,
}

impl Scenario {
    pub const ALL: [Self; 12] = [
        Self::LeaderStopsWithPendingAcks,
        Self::LeaderCrashesWithPendingAcks,
        Self::SegmentTailIsLost,
        Self::SegmentTailIsLostWithoutMarkers,
        Self::OneDiskIsFull,
        Self::AllDisksAreFull,
        Self::ProcessesAreKilled,
        Self::ConnectionsAreRejected,
        Self::AllProcessesDie,
        Self::AllReplicasLosePower,
        Self::AllVolumesAreRemounted,
        Self::LastSegmentsAreDeleted,
    ];

    /// Returns the lines that the scenario adds to each node's properties.
    pub fn properties(self) -> &'static str {
        match self {
            Self::LeaderCrashesWithPendingAcks => {
                "log.flush.interval.ms=1\nlog.flush.offset.checkpoint.interval.ms=1\n"
            }
            Self::OneDiskIsFull | Self::AllDisksAreFull => "replica.lag.time.max.ms=30000\n",
            Self::ProcessesAreKilled | Self::ConnectionsAreRejected => {
                "broker.session.timeout.ms=18000\nbroker.heartbeat.interval.ms=2000\n"
            }
            _ => "",
        }
    }
}

pub(super) const BROKERS: i32 = 3;
