//! `ottla-sim`: runs seeds until one fails, all have passed, or the time limit is reached.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use ottla_sim::cluster::allowances::name;
use ottla_sim::cluster::combined::plan::list;
use ottla_sim::cluster::combined::{Part, Selection};
use ottla_sim::cluster::matrix;
use ottla_sim::outcome::{Kind, Outcome, Trial, kind_of};
use ottla_sim::shrink::shrink;
use ottla_sim::{Failure, PlantedBug, probes};
use serde_json::json;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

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
    /// Simulated seconds of fault injection per seed [default: depends on the world]
    #[arg(long)]
    seconds: Option<u64>,
    /// What to simulate [default: each seed in every world]
    #[arg(long, value_enum)]
    world: Option<Kind>,
    /// Add these parts to the plans of the combined world
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PART")]
    with: Vec<Part>,
    /// Remove all other parts from those plans
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PART", num_args = 0..)]
    only: Option<Vec<Part>>,
    /// Shrink the plan of a failure to the parts that it needs
    #[arg(long)]
    shrink: bool,
    /// Fail on a known fault too
    #[arg(long)]
    strict: bool,
    /// Plant this bug in every node, to check that the simulator finds it
    #[arg(long, value_enum, alias = "sabotage")]
    planted_bug: Option<PlantedBug>,
    /// Add the log lines of whole nodes to the events of a failed run, for example `warn`
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Print one line of JSON for each run, and continue after a failure
    #[arg(long)]
    json: bool,
    /// Run the damage matrix instead: all cells, or those whose names have each of these words
    #[arg(long, value_name = "WORD", num_args = 0..)]
    matrix: Option<Vec<String>>,
    /// Run only each n-th of those cells
    #[arg(long, value_name = "N", default_value_t = 1, requires = "matrix")]
    every: usize,
}

fn main() -> ExitCode {
    let args = Args::parse();
    probes::enable(args.log.as_deref());
    if let Some(words) = &args.matrix {
        return run_matrix(words, args.every);
    }
    let (start, limit) = (Instant::now(), Duration::from_secs_f64(args.hours * 3600.0));
    let is_selected = |kind: &&Kind| {
        args.world.is_none_or(|world| world == **kind) && args.planted_bug.is_none_or(|it| kind.shows(it))
    };
    let selection = Selection {
        with: args.with.iter().copied().collect(),
        only: args.only.as_ref().map(|only| only.iter().copied().collect()),
    };
    let (mut finished, mut sums) = (0, BTreeMap::<String, BTreeMap<String, usize>>::new());
    for seed in (args.from..args.from + args.seeds).take_while(|_| start.elapsed() <= limit) {
        for &kind in Kind::value_variants().iter().filter(is_selected) {
            let seconds = args.seconds.unwrap_or(kind.seconds());
            let trial =
                Trial { kind, seed, seconds, planted_bug: args.planted_bug, selection: selection.clone() };
            let mut outcome = trial.run();
            let known = outcome.known_fault().filter(|_| !args.strict);
            if args.json {
                println!("{}", to_json(&trial, &outcome));
            } else if let Some(failure) = outcome.failure.take().filter(|_| known.is_none()) {
                report(if args.shrink { shrink(trial, failure) } else { (trial, failure) });
                return ExitCode::FAILURE;
            }
            let known = known.map(|fault| (name(&fault), 1)).into_iter().collect();
            for (title, counts) in [
                (name(&kind), outcome.events),
                ("allowances".into(), outcome.allowances),
                ("known faults".into(), known),
            ] {
                for (event, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
                    *sums.entry(title.clone()).or_default().entry(event).or_default() += count;
                }
            }
        }
        finished += 1;
    }
    if !args.json {
        println!("{finished} seeds ended without a new failure in {:.0} s", start.elapsed().as_secs_f64());
        for (title, counts) in sums {
            println!(
                "{title}: {}",
                Vec::from_iter(counts.iter().map(|(event, count)| format!("{count} {event}"))).join(", ")
            );
        }
    }
    ExitCode::SUCCESS
}

/// Prints the events of a failed run, its plan, and the command that replays it.
fn report((trial, failure): (Trial, Failure)) {
    failure.event_log.iter().for_each(|line| println!("{line}"));
    let Trial { kind, seed, seconds, planted_bug, selection } = &trial;
    let mut command =
        format!("cargo xtask sim --world {} --from {seed} --seeds 1 --seconds {seconds}", name(kind));
    command.extend(planted_bug.iter().map(|it| format!(" --planted-bug {}", name(it))));
    command.extend((!selection.with.is_empty()).then(|| format!(" --with {}", list(&selection.with))));
    command.extend(selection.only.iter().map(|only| format!(" --only {}", list(only))));
    trial.plan().iter().for_each(|plan| eprintln!("{plan}"));
    eprintln!("seed {seed}: {}\nreplay with `{command}`", failure.what);
}

fn to_json(trial: &Trial, outcome: &Outcome) -> serde_json::Value {
    let message = outcome.failure.as_ref().map(|failure| &failure.what);
    json!({
        "world": name(&trial.kind),
        "seed": trial.seed,
        "failure": message,
        "kind": message.map(|message| kind_of(message)),
        "known_fault": outcome.known_fault().as_ref().map(name),
        "trace": outcome.trace,
        "simulated_ms": outcome.simulated_ms,
        "features": trial.plan().map(|plan| Vec::from_iter(plan.parts.iter().filter(|it| it.is_main_feature()).map(name))),
        "allowances": outcome.allowances,
        "probes": Vec::from_iter(outcome.probes.iter().map(|(file, line)| format!("{file}:{line}"))),
    })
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
