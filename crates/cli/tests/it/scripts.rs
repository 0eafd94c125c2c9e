//! The script names for administration and measurement, in cases that the comparison with Apache's tools omits.

use std::net::TcpListener;

use ottla_client::blocking::block_on;
use ottla_protocol::ApiKey;
use ottla_testing::{ErrorCode, Fault, TestBroker, TestCluster};

use crate::commands::{broker, file, prints, produce, remarks, run, start};
use crate::{golden, ottla, stderr, stdout};

const AT: &str = "--bootstrap-server {bootstrap}";

#[test]
fn unsupported_options_and_invalid_values_fail_with_the_cause() {
    // No call gets as far as connecting.
    let unused = TcpListener::bind("127.0.0.1:0").unwrap();
    let produce = "kafka-producer-perf-test --topic t --num-records 1 --record-size 1 --throughput";
    let consume = format!("kafka-consumer-perf-test {AT} --topic t --num-records 1");
    for (words, cause) in [
        (format!("{produce} 0 {AT}"), "--throughput must be positive"),
        (format!("{produce} -1 --command-property acks=1"), "bootstrap.servers is required"),
        (format!("{produce} -1 {AT} --command-property acks"), "Invalid property: acks"),
        (format!("kafka-console-consumer {AT} --include ("), "--include: invalid regular expression ("),
        (format!("kafka-topics {AT} --de"), "ambiguous between --delete, "),
        ("kafka-storage info".into(), "--config/-c is required"),
        ("kafka-storage info --conf /no/file".into(), "/no/file"),
        (format!("{consume} --date-format ww"), "--date-format ww: the pattern letter 'w'"),
        (
            format!("kafka-delete-records {AT} --offset-json-file /no/file"),
            "Unable to read file /no/file: No such",
        ),
        (format!("kafka-features {AT} upgrade --release-version 9.9"), "Unknown metadata.version '9.9'"),
        (format!("kafka-log-dirs {AT} --describe --broker-list one"), "For input string: \"one\""),
        ("kafka-cluster cluster-id".into(), "--bootstrap-server"),
        ("kafka-dump-log --files 0.log --remote-log-metadata-decoder".into(), "is not supported"),
        ("kafka-dump-log --files 0.log --key-decoder-class my.Decoder".into(), "cannot load Java classes"),
        (format!("kafka-dump-log --files 0.log {AT}"), "bootstrap-server is not a recognized option"),
    ] {
        let output = run(&unused.local_addr().unwrap().to_string(), &words);
        assert_eq!((output.status.code(), stdout(&output)), (Some(1), ""), "{words}");
        assert!(stderr(&output).contains(cause), "{words}: {}", stderr(&output));
    }
}

#[test]
fn dump_log_keeps_its_output_and_names_the_file_that_it_cannot_read() {
    let directory = golden().join("topics/idem-0").display().to_string();
    let files = format!("{directory}//00000000000000000000.log,{directory}/1.log,");
    let output = ottla(["kafka-dump-log", "--files", &files]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stdout(&output).starts_with(&format!("Dumping {directory}/00000000000000000000.log\n")));
    assert_eq!(stdout(&output).matches("isvalid: true").count(), 4);
    assert_eq!(
        stderr(&output),
        format!("cannot dump {directory}/1.log: No such file or directory (os error 2)\n")
    );
}

