//! Prometheus scrapes three nodes, and runs the shipped dashboard and alert rules.
//!
//! Its counters and lags must match a known load, and every query of the dashboard must return data. Killing one node
//! and then a second must fire exactly the expected alerts, whose `for` the test shortens to one second.
//! The alerts of the object store and the balancer take longer to develop, so `promtool` tests them on given series.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::{Consumer, Producer, ShareConsumer, block_on};
use ottla_client::{ClientConfig, Record};
use ottla_e2e::cluster::{TIMEOUT, pause};
use ottla_e2e::disk::Disk;
use ottla_e2e::node::{Implementation, Node, Place, Roles, free_ports};
use ottla_e2e::prometheus::{self, JOB, Prometheus, Sample};
use ottla_e2e::wire::Connection;
use ottla_e2e::{artifacts, process};
use ottla_model::{Offset, TopicPartition};
use regex::Regex;
use serde_json::Value;

pub const TESTS: &[crate::Named] = &[("prometheus", scrapes_and_alerts)];

const PARTITIONS: i32 = 3;
const RECORDS_PER_PARTITION: i64 = 200;
/// The offset that the group commits in each partition.
const COMMITTED: i64 = 150;
/// A group id that has every character which a label value must escape.
const GROUP: &str = "a\"} 1\nb\\";
/// The alerts that depend on the machine which runs the test.
const OF_MACHINE: &str = "OttlaDiskAlmostFull|OttlaNetworkThreadsBusy";

const CONFIGS: &str = "broker.session.timeout.ms=4000\nbroker.heartbeat.interval.ms=500\nmin.insync.replicas=2\n\
    offsets.topic.num.partitions=3\ntransaction.state.log.num.partitions=3\n\
    share.coordinator.state.topic.num.partitions=3\ngroup.share.min.heartbeat.interval.ms=200\n\
    remote.log.storage.system.enable=true\nremote.log.manager.task.interval.ms=500\n\
    rlmm.config.remote.log.metadata.topic.num.partitions=1\nremote.backup.interval.ms=1000\n\
    group.share.heartbeat.interval.ms=200\nsasl.enabled.mechanisms=PLAIN\n\
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT,SSL:SSL\n\
    listener.name.sasl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    user_alice=\"secret\";\n";

/// A node, and its listeners besides the usual two.
struct Monitored {
    node: Node,
    sasl: SocketAddr,
    http: SocketAddr,
}

fn packaged(name: &str) -> PathBuf {
    artifacts::crate_dir().join("../../../packaging/monitoring").join(name)
}

/// Formats three combined nodes on loopback, which tier to the directory `store`.
fn formatted(store: &Path) -> Result<Vec<Monitored>> {
    let ports: [SocketAddr; 15] = free_ports()?;
    let ports = || (1..).zip(ports.as_chunks::<5>().0);
    let voters: Vec<String> = ports().map(|(id, [_, controller, ..])| format!("{id}@{controller}")).collect();
    let format = |(id, &[broker, controller, sasl, tls, http]): (i32, &[SocketAddr; 5])| {
        let listeners = format!("PLAINTEXT://{broker},CONTROLLER://{controller},SASL://{sasl},SSL://{tls}");
        let extra = format!(
            "{CONFIGS}controller.quorum.voters={}\nhttp.listener={http}\nlisteners={listeners}\n\
             advertised.listeners={listeners}\nssl.keystore.type=PEM\nssl.keystore.location={}\n\
             remote.storage.url=file://{}\n",
            voters.join(","),
            artifacts::crate_dir().join("../../engines/tls/testdata/ed25519.pem").display(),
            store.display()
        );
        let place =
            Place { id, roles: Roles::Combined, broker, controller, namespace: None, disk: Disk::Plain };
        let node = Node::create(Implementation::Ottla, place, &extra)?;
        node.format(&[])?;
        Ok(Monitored { node, sasl, http })
    };
    ports().map(format).collect()
}

fn await_readiness(http: SocketAddr, expected: &str) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = prometheus::get(http, "/health/ready");
        let status = if expected == "ready" { 200 } else { 503 };
        if response.as_ref().is_ok_and(|response| *response == (status, format!("{expected}\n"))) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "/health/ready of {http} is {response:?}, not {expected:?}");
        pause();
    }
}

