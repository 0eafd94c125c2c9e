//! Reads the list of tests from the sources of librdkafka, and groups those that are not excluded into jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts;
use regex::Regex;

use crate::brokers::Scenario;
use crate::checkout::Checkout;

/// The file that lists the tests that are not run, relative to this crate.
pub const EXCLUSIONS: &str = "testdata/librdkafka/excluded.txt";

/// The test of the admin client, and its source. It stops at its first failure and some of its subtests need ACLs, so
/// each subtest is a test of its own.
const ADMIN: (&str, &str) = ("0081_admin", "0081-admin.c");

/// The tests that no other may run beside. The first two limit the time of single requests, and the last makes a broker
/// compact all topics for a while.
const EXCLUSIVE: [&str; 3] = ["0001_multiobj", "0055_producer_latency", "0081_admin/IncrementalAlterConfigs"];

/// The work of one process. The runner selects tests by their number and scenario, which a few tests share.
pub struct Job {
    /// The number, followed by the subtest or else the scenario.
    pub name: String,
    pub number: String,
    /// The only subtest to run, without its prefix `do_test_`.
    pub subtest: Option<String>,
    pub scenario: Scenario,
    /// The names of the tests, such as `0103_transactions` or `0081_admin/ListOffsets`.
    pub tests: Vec<String>,
}

impl Job {
    /// Returns whether it must be the only job that runs.
    pub fn is_exclusive(&self) -> bool {
        self.tests.iter().any(|name| EXCLUSIVE.contains(&name.as_str()))
    }

    /// Returns whether the name of one of its tests starts with `prefix`.
    pub fn has_test(&self, prefix: &str) -> bool {
        self.tests.iter().any(|name| name.starts_with(prefix))
    }
}

/// Returns the jobs of all tests that need a broker and are not excluded. Fails if an exclusion matches no such test.
pub fn jobs(checkout: &Checkout) -> Result<Vec<Job>> {
    let mut tests = tests(checkout)?;
    let exclusions = fs::read_to_string(artifacts::crate_dir().join(EXCLUSIONS)).context(EXCLUSIONS)?;
    for line in exclusions.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (prefix, _reason) = line.split_once(": ").with_context(|| format!("{line} has no reason"))?;
        let before = tests.len();
        tests.retain(|name, _| !name.starts_with(prefix));
        ensure!(tests.len() < before, "{EXCLUSIONS} lists {prefix}, which matches no test");
    }
    let mut jobs = BTreeMap::new();
    for (test, scenario) in tests {
        let number = test[..4].to_owned();
        let subtest = test.split_once('/').map(|(_, subtest)| subtest.to_owned());
        let name = format!("{number}-{}", subtest.as_deref().unwrap_or(scenario.name()));
        let job = Job { name: name.clone(), number, subtest, scenario, tests: Vec::new() };
        jobs.entry(name).or_insert(job).tests.push(test);
    }
    Ok(jobs.into_values().collect())
}

/// Returns the name and scenario of each test that needs a broker.
fn tests(checkout: &Checkout) -> Result<BTreeMap<String, Scenario>> {
    let read =
        |name: &str| fs::read_to_string(checkout.tests().join(name)).with_context(|| format!("read {name}"));
    let runner = read("test.c")?;
    let table = runner.split_once("\nstruct test tests[]").and_then(|(_, rest)| rest.split_once("{NULL}};"));
    let mut tests = BTreeMap::new();
    for row in table.context("find the table of tests in test.c")?.0.split(" _TEST(").skip(1) {
        if !row.contains("TEST_F_LOCAL") && !row.contains("TEST_F_MANUAL") {
            let name = row.split_once(',').context("find the name of a test")?.0;
            let scenario =
                if row.contains("\"noautocreate\"") { Scenario::NoAutoCreate } else { Scenario::Default };
            tests.insert(name.to_owned(), scenario);
        }
    }
    let (admin, source) = (ADMIN.0, read(ADMIN.1)?);
    let scenario = tests.remove(admin).context("find the test of the admin client")?;
    let (_, calls) =
        source.split_once("static void do_test_apis(").context("find the list of its subtests")?;
    let call = Regex::new(r"\bdo_test_(\w+)\(")?;
    let subtests: BTreeSet<String> = call.captures_iter(calls).map(|found| found[1].to_owned()).collect();
    tests.extend(
        subtests.iter().filter(|name| *name != "apis").map(|name| (format!("{admin}/{name}"), scenario)),
    );
    Ok(tests)
}
