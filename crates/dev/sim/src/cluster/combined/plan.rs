//! The plan of a run: the shape of its cluster, its features and its faults.
//!
//! Each [`Part`] has a random stream of its own, so a plan without one part still has the same shape, and the same
//! times for its other faults. That lets a failure shrink to the parts that it needs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use clap::ValueEnum;

use crate::cluster::allowances::name;
use crate::cluster::topics::{SECOND_TOPIC, TOPIC};
use crate::random::Random;

/// A feature, a kind of client, a fault or an operator's action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Part {
    // Main features, of which most seeds have two or three.
    Transactions,
    Groups,
    ShareGroups,
    Compaction,
    Tier,
    RemoteReplication,
    Fsync,
    TimeRetention,
    SizeRetention,
    Delay,
    Expiry,
    Balancer,

    // Options.
    Compression,
    /// `acks.durability=fsync` for all topics, the internal ones too.
    NodeFsync,
    /// `unclean.leader.election.enable`.
    UncleanConfig,
    ConstantScrub,
    /// A consumer with fetch sessions, and `fetch.coalesce.ms`.
    FetchSessions,
    /// A consumer of old offsets and timestamps.
    OldReads,
    /// A producer with `acks=1` that never retries.
    LeaderAcks,
    /// A short `delete.retention.ms`.
    ShortTombstones,
    /// Members commit for partitions that they have revoked.
    LateCommits,
    /// Pauses with live resets.
    Pauses,
    KeyOrder,
    Backoff,
    Backup,
    /// Background work falls behind at a quarter of the places where it can.
    SlowWork,
    /// After the faults, a minority of the nodes stays away for a while.
    Minority,
    /// In the end, only a replica that has diverged has a batch for a damaged offset.
    Divergence,
    /// In the end, a copy of all nodes runs beside them.
    Clone,
    /// In the end, all nodes return from an older copy.
    OlderCopy,

    // Faults.
    Kill,
    KillAll,
    Shutdown,
    /// A broker stays down for several seconds.
    Outage,
    /// A crash between two disk operations, also during a start or a shutdown.
    Interruption,
    PowerFailure,
    PowerFailureOfAll,
    Remount,
    Freeze,
    Cut,
    Isolation,
    ClientCut,
    ConnectionReset,
    SlowNetwork,
    /// A clock steps by seconds.
    ClockStep,
    /// A clock steps by hours.
    ClockLeap,
    FailedWrite,
    FailedSync,
    FullDisk,
    NoInodes,
    NoDescriptors,
    FailedDir,
    Damage,
    /// Several replicas are damaged at the same offset.
    SharedDamage,
    StoreErrors,
    StoreOutage,
    LostObjects,

    // An operator's actions on the machines.
    ReplaceDisks,
    GiveUpDir,
    RemoveReplicas,
    /// A segment is replaced by an intact copy, also under a running broker.
    RestoreFile,
    OtherStore,

    // An operator's requests.
    MoveLeader,
    Reassign,
    MoveDir,
    UncleanElection,
    AcceptLoss,
    DeleteRecords,
    /// Topics are created and deleted.
    Topics,
    /// The tier and remote replication are switched off and on.
    Switch,
}

/// The features that a topic has or lacks.
const OF_TOPICS: [Part; 8] = [
    Part::Compaction,
    Part::Tier,
    Part::RemoteReplication,
    Part::Fsync,
    Part::TimeRetention,
    Part::SizeRetention,
    Part::Delay,
    Part::UncleanConfig,
];

/// Each first part brings the second along on half of its seeds, because it rarely strikes otherwise.
const COMPANIONS: [(Part, Part); 8] = [
    (Part::GiveUpDir, Part::MoveDir),
    (Part::UncleanElection, Part::Outage),
    (Part::UncleanConfig, Part::Outage),
    (Part::SharedDamage, Part::Outage),
    (Part::AcceptLoss, Part::SharedDamage),
    (Part::RestoreFile, Part::Damage),
    (Part::Topics, Part::KillAll),
    (Part::Tier, Part::StoreErrors),
];

impl Part {
    pub fn is_main_feature(self) -> bool {
        self <= Self::Balancer
    }

    /// Returns whether the part strikes again and again while the faults last.
    pub fn is_scheduled(self) -> bool {
        self >= Self::Kill || self == Self::Expiry
    }

    pub fn is_request(self) -> bool {
        self >= Self::MoveLeader
    }

