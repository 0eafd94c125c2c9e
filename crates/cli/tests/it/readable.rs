//! `ottla consume --pretty`, `--last` and `--latest-per-key`.

use serde_json::json;

use crate::commands::{broker, prints, produce, remarks};

#[test]
fn pretty_indents_json_and_leaves_other_values_and_the_round_trip_alone() {
    let broker = broker();
    let at = broker.bootstrap_servers();
    prints(&at, "topics create t u -p 1");
    let values = "{\"n\":12345678901234567890.10,\"a\":[]}\nnot {JSON}\n";
    produce(&at, "produce t", values);
    let indented = "{\n  \"n\": 12345678901234567890.10,\n  \"a\": []\n}\nnot {JSON}\n";
    assert_eq!(prints(&at, "consume t -e --pretty"), indented);
    let lines = prints(&at, "consume t -e --pretty --output json");
    let (first, second) = lines.split_once('\n').unwrap();
    assert!(first.ends_with(r#","json":{"n":12345678901234567890.10,"a":[]}}"#), "{first}");
    assert!(!second.contains("\"json\""), "{second}");
    produce(&at, "produce u --json", &lines);
    assert_eq!(prints(&at, "consume u -e"), values);
}

#[test]
fn last_prints_the_newest_records_of_all_partitions_whatever_their_offsets() {
    let broker = broker();
    let at = broker.bootstrap_servers();
    prints(&at, "topics create t -p 3 --config retention.ms=-1");
    // The newest record has the first offset, and each record is followed by a transaction marker.
    let records = [(0, 99), (0, 1), (0, 2), (0, 3), (0, 4), (0, 50), (1, 10), (1, 60), (1, 40)];
    let line = |(partition, time): &(i32, i64)| {
        format!("{}\n", json!({"partition": partition, "timestamp": time, "value": time.to_string()}))
    };
    produce(
        &at,
        "produce t --json --transactional-id a --commit-records 1",
        &String::from_iter(records.iter().map(line)),
    );
    let last = |words: &str| prints(&at, &format!("consume {words} -f %s,"));
    assert_eq!(last("t --last 1"), "99,");
    assert_eq!(last("t --last 4"), "40,50,60,99,");
    assert_eq!(last("t --last 100"), "1,2,3,4,10,40,50,60,99,");
    assert_eq!(last("t:1 --last 2"), "40,60,");
    assert_eq!(last("t:2 --last 2"), "");
    assert_eq!(last("t --last 2 --contains 1"), "1,10,");
    remarks(&at, "consume t --last 1 --group g", 2, "cannot be used with");
}

#[test]
fn latest_per_key_omits_deleted_keys_and_filters_only_the_last_records() {
    let broker = broker();
    let at = broker.bootstrap_servers();
    prints(&at, "topics create t -p 2");
    produce(&at, "produce t -p 0 -K : --null -", "a:old\nb:old\nc:old\nno key\nb:-\na:new\nd:-\n");
    produce(&at, "produce t -p 1 -K :", "a:other\n");
    let words = "consume t --latest-per-key -f %p%k=%s,";
    assert_eq!(remarks(&at, words, 0, "left out 1 record without a key"), "0c=old,0a=new,1a=other,");
    assert_eq!(prints(&at, &format!("{words} --contains old")), "0c=old,");
    assert_eq!(prints(&at, &format!("{words} -n 1 -o :2")), "0a=old,");
}

#[test]
fn output_beyond_the_memory_limit_fails_and_prints_nothing() {
    let broker = broker();
    let at = broker.bootstrap_servers();
    prints(&at, "topics create t -p 1");
    let value = "x".repeat(100_000);
    produce(&at, "produce t -K :", &String::from_iter((0..3).map(|key| format!("{key}:{value}\n"))));
    let words = format!("consume t --latest-per-key -f {}", "%s".repeat(1000));
    assert_eq!(remarks(&at, &words, 1, "exceed the memory limit of 256 MiB"), "");
}
