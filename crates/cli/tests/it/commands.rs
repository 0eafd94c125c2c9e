//! Commands against in-process brokers, into which the tests inject errors and failures.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client::blocking::block_on;
use ottla_protocol::ApiKey;
use ottla_protocol::records::group::{
    GroupRecordKey, GroupRecordValue, ShareGroupMetadataKey, ShareGroupMetadataValue,
};
use ottla_testing::{ErrorCode, Fault, TestBroker, TestBrokerBuilder, TestCluster};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::{stderr, stdout};

pub fn broker() -> TestBroker {
    block_on(builder().start())
}

/// Starts a [`broker`] on ports that no other test can take while it is stopped.
pub fn stoppable_broker() -> TestBroker {
    let [plain, controller] = ottla_ports::free_ports().expect("find free ports");
    let listeners = format!("PLAINTEXT://{plain},CONTROLLER://{controller}");
    block_on(builder().property("listeners", listeners).start())
}

fn builder() -> TestBrokerBuilder {
    let builder = TestBroker::builder().property("group.initial.rebalance.delay.ms", 0);
    // A member of a share group gets its partitions with its second heartbeat.
    let builder = builder.property("group.share.min.heartbeat.interval.ms", 100);
    builder.property("group.share.heartbeat.interval.ms", 100)
}

/// Builds a command like [`with_notes`] that prints no notes, because a busy machine would add some about waiting.
pub fn command(bootstrap: &str, words: &str) -> Command {
    let mut command = with_notes(bootstrap, words);
    command.env("OTTLA_QUIET", "1");
    command
}

/// Builds a command for this cluster from arguments separated by spaces.
pub fn with_notes(bootstrap: &str, words: &str) -> Command {
    let mut command = crate::process(env!("CARGO_BIN_EXE_ottla"));
    command.env("OTTLA_BOOTSTRAP", bootstrap).args(words.replace("{bootstrap}", bootstrap).split(' '));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

pub fn run(bootstrap: &str, words: &str) -> Output {
    command(bootstrap, words).output().expect("run a command")
}

/// Runs a command that must succeed, and returns its stdout.
pub fn prints(bootstrap: &str, words: &str) -> String {
    let output = run(bootstrap, words);
    assert!(output.status.success(), "{words}: {}", stderr(&output));
    stdout(&output).to_owned()
}

/// Checks the exit code of a command and that its stderr contains `remark`. Returns its stdout.
#[track_caller]
pub fn remarks(bootstrap: &str, words: &str, code: i32, remark: &str) -> String {
    let output = with_notes(bootstrap, words).output().expect("run a command");
    assert_eq!(output.status.code(), Some(code), "{words}: {}", stderr(&output));
    assert!(stderr(&output).contains(remark), "{words}: {}", stderr(&output));
    stdout(&output).to_owned()
}

/// Returns the JSON output of a command that must succeed.
pub fn json(bootstrap: &str, words: &str) -> serde_json::Value {
    serde_json::from_str(&prints(bootstrap, &format!("{words} --output json"))).expect("the output is JSON")
}

/// Sends lines to a topic.
pub fn produce(bootstrap: &str, words: &str, lines: &str) {
    let mut child = command(bootstrap, words).stdin(Stdio::piped()).spawn().expect("start a command");
    child.stdin.take().expect("a pipe").write_all(lines.as_bytes()).expect("write lines");
    let output = child.wait_with_output().expect("wait for a command");
    assert!(output.status.success(), "{words}: {}", stderr(&output));
}

/// Creates a temporary file with this text.
pub fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("create a file");
    std::fs::write(&file, text).expect("write a file");
    file
}

pub fn terminate(child: Child) -> Output {
    kill_process(Pid::from_child(&child), Signal::TERM).expect("signal a command");
    child.wait_with_output().expect("wait for a command")
}

