//! Topic policies, as clients, frameworks and mirrors meet them.

use std::fs;

use anyhow::{Context, Result, ensure};
use ottla_client::ClientConfig;
use ottla_client::admin::{ConfigChange, ConfigResourceType, Resource};
use ottla_client::blocking::Admin;
use ottla_e2e::artifacts;
use ottla_e2e::cluster::{Cluster, Shape, eventually_within};
use ottla_e2e::node::Implementation;
use ottla_e2e::node::Roles::{Broker, Combined, Controller};
use ottla_e2e::wire::{Body, Header, request};
use serde_json::{Value, json};

use super::TIMEOUT;
use super::site::{OTHER_CLUSTER_ID, administer, await_log, await_output, fails, finish, says, shape};
use crate::transactions::program;

const SET: &str = "configs set broker default";

/// Every key through Java's `Admin`, then automatic creation and `topics check` under the next controller.
pub fn admin() -> Result<()> {
    let mut cluster = Cluster::start(&shape(&[Combined; 3], None, ""))?;
    let mut java =
        program::java_with(&artifacts::security_classes()?, &artifacts::jars("broker")?, "Policies")?;
    java.arg(cluster.bootstrap());
    finish(java)?;

    let first = cluster.active_controller()?;
    cluster.node_mut(first).stop()?;
    let second = cluster.active_controller()?;
    let node = cluster.node(second);
    fails(administer(node, "topics delete prod.a --yes"), "violates policy prod: delete is deny")?;

    let mut connection = node.connect(TIMEOUT)?;
    for _ in 0..200 {
        connection.query(&request(3, 4, 1, Header::Plain, Body::new().i32(1).string("prod.auto").i8(1)))?;
    }
    await_log(node, "rejected a request reason=\"Topic prod.auto violates policy prod")?;
    ensure!(node.logged().matches("Topic prod.auto violates").count() <= 4, "the log has no limit");
    ensure!(!administer(node, "topics list")?.contains("prod.auto"));

    says(&administer(node, "topics check")?, "no topic violates a policy")?;
    administer(node, &format!("{SET} topic.policies.prod.config.retention.ms=1h..1d"))?;
    await_output(node, "configs describe broker default", "3600000..86400000")?;
    let found = eventually_within(TIMEOUT, || {
        administer(node, "topics check --output json --quiet").err().context("no violation")
    })?;
    let found: Value = serde_json::from_str(found.to_string().trim_start_matches("exit status: 1: "))?;
    let key = "config.retention.ms";
    let expected = json!([{"topic": "prod.a", "policy": "prod", "key": key, "value": "1000000", "allowed": "3600000..86400000"}]);
    ensure!(found == expected, "{found}");
    says(&administer(node, "topics check Other")?, "checked 1 topic")?;
    says(&administer(node, "topics check none*")?, "no topic was checked")?;
    let unused = "topic.policies.glob.topics matches no existing topic";
    let set = administer(node, &format!(r"{SET} topic.policies.glob.topics=prod\.*"))?;
    says(&set, unused).and(says(&set, r"becomes prod\.*"))?;
    await_output(node, "topics check", unused)
}

pub fn streams() -> Result<()> {
    let cluster = Cluster::start(&shape(&[Combined], None, "log.retention.hours=24"))?;
    let node = cluster.node(1);
    administer(node, &format!("{SET} topic.policies.all.config.retention.ms=..30d"))?;
    administer(node, "topics create input output")?;
    says(&administer(node, "topics check")?, "the default of retention.ms is a broker's own")?;
    let mut java = program::java(&artifacts::framework_jars("streams")?, "WordCount")?;
    java.args([&node.bootstrap(), "count", "input", "output"]).arg(node.home().join("state"));
    let violation = "count-words-repartition violates policy all: config.retention.ms is -1";
    fails(finish(java), violation)?;
    await_log(node, violation)
}

