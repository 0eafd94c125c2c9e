//! Runs one seed in any world, and describes the result in the same way for all.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use clap::ValueEnum;

use crate::cluster::allowances::{KnownFault, name};
use crate::cluster::combined::{self, Plan, Selection};
use crate::cluster::{self, mirroring};
use crate::planted_bug::PlantedBug;
use crate::world::{Failure, World};
use crate::{ensemble, probes};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Whole nodes with any features, clients and faults
    Combined,
    /// Only controllers, which allows many more elections and crashes in the same time
    Quorum,
    /// Whole nodes with upgrades and changes of the voters, under faults that must lose nothing
    Cluster,
    /// Two clusters that mirror each other's topics, with producers, consumer groups and failovers
    Mirroring,
    /// A ZooKeeper ensemble with its clients
    Ensemble,
    /// Whole nodes with pipelining producers, under the scripted faults that the seed selects
    Scenarios,
}

impl Kind {
    /// Returns the usual simulated seconds of faults.
    pub fn seconds(self) -> u64 {
        match self {
            Self::Quorum => 120,
            Self::Cluster => 60,
            Self::Combined | Self::Mirroring | Self::Ensemble | Self::Scenarios => 15,
        }
    }

    /// Returns whether this world can find a planted bug.
    pub fn shows(self, planted_bug: PlantedBug) -> bool {
        let lists: &[&[PlantedBug]] = match self {
            Self::Combined => {
                &[&PlantedBug::OF_TRANSACTIONS, &PlantedBug::OF_GROUPS, &PlantedBug::OF_STORAGE]
            }
            Self::Quorum => &[&PlantedBug::OF_QUORUMS],
            Self::Cluster => &[&PlantedBug::OF_CLUSTERS],
            Self::Mirroring => &[&PlantedBug::OF_MIRRORING],
            Self::Ensemble => &[&PlantedBug::OF_ENSEMBLES],
            Self::Scenarios => &[&PlantedBug::OF_SCENARIOS],
        };
        lists.concat().contains(&planted_bug)
    }
}

/// All that determines a run.
#[derive(Clone, Debug)]
pub struct Trial {
    pub kind: Kind,
    pub seed: u64,
    pub seconds: u64,
    pub planted_bug: Option<PlantedBug>,
    /// Only the combined world has parts.
    pub selection: Selection,
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    pub failure: Option<Failure>,
    /// A hash of all messages and their times, if the run has passed.
    pub trace: u64,
    pub simulated_ms: u64,
    pub events: BTreeMap<String, usize>,
    pub allowances: BTreeMap<String, usize>,
    /// The file and the line of each warning and error that a node has logged.
    pub probes: BTreeSet<(&'static str, u32)>,
}

impl Outcome {
    pub fn known_fault(&self) -> Option<KnownFault> {
        KnownFault::of(&self.failure.as_ref()?.what)
    }
}

impl Trial {
    pub fn plan(&self) -> Option<Plan> {
        (self.kind == Kind::Combined).then(|| Plan::of(self.seed, &self.selection))
    }

    /// Runs the seed. A panic is a failure.
    pub fn run(&self) -> Outcome {
        probes::watch_panics();
        let result = catch_unwind(AssertUnwindSafe(|| self.simulate())).unwrap_or_else(|_| {
            let what = format!("the run has {}", probes::take_panic().unwrap_or_default());
            Err(Failure { seed: self.seed, what, event_log: Vec::new() })
        });
        let outcome =
            result.unwrap_or_else(|failure| Outcome { failure: Some(failure), ..Outcome::default() });
        // Only whole nodes run on until they have recovered.
        let simulated_ms =
            Some(probes::take_simulated_ms()).filter(|ms| *ms > 0).unwrap_or(self.seconds * 1000);
        Outcome { simulated_ms, probes: probes::take_reached(), ..outcome }
    }

    fn simulate(&self) -> Result<Outcome, Failure> {
        let &Self { seed, seconds, planted_bug, .. } = self;
        let passed = |trace, events: &[(&str, usize)]| {
            let events = events.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
            Outcome { trace, events, ..Outcome::default() }
        };
        let of_cluster = |it: cluster::Report| {
            let events = [
                ("acknowledgement", it.acknowledged),
                ("read", it.reads),
                ("crash", it.crashes),
                ("stop", it.stops),
            ];
            passed(it.trace, &events)
        };
        Ok(match self.kind {
            Kind::Combined => {
                let report = combined::run(&Plan::of(seed, &self.selection), seconds, planted_bug)?;
                let events = report.events.iter().map(|(event, count)| (name(&event), count)).collect();
                let allowances = report.allowances.iter().map(|(it, count)| (name(&it), count)).collect();
                Outcome { trace: report.trace, events, allowances, ..Outcome::default() }
            }
            Kind::Quorum => {
                let report = World::new(seed, planted_bug).run(seconds as i64)?;
                passed(
                    report.trace,
                    &[("commit", report.committed as usize), ("acknowledgement", report.acknowledged)],
                )
            }
            Kind::Cluster => of_cluster(cluster::run(seed, seconds, planted_bug)?),
            Kind::Mirroring => {
                let report = mirroring::run(seed, seconds, planted_bug)?;
                let events = report.counts.iter().map(|(event, count)| (name(&event), count)).collect();
                let allowances = report.allowances.iter().map(|(it, count)| (name(&it), count)).collect();
                Outcome { trace: report.trace, events, allowances, ..Outcome::default() }
            }
            Kind::Ensemble => {
                let it = ensemble::run(seed, seconds, planted_bug)?;
                passed(
                    it.trace,
                    &[
                        ("write", it.writes),
                        ("read", it.reads),
                        ("watch-event", it.events),
                        ("crash", it.crashes),
                    ],
                )
            }
            Kind::Scenarios => {
                let all = cluster::Scenario::ALL;
                of_cluster(cluster::run_scenario_with(
                    seed,
                    all[(seed % all.len() as u64) as usize],
                    planted_bug,
                )?)
            }
        })
    }
}

/// Returns a message without its numbers and details, so that failures of the same kind have the same one.
pub fn kind_of(message: &str) -> String {
    let message = message.split(['{', '[']).next().unwrap_or(message);
    let is_variable = |word: &str| word.contains(|it: char| it.is_ascii_digit());
    let words = message.split_whitespace().map(|word| if is_variable(word) { "#" } else { word });
    Vec::from_iter(words.take(24)).join(" ")
}