/// Starts a command and checks its first line. It keeps running while the returned reader is open.
pub fn start(bootstrap: &str, words: &str, expected: &str) -> (Child, BufReader<ChildStdout>) {
    let mut child = command(bootstrap, words).spawn().expect("start a command");
    let mut out = BufReader::new(child.stdout.take().expect("a pipe"));
    let mut line = String::new();
    out.read_line(&mut line).expect("read a line");
    assert_eq!(line, expected);
    (child, out)
}

#[test]
fn producers_deliver_complete_lines_after_a_signal() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    for producer in [
        "produce t -X linger.ms=60000",
        "kafka-console-producer --bootstrap-server {bootstrap} --topic t --timeout 60000",
    ] {
        let mut child = command(&bootstrap, producer).stdin(Stdio::piped()).spawn().expect("start a command");
        let mut input = child.stdin.take().expect("a pipe");
        // This exceeds the pipe's buffer, so once it is written the first line has been read. The second line is
        // unterminated and must not be sent.
        let lines = format!("{}\n{}", &producer[..5], "x".repeat(70_000));
        input.write_all(lines.as_bytes()).expect("write lines");
        let output = terminate(child);
        assert_eq!(output.status.code(), Some(143), "{producer}: {}", stderr(&output));
    }
    assert_eq!(prints(&bootstrap, "consume t -e"), "produ\nkafka\n");
}

#[test]
fn record_rejected_until_it_expires_exits_with_1_not_3() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    broker.inject(Fault::on(ApiKey::Produce).error(ErrorCode::NotEnoughReplicas));
    let settings = "-X linger.ms=0 -X request.timeout.ms=500 -X delivery.timeout.ms=1000";
    let output = run(&bootstrap, &format!("produce t {settings} /proc/self/comm"));
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert!(stderr(&output).contains("NOT_ENOUGH_REPLICAS"), "{}", stderr(&output));
}

#[test]
fn console_consumer_commits_printed_records_after_a_signal() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    produce(&bootstrap, "produce t", "one\n");
    let consumer =
        "kafka-console-consumer --bootstrap-server {bootstrap} --topic t --group g --from-beginning";
    let (child, _out) = start(&bootstrap, consumer, "one\n");
    let output = terminate(child);
    assert_eq!(output.status.code(), Some(143), "{}", stderr(&output));
    assert!(stderr(&output).ends_with("Processed a total of 1 messages\n"), "{}", stderr(&output));
    let described = prints(&bootstrap, "groups describe g");
    assert!(described.starts_with("g  state=Empty ") && described.contains(" lag=0\n"), "{described}");
}

#[test]
fn consume_does_not_commit_unprinted_records() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    // Each record in a batch of its own, all of them in one response.
    produce(&bootstrap, "produce t -X batch.size=1", "1\n2\n3\n4\n5\n");
    assert_eq!(prints(&bootstrap, "consume t -g g -n 2"), "1\n2\n");
    assert_eq!(prints(&bootstrap, "consume t -g g -e"), "3\n4\n5\n");
}

/// The second record exceeds the pipe's buffer, so it is being written when the pipe is closed.
#[test]
fn consume_leaves_its_group_when_stdout_is_closed() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    produce(&bootstrap, "produce t", &format!("one\n{}\n", "x".repeat(200_000)));
    let (child, out) = start(&bootstrap, "consume t -g g -X max.poll.records=1", "one\n");
    drop(out);
    let output = child.wait_with_output().expect("wait for a command");
    assert!(output.status.success(), "{}", stderr(&output));
    let described = prints(&bootstrap, "groups describe g");
    assert!(described.starts_with("g  state=Empty ") && described.contains(" lag=1\n"), "{described}");
}

#[test]
fn options_override_the_config_file() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    produce(&bootstrap, "produce t", "one\n");
    let settings = file("group.id=other\nenable.auto.commit=true\nauto.offset.reset=latest\n");
    let consume = format!("consume t -e -c {}", settings.path().display());
    assert_eq!(prints(&bootstrap, &consume), "one\n");
    assert_eq!(prints(&bootstrap, &format!("{consume} -g g -o beginning")), "one\n");
    assert!(prints(&bootstrap, "groups describe g").contains(" lag=0\n"));
    assert!(!prints(&bootstrap, "groups list").contains("other"));
}

