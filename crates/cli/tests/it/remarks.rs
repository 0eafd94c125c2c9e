//! Commands say when nothing has happened or something else than was requested, and name each cause once.

use std::time::Duration;

use ottla_client::blocking::{Producer, block_on};
use ottla_client::{ClientConfig, Record};
use ottla_protocol::ApiKey;
use ottla_testing::{ErrorCode, Fault, TestBroker, TestCluster};

use crate::commands::{broker, file, json, prints, remarks, run, with_notes};
use crate::stderr;

/// Starts a broker with the topic `t`, whose first of two partitions has two records.
pub fn with_topic() -> (TestBroker, String) {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 2");
    prints(&bootstrap, "produce t -p 0 --value a --value b");
    (broker, bootstrap)
}

#[test]
fn change_without_an_effect_is_reported_as_unchanged() {
    let (_broker, bootstrap) = with_topic();
    let note = |words: &str, note: &str| remarks(&bootstrap, words, 0, note);
    assert_eq!(note("topics unset t no.such --yes", "note: no.such was not set on t\n"), "unchanged t\n");
    prints(&bootstrap, "topics set t retention.ms=1d");
    assert_eq!(note("topics unset t retention.ms flush.ms --yes", "flush.ms was not set"), "altered t\n");
    assert_eq!(
        json(&bootstrap, "configs delete broker 1 log.cleaner.threads --yes")[0]["outcome"],
        "unchanged"
    );
    prints(&bootstrap, "groups reset g t:0 --to-latest --yes");
    assert_eq!(
        prints(&bootstrap, "groups delete-offsets g t --yes"),
        "deleted t-0\nunchanged t-1: it has no offset\n"
    );
    assert_eq!(
        prints(&bootstrap, "features upgrade share.version=2"),
        "share.version is already at level 2\n"
    );
    note("records delete t --before end --yes", "note: there was nothing to delete in 1 partition of t\n");
}

#[test]
fn records_that_wait_for_an_open_transaction_get_a_note() {
    let (_broker, bootstrap) = with_topic();
    let config = ClientConfig::new(&bootstrap).with("transactional.id", "import").unwrap();
    let producer = Producer::new(&config.with("transaction.timeout.ms", 600_000).unwrap()).unwrap();
    producer.init_transactions().unwrap();
    producer.begin_transaction().unwrap();
    producer.send(Record::to("t").partition(0).value("open")).unwrap().wait().unwrap();
    prints(&bootstrap, "produce t -p 0 --value later");
    let note = "note: 2 newer records wait for transaction import, open for ";
    for words in ["consume t -e --read-committed", "consume t -n 2 -g g -X isolation.level=read_committed"] {
        assert_eq!(remarks(&bootstrap, words, 0, note), "a\nb\n");
    }
    remarks(&bootstrap, "offsets t --read-committed", 0, note);
    for words in ["consume t -e", "consume t:1 -e --read-committed"] {
        assert!(!stderr(&with_notes(&bootstrap, words).output().unwrap()).contains("transaction"), "{words}");
    }
}

#[test]
fn request_that_is_not_followed_literally_gets_a_note() {
    let (_broker, bootstrap) = with_topic();
    for (words, note) in [
        (
            "groups reset typo t --to-earliest --yes",
            "note: group typo does not exist; this reset creates it\n",
        ),
        ("groups reset typo t:0 --shift -5 --yes", "the requested offset is before the log start offset"),
        (
            "groups reset typo t --to-time 2099-01-01 --yes",
            "in 2 partitions of t, no record is at or after that",
        ),
        (
            "groups reset typo t:0 --to-offset 99999999 --yes",
            "in 1 partition of t, the requested offset is past the end",
        ),
        ("groups list --state stabel", "warning: stabel is not a group state; the states are Assigning, "),
        (
            "consume t -g typo -o beginning -e",
            "note: --offset does not apply to 2 partitions of t, where typo has",
        ),
    ] {
        remarks(&bootstrap, words, 0, note);
    }
}

#[test]
fn empty_result_is_explained_unless_the_command_is_quiet() {
    let (_broker, bootstrap) = with_topic();
    for (words, note) in [
        ("elect preferred --all", "every partition has its preferred leader; nothing was changed"),
        ("reassign cancel", "no reassignment is in progress; nothing was changed"),
        ("reassign wait", "no reassignment is in progress"),
        ("topics describe --under-replicated", "no partition matches"),
        ("topics delete x* --if-exists", "no topic matches; nothing was changed"),
        ("groups delete x*", "no group matches; nothing was changed"),
        ("groups describe", "there are no groups"),
        ("transactions abort --hanging t", "found no hanging transaction; nothing was changed"),
    ] {
        assert_eq!(remarks(&bootstrap, words, 0, &format!("note: {note}\n")), "");
        assert_eq!(stderr(&run(&bootstrap, words)), "", "{words}");
    }
}