fn scrapes_and_alerts() -> Result<()> {
    let mut check = process::bound("promtool");
    check.args(["check", "rules"]).arg(packaged("alerts.yml"));
    let checked = process::output(check, TIMEOUT)?;
    ensure!(checked.status.success(), "{checked:?}");
    let mut test = process::bound("promtool");
    let testdata = artifacts::crate_dir().join("testdata");
    test.args(["test", "rules"]).args(
        [
            "tier-alerts.yml",
            "balancer-alerts.yml",
            "lag-alerts.yml",
            "queue-alerts.yml",
            "mirror-alerts.yml",
            "remote-replication-alerts.yml",
            "scrub-alerts.yml",
            "iceberg-alerts.yml",
        ]
        .map(|name| testdata.join(name)),
    );
    let tested = process::output(test, TIMEOUT)?;
    ensure!(tested.status.success(), "{tested:?}");
    let rules = fs::read_to_string(packaged("alerts.yml"))?;
    let rules = Regex::new(r"for: \d+m")?.replace_all(&rules, "for: 1s");

    let store = tempfile::tempdir()?;
    let mut nodes = formatted(store.path())?;
    let prometheus = Prometheus::start(&Vec::from_iter(nodes.iter().map(|it| it.http)), &rules)?;
    nodes[0].node.spawn_as(Implementation::Ottla)?;
    await_readiness(nodes[0].http, "not ready: no active controller is reachable")?;
    ensure!(prometheus::get(nodes[0].http, "/health/live")?.0 == 200, "a node without a quorum is live");
    nodes[1..].iter_mut().try_for_each(|it| it.node.spawn_as(Implementation::Ottla))?;
    nodes.iter().try_for_each(|it| it.node.explained(await_readiness(it.http, "ready")))?;

    let outcome = load(&prometheus, &nodes).and_then(|()| check_counters(&prometheus, &nodes));
    nodes[0].node.explained(outcome)?;
    check_dashboard(&prometheus, &nodes)?;
    await_alerts(&prometheus, &[])?;

    // Node 1 reports the series of the whole cluster, which node 2 must take over.
    nodes[0].node.kill()?;
    await_alerts(&prometheus, &["OttlaBrokerFenced", "OttlaNodeDown", "OttlaUnderReplicatedPartitions"])?;
    let down = format!("ALERTS{{alertname=\"OttlaNodeDown\",instance=\"{}\"}}", nodes[0].http);
    prometheus.await_value(&down, 1.0)?;
    prometheus.await_value("kafka_brokers", 2.0)?;
    check_lag(&prometheus)?;
    let logs = nodes[1].node.logged() + &nodes[2].node.logged();
    ensure!(logs.contains("WARN fencing broker"), "{logs}");

    nodes[1].node.kill()?;
    await_readiness(nodes[2].http, "not ready: no active controller is reachable")?;
    prometheus.await_value("ALERTS{alertname=\"OttlaNoActiveController\",alertstate=\"firing\"}", 1.0)?;
    let deadline = Instant::now() + TIMEOUT;
    while !nodes[2].node.logged().contains("WARN lost the metadata quorum: fewer than 2 of 3 voters") {
        ensure!(Instant::now() < deadline, "no warning of the lost quorum:\n{}", nodes[2].node.logged());
        pause();
    }
    Ok(())
}

