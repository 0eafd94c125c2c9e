//! Clusters that mix Apache Kafka 4.4.0, 4.3.1 and Ottla. Every implementation leads and follows, in both roles, and an
//! Apache Kafka cluster is migrated node by node under load and rolled back.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::ClientConfig;
use ottla_client::blocking::{Admin, Consumer};
use ottla_e2e::cluster::{Cluster, JOINING, Shape, TIMEOUT, Voters, pause};
use ottla_e2e::load::Load;
use ottla_e2e::node::{Implementation, Roles};
use ottla_e2e::tools::Jars;
use ottla_e2e::wire::Connection;
use ottla_e2e::{artifacts, process, tools};
use ottla_model::TopicPartition;

use crate::Named;
use crate::clients_suite::disturbed::{begin_in_java, end_in_java};

pub const TESTS: &[Named] = &[
    ("every_implementation_leads_and_follows", every_implementation_leads_and_follows),
    ("rolling_migration", || rolling_migration(Shape::of(&[Implementation::Apache; 3]))),
    ("rolling_migration_of_the_release_before", || rolling_migration(Shape::apart(Implementation::Apache43))),
    ("controller_of_apache", || {
        apart(Implementation::Apache, [Implementation::under_test(); 3], Voters::Static)
    }),
    ("brokers_of_apache", || {
        apart(
            Implementation::under_test(),
            [Implementation::Apache, Implementation::Apache43, Implementation::under_test()],
            Voters::Dynamic,
        )
    }),
    ("transactions_end_where_others_lead", transactions_end_where_others_lead),
];

pub const TOPIC: &str = "mixed";
const OFFSETS: &str = "__consumer_offsets";
/// The first snapshot, which holds what a directory was formatted with.
const BOOTSTRAP: &str = "00000000000000000000-0000000000.checkpoint";

/// Leaders return to where they are preferred within seconds; snapshots are made of a few records.
pub const LIVELY: &str = "leader.imbalance.check.interval.seconds=2
metadata.log.max.record.bytes.between.snapshots=4096
";

/// A mixed quorum elects each implementation, and each leads a partition that the others follow. Under each leader, a
/// node with an empty directory joins.
fn every_implementation_leads_and_follows() -> Result<()> {
    let mut shape =
        Shape::of(&[Implementation::under_test(), Implementation::Apache, Implementation::Apache43]);
    shape.extra = format!("{LIVELY}{JOINING}");
    let mut cluster = Cluster::start(&shape)?;
    let outcome = rotate(&mut cluster);
    cluster.explained(outcome)
}

fn rotate(cluster: &mut Cluster) -> Result<()> {
    let mut load = loaded(cluster)?;
    let mut active = BTreeSet::new();
    for round in 1.. {
        let id = cluster.active_controller()?;
        if active.insert(id) {
            join_with_nothing(cluster, id, if id == 1 { 2 } else { 1 })?;
        }
        compare_offers(cluster, id)?;
        cluster.create_topic(&format!("made-{round}-by-{id}"), 1, 3)?;
        if active.len() == 3 {
            break;
        }
        ensure!(round < 30, "only {active:?} became the active controller");
        // The others elect one of them; the paused one finds itself deposed.
        let committed = load.committed()?;
        cluster.pause(id)?;
        cluster.active_controller()?;
        cluster.resume(id)?;
        cluster.await_in_sync()?;
        load.check_group(&committed)?;
    }
    await_spread(cluster)?;
    load.await_progress(300)?;
    finish(cluster, load)?;
    verify_replicas(cluster, TOPIC)
}

/// A node whose disk was replaced fetches the active controller's newest snapshot, then what comes after it.
fn join_with_nothing(cluster: &mut Cluster, active: i32, id: i32) -> Result<()> {
    let log = metadata_log(cluster, active);
    newer_snapshot(&log, &log.join(BOOTSTRAP))?;
    cluster.kill(&[id])?;
    cluster.replace(id)?;
    let segments = artifacts::sorted(&metadata_log(cluster, id), "log")?;
    let first = segments.first().context("find the metadata log")?;
    ensure!(!first.ends_with("00000000000000000000.log"), "node {id} was not sent a snapshot");
    cluster.await_in_sync()
}

