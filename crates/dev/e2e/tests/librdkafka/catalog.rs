//! Reads the list of tests from the sources of librdkafka, and groups those that are not excluded into jobs.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts;
use regex::Regex;

use crate::brokers::Scenario;
use crate::checkout::Checkout;
use crate::login::Login;

/// The file that lists the tests that are not run, relative to this crate.
pub const EXCLUSIONS: &str = "testdata/librdkafka/excluded.txt";

/// The tests whose subtests need different clusters, so that each subtest is a test of its own. A row has the name, the
/// source file and the function that calls the subtests.
const DIVIDED: [(&str, &str, &str); 2] = [
    ("0081_admin", "0081-admin.c", "static void do_test_apis("),
    ("0142_reauthentication", "0142-reauthentication.c", "int main_0142_reauthentication("),
];

/// The starts of the names of the tests that run on the secured cluster, with their login. The first match applies.
const SECURED: [(&str, Login); 13] = [
    ("0081_admin/CreateAcls", Login::Plaintext),
    ("0081_admin/DeleteAcls", Login::Plaintext),
    ("0081_admin/DescribeAcls", Login::Plaintext),
    ("0081_admin/DescribeConsumerGroups_with_authorized_ops", Login::Scram),
    ("0081_admin/UserScramCredentials", Login::Scram),
    ("0097_ssl_verify", Login::Certificate),
    ("0109_auto_create_topics", Login::Plaintext),
    ("0115_producer_auth", Login::Plaintext),
    ("0119_consumer_auth", Login::Plaintext),
    ("0135_sasl_credentials", Login::Scram),
    ("0142_reauthentication/oauthbearer", Login::OAuth),
    ("0142_reauthentication/share_oauthbearer", Login::OAuth),
    ("0142_reauthentication", Login::Scram),
];

/// The tests that no other may run beside.
const EXCLUSIVE: [&str; 5] = [
    // These limit the time of single requests.
    "0001_multiobj",
    "0055_producer_latency",
    // With `group.protocol=consumer`, librdkafka loses a subscription that follows an unsubscription during a
    // revocation. That happens if the test is preempted between two calls for as long as a heartbeat takes.
    "0045_subscribe_many_updates",
    // This makes a broker compact all topics for a while.
    "0081_admin/IncrementalAlterConfigs",
    // This gets another error code if a broker's TLS response arrives while the client is preempted in its first
    // `SSL_connect`.
    "0097_ssl_verify",
];

/// The work of one process. The runner selects tests by their number and scenario, which a few tests share.
pub struct Job {
    /// The number, followed by the subtest or else the scenario.
    pub name: String,
    pub number: String,
    /// The only subtest to run, without its prefix `do_test_`.
    pub subtest: Option<String>,
    pub scenario: Scenario,
    pub login: Login,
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
        let secured = SECURED.iter().find(|(prefix, _)| test.starts_with(prefix));
        let (scenario, login) =
            secured.map_or((scenario, Login::Plaintext), |(_, login)| (Scenario::Secured, *login));
        let job = Job { name: name.clone(), number, subtest, scenario, login, tests: Vec::new() };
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
    let call = Regex::new(r"\bdo_test_(\w+)\(")?;
    for (test, file, caller) in DIVIDED {
        let scenario = tests.remove(test).with_context(|| format!("find {test}"))?;
        let source = read(file)?;
        let (_, calls) = source.split_once(caller).with_context(|| format!("find the subtests of {test}"))?;
        let subtests = call.captures_iter(calls).filter(|found| &found[1] != "apis");
        tests.extend(subtests.map(|found| (format!("{test}/{}", &found[1]), scenario)));
    }
    Ok(tests)
}
