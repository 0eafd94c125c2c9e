//! `ottla restore` with real nodes, whose store is a directory.

mod slips;

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use ottla_model::ErrorCode;
use ottla_poll::until_value;
use rustix::net::{self, AddressFamily, SocketType};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::commands::{file, json, prints, run, terminate};
use crate::schema_validation::{Producer, Registry, batch, framed};
use crate::{ottla, stderr, stdout};

const COMBINED: &str = "broker,controller";
/// Gives each batch its own segment. The last one stays active, and so is never tiered.
const TIERED: &str = "--config remote.storage.enable=true --config internal.segment.bytes=100";

/// A port that only a listener can take.
struct Port {
    _socket: OwnedFd,
    address: String,
}

impl Port {
    fn hold() -> Self {
        let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        net::sockopt::set_socket_reuseaddr(&socket, true).unwrap();
        net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = SocketAddrV4::try_from(net::getsockname(&socket).unwrap()).unwrap().to_string();
        Self { _socket: socket, address }
    }
}

struct Node {
    id: i32,
    roles: &'static str,
    plain: Port,
    sasl: Port,
    controller: Port,
    process: Option<Child>,
}

/// The nodes of one cluster. Dropping it kills them and deletes their disks.
struct Cluster {
    home: TempDir,
    url: String,
    nodes: Vec<Node>,
}

impl Cluster {
    /// Writes the configs. `quorum` is `voters` or `bootstrap.servers`.
    fn new(store: &Path, quorum: &str, nodes: &[(i32, &'static str)]) -> Self {
        let node = |&(id, roles): &(i32, &'static str)| Node {
            id,
            roles,
            plain: Port::hold(),
            sasl: Port::hold(),
            controller: Port::hold(),
            process: None,
        };
        let (home, url) = (tempfile::tempdir().unwrap(), format!("file://{}", store.display()));
        let cluster = Self { home, url, nodes: nodes.iter().map(node).collect() };
        let voter = |it: &Node| match quorum {
            "voters" => format!("{}@{}", it.id, it.controller.address),
            _ => it.controller.address.clone(),
        };
        let voters: Vec<_> = cluster.nodes.iter().filter(|it| it.roles != "broker").map(voter).collect();
        let (voters, factor) = (voters.join(","), cluster.brokers().count());
        for Node { id, roles, plain, sasl, controller, .. } in &cluster.nodes {
            let of_broker = format!("PLAIN://{},SASL://{}", plain.address, sasl.address);
            let listeners = match *roles {
                "broker" => of_broker,
                "controller" => format!("CONTROLLER://{}", controller.address),
                _ => format!("{of_broker},CONTROLLER://{}", controller.address),
            };
            let (data, url) = (cluster.path(*id, "data"), &cluster.url);
            let mut text = format!(
                "node.id={id}\nprocess.roles={roles}\nlog.dirs={0}/a,{0}/b\ncontroller.quorum.{quorum}={voters}\n\
                 listeners={listeners}\ncontroller.listener.names=CONTROLLER\n\
                 listener.security.protocol.map=PLAIN:PLAINTEXT,SASL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                 super.users=User:ANONYMOUS\n",
                data.display()
            );
            if *roles != "controller" {
                text += &format!(
                    "inter.broker.listener.name=PLAIN\nsasl.enabled.mechanisms=SCRAM-SHA-256\n\
                     listener.name.sasl.scram-sha-256.sasl.jaas.config=\
                     org.apache.kafka.common.security.scram.ScramLoginModule required;\n\
                     remote.log.storage.system.enable=true\nremote.storage.url={url}\nremote.backup.interval.ms=200\n\
                     remote.log.manager.task.interval.ms=100\nrlmm.config.remote.log.metadata.topic.num.partitions=3\n\
                     offsets.topic.num.partitions=3\noffsets.topic.replication.factor={factor}\n\
                     transaction.state.log.num.partitions=1\ntransaction.state.log.replication.factor=1\n\
                     transaction.state.log.min.isr=1\ngroup.initial.rebalance.delay.ms=0\n"
                );
            }
            fs::write(cluster.path(*id, "properties"), text).unwrap();
        }
        cluster
    }

    /// Formats and starts a cluster of combined nodes.
    fn formatted(store: &Path, ids: &[i32]) -> Self {
        let mut cluster =
            Self::new(store, "voters", &ids.iter().map(|id| (*id, COMBINED)).collect::<Vec<_>>());
        for id in ids {
            let output = cluster.offline(*id, "format --cluster-id 6XNTQ4fEQAaDabDiSpW6Rw");
            assert!(output.status.success(), "{}", stderr(&output));
        }
        cluster.start();
        cluster
    }

    fn path(&self, id: i32, name: &str) -> PathBuf {
        self.home.path().join(format!("{id}.{name}"))
    }

    fn brokers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|it| it.roles != "controller")
    }