/// Brokers offer forwarded APIs only as far as the active controller serves them, so Ottla and Apache Kafka 4.4.0
/// eventually offer the same versions.
fn compare_offers(cluster: &Cluster, active: i32) -> Result<()> {
    // All that are passed on but those of security.
    let passed_on = [19, 20, 33, 37, 43, 44, 45, 46, 49, 55, 57, 64, 80, 81, 94];
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let offered = |id| {
            let offered = cluster.offered(id)?;
            anyhow::Ok(passed_on.map(|key| (key, offered.get(&key).copied())))
        };
        let outcome = offered(1).and_then(|ours| Ok((ours, offered(2)?)));
        if outcome.as_ref().is_ok_and(|(ours, theirs)| ours == theirs) {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "with {active} as the active controller, the offered API versions differ: {outcome:?}"
        );
        pause();
    }
}

/// Stop one, start the other on its directory, wait until in sync, next; then back. Apache's tools read what the
/// other one wrote.
fn rolling_migration(mut shape: Shape) -> Result<()> {
    // The newest features that Apache's metadata shell knows.
    shape.release = Some("4.3");
    shape.extra = LIVELY.into();
    let mut cluster = Cluster::start(&shape)?;
    let outcome = migrate(&mut cluster, shape.members[0].0);
    cluster.explained(outcome)
}

fn migrate(cluster: &mut Cluster, from: Implementation) -> Result<()> {
    let mut load = loaded(cluster)?;
    for (way, implementation) in [("there", Implementation::under_test()), ("back", from)] {
        let mut found = BTreeMap::new();
        for id in 1..=3 {
            let committed = load.committed()?;
            // A broker, and a controller if they are apart.
            let moved: Vec<i32> = cluster.others(0).into_iter().filter(|other| other % 3 == id % 3).collect();
            for id in &moved {
                cluster.node_mut(*id).stop()?;
                let log = metadata_log(cluster, *id);
                found
                    .insert(*id, artifacts::sorted(&log, "checkpoint")?.pop().unwrap_or(log.join(BOOTSTRAP)));
            }
            cluster.launch_as(&moved, implementation)?;
            cluster.await_in_sync().with_context(|| format!("after {moved:?} became {implementation:?}"))?;
            load.await_progress(200)?;
            load.check_group(&committed)?;
        }
        // All nodes now run this implementation, so it leads everything and writes its own snapshot.
        cluster.create_topic(&format!("made-{way}"), 6, 3)?;
        await_spread(cluster)?;
        for id in cluster.controllers() {
            let written = newer_snapshot(&metadata_log(cluster, id), &found[&id])
                .and_then(|snapshot| read_metadata(cluster, id, &snapshot));
            written.with_context(|| format!("what {implementation:?} wrote on node {id}"))?;
        }
    }
    finish(cluster, load)
}

/// A controller of one implementation with brokers of others, one of which is killed and restarted.
fn apart(controller: Implementation, brokers: [Implementation; 3], voters: Voters) -> Result<()> {
    let mut shape = Shape::of(&brokers);
    shape.members = brokers.iter().map(|implementation| (*implementation, Roles::Broker)).collect();
    shape.members.push((controller, Roles::Controller));
    shape.voters = voters;
    // When the machine stalls, Apache's controller fences all, and librdkafka's clients find none of them again.
    shape.extra = format!("{LIVELY}broker.session.timeout.ms=10000\n");
    let mut cluster = Cluster::start(&shape)?;
    let outcome = (|| {
        let mut load = loaded(&mut cluster)?;
        for id in [3, 4] {
            cluster.kill(&[id])?;
            load.await_progress(100)?;
            cluster.launch(&[id])?;
            cluster.await_in_sync()?;
            load.await_progress(100)?;
        }
        await_spread(&mut cluster)?;
        load.await_progress(100)?;
        finish(&mut cluster, load)
    })();
    cluster.explained(outcome)
}