#[test]
fn bootstrap_variable_applies_only_without_options_and_configs() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    let settings = file(&format!("bootstrap.servers={bootstrap}\n"));
    let nowhere = "127.0.0.1:1";
    prints(nowhere, &format!("topics list -b {bootstrap}"));
    prints(nowhere, &format!("topics list -X bootstrap.servers={bootstrap}"));
    prints(nowhere, &format!("topics list -c {}", settings.path().display()));
    assert_eq!(run(nowhere, "topics list").status.code(), Some(3));
}

#[test]
fn a_member_without_partitions_is_at_the_end() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    produce(&bootstrap, "produce t", "one\n");
    let (first, _out) = start(&bootstrap, "consume t -g g -X group.instance.id=a", "one\n");
    assert_eq!(prints(&bootstrap, "consume t -g g -X group.instance.id=b -e"), "");
    terminate(first);
}

/// The new member's first assignment is empty, because the others have not revoked its share yet.
#[test]
fn a_newcomer_among_cooperative_members_reads_its_share() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 2");
    produce(&bootstrap, "produce t -p 0", "one\n");
    produce(&bootstrap, "produce t -p 1", "one\n");
    // The new member learns its share one heartbeat later, long enough to mistake the empty one for final.
    let member =
        "consume t -g g -X partition.assignment.strategy=cooperative-sticky -X heartbeat.interval.ms=1000";
    let (first, _out) = start(&bootstrap, &format!("{member} -X enable.auto.commit=false"), "one\n");
    assert_eq!(prints(&bootstrap, &format!("{member} -e")), "one\n");
    terminate(first);
}

#[test]
fn destructive_commands_require_confirmation() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    produce(&bootstrap, "produce t", "one\n");
    prints(&bootstrap, "groups reset g t --to-latest --yes");
    for (words, question) in [
        ("records delete t --before end", "delete all records of 1 partition of t"),
        ("groups delete g", "delete g with all offsets"),
        ("groups delete-offsets g t", "delete the offsets of g for 1 partition of t"),
        ("reassign cancel t", "cancel the reassignment of 1 partition of t"),
        ("quorum remove-voter 1 YWJjZGVmZ2hpamtsbW5vcA", "remove controller 1 from the voters"),
        ("cluster unregister 1", "unregister broker 1"),
    ] {
        let output = run(&bootstrap, words);
        let expected = format!("error: {question}: stdin is not a terminal; pass --yes to confirm\n");
        assert_eq!((output.status.code(), stderr(&output)), (Some(2), &*expected), "{words}");
    }
    assert_eq!(prints(&bootstrap, "consume t -e"), "one\n");
    assert!(prints(&bootstrap, "groups describe g").contains(" lag=0\n"));
}

#[test]
fn latencies_are_shown_as_bars() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    let report = prints(&bootstrap, "perf produce t -n 1000");
    let bars = report.lines().skip(2).map(|line| {
        let count = line.rsplit(' ').next().and_then(|count| count.parse::<u32>().ok()).expect(line);
        (line.matches('#').count(), count)
    });
    let bars: Vec<_> = bars.collect();
    assert_eq!(bars.iter().map(|(_, count)| count).sum::<u32>(), 1000, "{report}");
    assert_eq!(bars.iter().map(|(bar, _)| *bar).max(), Some(50), "{report}");
    assert!(bars.iter().all(|(bar, count)| (*bar > 0) == (*count > 0)), "{report}");
}

#[test]
fn patterns_delete_no_internal_topics() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    produce(&bootstrap, "produce t", "one\n");
    prints(&bootstrap, "consume t -g g -e");
    assert_eq!(prints(&bootstrap, "topics delete * --yes"), "deleted t\n");
    assert!(prints(&bootstrap, "groups list").contains("\ng "), "the groups are there");
    assert_eq!(run(&bootstrap, "topics delete __consumer* --yes").status.code(), Some(2));
    assert_eq!(prints(&bootstrap, "topics delete __consumer_offsets --yes"), "deleted __consumer_offsets\n");
}