    /// Returns the parts of which this one needs at least one, if it needs any.
    fn needs(self) -> &'static [Self] {
        match self {
            Self::ShortTombstones => &[Self::Compaction],
            Self::LateCommits | Self::Pauses => &[Self::Groups],
            Self::KeyOrder | Self::Backoff => &[Self::ShareGroups],
            Self::Backup | Self::Clone | Self::OlderCopy | Self::LostObjects | Self::OtherStore => {
                &[Self::Tier]
            }
            Self::StoreErrors | Self::StoreOutage | Self::Switch => &[Self::Tier, Self::RemoteReplication],
            Self::AcceptLoss => &[Self::Damage, Self::SharedDamage, Self::ReplaceDisks, Self::RemoveReplicas],
            _ => &[],
        }
    }

    /// Returns on how many of a thousand seeds the part is chosen. That of a fault depends on the seed's `density`.
    fn per_thousand(self, density: i64) -> i64 {
        match self {
            Self::Transactions | Self::Compaction | Self::Tier => 330,
            Self::Balancer | Self::Delay | Self::Expiry => 120,
            _ if self.is_main_feature() => 200,
            Self::NodeFsync | Self::UncleanConfig | Self::Divergence | Self::Clone | Self::OlderCopy => 120,
            Self::OldReads | Self::SlowWork | Self::Pauses => 550,
            _ if !self.is_scheduled() => 350,
            Self::Kill | Self::MoveLeader => 500,
            _ if !self.needs().is_empty() => 2 * density,
            _ => density,
        }
    }

    /// Returns how often the part strikes, relative to the others.
    fn weight(self) -> i64 {
        match self {
            Self::Damage | Self::MoveLeader => 8,
            Self::SharedDamage
            | Self::Reassign
            | Self::MoveDir
            | Self::UncleanElection
            | Self::Interruption => 4,
            Self::ReplaceDisks | Self::RemoveReplicas | Self::Expiry | Self::OtherStore | Self::ClockLeap => {
                1
            }
            _ => 2,
        }
    }

    /// Returns whether the product rejects a topic that has both features.
    fn excludes(self, other: Self) -> bool {
        let is_exclusive = |part| matches!(part, Self::Compaction | Self::Tier | Self::Delay);
        is_exclusive(self) && is_exclusive(other)
    }
}

/// The changes to the parts that a seed chooses.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// The parts that are added.
    pub with: BTreeSet<Part>,
    /// All other parts are removed afterwards.
    pub only: Option<BTreeSet<Part>>,
}

#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub seed: u64,
    pub brokers: i32,
    pub controllers: i32,
    /// Whether the first brokers are the controllers.
    pub has_combined_nodes: bool,
    pub has_two_dirs: bool,
    pub replication_factor: i32,
    pub min_isr: i32,
    /// The replication factor of the internal topics.
    pub internal_replicas: i32,
    pub parts: BTreeSet<Part>,
    /// The features of each topic with producers.
    pub topics: BTreeMap<&'static str, BTreeSet<Part>>,
    /// The mean time between two strikes of each scheduled part.
    pub intervals_ms: BTreeMap<Part, i64>,
}

impl Plan {
    pub fn of(seed: u64, selection: &Selection) -> Self {
        let mut random = Random::new(seed);
        let brokers = random.pick(&[1, 1, 2, 2, 3, 3, 3, 3, 3, 4, 5]);
        let controllers = random.pick(&[1, 1, 1, 3]);
        let replication_factor = random.pick(&[1, 2, 2, 3, 3, 3]).min(brokers);
        let mut plan = Self {
            seed,
            brokers,
            controllers,
            has_combined_nodes: random.chance(400) && controllers <= brokers,
            replication_factor,
            min_isr: random.pick(&[1, 2, 2]).min(replication_factor),
            internal_replicas: if random.chance(150) { replication_factor } else { brokers.min(3) },
            has_two_dirs: random.chance(200),
            ..Self::default()
        };
        plan.choose_parts(random.pick(&[60, 120, 120, 250]), &selection.with);
        plan.has_two_dirs |= [Part::GiveUpDir, Part::MoveDir, Part::FailedDir].iter().any(|it| plan.has(*it));
        plan.schedule(random.pick(&[400, 800, 800, 1_600]));
        plan.place_features(&selection.with);
        if let Some(only) = &selection.only {
            plan.parts.retain(|part| only.contains(part));
        }
        plan.drop_unusable();
        plan
    }

    fn choose_parts(&mut self, density: i64, with: &BTreeSet<Part>) {
        let is_chosen = |part: &&Part| self.stream(**part).chance(part.per_thousand(density));
        self.parts = Part::value_variants().iter().filter(is_chosen).chain(with).copied().collect();
        for (index, (part, companion)) in (0_u64..).zip(COMPANIONS) {
            if self.has(part) && Random::new(self.seed ^ ((index + 1) << 48)).chance(500) {
                self.parts.insert(companion);
            }
        }
        self.drop_unusable();
    }

