//! Sizes, periods and feature levels may be written with units and names. Programs still read plain numbers.

use serde_json::json;

use crate::commands::{self, prints};
use crate::remarks::with_topic;

#[test]
fn configs_and_quotas_take_units_and_print_plain_numbers_to_a_pipe() {
    let (_broker, bootstrap) = with_topic();
    prints(&bootstrap, "topics create u --config retention.ms=7d");
    prints(&bootstrap, "topics set u retention.bytes=1GB");
    prints(&bootstrap, "configs set topic u segment.bytes=1.5GiB");
    let described = prints(&bootstrap, "topics describe u");
    let configs = "  retention.bytes=1000000000  retention.ms=604800000  segment.bytes=1610612736\n";
    assert!(described.contains(configs) && !described.contains('\x1b'), "{described}");
    prints(&bootstrap, "quotas set --user a producer_byte_rate=2MiB");
    assert_eq!(commands::json(&bootstrap, "quotas list")[0]["value"], 2_097_152);
    assert_eq!(commands::json(&bootstrap, "perf produce u -n 2 --size 1KiB")["bytes"], 2048);
}

#[test]
fn default_of_a_config_is_shown_although_the_broker_has_it_in_another_unit() {
    let (_broker, bootstrap) = with_topic();
    prints(&bootstrap, "topics set t retention.ms=1h");
    let config = commands::json(&bootstrap, "configs describe topic t")[0].take();
    assert_eq!((&config["value"], &config["default"]), (&json!("3600000"), &json!("604800000")));
}

#[test]
fn metadata_version_is_shown_and_taken_by_name() {
    let (_broker, bootstrap) = with_topic();
    let features = commands::json(&bootstrap, "features describe");
    let mut features = features.as_array().unwrap().iter();
    let version = features.find(|row| row["feature"] == "metadata.version").unwrap();
    assert_eq!((&version["level"], &version["level_name"]), (&json!(33), &json!("4.4-IV2")));
    let upgraded = commands::json(&bootstrap, "features upgrade metadata.version=4.4-IV2");
    assert_eq!(upgraded[0]["name"], "metadata.version=33");
}

#[test]
fn topic_is_described_with_offsets_and_sizes() {
    let (_broker, bootstrap) = with_topic();
    prints(&bootstrap, "records delete t:0 --before 1 --yes");
    let partition = commands::json(&bootstrap, "topics describe t")[0]["partitions"][0].take();
    let replica = commands::json(&bootstrap, "log-dirs describe --replicas -t t")[0].take();
    assert_eq!((&partition["beginning"], &partition["end"]), (&json!(1), &json!(2)));
    assert!(partition["size_bytes"] == replica["size_bytes"] && replica["size_bytes"] != 0, "{partition}");
}
