//! A node starts on a log directory that a crash or an operator has damaged, and serves every record that is left.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::process::Signal;

use crate::node::{Home, Node};
use crate::processes::{COMBINED, Cluster};
use crate::{ottla, stderr, stdout};

const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
const CHECKPOINTS: [&str; 3] =
    ["recovery-point-offset-checkpoint", "log-start-offset-checkpoint", "replication-offset-checkpoint"];

/// Returns the timestamp of the record at `offset`. Every tenth one starts a new segment.
fn timestamp(offset: i64) -> i64 {
    1_700_000_000_000 + offset / 10 * 2_000_000 + offset
}

fn run(node: &Node, arguments: &[&str]) -> String {
    let option = if arguments[0].starts_with("kafka-") { "--bootstrap-server" } else { "--bootstrap" };
    let output = ottla([arguments, &[option, node.address()]].concat());
    assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
    stdout(&output).to_owned()
}

/// Writes the offsets 0 to 39 of `orders-0` in four segments, stops the node cleanly, calls `damage` with the log
/// directory, and starts the node again.
fn restart_after(home: &Home, damage: impl FnOnce(&Path)) -> Node {
    let mut node = home.start(&[]);
    let configs = ["--config", "segment.ms=1000000", "--config", "retention.ms=-1"];
    run(&node, &[&["topics", "create", "orders", "--partitions", "1"][..], &configs].concat());
    let line = |offset| format!("{{\"value\":\"{offset:02000}\",\"timestamp\":{}}}\n", timestamp(offset));
    let records = home.path().join("records");
    fs::write(&records, (0..40).map(line).collect::<String>()).unwrap();
    let mut produce = crate::process(env!("CARGO_BIN_EXE_ottla"));
    produce.args(["produce", "orders", "--json", "-X", "batch.size=1", "-b", node.address()]);
    let output = produce.stdin(fs::File::open(records).unwrap()).output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    assert!(node.stop(Signal::TERM).success());
    damage(&home.data());
    home.start(&[])
}

/// Asserts that the node serves exactly `offsets` and continues at 40, and that it has logged `message`.
fn assert_serves(mut node: Node, offsets: impl Iterator<Item = i64>, message: &str) {
    let offsets: Vec<i64> = offsets.collect();
    let consumed = run(&node, &["consume", "orders", "--until-end", "-f", "%o "]);
    assert_eq!(consumed, offsets.iter().map(|offset| format!("{offset} ")).collect::<String>());
    let offset_at = |time: &str| run(&node, &["kafka-get-offsets", "--topic", "orders", "--time", time]);
    let from_15 = offsets.iter().find(|offset| **offset >= 15).unwrap();
    assert_eq!(offset_at(&timestamp(15).to_string()), format!("orders:0:{from_15}\n"));
    assert_eq!(offset_at("latest"), "orders:0:40\n");
    assert!(node.stop(Signal::TERM).success());
    assert!(node.log.contains(message) && !node.log.contains("ERROR"), "{}", node.log);
}

#[test]
fn segments_after_a_removed_segment_are_served() {
    let home = Home::new();
    let node = restart_after(&home, |data| {
        let segment =
            ["log", "index", "timeindex", "snapshot"].map(|kind| format!("orders-0/{:020}.{kind}", 10));
        for name in CHECKPOINTS.into_iter().chain([CLEAN_SHUTDOWN]).chain(segment.iter().map(String::as_str))
        {
            fs::remove_file(data.join(name)).unwrap();
        }
    });
    assert_serves(node, (0..10).chain(20..40), "offsets are missing after the segment");
}

#[test]
fn segments_after_an_emptied_segment_are_served() {
    let home = Home::new();
    let node = restart_after(&home, |data| {
        fs::remove_file(data.join(CLEAN_SHUTDOWN)).unwrap();
        CHECKPOINTS.iter().for_each(|name| fs::write(data.join(name), [0; 64]).unwrap());
        fs::write(data.join("orders-0/00000000000000000010.log"), []).unwrap();
    });
    assert_serves(node, (0..10).chain(20..40), "offsets are missing after the segment");
}

