//! Commands against a cluster that was formatted for an earlier release of Apache Kafka.

use std::fs;

use crate::commands::json;
use crate::node::{Home, Node};
use crate::{ottla, stderr, stdout};

/// Starts a node with a static quorum, and returns the address of its controller too.
fn start(home: &Home, release: &str) -> (Node, String) {
    let [controller] = ottla_ports::free_ports().unwrap().map(|address| address.to_string());
    let properties = format!(
        "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\nlog.dirs=data\n\
         listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}\ncontroller.quorum.voters=1@{controller}\n"
    );
    fs::write(home.path().join("server.properties"), properties).unwrap();
    let format =
        format!("ottla format --cluster-id c --config server.properties --release-version {release}");
    assert!(home.shell(&format).output().unwrap().status.success());
    let mut node = Node::spawn(home.ottla().args(["server", "server.properties"]));
    node.wait_for("(CONTROLLER)");
    (node, controller)
}

#[test]
fn client_of_the_controllers_fails_at_once_before_they_can_register() {
    let home = Home::new();
    let (_node, controller) = start(&home, "3.6-IV2");
    let output = ottla(["quorum", "describe", "--bootstrap-controller", &controller]);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert!(stderr(&output).contains("needs metadata.version 3.7-IV0"), "{output:?}");
}

#[test]
fn upgrade_to_a_release_leaves_a_static_quorum_static() {
    let home = Home::new();
    let (node, _) = start(&home, "3.9");
    let upgrade = |option, value| {
        let output =
            ottla(["kafka-features", "--bootstrap-server", node.address(), "upgrade", option, value]);
        assert!(output.status.success(), "{output:?}");
        stdout(&output).to_owned()
    };
    let is_dynamic = || {
        let features = json(node.address(), "features describe");
        features.as_array().unwrap().iter().any(|it| it["feature"] == "kraft.version" && it["level"] == 1)
    };
    let printed = upgrade("--release-version", "4.4");
    assert!(
        printed.contains("kraft.version stays 0") && printed.contains("metadata.version was upgraded"),
        "{printed}"
    );
    assert!(!is_dynamic());
    upgrade("--feature", "kraft.version=1");
    ottla_poll::until(is_dynamic);
    assert!(upgrade("--release-version", "4.4").contains("kraft.version was upgraded to 1"));
}
