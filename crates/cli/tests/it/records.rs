//! What `ottla produce` reports, and the ranges, patterns and formats of `ottla consume`.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use ottla_client::blocking::block_on;
use ottla_testing::TestBroker;
use serde_json::{Value, json};

use crate::commands::{self, broker, prints, produce, remarks, run, start, terminate, with_notes};
use crate::remarks::with_topic;
use crate::{stderr, stdout};

#[test]
fn produce_names_the_cause_before_the_advice_and_counts_no_zero_records() {
    let (_broker, bootstrap) = with_topic();
    for (words, code, error, hint) in [
        (
            "produce t hello",
            2,
            "read hello: No such file or directory (os error 2)",
            "use --value to send text",
        ),
        (
            "produce nope --value a",
            1,
            "topic nope does not exist: UNKNOWN_TOPIC_OR_PARTITION (3)",
            "--create",
        ),
    ] {
        let output = run(&bootstrap, words);
        let [first, second] = stderr(&output).lines().collect::<Vec<_>>()[..] else { panic!("{output:?}") };
        assert_eq!((output.status.code(), first), (Some(code), &*format!("error: {error}")));
        assert!(second.starts_with("hint: ") && second.contains(hint), "{second}");
    }
}

#[test]
fn produce_prints_the_location_of_each_record_as_json() {
    let (_broker, bootstrap) = with_topic();
    let line = |offset: &str| format!("{{\"topic\":\"t\",\"partition\":0,\"offset\":{offset}}}\n");
    let produce =
        |options: &str| prints(&bootstrap, &format!("produce t -p 0 --output json --value c {options}"));
    assert_eq!(produce("--value -d"), line("2") + &line("3"));
    assert_eq!(produce("--transactional-id x"), line("4"));
    assert_eq!(produce("--acks 0"), line("null"));
}

#[test]
fn signal_ends_produce_with_a_note_and_perf_with_its_figures() {
    let (_broker, bootstrap) = with_topic();
    let mut producer =
        with_notes(&bootstrap, "produce t -p 0 --output json").stdin(Stdio::piped()).spawn().unwrap();
    let mut input = producer.stdin.take().unwrap();
    input.write_all(b"c\nd\n").unwrap();
    assert_eq!(BufReader::new(producer.stdout.as_mut().unwrap()).lines().take(2).count(), 2);
    let output = terminate(producer);
    assert_eq!(output.status.code(), Some(143));
    assert!(stderr(&output).contains("note: stopped by a signal; 2 records delivered\n"), "{output:?}");
    assert!(!stderr(&output).contains("error"), "{output:?}");

    for (topic, words) in [("p", "produce p -r 50"), ("e", "end-to-end e")] {
        prints(&bootstrap, &format!("topics create {topic} -p 1"));
        let perf =
            with_notes(&bootstrap, &format!("perf {words} -n 100000000 --output json")).spawn().unwrap();
        let (first, _out) = start(&bootstrap, &format!("consume {topic} -n 1 -f %o\\n"), "0\n");
        let output = terminate(perf);
        first.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(143), "{output:?}");
        let report: Value = serde_json::from_str(stdout(&output)).unwrap();
        assert_eq!(report["records"], commands::json(&bootstrap, &format!("offsets {topic}"))[0]["end"]);
    }
}

#[test]
fn consume_and_records_delete_stop_at_an_offset_or_a_time() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 1 --config retention.ms=-1");
    let record = |at: i64| {
        format!("{}\n", json!({"timestamp": 1_700_000_000_000 + at * 1000, "value": at.to_string()}))
    };
    produce(&bootstrap, "produce t --json", &(0..6).map(record).collect::<String>());
    for (range, expected) in [
        ("2:4", "23"),
        (":2", "01"),
        ("4:99", "45"),
        ("-3:end", "345"),
        ("3:3", ""),
        ("@2023-11-14T22:13:21Z:@2023-11-14T22:13:23Z", "12"),
        ("s@1700000004000 -o e@1700000005000", "4"),
        ("e@2099-01-01", "012345"),
    ] {
        assert_eq!(prints(&bootstrap, &format!("consume t -f %s -o {range}")), expected, "{range}");
    }
    remarks(&bootstrap, "consume t -o 1 -o 2", 2, "more than one start or stop");
    remarks(&bootstrap, "consume t -o :2 -g g", 2, "with --group, stop with --until-end or --count");
    prints(&bootstrap, "produce t --value new");
    for (before, start) in [("2023-11-14T22:13:22Z", 2), ("-1h", 6), ("2099-01-01", 7)] {
        let deleted = commands::json(&bootstrap, &format!("records delete t --before {before} --yes"));
        assert_eq!(deleted[0]["log_start_offset"], start, "{before}");
    }
}