pub fn mirror() -> Result<()> {
    let one = shape(&[Combined], None, "");
    let clusters = [Cluster::start(&one)?, Cluster::start(&Shape { cluster_id: OTHER_CLUSTER_ID, ..one })?];
    let [source, node] = clusters.each_ref().map(|cluster| cluster.node(1));
    let file = node.home().join("east.properties");
    fs::write(&file, format!("bootstrap.servers={}", source.bootstrap()))?;
    administer(
        node,
        &format!("{SET} topic.policies.all.config.retention.ms=..30d topic.policies.all.partitions=1"),
    )?;
    administer(source, "topics create early")?;
    administer(node, &format!("mirrors create east --mirror-config {}", file.display()))?;
    administer(node, "mirrors start east .*")?;
    for (change, violation) in [
        ("create late --config retention.ms=-1", "late violates policy all: config.retention.ms is -1"),
        ("set early retention.ms=-1", "early violates policy all: config.retention.ms is -1"),
    ] {
        administer(source, &format!("topics {change}"))?;
        await_output(node, "mirrors describe east", violation)?;
    }
    administer(node, "mirrors set east topic.properties.exclude=retention.ms")?;
    await_output(node, "topics list", "late")?;
    // A mirror does not replace a recent error with another one.
    eventually_within(TIMEOUT, || {
        ensure!(!administer(node, "mirrors describe east")?.contains("violates"));
        Ok(())
    })?;
    administer(source, "topics grow early -p 2")?;
    await_output(node, "mirrors describe east", "early violates policy all: partitions is 2")?;

    // The last copied retention must not delete records that the source keeps.
    administer(node, "mirrors set east topic.properties.exclude=none")?;
    await_output(node, "mirrors describe east", "early violates policy all: config.retention.ms")?;
    administer(node, "mirrors stop east --force --yes")?;
    let configs: Vec<Value> =
        serde_json::from_str(&administer(node, "configs describe topic early --output json")?)?;
    ensure!(configs.iter().any(|it| it["name"] == "retention.ms" && it["value"] == "-1"), "{configs:?}");
    Ok(())
}

/// Policies that Apache Kafka's controller has stored, and an Ottla broker whose file still has a policy class.
pub fn set_under_apache() -> Result<()> {
    let mut cluster = Cluster::formatted(&shape(&[Controller, Broker], None, ""))?;
    cluster.launch_as(&[1, 2], Implementation::Apache)?;
    let policies = "prod.topics=prod.* prod.partitions=2.. bad.topics=bad.*";
    let policies = Vec::from_iter(policies.split(' ').map(|it| format!("topic.policies.{it}"))).join(" ");
    administer(cluster.node(2), &format!("{SET} {policies}"))?;
    let bad = "topic.policies.bad.partitions";
    fails(administer(cluster.node(2), &format!("{SET} {bad}=many")), "expected a range")?;
    let (config, _) = ClientConfig::load([("bootstrap.servers".to_owned(), cluster.bootstrap())], &[])?;
    let all_brokers = Resource { kind: ConfigResourceType::Broker, name: String::new() };
    Admin::new(&config)?.alter_configs(&all_brokers, &[(bad.into(), ConfigChange::Set("many".into()))])?;
    administer(cluster.node(2), "topics create prod-old")?;
    await_output(cluster.node(2), "topics check", "all brokers hide their values")?;

    let class = "create.topic.policy.class.name=com.example.Policy\n";
    cluster.node_mut(2).stop()?;
    cluster.configure(2, class)?;
    cluster.launch_as(&[2], Implementation::Ottla)?;
    await_log(cluster.node(2), "create.topic.policy.class.name is ignored")?;
    for finding in ["prod-old", "topic.policies.bad.partitions is invalid"] {
        fails(administer(cluster.node(2), "topics check"), finding)?;
    }

    cluster.node_mut(1).stop()?;
    cluster.configure(1, class)?;
    fails(cluster.launch_as(&[1], Implementation::Ottla), "topic.policies")?;
    cluster.configure(1, "")?;
    cluster.launch_as(&[1], Implementation::Ottla)?;
    let node = cluster.node(2);
    fails(administer(node, "topics create prod-new"), "violates policy prod: partitions is 1")?;
    fails(administer(node, "topics create bad"), "topic.policies.bad.partitions is invalid")?;
    administer(node, &format!("{SET} topic.policies.bad.partitions=1"))?;
    administer(node, "topics create bad").map(drop)
}