#[test]
fn a_partition_without_a_leader_hides_no_others() {
    let mut cluster = block_on(TestCluster::start());
    let bootstrap = cluster.bootstrap_servers();
    prints(&bootstrap, "topics create t --assignment 1,2");
    produce(&bootstrap, "produce t -p 0", "one\n");
    prints(&bootstrap, "topics create u --assignment 1");
    prints(&bootstrap, "groups reset g t u --to-earliest --yes");
    block_on(cluster.broker(2).kill());
    let bootstrap = cluster.broker(1).bootstrap_servers();
    // The controller notices the missing heartbeats.
    while prints(&bootstrap, "topics describe t --unavailable").is_empty() {
        block_on(cluster.advance(Duration::from_millis(500)));
    }
    let offsets = prints(&bootstrap, "offsets t");
    let rows: Vec<Vec<_>> = offsets.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
    let expected: [Vec<&str>; 3] =
        [vec!["t", "0", "0", "1", "1"], vec!["t", "1", "-", "-", "-"], vec!["total", "1"]];
    assert_eq!(rows, expected);
    let described = prints(&bootstrap, "groups describe g");
    assert!(described.contains(" lag=1\n"), "{described}");
    let rejected = run(&bootstrap, "groups reset g t --to-latest --yes");
    assert_eq!(stderr(&rejected), "error: cannot look up offsets: no leader for t-1\n");

    let groups = "kafka-consumer-groups --bootstrap-server {bootstrap} --group g";
    let described = prints(&bootstrap, &format!("{groups} --describe"));
    let rows: Vec<Vec<_>> = described.lines().map(|line| line.split_whitespace().collect()).collect();
    let row = |topic, partition, end, lag| vec!["g", topic, partition, "0", end, lag, "-", "-", "-"];
    assert_eq!(rows[2..], [row("t", "0", "1", "1"), row("t", "1", "-", "-"), row("u", "0", "0", "0")]);
    let rejected =
        prints(&bootstrap, &format!("{groups} --reset-offsets --to-latest --all-topics --dry-run"));
    assert!(rejected.ends_with(" failed due to The partitions \"t-1\" have no leader\n"), "{rejected}");

    let properties = file("default.api.timeout.ms=2000");
    let script = "kafka-get-offsets --topic t --bootstrap-server {bootstrap} --command-config";
    let output = run(&bootstrap, &format!("{script} {}", properties.path().display()));
    assert_eq!(stdout(&output), "t:0:1\n");
    let skipped = "Skip getting offsets for topic-partition t-1 due to error: \
                   org.apache.kafka.common.errors.TimeoutException: ";
    assert!(output.status.success() && stderr(&output).starts_with(skipped), "{}", stderr(&output));
}

#[test]
fn a_group_that_cannot_be_described_hides_no_others() {
    let mut broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    prints(&bootstrap, "groups reset a t --to-earliest --yes");
    prints(&bootstrap, "groups reset b t --to-earliest --yes");
    broker.inject(Fault::on(ApiKey::DescribeGroups).times(1).error(ErrorCode::GroupAuthorizationFailed));
    let output = run(&bootstrap, "groups describe");
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(stderr(&output), "error: a: GROUP_AUTHORIZATION_FAILED (30)\n");
    assert!(stdout(&output).starts_with("b  state=Empty "), "{}", stdout(&output));

    // A share group, as Apache Kafka would have left it.
    let key = GroupRecordKey::ShareGroupMetadata(ShareGroupMetadataKey { group_id: "s".into() });
    let value =
        GroupRecordValue::ShareGroupMetadata(ShareGroupMetadataValue { epoch: 1, ..Default::default() });
    let (key, value) = (key.encode().expect("a key"), value.encode(0).expect("a value"));
    let record = format!(
        "{{\"key_base64\":\"{}\",\"value_base64\":\"{}\"}}\n",
        STANDARD.encode(key),
        STANDARD.encode(value)
    );
    produce(&bootstrap, "produce __consumer_offsets --json -X client.id=__admin_client", &record);
    block_on(broker.restart());
    let described = prints(&bootstrap, "groups describe s");
    assert!(described.starts_with("s  state=Empty ") && described.contains(" members=0 "), "{described}");
}

