//! `ottla server --from-env`, and `KAFKA_*` variables without that option.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use rustix::process::Signal;

use crate::commands::{json, prints};
use crate::node::{Home, Node};
use crate::{ottla, stderr, stdout};

const READY: &str = "Transitioning from RECOVERY to RUNNING";

/// The only voter never connects to its own address.
const VARIABLES: [(&str, &str); 7] = [
    ("KAFKA_NODE_ID", "7"),
    ("KAFKA_PROCESS_ROLES", "broker,controller"),
    ("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
    ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
    ("KAFKA_CONTROLLER_QUORUM_VOTERS", "7@127.0.0.1:0"),
    ("KAFKA_LOG_DIRS", "ottla-data"),
    ("KAFKA_HTTP_LISTENER", "127.0.0.1:0"),
];

fn command(home: &Home) -> Command {
    let mut command = crate::process(env!("CARGO_BIN_EXE_ottla"));
    command.current_dir(home.path()).args(["server", "--from-env"]).env_clear().envs(VARIABLES);
    command
}

fn start(command: &mut Command) -> Node {
    let mut node = Node::spawn(command);
    node.wait_for(READY);
    node
}

fn startup_error(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    stderr(&output).to_owned()
}

#[test]
fn first_start_formats_and_later_starts_keep_the_data_of_the_same_cluster() {
    let home = Home::new();
    let mut node = start(command(&home).env("CLUSTER_ID", "first"));
    assert!(
        node.log.contains("node 7 of cluster first") && node.log.contains("serving HTTP"),
        "{}",
        node.log
    );
    assert!(!node.log.contains("WARN"), "{}", node.log);
    assert!(ottla(["topics", "create", "kept", "-b", node.address()]).status.success());
    assert!(node.stop(Signal::TERM).success());

    let error = startup_error(command(&home).env("CLUSTER_ID", "second"));
    let expected = "error: ottla-data belongs to cluster first, but CLUSTER_ID is second; set CLUSTER_ID=first to keep its \
                    data, or empty the directory to start a new cluster\n";
    assert_eq!(error, expected);
    let node = start(&mut command(&home));
    assert!(stdout(&ottla(["topics", "list", "-b", node.address()])).contains("kept"));
}

#[test]
fn cluster_id_defaults_to_that_of_the_apache_image() {
    let home = Home::new();
    let node = start(&mut command(&home));
    assert!(node.log.contains("node 7 of cluster 5L6g3nShT-eMCtK--X86sw"), "{}", node.log);
}

#[test]
fn cluster_id_with_a_comment_is_rejected_before_formatting() {
    let home = Home::new();
    let error = startup_error(command(&home).env("CLUSTER_ID", "first # staging"));
    assert!(error.contains("CLUSTER_ID contains whitespace") && !home.data().exists(), "{error}");
}

#[test]
fn dynamic_quorum_starts_only_on_formatted_directories() {
    let home = Home::new();
    let mut dynamic = command(&home);
    dynamic.env_remove("KAFKA_CONTROLLER_QUORUM_VOTERS").env("KAFKA_NODE_ID", "1");
    dynamic.env("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", "127.0.0.1:0");
    let error = startup_error(&mut dynamic);
    assert!(error.contains("set KAFKA_CONTROLLER_QUORUM_VOTERS") && !home.data().exists(), "{error}");
    home.used();
    start(&mut dynamic);
}

#[test]
fn variables_get_a_warning_and_are_not_applied_without_the_option() {
    let home = Home::new();
    let mut node = Node::spawn(home.command(&[]).env("KAFKA_NODE_ID", "7").env("KAFKA_HOME", "/opt/kafka"));
    node.wait_for("(CONTROLLER)");
    let warning = "WARN ignoring KAFKA_NODE_ID: only `ottla server --from-env`";
    assert!(node.log.contains(warning) && node.log.contains("node 1 of cluster"), "{}", node.log);
}

#[test]
fn protection_in_a_variable_stops_the_start_without_the_option() {
    let home = Home::new();
    let error = startup_error(home.command(&[]).env("KAFKA_AUTHORIZER_CLASS_NAME", "x.Authorizer"));
    assert!(
        error.contains("KAFKA_AUTHORIZER_CLASS_NAME: authorizer.class.name: ") && !home.data().exists(),
        "{error}"
    );
}

#[test]
fn quotes_and_comments_of_an_environment_file_are_not_formatted() {
    let home = Home::new();
    let node =
        start(command(&home).env("CLUSTER_ID", "'first'").env("KAFKA_LOG_DIRS", "\"ottla-data\" # volume"));
    assert!(node.log.contains("node 7 of cluster first") && home.data().exists(), "{}", node.log);
}

/// Returns the command for the single node, with only its directory and its ports set.
fn single_node(home: &Home) -> Command {
    let mut command = command(home);
    command
        .env_clear()
        .envs(VARIABLES.into_iter().filter(|(name, _)| ["KAFKA_LISTENERS", "KAFKA_LOG_DIRS"].contains(name)));
    command
}

#[test]
fn single_node_keeps_its_data_in_the_directory_that_a_variable_names() {
    let home = Home::new();
    let mut node = start(single_node(&home).env("KAFKA_NUM_PARTITIONS", "3"));
    prints(node.address(), "topics create kept");
    assert!(node.stop(Signal::TERM).success());
    let node = start(&mut single_node(&home));
    assert_eq!(json(node.address(), "topics list")[0]["partitions"], 3);
}

#[test]
fn single_node_does_not_serve_the_data_of_a_node_with_acls() {
    let home = Home::new();
    let mut secured = command(&home);
    secured.env("KAFKA_NODE_ID", "1").env("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@127.0.0.1:0");
    secured.env("KAFKA_AUTHORIZER_CLASS_NAME", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let mut node = start(secured.env("KAFKA_SUPER_USERS", "User:ANONYMOUS"));
    prints(node.address(), "acls add User:a --consumer --topic t --group g");
    assert!(node.stop(Signal::TERM).success());
    let error = startup_error(&mut single_node(&home));
    assert!(error.contains("ottla-data has the data of a node with ACLs"), "{error}");
    let error = startup_error(
        single_node(&home).env_remove("KAFKA_LOG_DIRS").args(["--override", "log.dirs=ottla-data"]),
    );
    assert!(error.contains("has the data of a node with ACLs"), "{error}");
}

#[test]
fn single_node_does_not_take_its_directory_back_from_a_node_with_an_authorizer() {
    let home = Home::new();
    let run = |command: &mut Command| assert!(start(command).stop(Signal::TERM).success());
    run(&mut single_node(&home));
    let mut described = command(&home);
    run(described.env("KAFKA_NODE_ID", "1").env("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@127.0.0.1:0"));
    run(&mut single_node(&home));
    described.env("KAFKA_AUTHORIZER_CLASS_NAME", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    run(described.env("KAFKA_SUPER_USERS", "User:ANONYMOUS"));
    let error = startup_error(&mut single_node(&home));
    assert!(error.contains("has the data of a node with an authorizer"), "{error}");
    run(&mut described);
}

#[test]
fn directory_that_is_not_writable_is_reported_with_its_owner() {
    let home = Home::new();
    fs::create_dir(home.data()).unwrap();
    fs::set_permissions(home.data(), Permissions::from_mode(0o555)).unwrap();
    // Root may write in spite of the mode, unless it lacks its capabilities.
    let is_denied = fs::write(home.data().join(".probe"), "").is_err();
    let output = command(&home).arg("--check").output().unwrap();
    let expected = format!("this process runs as user {}:", rustix::process::geteuid().as_raw());
    assert_eq!(stderr(&output).contains(&expected), is_denied, "{}", stderr(&output));
    if is_denied {
        let error = startup_error(&mut command(&home));
        assert!(error.contains(&expected) && error.contains("ottla-data belongs to"), "{error}");
    }
}
