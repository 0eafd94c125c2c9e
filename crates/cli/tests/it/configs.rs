//! A config change reports its values and its risks, and never waits for a script. `--all` lists every config.

use ottla_client::admin::ConfigEntry;
use ottla_client::blocking::block_on;
use ottla_testing::{ApiKey, ErrorCode, Fault, TestBroker};
use serde_json::{Value, json};

use crate::commands::{prints, remarks, run, with_notes};
use crate::remarks::with_topic;
use crate::{stderr, stdout};

#[test]
fn risky_change_without_a_terminal_is_made_with_warnings_even_if_quiet() {
    let (broker, bootstrap) = with_topic();
    let output = run(&bootstrap, "topics set t retention.ms=7");
    let warnings = "warning: retention.ms changes from 604800000 (7 d) to 7 (7 ms)\n\
                    warning: in t, records older than 7 ms will be deleted\n\
                    warning: in t, retention.ms deletes only whole segments, and segment.ms is 7 d: a partition that is \
                    written to can keep up to that much more than 7 ms; lower segment.ms too\n";
    assert_eq!((stdout(&output), stderr(&output)), ("altered t\n", warnings));
    for (words, remark) in [
        ("topics set t retention.ms=7d", "note: retention.ms changes from 7 (7 ms) to 604800000 (7 d)\n"),
        ("configs set topic t min.insync.replicas=5 --yes", "in t, min.insync.replicas=5 exceeds"),
        ("topics create u --config retention.ms=7", "in u, records older than 7 ms will be deleted"),
        ("configs set broker default min.insync.replicas=2", "in u, min.insync.replicas=2 exceeds"),
    ] {
        remarks(&bootstrap, words, 0, remark);
    }
    let _denied =
        broker.inject(Fault::on(ApiKey::DescribeConfigs).error(ErrorCode::TopicAuthorizationFailed));
    remarks(&bootstrap, "topics set t retention.ms=9d", 0, "records older than 9 d will be deleted");
}

#[test]
fn inherited_retention_is_found_in_any_layer_and_unit() {
    let broker = block_on(TestBroker::builder().property("log.retention.hours", 2).start());
    let bootstrap = broker.bootstrap_servers();
    prints(&bootstrap, "topics create t --config retention.ms=forever");
    for (words, remark) in [
        ("topics unset t retention.ms --yes", "in t, records older than 2 h will be deleted"),
        (
            "configs set broker default log.retention.ms=1d",
            "note: log.retention.ms changes from 7200000 (2 h)",
        ),
        ("configs set broker 1 log.retention.ms=5h", "without its own retention.ms, records older than 5 h"),
        ("configs delete broker 1 log.retention.ms --yes", "note: log.retention.ms changes from 18000000"),
        ("configs delete broker default log.retention.ms --yes", "records older than 2 h will be deleted"),
        ("configs set broker default log.cleanup.policy=compact", "all but the latest record of each key"),
    ] {
        remarks(&bootstrap, words, 0, remark);
    }
}

#[test]
fn secret_is_not_repeated() {
    let (_broker, bootstrap) = with_topic();
    let words = "configs set broker 1 listener.name.other.ssl.key.password=hunter2";
    let output = with_notes(&bootstrap, words).output().unwrap();
    assert!(output.status.success() && !stderr(&output).contains("hunter2"), "{output:?}");
}

#[test]
fn all_configs_of_a_broker_include_those_that_it_describes_only_when_set() {
    let broker = block_on(TestBroker::builder().property("log.scrub.interval.ms", 5000).start());
    let bootstrap = broker.bootstrap_servers();
    let rows = |words: &str| -> Vec<Value> {
        serde_json::from_str(&prints(&bootstrap, &format!("configs describe {words} --output json"))).unwrap()
    };
    let all = rows("broker 1 --all");
    let names: Vec<_> = all.iter().map(|row| row["name"].as_str().unwrap()).collect();
    assert!(names.is_sorted_by(|a, b| a < b), "{names:?}");
    for def in ottla_metadata::configs::all_broker() {
        assert_eq!(names.contains(&def.name), !def.name.contains('<'), "{}", def.name);
    }
    let fields = |name: &str| {
        let row = all.iter().find(|row| row["name"] == name).unwrap();
        json!([row["value"], row["source"], row["default"], row["read_only"]])
    };
    assert_eq!(fields("log.journal"), json!(["fsync", "DEFAULT_CONFIG", "fsync", true]));
    assert_eq!(fields("log.scrub.interval.ms"), json!(["5000", "STATIC_BROKER_CONFIG", "604800000", false]));
    for words in ["broker 1", "broker default --all"] {
        assert!(rows(words).iter().all(|row| row["name"] != "log.journal"), "{words}");
    }
}

#[test]
fn apache_kafka_gets_none_of_ottlas_defaults_even_if_its_file_has_an_ottla_config() {
    let unknown = ConfigEntry {
        name: "acks.durability".into(),
        value: None,
        source: "STATIC_BROKER_CONFIG",
        read_only: true,
        sensitive: true,
        synonyms: Vec::new(),
    };
    let mut configs = vec![unknown.clone()];
    ottla_admin::configs::add_undescribed_defaults(&mut configs);
    assert_eq!(configs, [unknown]);
}