fn loaded(cluster: &mut Cluster) -> Result<Load> {
    cluster.create_topic(TOPIC, 3, 3)?;
    let mut load = cluster.load(TOPIC)?;
    load.await_progress(300)?;
    Ok(load)
}

pub fn finish(cluster: &mut Cluster, load: Load) -> Result<()> {
    let audit = load.finish()?;
    cluster.await_in_sync()?;
    let bytes = cluster.await_equal_logs(TOPIC)? + cluster.await_equal_logs(OFFSETS)?;
    let metadata = cluster.compare_metadata()?;
    eprintln!("e2e: {audit}; {bytes} bytes of logs and {metadata} of the metadata log equal on all replicas");
    Ok(())
}

/// Waits until each broker leads one partition of the topic.
pub fn await_spread(cluster: &mut Cluster) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let metadata = cluster.metadata()?;
        let leaders: BTreeSet<i32> =
            (0..3).filter_map(|p| Some(metadata.partitions.get(&(TOPIC.into(), p))?.leader)).collect();
        if leaders == BTreeSet::from([1, 2, 3]) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{TOPIC} is led by {leaders:?} only");
        pause();
    }
}

/// Apache's tools on a node's metadata log and a snapshot.
fn read_metadata(cluster: &Cluster, id: i32, snapshot: &Path) -> Result<()> {
    let dir = metadata_log(cluster, id);
    let log = artifacts::sorted(&dir, "log")?.pop().context("find a segment of the metadata log")?;
    for file in [log.as_path(), snapshot] {
        let printed =
            tool("kafka-dump-log", &["--cluster-metadata-decoder", "--files", &file.display().to_string()])?;
        ensure!(printed.contains("payload: {\"type\":"), "no record in {}:\n{printed}", file.display());
        for word in ["Could not", "Error", "error", "isvalid: false"] {
            ensure!(!printed.contains(word), "{word:?} in {}:\n{printed}", file.display());
        }
    }
    // The shell needs the directory's lock, so it gets a copy. It never exits on a snapshot, from any implementation.
    let copy = cluster.node(id).home().join("copy");
    std::fs::create_dir_all(&copy).context("create a directory for a segment")?;
    let file = copy.join(log.file_name().context("the segment has no file name")?);
    std::fs::copy(&log, &file).context("copy a segment")?;
    let arguments = ["--snapshot", &file.display().to_string(), "ls", "/image/topics/byName"];
    let deadline = Instant::now() + Duration::from_secs(20);
    // The shell runs commands while it is still loading the log.
    while !tool("kafka-metadata-shell", &arguments)?.contains(TOPIC) {
        ensure!(Instant::now() < deadline, "the shell finds no {TOPIC} in {}", file.display());
    }
    Ok(())
}

/// Apache's kafka-replica-verification reads every replica of a topic, wherever it lies, and compares them until it is
/// ended.
pub fn verify_replicas(cluster: &Cluster, topic: &str) -> Result<()> {
    let said = cluster.node(1).home().join("verification");
    let file = File::create(&said).context("create a file for what the tool says")?;
    let mut java = process::bound("java");
    java.args(["-cp", &artifacts::jars("tools")?, "org.apache.kafka.tools.ReplicaVerificationTool"]);
    java.args(["--broker-list", &cluster.bootstrap(), "--topics-include", topic]);
    // From the beginning: it would wait for new records otherwise.
    java.args(["--time", "-2", "--report-interval-ms", "500"]);
    java.stdout(file.try_clone().context("share a file")?).stderr(file);
    let mut child = process::spawn(java)?;
    let deadline = Instant::now() + TIMEOUT;
    let outcome = loop {
        let text = std::fs::read_to_string(&said).context("read what the tool says")?;
        if text.contains("unmatched checksum") {
            break Err(anyhow::anyhow!("replicas of {topic} differ:\n{text}"));
        }
        if text.contains("max lag is 0 for") {
            break Ok(());
        }
        if Instant::now() > deadline || !matches!(child.try_wait(), Ok(None)) {
            break Err(anyhow::anyhow!("kafka-replica-verification never reports zero lag:\n{text}"));
        }
        pause();
    };
    let _ = child.kill();
    child.wait().context("wait for the tool's end")?;
    outcome
}

