//! Ottla under the names of Apache's scripts. These tests run the scenarios of `tools`, and more, with the `ottla`
//! binary in place of the Java tools. Output and exit codes must match those of Apache's tools, against an Ottla node
//! and, in the full tier, against an Apache Kafka node.

mod dump_log;

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::{Cluster, Shape, Voters};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::scenario::{GROUP_CONFIGS, Scenario, Side, Tools};
use ottla_e2e::security::{ADMIN, Protocol, Security};
use ottla_e2e::{mask, scripts, tier, tools};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("topics", || compare("topics")),
    ("topics_use", || compare("scripts-topics")),
    ("groups", || compare("groups")),
    ("groups_use", || compare("scripts-groups")),
    ("group_types", || compare_with_configs("scripts-group-types", GROUP_CONFIGS)),
    ("share_groups", || compare_with_configs("share-groups", GROUP_CONFIGS)),
    ("streams_groups", || compare_with_configs("streams-groups", GROUP_CONFIGS)),
    ("console", || compare("console")),
    ("console_use", || compare("scripts-console")),
    ("offsets", || compare("scripts-offsets")),
    ("configs", || compare("configs")),
    ("quorum", || compare("scripts-quorum")),
    ("controllers", || compare("controllers")),
    ("reassign", reassign),
    ("directories", directories),
    ("configs_use", || compare("scripts-configs")),
    ("storage", storage),
    ("security", security),
    ("transactions", || compare("transactions")),
    ("cluster", || compare("cluster")),
    ("records_and_log_dirs", || compare("offsets")),
    ("admin_use", || compare("scripts-admin")),
    ("perf_use", || compare("scripts-perf")),
    ("latency_and_share_perf", || compare_with_configs("scripts-latency", GROUP_CONFIGS)),
    ("client_metrics", || compare("scripts-client-metrics")),
    ("application_reset", || compare_with_configs("scripts-application-reset", GROUP_CONFIGS)),
    ("dump_log", dump_log::equals_apaches_on_golden_files),
];

fn compare(name: &str) -> Result<()> {
    compare_with_configs(name, "")
}

/// Reassignments between the two log directories of a node.
fn directories() -> Result<()> {
    compare_with_configs(
        "scripts-directories",
        "log.dirs={home}/data,{home}/more\nreplica.fetch.max.bytes=16384",
    )
}

fn compare_with_configs(name: &str, configs: &str) -> Result<()> {
    let scenario = Scenario::read(name)?;
    let start = |implementation| Node::start(implementation, configs);
    let expected = scenario.recorded(start)?;
    Implementation::available()
        .into_iter()
        .try_for_each(|implementation| scenario.check(Tools::Ottla, &start(implementation)?, &expected))
}

/// ACLs, users, key stores and delegation tokens. The full tier also runs Apache's tools on Ottla.
fn security() -> Result<()> {
    let scenario = Scenario::read("scripts-security")?;
    let security = Security { plain_users: vec!["alice".into()], ..Security::new(Protocol::SaslSsl)? };
    let start = |implementation| -> Result<Node> {
        let node = Node::start_secured(implementation, &security, "delegation.token.secret.key=key")?;
        node.client_file("alice")?;
        Ok(node)
    };
    let expected =
        scenario.recorded_from(|| scenario.live(Side::secured(&start(Implementation::Apache)?)?))?;
    let ours = Implementation::available().into_iter().map(|implementation| (Tools::Ottla, implementation));
    let theirs = tier::is_full().then(|| (Tools::Apache, Implementation::under_test()));
    ours.chain(theirs).try_for_each(|(tools, implementation)| {
        let node = start(implementation)?;
        scenario.check(tools, Side::secured(&node)?, &expected)?;
        check_acls(&node).with_context(|| format!("on {implementation:?}"))
    })
}

