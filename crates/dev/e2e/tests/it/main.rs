//! All black-box tests in one binary. `cargo xtask e2e` runs them; see `docs/testing.md`.
//!
//! A run with a filter has one test at a time. [`background`] says which tests of other runs overlap.

mod avro;
mod background;
mod balancer;
mod clients;
mod clients_suite;
mod commands;
mod console;
mod consumer_groups;
mod crashes;
mod differential;
mod disk_changes;
mod disks;
mod failures;
mod faults;
mod first_requests;
mod group_migration;
mod groups;
mod harness;
mod hostile;
mod iceberg;
mod intruders;
mod journal;
mod kubernetes;
mod leaders;
mod lost_quorum;
mod mirrors;
mod mixed;
mod monitoring;
mod needs;
mod object_stores;
mod old_brokers;
mod older_releases;
mod operations;
mod packages;
mod pauses;
mod queues;
mod raw_group;
mod readme;
mod registry_clients;
mod remote_replication;
mod repair;
mod rollback;
mod scripts;
mod sections;
mod security;
mod share_groups;
mod soak;
mod standalone;
mod takeover;
mod telemetry;
mod tiering;
mod tools;
mod transactions;
mod upgrade;
mod wrappers;
mod zookeeper;
mod zookeeper_differential;
mod zookeeper_migration;

use std::process::{ExitCode, Termination};
use std::time::Instant;

use libtest_mimic::{Arguments, Trial};
use ottla_e2e::{recording, scrub, tier, world};

type Test = fn() -> anyhow::Result<()>;

/// A test and the name it is selected by.
type Named = (&'static str, Test);

const SUITES: &[(&str, &[Named])] = &[
    ("tools", tools::TESTS),
    ("harness", harness::TESTS),
    ("avro", avro::TESTS),
    ("scripts", scripts::TESTS),
    ("commands", commands::TESTS),
    ("console", console::TESTS),
    ("groups", groups::TESTS),
    ("differential", differential::TESTS),
    ("zookeeper_differential", zookeeper_differential::TESTS),
    ("clients", clients::TESTS),
    ("clients_suite", clients_suite::TESTS),
    ("first_requests", first_requests::TESTS),
    ("registry_clients", registry_clients::TESTS),
    ("security", security::TESTS),
    ("object_stores", object_stores::TESTS),
    ("tiering", tiering::TESTS),
    ("remote_replication", remote_replication::TESTS),
    ("old_brokers", old_brokers::TESTS),
    ("mirrors", mirrors::TESTS),
    ("iceberg", iceberg::TESTS),
    ("readme", readme::TESTS),
    ("packages", packages::TESTS),
    ("kubernetes", kubernetes::TESTS),
    ("wrappers", wrappers::TESTS),
    ("zookeeper", zookeeper::TESTS),
    ("takeover", takeover::TESTS),
    ("rollback", rollback::TESTS),
    ("zookeeper_migration", zookeeper_migration::TESTS),
    ("crashes", crashes::TESTS),
    ("faults", faults::TESTS),
    ("disks", disks::TESTS),
    ("failures", failures::TESTS),
    ("journal", journal::TESTS),
    ("repair", repair::TESTS),
    ("lost_quorum", lost_quorum::TESTS),
    ("balancer", balancer::TESTS),
    ("mixed", mixed::TESTS),
    ("older_releases", older_releases::TESTS),
    ("transactions", transactions::TESTS),
    ("share_groups", share_groups::TESTS),
    ("queues", queues::TESTS),
    ("consumer_groups", consumer_groups::TESTS),
    ("pauses", pauses::TESTS),
    ("group_migration", group_migration::TESTS),
    ("soak", soak::TESTS),
    ("upgrade", upgrade::TESTS),
    ("disk_changes", disk_changes::TESTS),
    ("intruders", intruders::TESTS),
    ("operations", operations::TESTS),
    ("monitoring", monitoring::TESTS),
    ("telemetry", telemetry::TESTS),
    ("hostile", hostile::TESTS),
];

fn tests() -> impl Iterator<Item = (String, Test)> {
    SUITES
        .iter()
        .flat_map(|(suite, tests)| tests.iter().map(move |(name, test)| (format!("{suite}::{name}"), *test)))
}

fn main() -> ExitCode {
    if let [_, option, bootstrap] = &std::env::args().collect::<Vec<_>>()[..]
        && option == transactions::ottla_worker::OPTION
    {
        transactions::ottla_worker::serve(bootstrap);
        return ExitCode::SUCCESS;
    }
    if let [_, option, arguments @ ..] = &std::env::args().collect::<Vec<_>>()[..]
        && option == consumer_groups::ottla_member::OPTION
    {
        return consumer_groups::ottla_member::run(arguments).report();
    }
    let mut arguments = Arguments::from_args();
    arguments.test_threads = Some(1);
    let is_unfiltered = arguments.filter.is_none() && arguments.skip.is_empty() && !arguments.list;
    let (mut trials, mut background, mut left_out) = (Vec::new(), Vec::new(), Vec::new());
    for (name, test) in tests().filter(|(name, _)| sections::is_selected(name)) {
        let needs: Vec<String> = needs::of(&name).iter().map(ToString::to_string).collect();
        let trial = Trial::test(name.clone(), {
            let name = name.clone();
            move || Ok(timed(&name, test)?)
        });
        if !needs.is_empty() && !tier::is_full() {
            if !arguments.is_filtered_out(&trial) {
                left_out.push(format!("    {name}: needs {}", needs.join(" and ")));
            }
        } else if is_unfiltered && background::queue_of(&name).is_some() {
            background.push((name, test));
        } else {
            trials.push(trial);
        }
    }
    if is_unfiltered {
        // The other tests run meanwhile in the full tier, and afterwards in the standard tier.
        let at = if tier::is_full() { trials.len() } else { 0 };
        trials.splice(at..at, background::start(background));
    }
    let conclusion = libtest_mimic::run(&arguments, trials);
    world::close();
    if let Err(error) = scrub::check_run() {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    if !left_out.is_empty() {
        eprintln!("{} tests are left to `cargo xtask e2e --full`:\n{}", left_out.len(), left_out.join("\n"));
    }
    let changes = recording::changes();
    if !changes.is_empty() {
        eprintln!(
            "error: recordings of Apache Kafka changed; review and commit them:\n{}",
            changes.join("\n")
        );
        return ExitCode::FAILURE;
    }
    if !arguments.list && conclusion.num_passed + conclusion.num_failed == 0 {
        eprintln!("error: no test of this tier matches the filter");
        return ExitCode::FAILURE;
    }
    conclusion.exit_code()
}

fn timed(name: &str, test: Test) -> Result<(), String> {
    let started = Instant::now();
    let outcome = test().and(scrub::check_test()).map_err(|error| format!("{error:#}"));
    eprintln!("e2e: {name} took {:.1} s", started.elapsed().as_secs_f64());
    if let Err(error) = &outcome {
        // Printed at once, so that the log of a long run shows the failure where it happened.
        let tier = if tier::is_full() { " --full" } else { "" };
        eprintln!("e2e: {name} failed: {error}\ne2e: rerun it with `cargo xtask e2e{tier} {name}`");
    }
    outcome
}