#[test]
fn lost_end_is_a_problem_until_it_is_accepted_and_a_deleted_start_is_a_note() {
    let home = Home::new();
    let node = restart_after(&home, |data| {
        for base in [0, 30] {
            fs::remove_file(data.join(format!("orders-0/{base:020}.log"))).unwrap();
        }
    });
    let health = || ottla(["cluster", "health", "-b", node.address()]);
    ottla_poll::until(|| stdout(&health()).contains("orders-0 has lost offsets 30 to 39"));
    let preview = ottla(["scrub", "accept-loss", "orders:0", "--force", "-b", node.address()]);
    assert!(stderr(&preview).contains("is aborted with its earlier records"), "{preview:?}");
    run(&node, &["scrub", "accept-loss", "orders:0", "--yes"]);
    let healthy = || run(&node, &["cluster", "health", "--timeout", "60s"]);
    assert!(healthy().contains("orders-0 lacks the records at offsets 0 to 9"));
    assert!(run(&node, &["scrub", "status"]).contains("00000000000000000000.9.0.damaged"));
    assert_eq!(run(&node, &["consume", "orders", "--until-end", "-f", "."]).len(), 20);
    assert_eq!(run(&node, &["kafka-get-offsets", "--topic", "orders"]), "orders:0:40\n");
    fs::remove_file(home.data().join("orders-0/00000000000000000000.9.0.damaged")).unwrap();
    let given_up = home.data().join("orders-0/00000000000000000030.damaged");
    assert!(healthy().contains(given_up.to_str().unwrap()));
    fs::remove_file(given_up).unwrap();
    assert!(!healthy().contains("orders-0"));
}

#[test]
fn later_records_survive_if_a_damaged_segment_is_restored_while_the_node_runs() {
    let home = Home::new();
    let mut node = restart_after(&home, |_| ());
    let (segment, copy) = (home.data().join("orders-0/00000000000000000030.log"), home.path().join("copy"));
    fs::copy(&segment, &copy).unwrap();
    fs::File::options().write(true).open(&segment).unwrap().write_all_at(b"X", 1000).unwrap();
    // The records below must not start a segment because of their time.
    run(&node, &["configs", "set", "topic", "orders", &format!("segment.ms={}", i64::MAX)]);
    run(&node, &["scrub", "run", "orders"]);
    node.wait_for("records are lost");

    run(&node, &["produce", "orders", "--value", "before"]);
    fs::rename(&copy, &segment).unwrap();
    run(&node, &["produce", "orders", "--value", "after"]);
    assert!(node.stop(Signal::TERM).success());

    let node = home.start(&[]);
    run(&node, &["scrub", "run", "orders", "--wait"]);
    let values = run(&node, &["consume", "orders", "--until-end"]);
    assert_eq!(values.lines().skip(40).collect::<Vec<_>>(), ["before", "after"]);
}

#[test]
fn segment_that_is_being_deleted_is_no_fault() {
    restart_after(&Home::new(), |data| {
        fs::write(data.join("orders-0/00000000000000000010.log.deleted"), [7; 100]).unwrap();
        let output = ottla(["dump", "--verify", data.to_str().unwrap()]);
        assert!(output.status.success(), "{output:?}");
    });
}

#[test]
fn overwritten_index_of_the_active_segment_is_rebuilt() {
    let home = Home::new();
    let node = restart_after(&home, |data| {
        let bytes = [0x90, 0x11, 0x22, 0x33, 0x70, 0x11, 0x22, 0x33].repeat(4);
        fs::write(data.join("orders-0/00000000000000000030.index"), bytes).unwrap();
    });
    assert_serves(node, 0..40, "rebuilding an index that does not match");
}

#[test]
fn overwritten_index_of_an_older_segment_is_rebuilt_in_the_background() {
    let home = Home::new();
    let (index, mut original) = (home.data().join("orders-0/00000000000000000010.index"), Vec::new());
    let mut node = restart_after(&home, |_| {
        original = fs::read(&index).unwrap();
        fs::write(&index, [0, 0, 0, 1, 0, 0, 0, 7]).unwrap();
    });
    run(&node, &["consume", "orders", "--until-end", "--offset", "15"]);
    node.wait_for("rebuilding an index that does not match");
    assert_serves(node, 0..40, "00000000000000000010.index");
    assert_eq!(fs::read(&index).unwrap(), original);
}

#[test]
fn removed_time_indexes_are_rebuilt() {
    let home = Home::new();
    let node = restart_after(&home, |data| {
        for base_offset in [0, 10, 20, 30] {
            fs::remove_file(data.join(format!("orders-0/{base_offset:020}.timeindex"))).unwrap();
        }
    });
    assert_serves(node, 0..40, "rebuilding a missing or damaged index");
}

#[test]
fn empty_partition_metadata_is_rebuilt() {
    let home = Home::new();
    let node = restart_after(&home, |data| {
        fs::remove_file(data.join(CLEAN_SHUTDOWN)).unwrap();
        fs::write(data.join("orders-0/partition.metadata"), []).unwrap();
    });
    assert_serves(node, 0..40, "rebuilding a missing or damaged partition.metadata");
}