#[test]
fn rejected_reassignment_leaves_no_throttle() {
    let mut cluster = block_on(TestCluster::start());
    let bootstrap = cluster.bootstrap_servers();
    prints(&bootstrap, "topics create t --assignment 1");
    for broker in &mut cluster.brokers {
        let fault = Fault::on(ApiKey::AlterPartitionReassignments);
        broker.inject(fault.error(ErrorCode::InvalidReplicaAssignment));
    }
    let plan = file(r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[2]}]}"#);
    let execute = format!("reassign execute {} --throttle 1000 --wait", plan.path().display());
    let output = run(&bootstrap, &execute);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("INVALID_REPLICA_ASSIGNMENT"), "{}", stderr(&output));
    let bootstrap = cluster.broker(1).bootstrap_servers();
    // The broker that responds may learn of the change a moment later.
    let limited = || {
        prints(&bootstrap, "topics describe t").contains("throttled")
            || prints(&bootstrap, "configs describe broker 1").contains("throttled")
    };
    assert!((0..20).any(|_| !limited()), "{}", prints(&bootstrap, "configs describe broker 1"));
}

#[test]
fn partly_rejected_throttle_is_removed() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    let plan = file(r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[2]}]}"#);
    // The topic's throttle is accepted, and the broker's is rejected.
    let fault = Fault::on(ApiKey::IncrementalAlterConfigs).after(1).times(1);
    let rejected = broker.inject(fault.error(ErrorCode::ClusterAuthorizationFailed));
    let output = run(&bootstrap, &format!("reassign execute {} --throttle 1000", plan.path().display()));
    assert_eq!((output.status.code(), rejected.hits()), (Some(1), 1), "{}", stderr(&output));
    assert!(!prints(&bootstrap, "topics describe t").contains("throttled"));
}

#[test]
fn reassignment_away_from_a_dead_broker_can_be_throttled() {
    let mut cluster = block_on(TestCluster::start());
    prints(&cluster.bootstrap_servers(), "topics create t --assignment 2:3");
    block_on(cluster.broker(3).kill());
    let bootstrap = cluster.broker(1).bootstrap_servers();
    while prints(&bootstrap, "topics describe t --under-replicated").is_empty() {
        block_on(cluster.advance(Duration::from_millis(500)));
    }
    let plan = file(r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[2,1]}]}"#);
    let execute = format!("reassign execute {} --throttle 1000000 --wait", plan.path().display());
    assert_eq!(prints(&bootstrap, &execute), "moving t-0\n");
    assert!(prints(&bootstrap, "topics describe t").contains(" 2,1 "));
}

#[test]
fn ongoing_reassignment_stays_throttled_when_another_starts() {
    let mut cluster = block_on(TestCluster::start());
    prints(&cluster.bootstrap_servers(), "topics create t --assignment 1,1");
    // The first partition cannot be fetched, so its reassignment never finishes.
    let fault = Fault::on(ApiKey::Fetch).partition("t", 0).error(ErrorCode::UnknownServerError);
    cluster.broker(1).inject(fault);
    let bootstrap = cluster.broker(1).bootstrap_servers();
    for (partition, to) in [(0, 3), (1, 2)] {
        let plan = file(&format!(
            r#"{{"version":1,"partitions":[{{"topic":"t","partition":{partition},"replicas":[{to}]}}]}}"#
        ));
        prints(&bootstrap, &format!("reassign execute {} --throttle 1000", plan.path().display()));
    }
    // The broker that responds may learn of the change a moment later.
    let configs = || prints(&bootstrap, "configs describe topic t");
    let are_limited = |configs: String| configs.contains(" 0:1,1:1 ") && configs.contains(" 0:3,1:2 ");
    assert!((0..20).any(|_| are_limited(configs())), "{}", configs());
}

