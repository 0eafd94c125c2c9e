//! Malformed and oversized input on live sockets. The node must respond or disconnect, as Apache Kafka does if the
//! input is malformed, without affecting other clients.

mod acls;
mod batches;
mod confined;
mod crowd;
mod frames;
mod limits;
mod members;
mod oversized;

use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::recording;
use ottla_e2e::wire::{self, Connection, Reply};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("framing", frames::framing),
    ("bodies", frames::bodies),
    ("every_api", frames::every_api),
    ("mutations", frames::mutations),
    ("batches", batches::batches),
    ("bombs", batches::bombs),
    ("crowd", crowd::crowd),
    ("limits_of_every_api", limits::every_api),
    ("limits_of_expensive_requests", limits::expensive_requests),
    ("limits_of_acl_requests", acls::expensive_requests),
    ("limits_of_many_clients", limits::many_clients),
];

/// Bytes for a fresh connection, by what they show.
struct Case {
    name: String,
    bytes: Vec<u8>,
    /// What of a frame is compared.
    compare: Compare,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Compare {
    /// The whole frame.
    Bytes,
    /// That there is one.
    Kind,
}

/// How long silence must last to count as such: longer than the machine stalls.
const TIMEOUT: Duration = Duration::from_secs(6);

fn outcome(node: &Node, case: &Case) -> Result<String> {
    let mut connection = Connection::open(node.address(), TIMEOUT)?;
    connection.send(&case.bytes);
    Ok(match connection.read() {
        Reply::Frame(_) if case.compare == Compare::Kind => "a response".into(),
        Reply::Frame(mut frame) => {
            let port = i32::from(node.address().port()).to_be_bytes();
            for at in 0..frame.len().saturating_sub(3) {
                if frame[at..at + 4] == port {
                    frame[at..at + 4].fill(0);
                }
            }
            format!("a response: {}", frame.escape_ascii())
        }
        Reply::Closed => "closed".into(),
        Reply::Silence => "silence".into(),
    })
}

/// Starts a node with loaded group coordinators. Responses depend on a node's state, so tests do not share one.
fn fresh_node(implementation: Implementation) -> Result<Node> {
    let node = Node::start(implementation, "")?;
    wire::await_coordinators(node.address())?;
    Ok(node)
}

/// Sends every case, several at a time, and fails with all differences from the recording `name`.
fn compare(name: &str, cases: &[Case]) -> Result<()> {
    let outcomes = |implementation| -> Result<Vec<String>> {
        let node = fresh_node(implementation)?;
        let mut lines = Vec::new();
        for chunk in cases.chunks(8) {
            let outcomes: Vec<Result<String>> = std::thread::scope(|scope| {
                let sent: Vec<_> = chunk.iter().map(|case| scope.spawn(|| outcome(&node, case))).collect();
                sent.into_iter().map(|sent| sent.join().expect("a case does not panic")).collect()
            });
            for (case, outcome) in chunk.iter().zip(outcomes) {
                lines.push(format!("{}: {}", case.name, outcome?));
            }
        }
        ensure!(node.responds(), "the node no longer responds; its log:\n{}", node.log_tail());
        Ok(lines)
    };
    recording::compare(name, &outcomes(Implementation::under_test())?, || outcomes(Implementation::Apache))
}