#[test]
fn zeroed_leader_epochs_are_rebuilt() {
    let home = Home::new();
    let node = restart_after(&home, |data| {
        fs::remove_file(data.join(CLEAN_SHUTDOWN)).unwrap();
        fs::write(data.join("orders-0/leader-epoch-checkpoint"), [0; 8]).unwrap();
    });
    assert_serves(node, 0..40, "rebuilding damaged leader epochs");
}

#[test]
fn lost_and_found_is_left_alone_by_formatting_and_by_every_start() {
    let home = Home::new();
    let foreign = home.data().join("lost+found");
    fs::create_dir_all(&foreign).unwrap();
    assert_serves(restart_after(&home, |_| ()), 0..40, "ignoring a directory that is not a partition");
    assert!(foreign.is_dir());
}

fn change_topic_id(data: &Path) {
    fs::write(data.join("orders-0/partition.metadata"), "version: 0\ntopic_id: adlO3IE4TquI0hX2pNi26g")
        .unwrap();
}

#[test]
fn wrong_topic_id_is_restored_from_the_listing() {
    assert_serves(restart_after(&Home::new(), change_topic_id), 0..40, "rewriting the file");
}

#[test]
fn unlisted_only_replica_with_another_topic_id_becomes_a_stray_with_an_error() {
    let home = Home::new();
    let mut node = restart_after(&home, |data| {
        change_topic_id(data);
        fs::remove_file(data.join(".ottla-checks")).unwrap();
    });
    assert_eq!(run(&node, &["kafka-get-offsets", "--topic", "orders"]), "orders:0:0\n");
    assert!(node.stop(Signal::TERM).success());
    let is_reported = |line: &str| line.contains("ERROR") && line.contains("replacing the only replica");
    assert!(node.log.lines().any(is_reported), "{}", node.log);
    let mut entries = fs::read_dir(home.data()).unwrap().map(|entry| entry.unwrap().path());
    let stray = entries.find(|path| path.to_string_lossy().ends_with("-stray")).unwrap();
    assert!(stray.join("00000000000000000030.log").exists());
}

#[test]
fn only_replica_on_a_replaced_disk_is_lost_until_that_is_accepted() {
    let mut cluster = Cluster::new("voters", &[(1, COMBINED)]);
    let [metadata, data] = ["data/a", "data/b"].map(|name| cluster.path(1, name));
    cluster.configure(1, &format!("metadata.log.dir={}\nlog.dirs={}", metadata.display(), data.display()));
    cluster.format();
    cluster.start();
    cluster.run("topics create t --partitions 1");
    cluster.write();
    let format = "format --ignore-formatted --cluster-id 6XNTQ4fEQAaDabDiSpW6Rw";
    for damage in [
        "rm -r t-0 .ottla-checks",
        "find . -mindepth 1 ! -name meta.properties -delete",
        "find . -mindepth 1 -delete",
    ] {
        assert!(cluster.stop(1));
        cluster.shell(&format!("cd '{}' && {damage}", data.display()));
        assert!(cluster.offline(1, format).status.success());
        // The loss outlasts a restart.
        cluster.launch(&[1]);
        cluster.await_brokers();
        assert!(cluster.stop(1));
        cluster.launch(&[1]);
        cluster.await_brokers();
        let health = || stdout(&ottla(["cluster", "health", "-b", &cluster.bootstrap()])).to_owned();
        ottla_poll::until(|| health().contains("t-0 has lost offset 0"));
        await_problem(&cluster, "accepts no writes");
        cluster.run("scrub accept-loss t:0 --yes");
        cluster.write();
        assert_eq!(cluster.run("consume t --until-end -f %o=%s"), "1=x", "{damage}");
    }
}

/// Runs `script` in a directory with the log directories `a` and `b`, and with that of the stopped node's log of `t-0`
/// in `$1` and the other in `$2`. The log has had the offsets 0 to 2. Returns the cluster after its next start.
pub fn restart_with_two_dirs(before: &str, script: &str) -> Cluster {
    let mut cluster = Cluster::new("voters", &[(1, COMBINED)]);
    cluster.configure(1, &format!("metadata.log.dir={}", cluster.path(1, "metadata").display()));
    cluster.format();
    cluster.start();
    cluster.run("topics create t --partitions 1");
    (0..3).for_each(|_| cluster.write());
    cluster.run(before);
    assert!(cluster.stop(1));
    cluster.shell(&format!("cd 1.data && if [ -d a/t-0 ]; then set a b; else set b a; fi && {script}"));
    cluster.launch(&[1]);
    cluster.await_brokers();
    cluster
}

pub fn await_problem(cluster: &Cluster, text: &str) {
    let health = || stdout(&ottla(["cluster", "health", "-b", &cluster.bootstrap()])).to_owned();
    ottla_poll::until_eq(None, || Some(health()).filter(|it| !it.contains(text)));
}

