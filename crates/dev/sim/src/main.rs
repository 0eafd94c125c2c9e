//! `ottla-sim`: runs seeds until one fails, all have passed, or the time limit is reached.

use std::panic;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use ottla_sim::cluster::transactions::remote_replication;
use ottla_sim::cluster::{balancing, groups, matrix, mirroring, repair, tiering, transactions};
use ottla_sim::{Failure, PlantedBug, cluster, ensemble, run};

#[derive(Parser)]
#[command(
    name = "cargo xtask sim",
    about = "Simulates quorums and clusters with faults that a seed determines"
)]
struct Args {
    /// How many seeds to run
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Stop after this many hours, even if seeds remain
    #[arg(long, default_value_t = 1.0)]
    hours: f64,
    /// Simulated seconds of fault injection per seed
    #[arg(long, default_value_t = 120)]
    seconds: i64,
    /// What to simulate
    #[arg(long, value_enum, default_value_t = Kind::All)]
    world: Kind,
    /// Plant this bug in every node, to check that the simulator finds it
    #[arg(long, value_enum, alias = "sabotage")]
    planted_bug: Option<PlantedBug>,
    /// Add the log lines of whole nodes to the events of a failed run, for example `warn`
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Run the damage matrix instead: all cells, or those whose names have each of these words
    #[arg(long, value_name = "WORD", num_args = 0..)]
    matrix: Option<Vec<String>>,
    /// Run only each n-th of those cells
    #[arg(long, value_name = "N", default_value_t = 1, requires = "matrix")]
    every: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    /// Only controllers, which allows many more elections and crashes in the same time
    Quorum,
    /// Whole nodes with their clients
    Cluster,
    /// Whole nodes with transactional producers and read-committed consumers
    Transactions,
    /// Whole nodes with consumer groups and share groups
    Groups,
    /// Whole nodes with tiered topics and an object store
    Tiering,
    /// Whole nodes with transactions, whose followers copy through an object store
    RemoteReplication,
    /// Whole nodes with transactions and compaction, whose files are damaged and lost
    Repair,
    /// Whole nodes with the balancer's loop and producers
    Balancing,
    /// Two clusters that mirror each other's topics, with producers, consumer groups and failovers
    Mirroring,
    /// A ZooKeeper ensemble with its clients
    Ensemble,
    /// Each seed as quorum and as cluster
    Both,
    /// Each seed in every world but the scenarios
    All,
    /// Whole nodes with pipelining producers, under each scripted sequence of faults
    Scenarios,
}

/// The totals over all seeds.
#[derive(Default)]
struct Sum {
    quorum: (u64, usize, usize),
    cluster: [usize; 7],
    transactions: transactions::Counts,
    groups: groups::Counts,
    tiering: tiering::Counts,
    remote_replication: remote_replication::Counts,
    repair: repair::Counts,
    balancing: balancing::Counts,
    mirroring: mirroring::Counts,
    ensemble: [usize; 6],
}

