//! `ottla restore` with real nodes, whose store is a directory.

mod slips;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use ottla_model::ErrorCode;
use ottla_poll::until_value;
use ottla_timers::Timer;
use serde_json::{Value, json};

use crate::commands::{file, json, run};
use crate::processes::{COMBINED, Cluster};
use crate::schema_validation::{Producer, Registry, batch, framed};
use crate::{stderr, stdout};

/// Gives each batch its own segment. The last one stays active, and so is never tiered.
const TIERED: &str = "--config remote.storage.enable=true --config internal.segment.bytes=100";

impl Cluster {
    /// Like [`Self::new`], for nodes with an authorizer, tiering and backups.
    fn with_store(store: &Path, quorum: &str, nodes: &[(i32, &'static str)]) -> Self {
        let cluster = Self::new(quorum, nodes);
        let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        for id in cluster.ids() {
            cluster.configure(id, &format!("{authorizer}\nsuper.users=User:ANONYMOUS"));
            cluster.configure(id, "remote.log.storage.system.enable=true");
        }
        let (store, factor) = (store.display(), cluster.brokers().count());
        cluster.configure_brokers(&format!(
            "remote.storage.url=file://{store}\nremote.backup.interval.ms=200\n\
             remote.log.manager.task.interval.ms=100\nrlmm.config.remote.log.metadata.topic.num.partitions=3\n\
             offsets.topic.num.partitions=3\noffsets.topic.replication.factor={factor}\n\
             transaction.state.log.num.partitions=1\ntransaction.state.log.replication.factor=1\n\
             transaction.state.log.min.isr=1\ngroup.initial.rebalance.delay.ms=0"
        ));
        cluster
    }

    /// Formats and starts a cluster of combined nodes.
    fn formatted(store: &Path, ids: &[i32]) -> Self {
        let mut cluster =
            Self::with_store(store, "voters", &Vec::from_iter(ids.iter().map(|id| (*id, COMBINED))));
        cluster.format();
        cluster.start();
        cluster
    }

    /// Returns the URL of the store with which the cluster was created.
    fn url(&self) -> String {
        let text = fs::read_to_string(self.path(self.brokers().next().unwrap().id, "properties")).unwrap();
        text.lines().find_map(|line| line.strip_prefix("remote.storage.url=")).unwrap().to_owned()
    }

    fn restore(&self, id: i32, options: &str) -> Output {
        self.offline(id, &format!("restore --from {} {options}", self.url()))
    }

    /// Returns the report of a restore that must succeed.
    fn restored(&self, id: i32, options: &str) -> Value {
        let output = self.restore(id, &format!("{options} --output json"));
        assert!(output.status.success(), "{}", stderr(&output));
        serde_json::from_str(stdout(&output)).unwrap()
    }

    /// Waits until a dry run would restore these partitions, each as `name beginning..end`, and this many offsets.
    fn await_backup(&self, options: &str, partitions: &[&str], group_offsets: usize) {
        let id = self.brokers().next().unwrap().id;
        let dry_run = || self.restore(id, &format!("{options} --dry-run --output json"));
        until_value(dry_run, |output| {
            let report: Value = serde_json::from_str(stdout(output)).unwrap_or_default();
            ranges(&report) == partitions && report["group_offsets"] == group_offsets
        });
    }

    /// Sends each value to a partition in a batch of its own.
    fn produce(&self, topic_and_options: &str, values: &str) {
        values
            .split(' ')
            .for_each(|value| drop(self.run(&format!("produce {topic_and_options} --value {value}"))));
    }

    /// Returns the records of a partition as `offset:value`.
    fn consume(&self, partition_and_options: &str) -> String {
        self.run(&format!("consume {partition_and_options} -e -f %o:%s\\n"))
            .replace('\n', " ")
            .trim()
            .to_owned()
    }

    fn committed_offset(&self, group: &str) -> Value {
        let described = json(&self.bootstrap(), &format!("groups describe {group}"));
        described[0]["partitions"][0]["committed_offset"].clone()
    }
}

fn ranges(report: &Value) -> Vec<String> {
    let range = |it: &Value| {
        format!("{}-{} {}..{}", it["topic"].as_str().unwrap(), it["partition"], it["beginning"], it["end"])
    };
    report["partitions"].as_array().into_iter().flatten().map(range).collect()
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, words: &str) {
    assert_eq!(output.status.code(), Some(code), "{}", stderr(output));
    assert!(stderr(output).contains(words), "{}", stderr(output));
}

/// Slow because it runs two clusters and more than forty commands.
#[test]
fn three_nodes_restored_from_one_have_its_records_offsets_configs_acls_and_users() {
    let store = tempfile::tempdir().unwrap();
    let old = Cluster::formatted(store.path(), &[1]);
    old.run(&format!("topics create orders -p 2 {TIERED} --config retention.ms=30d"));
    old.run("topics create state -p 1 --config cleanup.policy=compact");
    old.run("users set alice --password hunter2");
    old.run("acls add alice --consumer --topic orders --group billing");
    old.produce("orders -p 0", "a b c d e");
    old.run("records delete orders:0 --before 2 --yes");
    // The marker that commits `y` is in the active segment.
    old.produce("orders -p 1 --transactional-id t", "x y");
    old.produce("state -k k", "v");
    old.run("groups reset billing orders:0 --to-offset 3 --yes");
    old.run("groups reset ahead orders:0 --to-latest --yes");
    let expected = ["orders-0 2..4", "orders-1 0..4", "state-0 0..0"];
    old.await_backup("", &expected, 2);

    let mut new = Cluster::with_store(store.path(), "voters", &[(4, COMBINED), (5, COMBINED), (6, COMBINED)]);
    assert_fails(&new.restore(4, ""), 1, "cluster 6XNTQ4fEQAaDabDiSpW6Rw is still running");
    assert_fails(&old.restore(1, ""), 1, "is already formatted");
    let topic_id = json(&old.bootstrap(), "topics describe orders")[0]["topic_id"].clone();
    drop(old);
    let _timer = Timer::HeartbeatSilence.set_ms(0);
    let dry_run = new.restore(4, "--dry-run --topics ord.*");
    let rows =
        stdout(&dry_run).lines().map(|line| line.split_whitespace().take(5).collect::<Vec<_>>().join(" "));
    let rows: Vec<_> = rows.filter(|row| row.starts_with("orders") || row.starts_with("state")).collect();
    assert_eq!(rows, ["orders 0 4 2 3", "orders 1 5 0 2"], "{dry_run:?}");
    assert!(!new.path(4, "data").exists());

    let reports = [4, 5, 6].map(|id| new.restored(id, ""));
    assert_eq!(ranges(&reports[0]), expected);
    new.start();
    let cluster_id = json(&new.bootstrap(), "cluster id")["cluster_id"].clone();
    assert!(reports.iter().all(|it| it["cluster_id"] == cluster_id && it["source_cluster_id"] != cluster_id));
    assert_eq!(json(&new.bootstrap(), "topics describe orders")[0]["topic_id"], topic_id);
    assert!(new.run("configs describe topic orders").contains("2592000000"));
    assert!(new.run("configs describe topic state").contains("compact"));
    assert_eq!([new.committed_offset("billing"), new.committed_offset("ahead")], [3, 4]);
    assert_eq!((new.consume("orders:0"), new.consume("state")), ("2:c 3:d".to_owned(), String::new()));
    assert_eq!(new.consume("orders:1 --read-committed"), "0:x");

    new.produce("orders -p 0", "f g");
    new.produce("orders -p 1 --transactional-id t", "z");
    assert_eq!(new.consume("orders:1"), "0:x 2:y 4:z");
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=alice \
                 -X sasl.password=hunter2";
    let as_alice = |words: &str| run(&new.nodes[0].sasl, &format!("{words} {login}"));
    assert_eq!(stdout(&as_alice("consume orders:0 -e")), "c\nd\nf\ng\n");
    assert_eq!(as_alice("produce orders --value no").status.code(), Some(1));
    // Tiering and the backup continue.
    new.await_backup("", &["orders-0 2..5", "orders-1 0..6", "state-0 0..0"], 2);
    assert!(!new.logs().contains("ERROR") && !new.logs().contains("after a crash"));
}

#[test]
fn replicated_cluster_is_restored_to_separate_roles_with_a_dynamic_quorum_and_then_to_one_node() {
    let store = tempfile::tempdir().unwrap();
    let old = Cluster::formatted(store.path(), &[1, 2, 3]);
    old.run(&format!("topics create orders -p 1 --replication 3 {TIERED}"));
    old.produce("orders --transactional-id t", "a b");
    old.run("groups reset billing orders --to-offset 1 --yes");
    old.await_backup("", &["orders-0 0..4"], 1);
    drop(old);
    let _timer = Timer::HeartbeatSilence.set_ms(0);

    let roles = [(10, "controller"), (11, "broker"), (12, "broker")];
    let mut second = Cluster::with_store(store.path(), "bootstrap.servers", &roles);
    assert_fails(&second.restore(12, "--dry-run"), 2, "name them with --brokers");
    let initial = format!("--brokers 11,12 -I 10@{}:fBz4bTzOSm2pHzSsPgJDpA", second.nodes[0].controller);
    let reports =
        [(10, &*initial), (11, &*initial), (12, "--brokers 12,11")].map(|(id, it)| second.restored(id, it));
    assert!(reports.iter().all(|it| it["cluster_id"] == reports[0]["cluster_id"]), "{reports:?}");
    assert_eq!(reports[0]["partitions"][0]["replicas"], json!([11, 12]));
    second.start();
    second.produce("orders", "c d");
    assert_eq!(second.consume("orders --read-committed"), "0:a 4:c 5:d");
    assert_eq!(second.committed_offset("billing"), 1);
    second.run("groups reset audit orders --to-offset 4 --yes");
    second.await_backup("--brokers 11,12", &["orders-0 0..5"], 2);
    drop(second);

    let mut third = Cluster::with_store(store.path(), "bootstrap.servers", &[(1, COMBINED)]);
    assert_eq!(third.restored(1, "--standalone")["source_cluster_id"], reports[0]["cluster_id"]);
    third.start();
    assert!(third.stop(1));
    third.start();
    assert_eq!(third.consume("orders --read-committed"), "0:a 4:c");
    assert_eq!([third.committed_offset("billing"), third.committed_offset("audit")], [1, 4]);
}

#[test]
fn schemas_are_restored_with_any_selection_and_new_ids_are_above_the_old_ones() {
    let store = tempfile::tempdir().unwrap();
    let old = Cluster::formatted(store.path(), &[1]);
    old.run("topics create orders -p 1 --config confluent.value.schema.validation=true");
    old.run("topics create other -p 1");
    let registry = Registry::start(&old.bootstrap());
    let id = registry.register("orders-value", "AVRO", r#""long""#);
    registry.register(":.eu:orders-value", "JSON", "{}");
    let records = old.consume("_schemas");
    let end = old.run("consume _schemas -e -f %o\\n").lines().count();
    // A restore adds one record for each of the two contexts.
    let expected = [&*format!("_schemas-0 0..{}", end + 2), "orders-0 0..0"];
    old.await_backup("--topics orders", &expected, 0);
    drop((registry, old));
    let _timer = Timer::HeartbeatSilence.set_ms(0);

    let mut new = Cluster::with_store(store.path(), "voters", &[(4, COMBINED), (5, COMBINED)]);
    assert!(stdout(&new.restore(4, "--dry-run --topics orders")).contains("schema versions: 2\n"));
    assert_eq!([4, 5].map(|id| new.restored(id, "--topics orders")["schemas"].clone()), [2, 2]);
    new.start();
    assert!(new.consume("_schemas").starts_with(&records));
    let leader = json(&new.bootstrap(), "topics describe orders")[0]["partitions"][0]["leader"].clone();
    let leader = new.nodes.iter().find(|it| leader == it.id).unwrap();
    Producer::connect(&leader.plain).assert_accepts("orders", batch(&[&framed(id, &[2])]));
    let registry = Registry::start(&new.bootstrap());
    assert_eq!(registry.call(&format!("GET /schemas/ids/{id}"), &Value::Null)["schema"], r#""long""#);
    assert_eq!(["a", ":.eu:a"].map(|subject| registry.register(subject, "AVRO", r#""int""#)), [100_002; 2]);
    assert!(!new.logs().contains("ERROR"));
}

/// This is here for the cluster of several processes.
#[test]
fn follower_replicates_records_that_it_rejects_as_a_leader() {
    let store = tempfile::tempdir().unwrap();
    let cluster = Cluster::formatted(store.path(), &[1, 2]);
    let move_to = |broker: i32| {
        let plan =
            json!({ "version": 1, "partitions": [{ "topic": "t", "partition": 0, "replicas": [broker] }] });
        let plan = file(&plan.to_string());
        cluster.run(&format!("reassign execute {} --wait", plan.path().display()));
    };
    cluster.run("topics create t -p 1 --replication 1");
    move_to(1);
    cluster.produce("t", "plain");
    cluster.run("topics set t confluent.value.schema.validation=true");
    move_to(2);
    assert_eq!(cluster.consume("t"), "0:plain");
    let mut producer = Producer::connect(&cluster.nodes[1].plain);
    producer.await_error("t", batch(&[b"plain"]), ErrorCode::InvalidRecord);
}

#[test]
fn restore_after_a_clean_stop_does_not_wait_and_replaces_an_interrupted_one() {
    let store = tempfile::tempdir().unwrap();
    let mut old = Cluster::formatted(store.path(), &[1]);
    old.run("topics create orders -p 1");
    old.await_backup("", &["orders-0 0..0"], 0);
    assert!(old.stop(1));

    let mut new = Cluster::with_store(store.path(), "voters", &[(1, COMBINED)]);
    let directory = new.path(1, "data").join("a");
    fs::create_dir_all(directory.join("partial-0")).unwrap();
    fs::write(directory.join(".ottla-restore"), "").unwrap();
    assert_fails(
        &new.offline(1, "format --cluster-id 6XNTQ4fEQAaDabDiSpW6Rw"),
        1,
        "run `ottla restore` again",
    );
    let output = new.restore(1, "");
    assert!(output.status.success() && !stderr(&output).contains("watching"), "{}", stderr(&output));
    assert!(!directory.join("partial-0").exists() && !directory.join(".ottla-restore").exists());
    new.start();
    new.produce("orders", "a");
    assert_eq!(new.consume("orders"), "0:a");
}

#[test]
fn restore_without_a_backup_or_with_credentials_in_its_url_fails_and_creates_nothing() {
    let store = tempfile::tempdir().unwrap();
    let cluster = Cluster::with_store(store.path(), "voters", &[(1, COMBINED)]);
    assert_fails(&cluster.restore(1, ""), 1, "the store has no backup");
    let missing = cluster.offline(1, &format!("restore --from {}/typo", cluster.url()));
    assert_fails(&missing, 1, "the directory does not exist");
    let secret = cluster.offline(1, "restore --from file://key:hunter2@bucket/prefix");
    assert_fails(&secret, 2, "--from: must have no credentials");
    assert!(!stderr(&secret).contains("hunter2"));
    assert!(!cluster.path(1, "data").exists() && store.path().read_dir().unwrap().next().is_none());
}

#[test]
fn drill_from_a_copy_fails_unless_the_nodes_own_store_is_unused_and_has_the_segments() {
    let home = tempfile::tempdir().unwrap();
    let [live, copy, empty, absent, link] =
        ["live", "copy", "empty", "absent", "link"].map(|it| home.path().join(it));
    [&live, &empty].into_iter().for_each(|path| fs::create_dir(path).unwrap());
    let mut old = Cluster::formatted(&live, &[1]);
    old.run(&format!("topics create orders -p 1 {TIERED}"));
    old.produce("orders", "a b");
    old.await_backup("", &["orders-0 0..1"], 0);
    assert!(old.stop(1));
    assert!(Command::new("cp").arg("-R").args([&live, &copy]).status().unwrap().success());
    old.start();
    old.produce("orders", "c");
    old.await_backup("", &["orders-0 0..2"], 0);

    let drill = |own: &Path, options: &str| {
        let new = Cluster::with_store(own, "voters", &[(4, COMBINED)]);
        let output = new.offline(4, &format!("restore --from file://{} {options}", copy.display()));
        assert_eq!(new.path(4, "data").exists(), output.status.success() && options.is_empty());
        output
    };
    let running =
        format!("own store file://{}: cluster 6XNTQ4fEQAaDabDiSpW6Rw is still running", live.display());
    assert_fails(&drill(&live, ""), 1, &running);
    assert_fails(&drill(&live, "--dry-run"), 0, "after the last heartbeat in --from");
    for (own, words) in
        [(&empty, "it lacks 1 of the 1 restored segments"), (&absent, "the directory does not exist")]
    {
        assert_fails(&drill(own, ""), 1, words);
        assert_fails(&drill(own, "--dry-run"), 0, words);
    }
    std::os::unix::fs::symlink(&copy, &link).unwrap();
    let output = drill(&link, "");
    assert!(output.status.success() && !stderr(&output).contains("own store"), "{}", stderr(&output));
    drop(old);
    assert_fails(&drill(&live, ""), 0, "after the last heartbeat in --from");
}

#[test]
fn restore_with_a_shorter_default_retention_fails_until_the_line_is_added_or_the_loss_is_accepted() {
    let store = tempfile::tempdir().unwrap();
    let mut old = Cluster::with_store(store.path(), "voters", &[(1, COMBINED)]);
    old.configure(1, "log.retention.ms=-1");
    old.format();
    old.start();
    old.run(&format!("topics create orders -p 1 {TIERED}"));
    for value in ["a", "b"] {
        let line = json!({ "timestamp": 1_000, "value": value });
        crate::commands::produce(&old.bootstrap(), "produce orders --json", &format!("{line}\n"));
    }
    old.await_backup("", &["orders-0 0..1"], 0);
    assert!(old.stop(1));

    let [mut new, accepting] =
        [(); 2].map(|()| Cluster::with_store(store.path(), "voters", &[(4, COMBINED)]));
    let conflict = "topic orders inherits retention.ms=604800000 instead of retention.ms=-1";
    for words in [conflict, "to keep the records, set log.retention.ms=-1 in "] {
        assert_fails(&new.restore(4, ""), 1, &format!("error: {words}"));
        assert_fails(&new.restore(4, "--dry-run"), 0, &format!("warning: {words}"));
    }
    assert_fails(&new.restore(4, ""), 1, "which deletes 1 of its 1 segments");
    assert!(!new.path(4, "data").exists());
    let accepted = accepting.restored(4, "--accept-retention");
    assert!(accepted["warnings"].to_string().contains(conflict), "{accepted}");
    new.configure(4, "log.retention.ms=-1");
    let report = new.restored(4, "");
    assert_eq!((&report["warnings"], &report["cluster_id"]), (&json!([]), &accepted["cluster_id"]));
    new.start();
    assert_eq!(new.consume("orders"), "0:a");
}

#[test]
fn clean_stop_backs_up_the_last_changes_and_a_restore_warns_of_what_they_need() {
    let store = tempfile::tempdir().unwrap();
    let mut old = Cluster::formatted(store.path(), &[1]);

    old.run("topics create orders -p 1");
    old.await_backup("", &["orders-0 0..0"], 0);
    assert!(old.stop(1));
    old.configure(1, "remote.backup.interval.ms=3600000");
    old.start();
    old.await_beat(store.path());
    old.run("groups reset billing orders --to-earliest --yes");
    old.run("configs set group billing errors.deadletterqueue.topic.name=dlq.billing");
    assert!(old.stop(1));

    let new = Cluster::with_store(store.path(), "voters", &[(1, COMBINED)]);
    new.configure(1, "allow.everyone.if.no.acl.found=true");
    let report = new.restored(1, "");
    let warnings = report["warnings"].to_string();
    assert_eq!(report["group_offsets"], 1);
    assert!(warnings.contains("dlq.billing") && warnings.contains("allow.everyone"), "{warnings}");
}