#[test]
fn pattern_selects_the_matching_topics_but_no_internal_one() {
    let (_broker, bootstrap) = with_topic();
    prints(&bootstrap, "produce t2 --create --value c");
    prints(&bootstrap, "produce u --create --value d");
    for words in ["consume t*:0 -e", "consume t* -e -g g"] {
        let mut records: Vec<_> = prints(&bootstrap, words).lines().map(str::to_owned).collect();
        records.sort();
        assert_eq!(records, ["a", "b", "c"], "{words}");
    }
    remarks(
        &bootstrap,
        "records delete * --before end",
        2,
        "delete all records of 4 partitions of t, t2, u: ",
    );
    remarks(&bootstrap, "consume x*", 1, "error: topic x* does not exist");
}

#[test]
fn format_prints_times_hex_and_base64() {
    let (_broker, bootstrap) = with_topic();
    produce(&bootstrap, "produce t -p 1 --json", "{\"timestamp\":1700000000123,\"value_base64\":\"/wA=\"}\n");
    let printed =
        prints(&bootstrap, "consume t:1 -e --null - -f %{time},%{key:hex},%{value:hex},%{value:base64}");
    assert_eq!(printed, "2023-11-14T22:13:20.123Z,-,ff00,/wA=");
}

#[test]
fn internal_topic_is_decoded_on_request() {
    let (_broker, bootstrap) = with_topic();
    prints(&bootstrap, "groups reset g t:0 --to-latest --yes");
    remarks(&bootstrap, "consume __consumer_offsets -e -O /dev/null", 0, "--decode prints their fields");
    let decoded = prints(&bootstrap, "consume __consumer_offsets -e --decode");
    let record: Value = serde_json::from_str(decoded.lines().last().unwrap()).unwrap();
    assert_eq!((&record["key"]["group"], &record["fields"]["offset"]), (&json!("g"), &json!(2)), "{record}");
}

/// `features describe` shows these in force, so clients expect them to work.
#[test]
fn transactions_and_the_consumer_group_protocol_work_on_a_single_node() {
    let (_broker, bootstrap) = with_topic();
    prints(&bootstrap, "produce t -p 0 --value c --transactional-id x");
    assert_eq!(
        prints(&bootstrap, "consume t -n 3 -g g --read-committed -X group.protocol=consumer"),
        "a\nb\nc\n"
    );
}

#[test]
fn produce_stops_at_the_first_missing_partition_unless_it_partitions_by_key() {
    let broker = broker();
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t -p 2");
    let lines = [0, 1, 5, 0, 4].map(|partition| json!({"partition": partition, "key": "k"}).to_string());
    let input = commands::file(&lines.join("\n"));
    let words = format!("produce t --json --output json -l {}", input.path().display());
    let output = run(&bootstrap, &words);
    assert_eq!((output.status.code(), stdout(&output).lines().count()), (Some(2), 2));
    assert_eq!(
        stderr(&output),
        "error: record 3: partition 5 does not exist: topic t has 2 partitions\n\
         hint: stopped at record 3; no later record was sent\n\
         hint: add partitions to the topic, or pass --partition-by-key to ignore those of the input\n\
         error: 2 records delivered, 1 failed\n"
    );
    remarks(&bootstrap, &format!("{words} --transactional-id x"), 2, "pass --partition-by-key");

    let partitions = |words: &str| -> Vec<Value> {
        let partition = |line| serde_json::from_str::<Value>(line).unwrap()["partition"].take();
        let printed = prints(&bootstrap, words);
        printed.lines().map(partition).collect()
    };
    let of_key = partitions("produce t -k k --value v --output json").remove(0);
    assert_eq!(partitions(&format!("{words} --partition-by-key")), vec![of_key; 5]);
}

#[test]
fn produce_waits_only_once_for_a_topic_that_the_cluster_does_not_create() {
    let broker = block_on(TestBroker::builder().property("auto.create.topics.enable", false).start());
    let output =
        run(&broker.bootstrap_servers(), "produce t --create --value a --value b -X max.block.ms=300");
    let end = "hint: stopped at record 1; no later record was sent\nerror: 0 records delivered, 1 failed\n";
    assert!(!output.status.success() && stderr(&output).ends_with(end), "{}", stderr(&output));
}