#[test]
fn missing_log_is_lost_although_another_directory_is_offline() {
    let cluster = restart_with_two_dirs("topics list", "rm -r $1/t-0 $2 && touch $2");
    await_problem(&cluster, "t-0 has lost offsets 0 to 2");
}

#[test]
fn moved_log_is_not_created_again_if_its_new_directory_fails_to_load() {
    let checkpoint = "$2/recovery-point-offset-checkpoint";
    let cluster = restart_with_two_dirs(
        "topics list",
        &format!("mv $1/t-0 $2 && rm -f {checkpoint} && mkdir {checkpoint}"),
    );
    let logs = ["data/a/t-0", "data/b/t-0"].into_iter().filter(|dir| cluster.path(1, dir).exists());
    assert_eq!(logs.count(), 1);
    await_problem(&cluster, "without a leader: t-0");
}

#[test]
fn missing_segment_is_lost_although_its_directory_was_offline_for_one_start() {
    let mut cluster = Cluster::new("voters", &[(1, COMBINED)]);
    cluster.configure(1, &format!("metadata.log.dir={}", cluster.path(1, "metadata").display()));
    cluster.format();
    cluster.start();
    cluster.run("topics create t --partitions 1");
    cluster.write();
    ottla_poll::until(|| {
        let listing = |dir| fs::read_to_string(cluster.path(1, dir)).unwrap_or_default();
        ["data/a/.ottla-checks", "data/b/.ottla-checks"].map(listing).concat().contains("log t 0")
    });
    cluster.kill(&[1]);
    cluster.shell("cd 1.data && d=$(dirname */t-0) && mv $d away && touch $d");
    cluster.launch(&[1]);
    cluster.await_brokers();
    assert!(cluster.stop(1));
    cluster.shell("cd 1.data && d=$(find a b -maxdepth 0 -type f) && rm $d away/t-0/*.log && mv away $d");
    cluster.launch(&[1]);
    cluster.await_brokers();
    await_problem(&cluster, "t-0 has lost offset 0");
}

#[test]
fn only_controller_does_not_form_a_new_cluster_beside_its_partitions() {
    let mut cluster = Cluster::new("voters", &[(1, COMBINED)]);
    cluster.configure(1, &format!("metadata.log.dir={}", cluster.path(1, "metadata").display()));
    cluster.format();
    cluster.start();
    cluster.run("topics create t --partitions 1");
    assert!(cluster.stop(1));
    cluster.shell("rm -r 1.metadata");
    assert!(
        cluster.offline(1, "format --ignore-formatted --cluster-id 6XNTQ4fEQAaDabDiSpW6Rw").status.success()
    );
    cluster.launch(&[1]);
    cluster.await_log(1, "the only controller has lost its log");
    cluster.shell("test -d 1.data/*/t-0");
}

#[test]
fn log_is_lost_if_one_of_another_topic_has_its_place() {
    let script =
        "rm $1/t-0/* && printf 'version: 0\\ntopic_id: adlO3IE4TquI0hX2pNi26g' > $1/t-0/partition.metadata";
    await_problem(&restart_with_two_dirs("topics list", script), "t-0 has lost offsets 0 to 2");
}

#[test]
fn future_log_does_not_stand_for_a_missing_one() {
    let script = "rm $1/t-0/0* && mv $1/t-0 $2/t-0.00000000000000000000000000000001-future";
    await_problem(&restart_with_two_dirs("topics list", script), "t-0 has lost offsets 0 to 2");
}

#[test]
fn deleted_records_stay_deleted_if_a_log_is_moved_by_hand() {
    // The second target is like a new disk.
    for script in ["mv $1/t-0 $2", "find $2 -type f ! -name meta.properties -delete && mv $1/t-0 $2"] {
        let cluster = restart_with_two_dirs("records delete t:0 --before 2 --yes", script);
        assert_eq!(cluster.run("consume t --until-end -f %o"), "2", "{script}");
    }
}

#[test]
fn shorter_log_waits_for_an_operator_if_the_last_member_of_the_isr_has_lost_its_log() {
    let mut cluster = Cluster::with_separate_controllers(1, &["data"]);
    assert!(cluster.stop(5));
    cluster.write();
    assert!(cluster.stop(4));
    cluster.shell("rm -r data4/t-0");
    cluster.launch(&[4, 5]);
    cluster.await_brokers();
    await_problem(&cluster, "t-0 is damaged on broker 4 at offsets 0 to 1");
    assert!(cluster.partition("t")["leader"].as_i64().is_none_or(|id| id < 0));
    cluster.run("elect unclean t --yes");
    assert_eq!(cluster.run("consume t --until-end -f %o"), "0");
}
