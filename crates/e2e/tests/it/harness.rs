//! Tests of the harness itself: its checks must be able to fail.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::scenario::{Scenario, Tools};
use ottla_e2e::{artifacts, world};

use crate::{Named, needs};

pub const TESTS: &[Named] = &[
    ("until_fails_on_timeout", || fails_on_timeout("until=never-printed", "does not contain")),
    ("gone_fails_on_timeout", || fails_on_timeout("gone=Cluster", "still contains")),
    ("offered_fails_for_missing_api_that_is_not_listed", offered_fails_for_missing_api_that_is_not_listed),
    ("offered_fails_for_listed_api_that_is_offered", offered_fails_for_listed_api_that_is_offered),
    ("recording_is_rejected_after_its_scenario_changed", recording_is_rejected_after_its_scenario_changed),
    ("every_declared_need_matches_a_test", every_declared_need_matches_a_test),
];

/// Runs a scenario of one step, whose recorded output is `output`, against the broker under test.
fn check(modifier: &str, command: &str, input: &str, output: &str) -> Result<()> {
    let scenario = Scenario::parse("harness", &format!("@ {modifier}\n{command}\n{input}"), Duration::ZERO)?;
    let expected = scenario.expect(&format!("@ {modifier}\n$ {command}\n{input}{output}"))?;
    scenario.check(Tools::Apache, &*world::under_test()?, &expected)
}

fn fails_with(outcome: Result<()>, text: &str) -> Result<()> {
    let error = format!("{:#}", outcome.err().context("the check passed")?);
    ensure!(error.contains(text), "the error does not contain {text:?}: {error}");
    Ok(())
}

/// The output equals the recorded one, so only the timeout can fail the step.
fn fails_on_timeout(modifier: &str, error: &str) -> Result<()> {
    let check = |modifiers: &str| check(modifiers, "kafka-cluster cluster-id", "", "exit 0\n");
    check("status until=Cluster gone=never-printed")?;
    fails_with(check(&format!("status {modifier}")), error)
}

/// Runs the `offered` step of cluster.txt after `edit` has changed its list of missing APIs.
fn check_offered(edit: impl Fn(&str) -> String) -> Result<()> {
    let recording = std::fs::read_to_string(artifacts::crate_dir().join("testdata/recorded/cluster.txt"))?;
    let (_, step) = recording.split_once("$ kafka-broker-api-versions\n").context("find the step")?;
    let (step, _) = step.split_once("\n\n").context("find the end of the step")?;
    let (list, output) = step.split_at(step.find("\n> ").context("find the output of the step")? + 1);
    check("offered", "kafka-broker-api-versions", &edit(list), output)
}

/// An API that is missing from both the broker and the list is what a lost API looks like.
fn offered_fails_for_missing_api_that_is_not_listed() -> Result<()> {
    check_offered(str::to_owned)?;
    let without_first = |list: &str| list.split_inclusive('\n').skip(1).collect();
    fails_with(check_offered(without_first), "\n- > \t")
}

fn offered_fails_for_listed_api_that_is_offered() -> Result<()> {
    fails_with(check_offered(|list| format!("| Produce(0)\n{list}")), "\n+ > \tProduce(0)")
}

fn recording_is_rejected_after_its_scenario_changed() -> Result<()> {
    let scenario = Scenario::parse("harness", "kafka-topics --list", Duration::ZERO)?;
    scenario.expect("$ kafka-topics --list\nexit 0\n")?;
    fails_with(scenario.expect("$ kafka-topics --describe\nexit 0\n").map(drop), "out of date")
}

fn every_declared_need_matches_a_test() -> Result<()> {
    for (pattern, _) in needs::NEEDS {
        ensure!(crate::tests().any(|(name, _)| needs::matches(pattern, &name)), "{pattern} matches no test");
    }
    Ok(())
}