#[test]
fn records_are_deleted_with_one_request_per_leader() {
    let mut cluster = block_on(TestCluster::start());
    let bootstrap = cluster.bootstrap_servers();
    prints(&bootstrap, "topics create t --assignment 1,1,2");
    for partition in 0..3 {
        produce(&bootstrap, &format!("produce t -p {partition}"), "a\nb\nc\n");
    }
    let moved = Fault::on(ApiKey::DeleteRecords).times(1).error(ErrorCode::NotLeaderOrFollower);
    let moved = cluster.broker(1).inject(moved);
    let entries = [(2, -1), (1, 2), (0, 1)]
        .map(|(at, offset)| format!(r#"{{"topic":"t","partition":{at},"offset":{offset}}}"#));
    let offsets = file(&format!("\u{feff}{{\"partitions\":\r\n[{}]}}", entries.join(",")));
    let printed = prints(
        &bootstrap,
        &format!("kafka-delete-records {AT} --offset-json-file {}", offsets.path().display()),
    );
    let expected = [
        "partition: t-0\tlow_watermark: 1",
        "partition: t-1\tlow_watermark: 2",
        "partition: t-2\tlow_watermark: 3",
    ];
    assert_eq!(printed.lines().skip(2).collect::<Vec<_>>(), expected);
    assert_eq!(moved.hits(), 1);
}

#[test]
fn scripts_report_each_broker_of_a_cluster_and_elect_the_preferred_leader() {
    let cluster = block_on(TestCluster::start());
    let bootstrap = cluster.bootstrap_servers();
    prints(&bootstrap, "topics create t --assignment 1:2");
    let plan = file(r#"{"partitions":[{"topic":"t","partition":0,"replicas":[2,1]}]}"#);
    prints(
        &bootstrap,
        &format!(
            "kafka-reassign-partitions {AT} --execute --reassignment-json-file {}",
            plan.path().display()
        ),
    );
    assert_eq!(
        prints(
            &bootstrap,
            &format!("kafka-leader-election {AT} --election-type preferred --all-topic-partitions")
        ),
        "Successfully completed leader election (PREFERRED) for partitions t-0\n"
    );
    let versions = prints(&bootstrap, &format!("kafka-broker-api-versions {AT}"));
    assert_eq!(versions.matches("isFenced: false) -> (\n\tProduce(0): ").count(), 3, "{versions}");
    let directories = prints(&bootstrap, &format!("kafka-log-dirs {AT} --describe --broker-list 3,1"));
    assert!(directories.contains("from brokers 1,3\n{\"brokers\":[{\"broker\":1,"), "{directories}");
    let features = prints(&bootstrap, &format!("kafka-features {AT} describe --node-id 2"));
    let line = "Feature: metadata.version                          SupportedMinVersion: 3.3-IV3          \
                SupportedMaxVersion: 4.4-IV2          FinalizedVersionLevel: 4.4-IV2          Epoch: ";
    assert!(features.contains(line), "{features}");
}

#[test]
fn election_without_the_right_says_so_on_stdout() {
    let broker = block_on(TestBroker::start());
    let _denied = broker.inject(Fault::on(ApiKey::ElectLeaders).error(ErrorCode::ClusterAuthorizationFailed));
    let words = format!("kafka-leader-election {AT} --election-type unclean --all-topic-partitions");
    let output = run(&broker.bootstrap_servers(), &words);
    assert_eq!(
        (output.status.code(), stdout(&output)),
        (Some(1), "Not authorized to perform leader election\n")
    );
}

#[test]
fn perf_tests_count_only_delivered_records() {
    let broker = block_on(TestBroker::builder().property("group.initial.rebalance.delay.ms", 0).start());
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    let produce = format!("kafka-producer-perf-test {AT} --topic t --throughput -1 --num-records");
    let printed = prints(
        &bootstrap,
        &format!("{produce} 512 --record-size 1024 --warmup-records 12 --transaction-duration-ms 1"),
    );
    assert!(
        printed.contains("\n512 records sent, ") && printed.contains("\n500 steady state records sent, "),
        "{printed}"
    );

    let output =
        run(&bootstrap, &format!("{produce} 2 --record-size 1000 --command-property max.request.size=500"));
    assert!(stdout(&output).starts_with("0 records sent, "), "{}", stdout(&output));
    assert_eq!(stderr(&output).matches("RecordTooLargeException").count(), 2, "{}", stderr(&output));

    let consume = format!(
        "kafka-consumer-perf-test {AT} --topic t --num-records 512 --timeout 60000 --hide-header --command-property \
         isolation.level=read_committed"
    );
    let printed = prints(&bootstrap, &consume);
    let columns: Vec<_> = printed.split(", ").collect();
    assert_eq!((columns.len(), columns[2], columns[4]), (10, "0.5000", "512"), "{printed}");
}

#[test]
fn scripts_accept_prefixes_of_options_look_around_and_print_metrics() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    prints(&bootstrap, "topics create t-dlq -p 1");
    prints(&bootstrap, "produce t-dlq --value other");
    let warns = |words: String| remarks(&bootstrap, &words, 0, "WARN --print-metrics has no effect");
    let sent = warns(format!(
        "kafka-producer-perf-test {AT} --topic t --num 2 --payload-m --thr -1 --print-metrics"
    ));
    assert!(sent.starts_with("2 records sent, "), "{sent}");

    let pattern = "^(?!__).*(?<!-dlq)";
    let read = warns(format!(
        "kafka-consumer-perf-test {AT} --inc {pattern} --num 2 --timeout 60000 --hide --print-m"
    ));
    assert_eq!(read.split(", ").nth(4), Some("2"), "{read}");
    for (words, expected) in [
        ("kafka-topics --li --topic", "t\n"),
        ("kafka-get-offsets --topic", "t:0:2\n"),
        ("kafka-get-offsets --topic-p", "t:0:2\n"),
        ("kafka-console-consumer --from-b --max-m 2 --include", "0\n1\n"),
    ] {
        assert_eq!(prints(&bootstrap, &format!("{words} {pattern} {AT}")), expected, "{words}");
    }
    let quorum = prints(&bootstrap, "kafka-metadata-quorum --bootstrap-s {bootstrap} desc --re");
    assert!(quorum.starts_with("NodeId"), "{quorum}");
    assert!(prints(&bootstrap, "kafka-storage version-mapping --rel 4.0").starts_with("metadata.version="));
}

#[test]
fn console_consumer_describes_or_skips_what_its_deserializer_rejects() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1");
    produce(&bootstrap, "produce t --json", "{\"value\":\"abc\"}\n{\"value_base64\":\"P/gAAAAAAAA=\"}\n{}\n");
    let overridden = file("value.deserializer=LongDeserializer");
    let consume = format!(
        "kafka-console-consumer {AT} --topic t --partition 0 --offset 0 --max-messages 3 --formatter-config {} \
         --value-deserializer org.apache.kafka.common.serialization.DoubleDeserializer",
        overridden.path().display()
    );
    assert_eq!(prints(&bootstrap, &consume), "(3 bytes, not a 8-byte number)\n1.5\nnull\n");
    let skipping = format!("{consume} --skip-message-on-error");
    assert_eq!(remarks(&bootstrap, &skipping, 0, "skipping this message: t-0 at offset 0"), "1.5\nnull\n");
}

#[test]
fn application_reset_removes_members_only_with_force_and_without_dry_run() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create in app-counts-changelog");
    produce(&bootstrap, "produce in", "a\n");
    let (mut member, _out) = start(&bootstrap, "consume in --group app -X session.timeout.ms=600000", "a\n");
    member.kill().unwrap();
    member.wait().unwrap();
    let reset = format!("kafka-streams-application-reset {AT} --application-id app --input-topics in");
    prints(&bootstrap, &format!("{reset} --force --dry-run"));
    remarks(&bootstrap, &reset, 1, "Consumer group 'app' is still active");
    let plan = file("other,0,1\n");
    let from_file = format!("{reset} --force --from-file {}", plan.path().display());
    remarks(&bootstrap, &from_file, 1, "in-0 has no offset");
    assert!(prints(&bootstrap, "topics list").contains("app-counts-changelog"));
    assert!(prints(&bootstrap, &reset).contains("Topic: in Partition: 0 Offset: 0\n"));
    assert!(!prints(&bootstrap, "topics list").contains("app-counts-changelog"));
}