    fn bootstrap(&self) -> String {
        self.brokers().map(|it| it.plain.address.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Runs a command with a node's config.
    fn offline(&self, id: i32, words: &str) -> Output {
        let config = self.path(id, "properties");
        ottla(words.split_whitespace().chain(["-c", config.to_str().unwrap()]))
    }

    /// Adds a line to a node's config, which replaces an earlier one.
    fn configure(&self, id: i32, line: &str) {
        let path = self.path(id, "properties");
        fs::write(&path, format!("{}{line}\n", fs::read_to_string(&path).unwrap())).unwrap();
    }

    fn restore(&self, id: i32, options: &str) -> Output {
        self.offline(id, &format!("restore --from {} {options}", self.url))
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

    /// Starts all nodes, and waits until every replica is in sync.
    fn start(&mut self) {
        self.spawn();
        self.run(&format!("cluster health --wait 60s --brokers {}", self.brokers().count()));
    }

    fn spawn(&mut self) {
        for index in 0..self.nodes.len() {
            let id = self.nodes[index].id;
            let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
            command.arg("server").arg(self.path(id, "properties")).stdout(Stdio::null());
            self.nodes[index].process =
                Some(command.stderr(File::create(self.path(id, "log")).unwrap()).spawn().unwrap());
        }
    }

    fn run(&self, words: &str) -> String {
        prints(&self.bootstrap(), words)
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

    fn logs(&self) -> String {
        self.nodes.iter().filter_map(|it| fs::read_to_string(self.path(it.id, "log")).ok()).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for mut process in self.nodes.iter_mut().filter_map(|it| it.process.take()) {
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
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

    let mut new = Cluster::new(store.path(), "voters", &[(4, COMBINED), (5, COMBINED), (6, COMBINED)]);
    assert_fails(&new.restore(4, ""), 1, "cluster 6XNTQ4fEQAaDabDiSpW6Rw is still running");
    assert_fails(&old.restore(1, ""), 1, "is already formatted");
    let topic_id = json(&old.bootstrap(), "topics describe orders")[0]["topic_id"].clone();
    drop(old);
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
    let as_alice = |words: &str| run(&new.nodes[0].sasl.address, &format!("{words} {login}"));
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

    let roles = [(10, "controller"), (11, "broker"), (12, "broker")];
    let mut second = Cluster::new(store.path(), "bootstrap.servers", &roles);
    assert_fails(&second.restore(12, "--dry-run"), 2, "name them with --brokers");
    let initial =
        format!("--brokers 11,12 -I 10@{}:fBz4bTzOSm2pHzSsPgJDpA", second.nodes[0].controller.address);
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

    let mut third = Cluster::new(store.path(), "bootstrap.servers", &[(1, COMBINED)]);
    assert_eq!(third.restored(1, "--standalone")["source_cluster_id"], reports[0]["cluster_id"]);
    third.start();
    assert!(terminate(third.nodes[0].process.take().unwrap()).status.success());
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

    let mut new = Cluster::new(store.path(), "voters", &[(4, COMBINED), (5, COMBINED)]);
    assert!(stdout(&new.restore(4, "--dry-run --topics orders")).contains("schema versions: 2\n"));
    assert_eq!([4, 5].map(|id| new.restored(id, "--topics orders")["schemas"].clone()), [2, 2]);
    new.start();
    assert!(new.consume("_schemas").starts_with(&records));
    let leader = json(&new.bootstrap(), "topics describe orders")[0]["partitions"][0]["leader"].clone();
    let leader = new.nodes.iter().find(|it| leader == it.id).unwrap();
    Producer::connect(&leader.plain.address).assert_accepts("orders", batch(&[&framed(id, &[2])]));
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
    let mut producer = Producer::connect(&cluster.nodes[1].plain.address);
    producer.await_error("t", batch(&[b"plain"]), ErrorCode::InvalidRecord);
}

#[test]
fn restore_after_a_clean_stop_does_not_wait_and_replaces_an_interrupted_one() {
    let store = tempfile::tempdir().unwrap();
    let mut old = Cluster::formatted(store.path(), &[1]);
    old.run("topics create orders -p 1");
    old.await_backup("", &["orders-0 0..0"], 0);
    assert!(terminate(old.nodes[0].process.take().unwrap()).status.success());

    let mut new = Cluster::new(store.path(), "voters", &[(1, COMBINED)]);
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
    let cluster = Cluster::new(store.path(), "voters", &[(1, COMBINED)]);
    assert_fails(&cluster.restore(1, ""), 1, "the store has no backup");
    let missing = cluster.offline(1, &format!("restore --from {}/typo", cluster.url));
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
    assert!(terminate(old.nodes[0].process.take().unwrap()).status.success());
    assert!(Command::new("cp").arg("-R").args([&live, &copy]).status().unwrap().success());
    old.start();
    old.produce("orders", "c");
    old.await_backup("", &["orders-0 0..2"], 0);

    let drill = |own: &Path, options: &str| {
        let new = Cluster::new(own, "voters", &[(4, COMBINED)]);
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
    let mut old = Cluster::new(store.path(), "voters", &[(1, COMBINED)]);
    old.configure(1, "log.retention.ms=-1");
    assert!(old.offline(1, "format --cluster-id 6XNTQ4fEQAaDabDiSpW6Rw").status.success());
    old.start();
    old.run(&format!("topics create orders -p 1 {TIERED}"));
    for value in ["a", "b"] {
        let line = json!({ "timestamp": 1_000, "value": value });
        crate::commands::produce(&old.bootstrap(), "produce orders --json", &format!("{line}\n"));
    }
    old.await_backup("", &["orders-0 0..1"], 0);
    assert!(terminate(old.nodes[0].process.take().unwrap()).status.success());

    let [mut new, accepting] = [(); 2].map(|()| Cluster::new(store.path(), "voters", &[(4, COMBINED)]));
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
    assert!(terminate(old.nodes[0].process.take().unwrap()).status.success());
    old.configure(1, "remote.backup.interval.ms=3600000");
    old.start();
    old.run("topics create orders -p 1");
    old.await_backup("", &["orders-0 0..0"], 0);
    old.run("groups reset billing orders --to-earliest --yes");
    old.run("configs set group billing errors.deadletterqueue.topic.name=dlq.billing");
    assert!(terminate(old.nodes[0].process.take().unwrap()).status.success());

    let new = Cluster::new(store.path(), "voters", &[(1, COMBINED)]);
    new.configure(1, "allow.everyone.if.no.acl.found=true");
    let report = new.restored(1, "");
    let warnings = report["warnings"].to_string();
    assert_eq!(report["group_offsets"], 1);
    assert!(warnings.contains("dlq.billing") && warnings.contains("allow.everyone"), "{warnings}");
}
