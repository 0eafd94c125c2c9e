//! Tests of the harness itself: its checks must be able to fail.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::scenario::{Scenario, Tools};
use ottla_e2e::{artifacts, scrub, world};

use crate::{Named, needs};

pub const TESTS: &[Named] = &[
    ("until_fails_on_timeout", || fails_on_timeout("until=never-printed", "does not contain")),
    ("gone_fails_on_timeout", || fails_on_timeout("gone=Cluster", "still contains")),
    ("step_fails_for_api_that_only_kafka_offers", step_fails_for_api_that_only_kafka_offers),
    ("step_fails_for_api_that_only_ottla_offers", step_fails_for_api_that_only_ottla_offers),
    ("recording_is_rejected_after_its_scenario_changed", recording_is_rejected_after_its_scenario_changed),
    ("logged_damage_fails_its_test", logged_damage_fails_its_test),
    ("every_declared_need_matches_a_test", every_declared_need_matches_a_test),
];

/// Runs a scenario of one step, whose recorded output is `output`, against the broker under test.
fn check(modifier: &str, command: &str, output: &str) -> Result<()> {
    let scenario = Scenario::parse("harness", &format!("@ {modifier}\n{command}\n"), Duration::ZERO)?;
    let expected = scenario.expect(&format!("@ {modifier}\n$ {command}\n{output}"))?;
    scenario.check(Tools::Apache, &*world::under_test()?, &expected)
}

pub fn fails_with(outcome: Result<()>, text: &str) -> Result<()> {
    let error = format!("{:#}", outcome.err().context("the check passed")?);
    ensure!(error.contains(text), "the error does not contain {text:?}: {error}");
    Ok(())
}

/// The output equals the recorded one, so only the timeout can fail the step.
fn fails_on_timeout(modifier: &str, error: &str) -> Result<()> {
    let check = |modifiers: &str| check(modifiers, "kafka-cluster cluster-id", "exit 0\n");
    check("status until=Cluster gone=never-printed")?;
    fails_with(check(&format!("status {modifier}")), error)
}

/// Runs the kafka-broker-api-versions step of cluster.txt after `edit` has changed its recorded output.
fn check_api_versions(edit: impl Fn(&str) -> String) -> Result<()> {
    let recording = std::fs::read_to_string(artifacts::crate_dir().join("testdata/recorded/cluster.txt"))?;
    let (_, step) = recording.split_once("$ kafka-broker-api-versions\n").context("find the step")?;
    let (output, _) = step.split_once("\n\n").context("find the end of the step")?;
    check("stdout", "kafka-broker-api-versions", &edit(output))
}

fn step_fails_for_api_that_only_kafka_offers() -> Result<()> {
    check_api_versions(str::to_owned)?;
    let with_telemetry = |output: &str| output.replace("(72): UNSUPPORTED", "(72): 0 [usable: 0]");
    fails_with(check_api_versions(with_telemetry), "\n- > \tPushTelemetry(72): 0")
}

fn step_fails_for_api_that_only_ottla_offers() -> Result<()> {
    let without_produce =
        |output: &str| output.replace("Produce(0): 0 to 13 [usable: 13]", "Produce(0): UNSUPPORTED");
    fails_with(check_api_versions(without_produce), "\n+ > \tProduce(0): 0 to 13")
}

fn recording_is_rejected_after_its_scenario_changed() -> Result<()> {
    let scenario = Scenario::parse("harness", "kafka-topics --list", Duration::ZERO)?;
    scenario.expect("$ kafka-topics --list\nexit 0\n")?;
    fails_with(scenario.expect("$ kafka-topics --describe\nexit 0\n").map(drop), "out of date")
}

fn logged_damage_fails_its_test() -> Result<()> {
    let log = tempfile::NamedTempFile::new()?;
    std::fs::write(&log, "INFO started\nWARN found damage in t-0\n")?;
    ensure!(scrub::record(log.path(), true), "the finding was not recorded");
    fails_with(scrub::check_test(), "WARN found damage in t-0")
}

fn every_declared_need_matches_a_test() -> Result<()> {
    for (pattern, _) in needs::NEEDS {
        ensure!(crate::tests().any(|(name, _)| needs::matches(pattern, &name)), "{pattern} matches no test");
    }
    Ok(())
}