#[test]
fn errors_and_outcomes_name_their_object_and_cause_once() {
    let (broker, bootstrap) = with_topic();
    let controller = broker.controller_address();
    for (words, code, error) in [
        ("topics create t", 1, "error: Topic 't' already exists: TOPIC_ALREADY_EXISTS (36)\n"),
        (
            "records delete t:0 --before 99 --yes",
            1,
            "error: t-0: offset 99 is past the end offset 2: OFFSET_OUT_OF",
        ),
        ("cluster unregister 7 --yes", 1, "error: broker 7: "),
        (
            &format!("topics list -b {controller}"),
            3,
            &format!("error: {controller} is a controller, not a broker\n"),
        ),
    ] {
        assert_eq!(remarks(&bootstrap, words, code, error), "");
    }
    for (words, line) in [
        ("configs set broker 1 log.cleaner.threads=2", "altered broker 1\n"),
        ("configs set broker default log.cleaner.threads=2", "altered the defaults of all brokers\n"),
        ("topics grow t -p 3", "t now has 3 partitions\n"),
        (
            "features downgrade share.version=1 --dry-run",
            "share.version can be downgraded to level 1; nothing was changed\n",
        ),
    ] {
        assert_eq!(prints(&bootstrap, words), line);
    }
}

#[test]
fn broker_that_runs_or_has_replicas_is_unregistered_only_by_force() {
    let mut cluster = block_on(TestCluster::start());
    let bootstrap = cluster.broker(1).bootstrap_servers();
    prints(&bootstrap, "topics create t --assignment 1:2");
    let at_controller = format!("--bootstrap-controller {}", cluster.broker(1).controller_address());
    remarks(
        &bootstrap,
        "cluster unregister 3 --yes",
        1,
        "error: broker 3 is running\nhint: stop it first, or pass --force",
    );
    remarks(
        &bootstrap,
        &format!("cluster unregister 3 --yes {at_controller}"),
        1,
        "error: broker 3 is running\n",
    );
    remarks(&bootstrap, "cluster unregister 2 --yes", 1, "error: broker 2 is running and has 1 replica\n");
    block_on(cluster.broker(2).kill());
    while json(&bootstrap, "cluster brokers")[1]["fenced"] == false {
        block_on(cluster.advance(Duration::from_secs(1)));
    }
    remarks(&bootstrap, "cluster unregister 2 --yes", 1, "error: broker 2 still has 1 replica\n");
    assert_eq!(prints(&bootstrap, "cluster unregister 2 --yes --force"), "unregistered broker 2\n");
}

#[test]
fn reassignment_reports_its_bytes_its_end_and_the_partitions_that_stay() {
    let mut cluster = block_on(TestCluster::start());
    let bootstrap = cluster.broker(1).bootstrap_servers();
    prints(&bootstrap, "topics create t --assignment 1,1");
    prints(&bootstrap, "produce t -p 0 --value a");
    let size = json(&bootstrap, "topics describe t")[0]["partitions"][0]["size_bytes"].take();
    cluster
        .broker(1)
        .inject(Fault::on(ApiKey::Fetch).partition("t", 0).error(ErrorCode::NotLeaderOrFollower));
    let plan = file(
        r#"{"version":1,"partitions":[
            {"topic":"t","partition":0,"replicas":[1,2]},{"topic":"t","partition":1,"replicas":[1]}]}"#,
    );
    let execute = format!("reassign execute {}", plan.path().display());
    assert_eq!(prints(&bootstrap, &execute), "moving t-0\nunchanged t-1\n");
    assert!(size.as_u64() > Some(0), "{size}");
    assert_eq!(json(&bootstrap, "reassign list")[0]["bytes_left"], size);
    prints(&bootstrap, "reassign cancel --yes");
    cluster.broker(1).heal();
    remarks(
        &bootstrap,
        &format!("{execute} --wait"),
        0,
        "note: the reassignment of 1 partition has finished\n",
    );
}

/// MirrorMaker 2 skips its ACL sync for this error, and logs a stack trace for a missing API.
#[test]
fn acl_requests_without_an_authorizer_get_security_disabled() {
    let broker = broker();
    for words in ["acls list", "acls add alice --producer --topic t"] {
        remarks(&broker.bootstrap_servers(), words, 1, "SECURITY_DISABLED (54)");
    }
}

#[test]
fn retention_that_another_config_cancels_is_reported() {
    let (_broker, at) = with_topic();
    remarks(
        &at,
        "topics set t retention.bytes=1MB --yes",
        0,
        "only whole segments, and segment.bytes is 1 GiB",
    );
    remarks(&at, "topics create a --config retention.ms=3s", 0, "only whole segments, and segment.ms is 7 d");
    remarks(
        &at,
        "topics create b --config retention.ms=30d --config cleanup.policy=compact",
        0,
        "retention.ms has no effect",
    );
    for words in [
        "topics create c --config retention.ms=1h --config segment.ms=10m",
        "topics set c retention.ms=30d",
        "topics set t flush.ms=5",
        "topics set t segment.bytes=1MiB",
        "topics create d --config cleanup.policy=compact",
    ] {
        let output = crate::commands::with_notes(&at, words).output().unwrap();
        assert!(output.status.success() && !crate::stderr(&output).contains("warning"), "{output:?}");
    }
    remarks(&at, "topics set a cleanup.policy=compact --yes", 0, "retention.ms has no effect");
    prints(&at, "topics create e --config retention.ms=1h --config segment.ms=10m");
    remarks(&at, "topics unset e segment.ms --yes", 0, "segment.ms is 7 d");
}

#[test]
fn pause_of_a_topic_that_the_group_does_not_read_gets_a_note() {
    let (_broker, at) = with_topic();
    prints(&at, "topics create other");
    prints(&at, "groups reset g t --to-earliest --yes");
    remarks(&at, "groups pause g other", 0, "has no offset, assignment or subscription for other");
    let output = crate::commands::with_notes(&at, "groups pause g t").output().unwrap();
    assert!(output.status.success() && !crate::stderr(&output).contains("has no offset"), "{output:?}");
}
