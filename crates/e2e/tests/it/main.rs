//! All black-box suites in one binary; `cargo test -p ottla-e2e -- tools::` selects a part.
//!
//! They need an ottla binary (`cargo build --release`, or `OTTLA_BIN`), java 17, mvn, python3, go, node, kcat,
//! g++, make and script (of util-linux); those with clusters also root, iproute2, nftables, iptables and e2fsprogs.
//! Tests run one after the other, as they share two nodes and few cores; only a few that mostly wait run beside them.

mod clients;
mod clients_suite;
mod commands;
mod crashes;
mod failures;
mod faults;
mod groups;
mod hostile;
mod intruders;
mod mixed;
mod operations;
mod readme;
mod scripts;
mod takeover;
mod tools;
mod wrappers;

use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use libtest_mimic::{Arguments, Trial};
use ottla_e2e::{artifacts, world};

type Test = fn() -> anyhow::Result<()>;

/// A test and the name it is selected by.
type Named = (&'static str, Test);

/// Tests that mostly wait, and share neither a node nor Apache's tools: a whole run has them beside the others.
const BESIDE: [&str; 5] = [
    "clients_suite::kills_ottla",
    "clients_suite::cuts_ottla",
    "faults::nemesis",
    "faults::controllers_apart",
    "intruders::three_nodes",
];

fn main() {
    let mut arguments = Arguments::from_args();
    arguments.test_threads = Some(1);
    let suites: [(&str, &[Named]); 16] = [
        ("tools", tools::TESTS),
        ("scripts", scripts::TESTS),
        ("commands", commands::TESTS),
        ("groups", groups::TESTS),
        ("clients", clients::TESTS),
        ("clients_suite", clients_suite::TESTS),
        ("readme", readme::TESTS),
        ("wrappers", wrappers::TESTS),
        ("takeover", takeover::TESTS),
        ("crashes", crashes::TESTS),
        ("faults", faults::TESTS),
        ("failures", failures::TESTS),
        ("mixed", mixed::TESTS),
        ("intruders", intruders::TESTS),
        ("operations", operations::TESTS),
        ("hostile", hostile::TESTS),
    ];
    let is_whole = arguments.filter.is_none() && arguments.skip.is_empty() && !arguments.list;
    let (beside, in_turn): (Vec<_>, Vec<_>) = suites
        .into_iter()
        .flat_map(|(suite, tests)| tests.iter().map(move |(name, test)| (format!("{suite}::{name}"), *test)))
        .partition(|(name, _)| is_whole && BESIDE.contains(&name.as_str()));
    let trial = |(name, test): (String, Test)| Trial::test(name.clone(), move || Ok(timed(&name, test)?));
    let mut trials: Vec<Trial> = in_turn.into_iter().map(trial).collect();
    if is_whole {
        trials.extend(start_beside(beside));
    }
    let conclusion = libtest_mimic::run(&arguments, trials);
    world::close();
    conclusion.exit();
}

/// Compiles what later tests need and then runs these, on another thread. Their trials wait for the outcomes.
fn start_beside(tests: Vec<(String, Test)>) -> Vec<Trial> {
    let (mut trials, mut runs) = (Vec::new(), Vec::new());
    for (name, test) in tests {
        let (ended, outcome) = mpsc::channel();
        let outcome = move || outcome.recv().unwrap_or_else(|_| Err("it, or one before it, panicked".into()));
        trials.push(Trial::test(name.clone(), move || Ok(outcome()?)));
        runs.push(move || drop(ended.send(timed(&name, test))));
    }
    thread::spawn(move || {
        // A thread of its own, as it gives up priority. What fails there is told by the tests that need it.
        let _ = thread::spawn(artifacts::prepare).join();
        runs.into_iter().for_each(|run| run());
    });
    trials
}

fn timed(name: &str, test: Test) -> Result<(), String> {
    let begun = Instant::now();
    let outcome = test().map_err(|error| format!("{error:#}"));
    eprintln!("e2e: {name} took {:.1} s", begun.elapsed().as_secs_f64());
    if let Err(why) = &outcome {
        // At once: who reads a long run from its middle sees it where it happened.
        eprintln!("e2e: {name} failed: {why}");
    }
    outcome
}