impl Sum {
    fn run(&mut self, seed: u64, args: &Args) -> Result<(), Failure> {
        let shows =
            |all: &[PlantedBug]| args.planted_bug.is_none_or(|planted_bug| all.contains(&planted_bug));
        let needs_scenarios = args.planted_bug.is_some() && shows(&PlantedBug::OF_SCENARIOS);
        if args.world == Kind::Scenarios || args.world == Kind::All && needs_scenarios {
            for scenario in cluster::Scenario::ALL {
                self.add(cluster::run_scenario_with(seed, scenario, args.planted_bug)?);
            }
            return Ok(());
        }
        if matches!(args.world, Kind::Quorum | Kind::Both | Kind::All) && shows(&PlantedBug::OF_QUORUMS) {
            let report = run(seed, args.seconds, args.planted_bug)?;
            let (steps, committed, acknowledged) = &mut self.quorum;
            *steps += report.steps as u64;
            *committed += report.committed as usize;
            *acknowledged += report.acknowledged;
        }
        if matches!(args.world, Kind::Cluster | Kind::Both | Kind::All) && shows(&PlantedBug::OF_CLUSTERS) {
            self.add(cluster::run(seed, args.seconds as u64, args.planted_bug)?);
        }
        if matches!(args.world, Kind::Transactions | Kind::All) && shows(&PlantedBug::OF_TRANSACTIONS) {
            self.transactions.add(&transactions::run(seed, args.seconds as u64, args.planted_bug)?.counts);
        }
        if matches!(args.world, Kind::Groups | Kind::All) && shows(&PlantedBug::OF_GROUPS) {
            self.groups.add(&groups::run(seed, args.seconds as u64, args.planted_bug)?.counts);
        }
        if matches!(args.world, Kind::Tiering | Kind::All) && shows(&PlantedBug::OF_TIERING) {
            self.tiering.add(&tiering::run(seed, args.seconds as u64, args.planted_bug)?.counts);
        }
        if matches!(args.world, Kind::RemoteReplication | Kind::All)
            && shows(&PlantedBug::OF_REMOTE_REPLICATION)
        {
            self.remote_replication
                .add(remote_replication::run(seed, args.seconds as u64, args.planted_bug)?.counts);
        }
        if matches!(args.world, Kind::Repair | Kind::All) && shows(&PlantedBug::OF_REPAIR) {
            repair::run_divergence(seed, args.planted_bug)?;
            self.repair.add(&repair::run(seed, args.seconds as u64, args.planted_bug)?.counts);
        }
        if matches!(args.world, Kind::Balancing | Kind::All) && args.planted_bug.is_none() {
            self.balancing.add(&balancing::run(seed, args.seconds as u64)?.counts);
        }
        if matches!(args.world, Kind::Mirroring | Kind::All) && shows(&PlantedBug::OF_MIRRORING) {
            self.mirroring.add(&mirroring::run(seed, args.seconds as u64, args.planted_bug)?.counts);
        }
        if matches!(args.world, Kind::Ensemble | Kind::All) && shows(&PlantedBug::OF_ENSEMBLES) {
            let ensemble::Report {
                writes, reads, events, resumed_sessions, expired_sessions, crashes, ..
            } = ensemble::run(seed, args.seconds as u64, args.planted_bug)?;
            let counts = [writes, reads, events, resumed_sessions, expired_sessions, crashes];
            self.ensemble.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
        Ok(())
    }

    fn add(&mut self, report: cluster::Report) {
        let cluster::Report { acknowledged, reads, topics, generations, changes, crashes, stops, .. } =
            report;
        let counts = [acknowledged, reads, topics, generations, changes, crashes, stops];
        self.cluster.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    }
}

fn main() -> ExitCode {
    let args = Args::parse();
    if let Some(filter) = &args.log {
        cluster::node_log::enable(filter);
    }
    if let Some(words) = &args.matrix {
        return run_matrix(words, args.every);
    }
    let start = Instant::now();
    let limit = Duration::from_secs_f64(args.hours * 3600.0);
    let (mut finished, mut sum) = (0, Sum::default());
    let current_seed = report_seed_on_panic();
    for seed in args.from..args.from + args.seeds {
        if start.elapsed() > limit {
            break;
        }
        current_seed.store(seed, Ordering::Relaxed);
        match sum.run(seed, &args) {
            Ok(()) => finished += 1,
            Err(Failure { seed, what, event_log }) => {
                event_log.iter().for_each(|line| println!("{line}"));
                eprintln!("seed {seed}: {what}");
                return ExitCode::FAILURE;
            }
        }
    }
    let seconds = (args.seconds, start.elapsed().as_secs_f64());
    println!("{finished} seeds of {} simulated seconds passed in {:.0} s", seconds.0, seconds.1);
    let (steps, committed, acknowledged) = sum.quorum;
    println!(
        "controllers: {steps} steps, {committed} records committed, {acknowledged} requests acknowledged"
    );
    let [acknowledged, reads, topics, generations, changes, crashes, stops] = sum.cluster;
    println!(
        "whole nodes: {acknowledged} acknowledgements, {reads} reads, {topics} topics, {generations} generations of \
         groups, {changes} upgrades and changes of voters, {crashes} crashes, {stops} clean stops"
    );
    println!("transactions: {}", sum.transactions);
    println!("groups: {}", sum.groups);
    println!("tiering: {}", sum.tiering);
    println!("remote replication: {}", sum.remote_replication);
    println!("repair: {}", sum.repair);
    println!("balancing: {}", sum.balancing);
    println!("mirroring: {}", sum.mirroring);
    let [writes, reads, events, resumed, expired, crashes] = sum.ensemble;
    println!(
        "ensemble: {writes} writes, {reads} reads, {events} events, {resumed} resumed and {expired} expired sessions, \
         {crashes} crashes"
    );
    ExitCode::SUCCESS
}

fn run_matrix(words: &[String], every: usize) -> ExitCode {
    let (mut report, mut count) = (matrix::Report::default(), 0_usize);
    let has = |setting: matrix::Setting, word: &String| setting.to_string().contains(word);
    let (of_settings, of_cells): (Vec<_>, Vec<_>) =
        words.iter().partition(|word| matrix::Setting::all().any(|it| has(it, word)));
    let mut is_wanted = |name: &str| {
        let matches = of_cells.iter().all(|word| name.contains(*word));
        count += usize::from(matches);
        matches && count.is_multiple_of(every)
    };
    for setting in matrix::Setting::all().filter(|it| of_settings.iter().all(|word| has(*it, word))) {
        setting.run(&mut is_wanted, &mut report);
    }
    println!("{report}");
    ExitCode::from(u8::from(!report.failures.is_empty() || report.cells() == 0))
}

/// Installs a panic hook that prints the current seed, because a panic of a node ends the process.
fn report_seed_on_panic() -> Arc<AtomicU64> {
    let current_seed = Arc::new(AtomicU64::new(0));
    let (seed, usual) = (Arc::clone(&current_seed), panic::take_hook());
    panic::set_hook(Box::new(move |info| {
        eprintln!("seed {}: a node panicked", seed.load(Ordering::Relaxed));
        usual(info);
    }));
    current_seed
}