fn metadata_log(cluster: &Cluster, id: i32) -> PathBuf {
    cluster.node(id).data().join("__cluster_metadata-0")
}

/// Waits for a snapshot in a metadata log's directory that is newer than one that was there.
fn newer_snapshot(dir: &Path, known: &Path) -> Result<PathBuf> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // Their names begin with the offset.
        if let Some(path) = artifacts::sorted(dir, "checkpoint")?.pop().filter(|path| path > known) {
            return Ok(path);
        }
        ensure!(Instant::now() < deadline, "no snapshot newer than {}", known.display());
        pause();
    }
}

fn tool(script: &str, arguments: &[&str]) -> Result<String> {
    let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
    let outcome = tools::runner()?.tool(Jars::Tools, script, &arguments, b"", Duration::from_secs(40))?;
    ensure!(outcome.status == 0, "{script} {arguments:?} failed: {}{}", outcome.stdout, outcome.stderr);
    Ok(outcome.stdout)
}

/// A transaction that begins while Apache Kafka leads ends where Ottla does: its coordinator, which stays, has the end
/// written into the records and into what was committed for a group.
fn transactions_end_where_others_lead() -> Result<()> {
    let mut shape = Shape::of(&[Implementation::Apache; 3]);
    shape.extra = "transaction.state.log.num.partitions=1\noffsets.topic.num.partitions=1\n".into();
    let mut cluster = Cluster::start(&shape)?;
    let outcome = end_transaction(&mut cluster);
    cluster.explained(outcome)
}

fn end_transaction(cluster: &mut Cluster) -> Result<()> {
    const TOPIC: &str = "transacted";
    cluster.create_topic(TOPIC, 1, 3)?;
    let producer = begin_in_java("transaction", &cluster.bootstrap(), TOPIC)?;
    let coordinator = cluster.leader("__transaction_state", 0)?;
    let moved = cluster.others(coordinator)[0];
    cluster.node_mut(moved).stop()?;
    cluster.launch_as(&[moved], Implementation::under_test())?;
    cluster.await_in_sync()?;
    for topic in [TOPIC, OFFSETS] {
        let address = cluster.node(coordinator).address();
        Connection::open(address, TIMEOUT)?.reassign(topic, 0, &[moved])?;
        cluster.leader_among(topic, 0, |leader| leader == moved)?;
    }
    end_in_java(producer)?;
    let config = ClientConfig::new(&cluster.bootstrap())
        .with("isolation.level", "read_committed")?
        .with("auto.offset.reset", "earliest")?;
    let partition = TopicPartition::new(TOPIC, 0);
    let mut consumer = Consumer::new(&config)?;
    consumer.assign([partition.clone()])?;
    let (mut read, deadline) = (0, Instant::now() + TIMEOUT);
    while read < 10 {
        ensure!(Instant::now() < deadline, "{read} of 10 committed records are seen");
        read += consumer.poll(Duration::from_millis(200))?.into_iter().count();
    }
    let admin = Admin::new(&config)?;
    loop {
        let committed = admin.committed_offsets(TOPIC)?;
        if committed.get(&partition).is_some_and(|committed| committed.offset.0 == 5) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "unexpected committed offsets of the group: {committed:?}");
        pause();
    }
}
