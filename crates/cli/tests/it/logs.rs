//! The levels and formats of a node's log, and the HTTP address in it.

use rustix::process::Signal;
use serde_json::Value;

use crate::node::{Home, Node};
use crate::stderr;

#[test]
fn unknown_log_level_is_a_usage_error_that_lists_the_levels() {
    let home = Home::new();
    for level in ["verbose", "root", "info,verbose", "ottla_raft=loud"] {
        let output = home.command(&["--log-level", level]).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{level}");
        assert!(stderr(&output).contains("expected error, warn, info, debug, trace"), "{}", stderr(&output));
    }
    assert!(!home.data().exists());
}

/// The debug line that a broker writes when it has loaded a partition of `__consumer_offsets`.
const COORDINATOR_LOADED: &str = "loaded the group coordinator";

/// Makes a node load a group coordinator, stops it, and returns its log.
fn log_after_first_group(mut node: Node) -> String {
    crate::commands::prints(node.address(), "topics create t");
    crate::commands::prints(node.address(), "groups reset g t --to-earliest --yes");
    assert!(node.stop(Signal::TERM).success());
    std::mem::take(&mut node.log)
}

#[test]
fn documented_logger_writes_debug_lines() {
    let filter = "info,ottla_server::broker=debug";
    assert!(include_str!("../../../../docs/operations/node.md").contains(filter));
    let home = Home::new();
    let log = log_after_first_group(home.start(&["--log-level", filter]));
    assert!(log.contains(COORDINATOR_LOADED), "{log}");
}

#[test]
fn former_path_of_a_module_selects_its_lines_unless_the_current_path_has_a_level() {
    let former = "info,ottla_server::broker::coordinator_runtime=debug";
    let overridden = format!("ottla_server::broker::coordinators::coordinator_runtime=info,{former}");
    for (filter, is_selected) in [(former, true), (&overridden, false)] {
        let home = Home::new();
        let log = log_after_first_group(home.start(&["--log-level", filter]));
        assert_eq!(log.contains(COORDINATOR_LOADED), is_selected, "{filter}: {log}");
    }
}

#[test]
fn former_path_of_a_module_selects_its_lines_on_a_running_broker() {
    let home = Home::new();
    let node = home.start(&[]);
    let level = "ottla_server::broker::coordinator_runtime::host=DEBUG";
    crate::commands::prints(node.address(), &format!("configs set broker-logger 1 {level}"));
    let log = log_after_first_group(node);
    assert!(log.contains(COORDINATOR_LOADED), "{log}");
}

#[test]
fn every_crate_that_logs_and_every_released_logger_can_be_set() {
    let home = Home::new();
    let node = home.start(&[]);
    let levels = "ottla_quorum=DEBUG ottla_mirror=DEBUG ottla_raft=DEBUG";
    crate::commands::prints(node.address(), &format!("configs set broker-logger 1 {levels}"));
    let listed = crate::commands::prints(node.address(), "configs describe broker-logger 1 --all");
    assert!(listed.contains("ottla_tls") && !listed.contains("ottla_record"), "{listed}");
}

#[test]
fn every_line_of_a_json_log_is_an_object_including_a_fatal_error() {
    let home = Home::new();
    let mut node = home.start(&["--log-format", "json"]);
    assert!(node.stop(Signal::TERM).success());
    let lines: Vec<Value> = node.log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let with = |start: &str| {
        lines.iter().find(|it| it["message"].as_str().unwrap().starts_with(start)).expect(start)
    };
    assert_eq!(with("serving HTTP at http://127.0.0.1:")["logger"], "ottla_server::http");
    let leading = with("leading the metadata quorum");
    assert!(
        leading["level"] == "INFO" && leading["epoch"] == 1 && leading["timestamp"].is_string(),
        "{leading}"
    );

    let mut failing = home.command(&["--override", "num.partitions=0"]);
    let output = failing.env("OTTLA_LOG_FORMAT", "json").output().unwrap();
    let line: Value = serde_json::from_slice(&output.stderr).unwrap();
    assert!(
        line["level"] == "ERROR" && line["message"].as_str().unwrap().contains("num.partitions=0"),
        "{line}"
    );
}

#[test]
fn text_with_control_characters_stays_within_its_line() {
    for format in ["text", "json"] {
        let home = Home::new();
        // The node logs the path without quoting it.
        let dirs = format!("log.dirs={}/a\nforged\r\x1b[2J\u{9b}\u{2028}b", home.data().display());
        let mut node = home.start(&["--log-format", format, "--override", &dirs]);
        assert!(node.stop(Signal::TERM).success());
        assert!(node.log.contains(r"a\nforged\r"), "{}", node.log);
        assert!(
            !node.log.contains("\nforged") && !node.log.contains(['\r', '\x1b', '\u{9b}', '\u{2028}']),
            "{}",
            node.log
        );
    }
}

#[test]
fn node_without_a_file_uses_port_9404_unless_the_listener_is_turned_off() {
    let home = Home::new();
    let mut command = crate::process(env!("CARGO_BIN_EXE_ottla"));
    command.args(["--override", "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"]);
    let mut node = Node::spawn(command.current_dir(home.path()).env_remove("OTTLA_LOG"));
    node.wait_for("(CONTROLLER)");
    assert!(node.stop(Signal::TERM).success());
    // Another process on this machine may have the port.
    let outcomes = [
        "serving HTTP at http://127.0.0.1:9404",
        "no metrics and no console: cannot listen on 127.0.0.1:9404",
    ];
    assert!(outcomes.iter().any(|line| node.log.contains(line)), "{}", node.log);

    let node = home.start(&["--override", "http.listener="]);
    assert!(!node.log.contains("HTTP") && !node.log.contains("no metrics"), "{}", node.log);
}

#[test]
fn deletion_by_retention_and_an_unknown_error_have_their_causes_in_the_log() {
    let home = Home::new();
    let configs = [
        "log.retention.check.interval.ms=50",
        "log.initial.task.delay.ms=0",
        "group.initial.rebalance.delay.ms=0",
    ];
    let mut node = home.start(&configs.map(|it| ["--override", it]).concat());
    let at = &node.address().to_owned();
    crate::commands::prints(at, "topics create t");
    let old = crate::commands::file("{\"value\": \"a\", \"timestamp\": 1000}\n");
    let mut produce = crate::commands::with_notes(at, "produce t --json");
    let output = produce.stdin(old.reopen().unwrap()).output().unwrap();
    assert!(crate::stderr(&output).contains("but retention.ms of t is 7 d"), "{output:?}");
    node.wait_for("deleted segments, because of retention.ms=604800000");
    assert!(
        node.log.lines().last().unwrap().ends_with("partition=t-0 offsets=0-0 segments=1"),
        "{}",
        node.log
    );

    crate::commands::prints(at, "groups reset other t --to-earliest --yes");
    crate::commands::prints(at, "configs set topic __consumer_offsets max.message.bytes=150 --yes");
    let member =
        crate::commands::command(at, "consume t --group big -X group.protocol=classic").spawn().unwrap();
    node.wait_for(
        "\"big\", so its clients get UNKNOWN_SERVER_ERROR; raise max.message.bytes of __consumer_offsets",
    );
    crate::commands::terminate(member);
}
