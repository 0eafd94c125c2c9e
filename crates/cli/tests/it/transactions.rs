//! `ottla transactions` and transactional `ottla produce` against in-process brokers.

use std::io::Write;
use std::process::{Child, ChildStdin, Output, Stdio};
use std::time::Duration;

use ottla_client::blocking::block_on;
use ottla_client::{Admin, CallOptions, ClientConfig, Target};
use ottla_model::{Millis, NodeId, ProducerEpoch, ProducerId};
use ottla_poll::until;
use ottla_protocol::ApiKey;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_record::BatchBuilder;
use ottla_testing::{ErrorCode, Fault, TestBroker, TestBrokerBuilder, TestCluster};

use crate::commands::{command, file, prints, produce, run, terminate};
use crate::{stderr, stdout};

const NO_COMMIT: &str = "error: no commit was acknowledged\n";

/// Lets [`hang`] write to the broker.
fn unverified(broker: TestBrokerBuilder) -> TestBrokerBuilder {
    broker.property("transaction.partition.verification.enable", false)
}

/// Starts a broker with the topic `t` of two partitions, and returns it with its address.
fn broker() -> (TestBroker, String) {
    let broker = block_on(unverified(TestBroker::builder()).start());
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 2");
    (broker, bootstrap)
}

/// Starts `ottla produce` for partition 0 with the transactional id `x`, and writes lines without closing its input.
fn producing(bootstrap: &str, options: &str, lines: &str) -> (Child, ChildStdin) {
    let words = format!("produce t -p 0 --transactional-id x {options}");
    let mut child = command(bootstrap, words.trim()).stdin(Stdio::piped()).spawn().expect("start a command");
    let mut input = child.stdin.take().expect("a pipe");
    input.write_all(lines.as_bytes()).expect("write lines");
    (child, input)
}

/// Like [`producing`], but closes the input and waits for the command.
fn produced(bootstrap: &str, options: &str, lines: &str) -> Output {
    let (child, _) = producing(bootstrap, options, lines);
    child.wait_with_output().expect("wait for a command")
}

/// Returns the committed records of partition 0, after all of its transactions have ended.
fn committed(bootstrap: &str) -> String {
    produce(bootstrap, "produce t -p 0", "end\n");
    let all = prints(bootstrap, "consume t:0 -e -f %o\\n");
    let end = all.lines().last().expect("a record");
    prints(bootstrap, &format!("consume t:0 --read-committed -o {end} -n 1"));
    prints(bootstrap, "consume t:0 --read-committed -e").replace("end\n", "")
}

/// Opens a transaction of a producer that no coordinator knows, in a partition of `t` that broker 1 leads.
fn hang(bootstrap: &str, partition: i32, producer: i64) {
    let mut batch =
        BatchBuilder::default().producer(ProducerId(producer), ProducerEpoch(3), 0).transactional();
    batch.append(Millis(jiff::Timestamp::now().as_millisecond() - 30 * 60_000), None, Some(b"hanging"));
    let partition_data = vec![PartitionProduceData { index: partition, records: Some(batch.build().into()) }];
    let request = ProduceRequest {
        transactional_id: Some("lost".into()),
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }],
    };
    let admin = Admin::new(&ClientConfig::new(bootstrap)).expect("create a client");
    block_on(admin.metadata()).expect("fetch metadata");
    let options = CallOptions { version_max: Some(11), ..CallOptions::default() };
    let response = block_on(admin.client().call_with(Target::Node(NodeId(1)), request, options));
    assert_eq!(response.expect("a response").responses[0].partition_responses[0].error_code, 0);
}

/// Returns the first `count` cells of each row of a table.
fn rows(table: &str, count: usize) -> Vec<String> {
    let cells = |line: &str| line.split_whitespace().take(count).collect::<Vec<_>>().join(" ");
    table.lines().skip(1).map(cells).collect()
}

#[test]
fn produce_commits_at_the_end_of_the_input() {
    let (_broker, bootstrap) = broker();
    for (options, lines, summary) in [
        ("", "", "committed 0 records in 0 transactions\n"),
        ("", "1\n2\n", "committed 2 records in 1 transaction\n"),
        ("--commit-records 2", "3\n4\n5\n", "committed 3 records in 2 transactions\n"),
    ] {
        let output = produced(&bootstrap, options, lines);
        assert_eq!((output.status.code(), stderr(&output)), (Some(0), summary));
    }
    assert_eq!(committed(&bootstrap), "1\n2\n3\n4\n5\n");
}

#[test]
fn produce_aborts_after_a_signal() {
    let (_broker, bootstrap) = broker();
    let (child, _input) = producing(&bootstrap, "--commit-records 2", "1\n2\n3\n");
    prints(&bootstrap, "consume t:0 -n 3");
    let output = terminate(child);
    let expected = "error: stopped by a signal\nerror: aborted the transaction with 1 record\n\
                    error: committed 2 records in 1 transaction, up to record 2\n";
    assert_eq!((output.status.code(), stderr(&output)), (Some(143), expected));
    assert_eq!(committed(&bootstrap), "1\n2\n");
}

