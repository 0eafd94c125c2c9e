//! `ottla dev` as the wrappers of other languages use it.

use std::net::TcpStream;
use std::path::PathBuf;

use ottla_poll::until;
use rustix::process::Signal;

use crate::node::{Home, Node};
use crate::{ottla, stderr};

#[test]
fn ephemeral_node_writes_its_address_and_leaves_nothing_behind() {
    let home = Home::new();
    let ready = home.path().join("ready");
    std::fs::write(&ready, "127.0.0.1:1\n").unwrap();
    let mut node = home.dev(&["--ephemeral", "--port", "0", "--ready-file", ready.to_str().unwrap()]);
    node.wait_for("of cluster");
    node.wait_for("(CONTROLLER)");
    let address = until(|| std::fs::read_to_string(&ready).ok().filter(|text| !text.is_empty()));
    TcpStream::connect(address.trim()).expect("connect to what the file names");
    let registry = std::fs::read_to_string(home.path().join("ready.registry")).unwrap();
    assert!(crate::console::get(&registry, "/subjects").ends_with("\r\n\r\n[]"));
    assert!(node.log.contains("serving HTTP at http://127.0.0.1:"), "{}", node.log);
    let data = node.log.split_whitespace().find(|word| word.contains("ottla-dev-")).map(PathBuf::from);
    let data = data.expect("the log names the directory");
    assert!(data.exists());
    assert!(node.stop(Signal::TERM).success(), "{}", node.log);
    assert!(!ready.exists());
    assert!(!data.exists(), "the data is removed");
    assert_eq!(std::fs::read_dir(home.path()).unwrap().count(), 0, "nothing is written where it was started");
}

/// Here stderr is on a full disk. A closed pipe is handled the same way.
#[test]
fn node_keeps_running_when_its_log_cannot_be_written() {
    let home = Home::new();
    let ready = home.path().join("ready");
    let mut command = crate::process("sh");
    command.args(["-c", "exec \"$0\" dev --ephemeral --port 0 --ready-file \"$1\" 2>/dev/full"]);
    let mut node = Node::spawn(command.arg(env!("CARGO_BIN_EXE_ottla")).arg(&ready));
    let address = until(|| {
        assert!(!node.has_ended(), "the node ended before it had started");
        std::fs::read_to_string(&ready)
    });
    let created = ottla(["topics", "create", "t", "-b", address.trim()]);
    assert!(created.status.success(), "{}", stderr(&created));
    assert!(node.stop(Signal::TERM).success());
}

#[test]
fn built_in_listener_is_also_on_the_ipv6_loopback_address_unless_listeners_are_set() {
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    let home = Home::new();
    let explicit = ["--override", "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"];
    for (arguments, expected) in [(&[][..], has_ipv6), (&explicit, false)] {
        let mut node = home.dev(&[&["--ephemeral", "--port", "0"], arguments].concat());
        node.wait_for("(CONTROLLER)");
        let address = node.address().replace("127.0.0.1", "[::1]");
        assert_eq!(std::net::TcpStream::connect(&address).is_ok(), expected, "{address}");
        if expected {
            crate::commands::prints(&address, "topics list");
        }
        assert!(node.stop(Signal::TERM).success() && !node.log.contains("::1"), "{}", node.log);
    }
}