/// `ottla acls check` learns from either implementation that `super.users` is set, and the default for resources
/// without ACLs is not.
fn check_acls(node: &Node) -> Result<()> {
    let file = node.client_file(ADMIN)?.display().to_string();
    let denied = "denied: the resource has no ACL\n\
                  note: User:alice is allowed if it is in super.users, which cannot be read\n";
    let allowed = "allowed: ACL ALLOW User:alice READ on Topic:LITERAL:orders from *\n";
    for (topic, expected) in [("other", denied), ("orders", allowed)] {
        let words = ["check", "alice", "-o", "read", "-t", topic, "-b", &node.bootstrap(), "-c", &file];
        let outcome = scripts::run("acls", &words.map(String::from), b"", Duration::from_secs(30))?;
        ensure!(outcome.stdout == expected, "ottla acls {words:?}: {outcome:?}");
    }
    Ok(())
}

/// Reassignments and voter changes on three nodes.
fn reassign() -> Result<()> {
    let scenario = Scenario::read("scripts-reassign")?;
    let start = |implementation| Cluster::start(&Shape::slow_trio(implementation, Voters::Dynamic));
    let expected = scenario.live(&mut start(Implementation::Apache)?)?;
    for implementation in Implementation::available() {
        let mut cluster = start(implementation)?;
        let outcome = scenario.check(Tools::Ottla, &mut cluster, &expected);
        cluster.explained(outcome)?;
    }
    Ok(())
}

/// kafka-storage of 4.4.0 and ours on directories of their own: what is printed and the exit code.
fn storage() -> Result<()> {
    let calls = [
        "",
        "nonsense",
        "info",
        "info -c {home}/server.properties",
        "format -c {home}/server.properties",
        "format -t 4L6g3nShT-eMCtK--X86sw",
        "format -t 4L6g3nShT-eMCtK--X86sw -c {home}/server.properties",
        "format --cluster-id=4L6g3nShT-eMCtK--X86sw -c {home}/server.properties --standalone --feature no.such=1",
        "format --cluster-id=4L6g3nShT-eMCtK--X86sw -c {home}/server.properties --standalone",
        "format -t 4L6g3nShT-eMCtK--X86sw -c {home}/server.properties --standalone",
        "format -t 4L6g3nShT-eMCtK--X86sw -c {home}/server.properties --standalone --ignore-formatted",
        "format -t AAAAAAAAAAAAAAAAAAAAAw -c {home}/server.properties --standalone --ignore-formatted",
        "info --config {home}/server.properties",
        "version-mapping",
        "version-mapping -r 4.0",
        "version-mapping --release-version 3.0",
        "feature-dependencies",
        "feature-dependencies -f metadata.version=25 -f group.version=0",
        "feature-dependencies --feature eligible.leader.replicas.version=1 --feature metadata.version=99",
        "feature-dependencies --feature share.version=3",
        "feature-dependencies --feature no.such=1",
        "feature-dependencies --feature group.version=x",
    ];
    let homes = [tempfile::tempdir(), tempfile::tempdir()];
    let [theirs, ours] = homes.map(|home| home.context("create a directory"));
    let (theirs, ours) = (theirs?, ours?);
    for home in [&theirs, &ours] {
        let properties = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=127.0.0.1:9093\n\
             log.dirs={}/data\n",
            home.path().display()
        );
        fs::write(home.path().join("server.properties"), properties).context("write server.properties")?;
    }
    for call in calls {
        let filled = |home: &tempfile::TempDir| -> Vec<String> {
            let call = call.replace("{home}", &home.path().display().to_string());
            call.split_whitespace().map(str::to_owned).collect()
        };
        let masked = |outcome: tools::Outcome, home: &tempfile::TempDir| {
            let words = [(home.path().display().to_string(), "{home}".to_owned())];
            // This line is the string form of Java objects, which no script can rely on.
            let objects = |line: &&str| line.starts_with("Bootstrap metadata: ");
            let lines: Vec<_> = outcome.stdout.lines().filter(|line| !objects(line)).collect();
            (outcome.status, mask::normalised(&lines.join("\n"), &words))
        };
        let arguments = filled(&theirs);
        let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let expected = masked(tools::runner()?.storage_tool(&words)?, &theirs);
        let found = scripts::run("kafka-storage", &filled(&ours), b"", Duration::from_secs(30))?;
        let said = found.stderr.clone();
        let found = masked(found, &ours);
        ensure!(found == expected, "kafka-storage {call}: {found:?} ({said}), but Apache's {expected:?}");
    }
    Ok(())
}
