//! The options of kafka-server-stop.

use clap::Parser;
use ottla::internals::{Arguments, LabelledNode, signal};
use rustix::process::{Signal, getpid};

/// Returns the ids that a command line selects among a broker, a controller and a combined node.
fn selected(line: &str) -> Option<Vec<i32>> {
    let arguments = Arguments::try_parse_from(format!("stop {line}").split_whitespace()).ok()?;
    let nodes = (1..).zip(["broker", "controller", "broker,controller"]);
    let nodes = nodes.map(|(id, roles)| LabelledNode { pid: getpid(), id, roles: roles.into() });
    Some(nodes.filter(|node| arguments.selects(node)).map(|node| node.id).collect())
}

#[test]
fn filters_select_by_id_or_by_exact_roles() {
    for (line, ids) in [
        ("", &[1, 2, 3][..]),
        ("config/server.properties", &[1, 2, 3]),
        ("--process-role=broker", &[1]),
        ("--process-role controller", &[2]),
        ("--process-role=controller,broker", &[3]),
        ("--node-id 3", &[3]),
        ("--node-id=2 --process-role=broker", &[2]),
        ("--node-id=4", &[]),
    ] {
        assert_eq!(selected(line).as_deref(), Some(ids), "{line}");
    }
}

#[test]
fn invalid_filter_is_rejected_instead_of_selecting_all_nodes() {
    for line in
        ["--node-id=", "--node-id", "--node-id=x", "--nodeid=1", "--process-role=", "--process-role=a"]
    {
        assert_eq!(selected(line), None, "{line}");
    }
}

#[test]
fn signal_is_a_name_or_a_number() {
    let parsed = ["", "KILL", "sigint", "9", "NONE", "SIG"].map(|text| signal(text).ok());
    let expected =
        [Some(Signal::TERM), Some(Signal::KILL), Some(Signal::INT), Some(Signal::KILL), None, None];
    assert_eq!(parsed, expected);
}