/// Produces and consumes a known load, and uses each feature that the dashboard shows.
fn load(prometheus: &Prometheus, nodes: &[Monitored]) -> Result<()> {
    let bootstrap = nodes[0].node.bootstrap();
    let config = |pairs: &[(&str, &str)]| {
        ClientConfig::from_pairs(
            [("bootstrap.servers", bootstrap.as_str())].into_iter().chain(pairs.iter().copied()),
        )
    };
    let mut connection = nodes[0].node.connect(TIMEOUT)?;
    connection.request_topic("orders", PARTITIONS, 3, &[])?;
    connection.request_topic(
        "jobs",
        1,
        3,
        &[("max.message.bytes", "1000"), ("delivery.mode", "scheduled")],
    )?;
    connection.request_topic("archive", 1, 3, &[("remote.storage.enable", "true")])?;

    let producer = Producer::new(&config(&[])?)?;
    let mut receipts = Vec::new();
    for partition in 0..PARTITIONS {
        for _ in 0..RECORDS_PER_PARTITION {
            receipts.push(producer.send(Record::to("orders").partition(partition).value(&[7; 100]))?);
        }
    }
    receipts.into_iter().try_for_each(|receipt| block_on(receipt).map(drop))?;
    ensure!(
        block_on(producer.send(Record::to("jobs").value(&[7; 2000]))?).is_err(),
        "the record is too large"
    );

    let partitions = || (0..PARTITIONS).map(|index| TopicPartition::new("orders", index));
    let reader = [("group.id", GROUP), ("enable.auto.commit", "false"), ("auto.offset.reset", "earliest")];
    let mut consumer = Consumer::new(&config(&reader)?)?;
    consumer.assign(partitions())?;
    let (deadline, mut left) = (Instant::now() + TIMEOUT, i64::from(PARTITIONS) * RECORDS_PER_PARTITION);
    while left > 0 {
        ensure!(Instant::now() < deadline, "{left} records were not consumed");
        left -= consumer.poll(Duration::from_millis(200))?.len() as i64;
    }
    consumer.commit_offsets(partitions().map(|it| (it, Offset(COMMITTED).into())).collect())?;
    consumer.close()?;

    // A share group starts at the end of the log, so it has state once it has received a new record.
    let mut worker = ShareConsumer::new(&config(&[("group.id", "workers")])?)?;
    worker.subscribe(["jobs"])?;
    while worker.poll(Duration::from_millis(200))?.is_empty() {
        ensure!(Instant::now() < deadline, "the share consumer received no record");
        block_on(producer.send(Record::to("jobs").value("job"))?)?;
    }
    prometheus.await_value("ottla_share_group_blocked{group='workers',topic='jobs'}", 0.0)?;
    worker.close()?;

    let transactional = Producer::new(&config(&[("transactional.id", "t")])?)?;
    transactional.init_transactions()?;
    for commits in [true, true, false] {
        transactional.begin_transaction()?;
        block_on(transactional.send(Record::to("jobs").value("job"))?)?;
        if commits { transactional.commit_transaction() } else { transactional.abort_transaction() }?;
    }

    Connection::open(nodes[1].sasl, TIMEOUT)?.log_in("alice", "secret")?;
    ensure!(
        Connection::open(nodes[2].sasl, TIMEOUT)?.log_in("alice", "wrong").is_err(),
        "the password is wrong"
    );
    Ok(())
}

fn check_counters(prometheus: &Prometheus, nodes: &[Monitored]) -> Result<()> {
    let records = (i64::from(PARTITIONS) * RECORDS_PER_PARTITION) as f64;
    let mut bytes = 0.0;
    for partition in 0..PARTITIONS {
        let log =
            |it: &Monitored| it.node.log_of(&format!("orders-{partition}")).join(format!("{:020}.log", 0));
        bytes += fs::metadata(log(&nodes[0]))?.len() as f64;
    }
    for (query, expected) in [
        ("sum(kafka_server_brokertopicmetrics_messagesin_total{topic='orders'})", records),
        ("sum(kafka_server_brokertopicmetrics_bytesin_total{topic='orders'})", bytes),
        ("sum(kafka_server_brokertopicmetrics_bytesout_total{topic='orders'})", bytes),
        ("sum(kafka_log_log_size{topic='orders'})", 3.0 * bytes),
        ("sum(kafka_topic_partition_current_offset{topic='orders'})", records),
        ("sum(kafka_topic_partition_in_sync_replica{topic='orders'})", 9.0),
        ("kafka_topic_partitions{topic='orders'}", 3.0),
        ("kafka_brokers", 3.0),
        ("sum(ottla_tier_store_available)", 3.0),
        ("count(ottla_tier_remote_bytes{topic='archive'})", 1.0),
        ("count(kafka_broker_info)", 3.0),
        ("sum(kafka_controller_kafkacontroller_activecontrollercount)", 1.0),
        ("count(kafka_server_raftmetrics_current_state{current_state='follower'})", 2.0),
        ("sum(kafka_server_brokertopicmetrics_failedproducerequests_total{topic='jobs'})", 1.0),
        ("sum(ottla_transactions_total{result='commit'})", 2.0),
        ("sum(ottla_transactions_total{result='abort'})", 1.0),
        ("sum(ottla_logins_total{result='success'})", 1.0),
        ("sum(ottla_logins_total{result='credentials'})", 1.0),
        // Three transactional records and their markers follow what the share group has seen.
        ("count(ottla_share_group_lag{group='workers',topic='jobs'} >= 6)", 1.0),
    ] {
        prometheus.await_value(query, expected)?;
    }
    check_lag(prometheus)
}