#[test]
fn brokers_that_know_no_eligible_leader_replicas_are_described() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    broker.inject(Fault::on(ApiKey::DescribeTopicPartitions).error(ErrorCode::UnsupportedVersion));
    let described = prints(&bootstrap, "kafka-topics --describe --topic t --bootstrap-server {bootstrap}");
    let partition = "\tTopic: t\tPartition: 0\tLeader: 1\tReplicas: 1\tIsr: 1\tElr: N/A\tLastKnownElr: N/A";
    assert_eq!(described.lines().nth(1), Some(partition), "{described}");
}

#[test]
fn scripts_keep_their_exit_code_when_output_is_closed() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    for (words, status) in [("--describe", 0), ("--describe --topic none", 1), ("--nonsense", 1)] {
        let mut script =
            command(&bootstrap, &format!("kafka-topics --bootstrap-server {{bootstrap}} {words}"));
        let (_, out) = std::io::pipe().expect("create a pipe");
        script.stderr(out.try_clone().expect("clone a pipe")).stdout(out);
        assert_eq!(script.status().expect("run a script").code(), Some(status), "{words}");
    }
}

#[test]
fn scripts_ignore_configs_of_other_clients_and_brokers() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    let run = |script: &str, settings: &str, lines: &str| {
        let settings = file(settings);
        let options =
            format!("--bootstrap-server {{bootstrap}} --command-config {}", settings.path().display());
        produce(&bootstrap, &format!("{script} {options}"), lines);
    };
    let (of_a_broker, of_a_consumer) = ("compression.type=producer\n", "group.protocol=consumer\n");
    let of_all = "enable.metrics.push=true\n";
    run("kafka-topics --create --topic t", &[of_a_broker, of_a_consumer, of_all].concat(), "");
    run("kafka-console-producer --topic t", &[of_a_consumer, of_all].concat(), "one\n");
    let consumer = "kafka-console-consumer --topic t --from-beginning --max-messages 1";
    run(consumer, &[of_a_broker, of_all].concat(), "");
}

#[test]
fn groups_are_listed_when_their_coordinator_has_loaded() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    prints(&bootstrap, "groups reset g t --to-earliest --yes");
    let loading = Fault::on(ApiKey::ListGroups).times(1).error(ErrorCode::CoordinatorLoadInProgress);
    let loading = broker.inject(loading);
    assert_eq!(prints(&bootstrap, "kafka-consumer-groups --list --bootstrap-server {bootstrap}"), "g\n");
    assert_eq!(loading.hits(), 1);
}

#[test]
fn offsets_are_exported_with_their_group_unless_one_is_named() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    prints(&bootstrap, "groups reset g t --to-earliest --yes");
    let export = "kafka-consumer-groups --bootstrap-server {bootstrap} --reset-offsets --to-current --all-topics \
                  --export --dry-run";
    assert_eq!(prints(&bootstrap, &format!("{export} --all-groups")), "g,t,0,0\n\n");
    assert_eq!(prints(&bootstrap, &format!("{export} --group g")), "t,0,0\n\n");
}

#[test]
fn link_with_an_unimplemented_script_name_starts_no_node() {
    let home = tempfile::tempdir().expect("create a directory");
    let link = home.path().join("kafka-jmx.sh");
    symlink(env!("CARGO_BIN_EXE_ottla"), &link).expect("link the binary");
    let output = Command::new(&link).current_dir(home.path()).output().expect("run the link");
    assert_eq!(output.status.code(), Some(1));
    let message = stderr(&output);
    assert!(
        message.starts_with("kafka-jmx is not implemented; the available scripts are kafka-acls, "),
        "{message}"
    );
    assert_eq!(std::fs::read_dir(&home).expect("list the directory").count(), 1);
}