    /// Divides the strikes, which have a mean distance of `interval_ms`, among the parts.
    fn schedule(&mut self, interval_ms: i64) {
        let weight = |part: &Part| {
            let mut random = self.stream(*part);
            random.number();
            (*part, part.weight() * random.pick(&[1, 2, 4]))
        };
        let weights: Vec<_> = self.parts.iter().filter(|part| part.is_scheduled()).map(weight).collect();
        let total: i64 = weights.iter().map(|(_, weight)| weight).sum();
        // A few faults must not strike so often that the cluster does nothing else.
        let interval = |(part, weight): (Part, i64)| {
            (part, (interval_ms * total / weight).clamp(3_000 / part.weight(), 15_000))
        };
        self.intervals_ms = weights.into_iter().map(interval).collect();
    }

    /// Gives each feature to one topic or to both. The first topic gets those that the selection has added.
    fn place_features(&mut self, with: &BTreeSet<Part>) {
        let mut features = OF_TOPICS;
        features.rotate_left((self.seed % OF_TOPICS.len() as u64) as usize);
        features.sort_by_key(|part| !with.contains(part));
        let mut topics = [BTreeSet::<Part>::new(), BTreeSet::new()];
        for feature in features.into_iter().filter(|feature| self.has(*feature)) {
            let mut random = self.stream(feature);
            random.number();
            let mut count = random.pick(&[1, 2]);
            let first = usize::from(random.chance(200) && !with.contains(&feature));
            for index in [first, 1 - first] {
                if count > 0 && !topics[index].iter().any(|other| other.excludes(feature)) {
                    topics[index].insert(feature);
                    count -= 1;
                }
            }
        }
        self.topics = [TOPIC, SECOND_TOPIC].into_iter().zip(topics).collect();
    }

    /// Removes the parts that lack what they need.
    fn drop_unusable(&mut self) {
        let parts = self.parts.clone();
        self.topics.values_mut().for_each(|features| features.retain(|feature| parts.contains(feature)));
        let is_placed = |part: &Part| {
            !OF_TOPICS.contains(part)
                || self.topics.is_empty()
                || self.topics.values().any(|it| it.contains(part))
        };
        let placed: BTreeSet<Part> = parts.into_iter().filter(is_placed).collect();
        let is_usable = |part: &&Part| match part {
            // The objects of remote replication go to any store.
            Part::OtherStore if placed.contains(&Part::RemoteReplication) => false,
            _ => part.needs().is_empty() || part.needs().iter().any(|needed| placed.contains(needed)),
        };
        self.parts = placed.iter().filter(is_usable).copied().collect();
    }

    pub fn has(&self, part: Part) -> bool {
        self.parts.contains(&part)
    }

    pub fn topic_names(&self) -> Vec<&'static str> {
        self.topics.keys().copied().collect()
    }

    pub fn has_any(&self, parts: &[Part]) -> bool {
        parts.iter().any(|part| self.has(*part))
    }

    /// Returns the random stream of a part.
    pub fn stream(&self, part: Part) -> Random {
        let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        Random::new(name(&part).bytes().fold(Random::new(self.seed).number(), mix))
    }
}

/// Returns parts as the options `--with` and `--only` take them.
pub fn list(parts: &BTreeSet<Part>) -> String {
    Vec::from_iter(parts.iter().map(name)).join(",")
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { brokers, controllers, replication_factor, min_isr, internal_replicas, .. } = self;
        let kind = if self.has_combined_nodes { "combined" } else { "separate" };
        writeln!(
            f,
            "cluster: brokers {brokers}, {kind} controllers {controllers}, log directories {}, replicas \
             {replication_factor} (min.insync.replicas {min_isr}), internal replicas {internal_replicas}",
            1 + u8::from(self.has_two_dirs)
        )?;
        for (topic, features) in &self.topics {
            writeln!(
                f,
                "topic {topic}: {}",
                if features.is_empty() { "plain".to_owned() } else { list(features) }
            )?;
        }
        let is_other = |part: &&Part| !OF_TOPICS.contains(part) && !part.is_scheduled();
        writeln!(f, "features: {}", list(&self.parts.iter().filter(is_other).copied().collect()))?;
        let faults = self.intervals_ms.iter().filter(|(part, _)| self.has(**part));
        let faults = faults.map(|(part, ms)| format!("{} every {:.1} s", name(part), *ms as f64 / 1000.0));
        write!(f, "faults: {}", Vec::from_iter(faults).join(", "))
    }
}