/// Checks that each partition's lag has one series, although its leader and the group's coordinator differ.
fn check_lag(prometheus: &Prometheus) -> Result<()> {
    let lag = (RECORDS_PER_PARTITION - COMMITTED) as f64;
    prometheus.await_result("kafka_consumergroup_lag", |samples| {
        let is_right = |(labels, value): &Sample| labels["consumergroup"] == GROUP && *value == lag;
        samples.len() == PARTITIONS as usize && samples.iter().all(is_right)
    })?;
    prometheus.await_value("kafka_consumergroup_lag_sum", f64::from(PARTITIONS) * lag)
}

fn check_dashboard(prometheus: &Prometheus, nodes: &[Monitored]) -> Result<()> {
    let dashboard: Value = serde_json::from_slice(&fs::read(packaged("dashboard.json"))?)?;
    let panels = dashboard["panels"].as_array().context("the dashboard has no panels")?;
    let targets: Vec<&Value> =
        panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten().collect();
    ensure!(targets.len() > 30, "only {} queries were found", targets.len());
    // A quantile needs a request between two scrapes.
    let producer = Producer::new(&ClientConfig::new(&nodes[0].node.bootstrap()))?;
    block_on(producer.send(Record::to("jobs").value("job"))?)?;
    for target in targets {
        let query = target["expr"].as_str().context("a target has no query")?;
        let query = query.replace("$job", JOB).replace("$__rate_interval", "5m");
        prometheus
            .await_result(&query, |all| !all.is_empty() && all.iter().all(|(_, value)| value.is_finite()))?;
    }
    // A rule that reads a misspelled series would never fire.
    let rules = fs::read_to_string(packaged("alerts.yml"))?;
    // The series of mirrors need a second cluster. The test of `ottla mirrors` checks their names.
    // So does that of `ottla iceberg` for its own.
    // That of signing keys needs an identity provider, and `security::user_groups` checks it.
    // That of a held key needs a blocked group in key order, and the server's test of that checks it.
    let is_elsewhere = |name: &str| {
        name.starts_with("ottla_mirror_")
            || name.starts_with("ottla_iceberg_")
            || ["ottla_jwks_usable", "ottla_share_group_held_by_offset"].contains(&name)
    };
    let names = Regex::new(r"\b(kafka|ottla)_\w+")?;
    for name in names.find_iter(&rules).filter(|name| !is_elsewhere(name.as_str())) {
        // The share group's consumer has stopped.
        let is_past = ["ottla_share_group_blocked", "ottla_share_group_full"].contains(&name.as_str());
        let query =
            if is_past { format!("last_over_time({}[1h])", name.as_str()) } else { name.as_str().into() };
        prometheus.await_result(&query, |all| !all.is_empty())?;
    }
    Ok(())
}

/// Waits until exactly these alerts fire.
fn await_alerts(prometheus: &Prometheus, expected: &[&str]) -> Result<()> {
    let query = format!("ALERTS{{alertstate=\"firing\",alertname!~\"{OF_MACHINE}\"}}");
    prometheus.await_result(&query, |alerts| {
        let names: BTreeSet<&str> = alerts.iter().map(|(labels, _)| labels["alertname"].as_str()).collect();
        names.into_iter().eq(expected.iter().copied())
    })
}
