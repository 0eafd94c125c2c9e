//! `ottla journal replay`, and the other commands on a directory that a crash has left with a journal.

use std::fs;
use std::os::unix::fs::FileExt;

use rustix::process::Signal;

use crate::commands::{prints, produce};
use crate::node::{Home, Node};
use crate::{stderr, stdout};

const CONFIG: &str = "node.id=1
process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=127.0.0.1:9093
log.dirs=ottla-data
acks.durability=fsync
";
const FORMAT: &str = "format --config node.properties --cluster-id journal --standalone";
const REPLAY: &str = "journal replay ottla-data";

/// Runs a command, and checks its exit code and a part of its output.
#[track_caller]
fn expect(home: &Home, words: &str, code: i32, part: &str) {
    let output = home.shell(&format!("ottla {words}")).output().unwrap();
    let printed = [stdout(&output), stderr(&output)].concat();
    assert!(
        output.status.code() == Some(code) && printed.contains(part),
        "{words}: {}: {printed}",
        output.status
    );
}

/// Starts the node with `--from-env`, which formats a directory that it does not recognise.
fn start(home: &Home) -> Node {
    let configs = CONFIG.lines().chain(["http.listener=127.0.0.1:0"]).filter_map(|line| line.split_once('='));
    let variables =
        configs.map(|(key, value)| (format!("KAFKA_{}", key.replace('.', "_").to_uppercase()), value));
    let mut node = Node::spawn(home.shell("CLUSTER_ID=journal exec ottla server --from-env").envs(variables));
    node.wait_for("Transitioning from RECOVERY to RUNNING");
    node
}

fn meta(home: &Home) -> String {
    fs::read_to_string(home.data().join("meta.properties")).unwrap()
}

/// Returns the directory of a killed node, and its original `meta.properties`. The record `a` is in its segment, and
/// `b` is only in the journal, as after a power failure.
fn crashed() -> (Home, String) {
    let home = Home::new();
    fs::write(home.path().join("node.properties"), CONFIG).unwrap();
    expect(&home, FORMAT, 0, "");
    let (original, mut node) = (meta(&home), start(&home));
    prints(node.address(), "topics create t");
    produce(node.address(), "produce t", "a\n");
    node.wait_for("opened the journal");
    let segment =
        fs::File::options().write(true).open(home.data().join("t-0/00000000000000000000.log")).unwrap();
    let synced_bytes = segment.metadata().unwrap().len();
    produce(node.address(), "produce t", "b\n");
    expect(&home, REPLAY, 1, "locked by another process");
    node.stop(Signal::KILL);
    segment.set_len(synced_bytes).unwrap();
    (home, original)
}

fn records(home: &Home) -> String {
    prints(start(home).address(), "consume t --until-end")
}

#[test]
fn replay_restores_the_records_and_the_version_but_claims_no_clean_shutdown() {
    let (home, original) = crashed();
    expect(&home, REPLAY, 0, "replayed the journal of ottla-data: 1 writes");
    assert_eq!(meta(&home), original);
    assert!(![".ottla-journal.0", ".kafka_cleanshutdown"].iter().any(|name| home.data().join(name).exists()));
    expect(&home, REPLAY, 0, "has no journal");
    expect(&home, "journal replay missing", 1, "not a log directory");
    assert!(!home.path().join("missing").exists());
    assert_eq!(records(&home), "a\nb\n");
}

#[test]
fn other_commands_accept_the_mark_and_keep_it() {
    let (home, _) = crashed();
    let marked = meta(&home);
    assert!(marked.contains("\nversion=ottla-journal-start-and-stop-ottla-first\n"), "{marked}");
    for (words, part) in [
        (&*format!("{FORMAT} --ignore-formatted"), "already formatted"),
        ("server --check node.properties", ""),
        ("info --config node.properties", "cluster.id=journal"),
        ("dump ottla-data --verify", "ottla journal replay"),
        ("quorum recover node.properties --yes", ""),
    ] {
        expect(&home, words, 0, part);
        assert_eq!(meta(&home), marked, "{words}");
    }
    assert_eq!(records(&home), "a\nb\n");
}

#[test]
fn damaged_journal_stops_the_node_until_it_is_discarded() {
    let (home, original) = crashed();
    let journal = fs::File::options().write(true).open(home.data().join(".ottla-journal.0")).unwrap();
    journal.write_all_at(b"damage", 0).unwrap();
    expect(&home, "server node.properties", 1, "ottla-data --discard`");
    expect(&home, REPLAY, 1, "ottla-data --discard`");
    expect(&home, &format!("{REPLAY} --discard"), 0, "discarded the journal");
    assert_eq!((meta(&home), records(&home)), (original, "a\n".to_owned()));
}

#[test]
fn stop_that_leaves_the_journal_open_fails() {
    let (home, _) = crashed();
    let mut node = start(&home);
    produce(node.address(), "produce t", "c\n");
    node.wait_for("opened the journal");
    fs::create_dir(home.data().join("meta.properties.tmp")).unwrap();
    assert_eq!(node.stop(Signal::TERM).code(), Some(1), "{}", node.log);
    assert!(node.log.contains("is still open"), "{}", node.log);
}
