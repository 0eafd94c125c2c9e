//! A config change reports its values and its risks, and never waits for a script.

use ottla_client::blocking::block_on;
use ottla_testing::{ApiKey, ErrorCode, Fault, TestBroker};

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