#[test]
fn produce_commits_on_time_while_its_input_is_idle() {
    let (_broker, bootstrap) = broker();
    let (child, _input) = producing(&bootstrap, "--commit-ms 50", "1\n");
    assert_eq!(prints(&bootstrap, "consume t:0 --read-committed -n 1"), "1\n");
    let output = terminate(child);
    assert!(stderr(&output).ends_with("1 transaction, up to record 1\n"), "{}", stderr(&output));
}

#[test]
fn produce_aborts_without_waiting_for_more_input_when_a_record_fails() {
    let (_broker, bootstrap) = broker();
    prints(&bootstrap, "topics set t max.message.bytes=1000");
    for (options, cause, code) in
        [("", "MESSAGE_TOO_LARGE", 1), ("-X max.request.size=1000", "max.request.size", 2)]
    {
        let (child, mut input) = producing(&bootstrap, options, &format!("{cause}\n"));
        // The broker must not reject the first record in one batch with the second.
        prints(&bootstrap, "consume t:0 -n 1");
        writeln!(input, "{}", "x".repeat(2000)).expect("write a line");
        let output = child.wait_with_output().expect("wait for a command");
        let error = stderr(&output);
        assert_eq!(output.status.code(), Some(code), "{error}");
        assert!(error.starts_with("error: record 2: ") && error.contains(cause), "{error}");
        assert!(error.contains("\nerror: aborted the transaction ") && error.ends_with(NO_COMMIT), "{error}");
    }
    assert_eq!(committed(&bootstrap), "");
}

#[test]
fn produce_reports_an_unknown_outcome_when_the_commit_times_out() {
    let (broker, bootstrap) = broker();
    let (child, input) = producing(&bootstrap, "-X max.block.ms=2500", "1\n");
    prints(&bootstrap, "consume t:0 -n 1");
    broker.inject(Fault::on(ApiKey::EndTxn).lose_answer());
    drop(input);
    let output = child.wait_with_output().expect("wait for a command");
    let error = stderr(&output);
    assert!(!output.status.success() && error.contains("1 record may or may not be committed"), "{error}");
    assert!(!error.contains("aborted"), "{error}");
    assert_eq!(committed(&bootstrap), "1\n");
}

#[test]
fn transactional_id_of_a_config_file_is_not_used_implicitly() {
    let (_broker, bootstrap) = broker();
    let config = file("transactional.id=application\n");
    let path = config.path().display();
    for words in ["produce t", "perf produce t", "perf end-to-end t"] {
        let output = run(&bootstrap, &format!("{words} -c {path}"));
        assert_eq!(output.status.code(), Some(2), "{words}");
        assert!(stderr(&output).contains("choose an id with --transactional-id"), "{}", stderr(&output));
    }
    let script = "kafka-console-producer --bootstrap-server {bootstrap} --topic t --command-config";
    let output = run(&bootstrap, &format!("{script} {path}"));
    assert!(!output.status.success() && stderr(&output).contains("begins no transaction"), "{output:?}");
    prints(&bootstrap, &format!("consume t -e -c {path}"));
    produce(&bootstrap, &format!("produce t -c {path} --transactional-id a"), "1\n");
    produce(&bootstrap, &format!("produce t -c {path} -X transactional.id=b"), "2\n");
    assert_eq!(rows(&prints(&bootstrap, "transactions list"), 1), ["a", "b"]);
}

#[test]
fn contradictory_options_are_usage_errors() {
    let (_broker, bootstrap) = broker();
    for (words, cause) in [
        ("produce t --commit-records 5", "need --transactional-id"),
        ("produce t --transactional-id x --commit-ms 60000", "below transaction.timeout.ms (60000)"),
        ("produce t --transactional-id x --acks 1", "acks"),
        ("produce t --transactional-id x --lines missing", "open missing"),
        ("produce t --transactional-id=", "transactional.id"),
        ("transactions abort", "<ID>"),
        ("transactions abort x --hanging", "cannot be used with"),
        ("transactions abort x --start-offset 1", "cannot be used with"),
        ("transactions abort --hanging --start-offset 1", "no hanging transaction starts at offset 1"),
    ] {
        let output = run(&bootstrap, words);
        assert_eq!(output.status.code(), Some(2), "{words}: {}", stderr(&output));
        assert!(stderr(&output).contains(cause), "{words}: {}", stderr(&output));
    }
    assert_eq!(prints(&bootstrap, "transactions list --output json"), "[]\n");
}

#[test]
fn hanging_transactions_are_found_and_aborted_but_live_ones_are_not() {
    let (_broker, bootstrap) = broker();
    let (child, input) = producing(&bootstrap, "", "live\n");
    prints(&bootstrap, "consume t:0 -n 1");
    for (partition, producer) in [(0, 7001), (0, 7002), (1, 7001)] {
        hang(&bootstrap, partition, producer);
    }
    let found = |options: &str| rows(&prints(&bootstrap, &format!("transactions find-hanging{options}")), 5);
    let all = ["t 0 1 7001 3", "t 0 2 7002 3", "t 1 0 7001 3"];
    assert_eq!(found(""), all);
    assert_eq!(found(" --broker 1"), all);
    assert_eq!(found(" t:1"), all[2..]);
    let script =
        prints(&bootstrap, "kafka-transactions --bootstrap-server {bootstrap} find-hanging --topic t");
    assert_eq!(script.lines().last().and_then(|row| row.split_whitespace().last()), Some("30"), "{script}");

    let unconfirmed = run(&bootstrap, "transactions abort --hanging t:1");
    assert!(
        stderr(&unconfirmed).contains("hanging transactions of t-1 at offset 0: stdin is not a terminal")
    );
    let abort = |options: &str| prints(&bootstrap, &format!("transactions abort --yes --hanging{options}"));
    assert_eq!(abort(" t:0 --start-offset 2"), "aborted t-0 at offset 2\n");
    assert_eq!(abort(""), "aborted t-0 at offset 1\naborted t-1 at offset 0\n");
    assert_eq!(found(""), [""; 0]);
    drop(input);
    assert!(child.wait_with_output().expect("wait for a command").status.success());
    assert_eq!(committed(&bootstrap), "live\n");
}

#[test]
fn transaction_that_ends_during_the_search_is_not_hanging() {
    let (broker, bootstrap) = broker();
    let (producer, input) = producing(&bootstrap, "", "1\n");
    prints(&bootstrap, "consume t:0 -n 1");
    let loading =
        broker.inject(Fault::on(ApiKey::ListTransactions).error(ErrorCode::CoordinatorLoadInProgress));
    let mut search = command(&bootstrap, "transactions find-hanging").spawn().expect("start a command");
    // The search has seen the open transaction once it queries the coordinator.
    until(|| {
        assert!(search.try_wait().expect("check a command").is_none());
        loading.hits() > 0
    });
    drop(input);
    assert!(producer.wait_with_output().expect("wait for a command").status.success());
    assert_eq!(committed(&bootstrap), "1\n");
    broker.heal();
    let output = search.wait_with_output().expect("wait for a command");
    assert!(output.status.success() && rows(stdout(&output), 1).is_empty(), "{output:?}");
}

#[test]
fn search_reports_partitions_and_coordinators_without_a_leader() {
    let configure = |_, broker| {
        let broker = unverified(broker).property("transaction.state.log.replication.factor", 1);
        broker
            .property("transaction.state.log.min.isr", 1)
            .property("transaction.state.log.num.partitions", 3)
    };
    let mut cluster = block_on(TestCluster::of(3, configure));
    let bootstrap = cluster.broker(1).bootstrap_servers();
    prints(&bootstrap, "topics create t --assignment 1,2");
    produce(&bootstrap, "produce t -p 0 --transactional-id x", "1\n");
    prints(&bootstrap, "consume t:0 --read-committed -n 1");
    block_on(cluster.broker(2).kill());
    while prints(&bootstrap, "topics describe t --unavailable").is_empty() {
        block_on(cluster.advance(Duration::from_millis(500)));
    }
    assert!(stderr(&run(&bootstrap, "transactions list")).contains("so transactions may be missing"));
    assert!(stderr(&run(&bootstrap, "offsets t")).contains("the records of t-1 are not counted"));
    let output = run(&bootstrap, "transactions find-hanging t");
    let expected = "error: t-1: not checked, because it has no leader\n";
    assert_eq!((output.status.code(), stderr(&output)), (Some(1), expected));

    // The missing coordinator may have this transaction.
    hang(&bootstrap, 0, 7001);
    let output = run(&bootstrap, "transactions abort --hanging t:0 --yes");
    assert_eq!((output.status.code(), stdout(&output)), (Some(1), ""));
    assert!(stderr(&output).contains("has no stable leader"), "{}", stderr(&output));
}

#[test]
fn transaction_state_is_decoded_by_dump_and_the_console_consumer() {
    let broker = TestBroker::builder().property("transaction.state.log.num.partitions", 1).on_disk();
    let broker = block_on(broker.start());
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    produce(&bootstrap, "produce t --transactional-id billing", "1\n");
    let json = prints(
        &bootstrap,
        "kafka-console-consumer --bootstrap-server {bootstrap} --topic __transaction_state --partition 0 \
         --offset earliest --max-messages 4 --formatter org.apache.kafka.tools.consumer.TransactionLogMessageFormatter",
    );
    let records = serde_json::Deserializer::from_str(&json).into_iter::<serde_json::Value>();
    let states = records.map(|record| record.expect("JSON")["value"]["data"]["transactionStatus"].as_i64());
    assert_eq!(states.collect::<Vec<_>>(), [0, 1, 2, 4].map(Some), "{json}");
    let directories = prints(&bootstrap, "log-dirs describe");
    let directory = directories.lines().nth(1).and_then(|row| row.split_whitespace().nth(1)).expect("a row");
    let state = prints(&bootstrap, &format!("dump {directory}/__transaction_state-0 --values"));
    assert!(state.contains("billing") && state.contains("ransactionStatus"), "{state}");
    let records = prints(&bootstrap, &format!("dump {directory}/t-0 --records"));
    assert!(records.contains("transactional") && records.to_lowercase().contains("commit"), "{records}");
}
