//! `kafka-server-stop`: signals the Ottla nodes of this machine. It does not wait for them to exit.

use clap::Parser;
use ottla_commands::scripts::options::{Exit, Outcome, parsed};
use ottla_server::config::Roles;
use rustix::io::Errno;
use rustix::process::{Signal, kill_process};

use crate::node_label::{self, LabelledNode};

/// Stop the Ottla nodes of this machine, with SIGTERM or the signal in the variable SIGNAL.
#[derive(Parser)]
#[command(name = "kafka-server-stop")]
pub struct Arguments {
    /// Only nodes with exactly these process.roles: broker, controller or broker,controller
    #[arg(long, value_name = "ROLES", value_parser = roles)]
    process_role: Option<&'static str>,
    /// Only nodes with this node.id; takes precedence over --process-role
    #[arg(long, value_name = "ID")]
    node_id: Option<i32>,
    /// Runbooks often pass the node's file, which Apache Kafka's script ignores too.
    #[arg(hide = true)]
    ignored: Vec<String>,
}

const SIGNALS: &[(&str, Signal)] = &[
    ("TERM", Signal::TERM),
    ("INT", Signal::INT),
    ("HUP", Signal::HUP),
    ("QUIT", Signal::QUIT),
    ("KILL", Signal::KILL),
    ("STOP", Signal::STOP),
    ("CONT", Signal::CONT),
];

pub fn run(words: &[String]) -> Outcome {
    let arguments: Arguments = parsed("kafka-server-stop", words)?;
    let signal = signal(&std::env::var_os("SIGNAL").unwrap_or_default().to_string_lossy())?;
    if arguments.node_id.is_some() && arguments.process_role.is_some() {
        println!(
            "When both node-id and process-role are provided, the value for node-id will take precedence"
        );
    }
    let nodes = node_label::running_nodes()
        .map_err(|error| Exit::Failed(format!("kafka-server-stop needs Linux's /proc: {error}")))?;
    if nodes.is_empty() {
        println!("No kafka server to stop");
        return Err(Exit::Status(1));
    }
    let selected: Vec<_> = nodes.iter().filter(|node| arguments.selects(node)).collect();
    if selected.is_empty() {
        // Apache Kafka's script succeeds too.
        eprintln!("WARN No running node matches the options; none was stopped");
    }
    let mut outcome = Ok(());
    for node in selected {
        match kill_process(node.pid, signal) {
            // The node may have exited by itself.
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => {
                eprintln!("cannot signal node {} (process {}): {error}", node.id, node.pid.as_raw_nonzero());
                outcome = Err(Exit::Status(1));
            }
        }
    }
    outcome
}

impl Arguments {
    pub fn selects(&self, node: &LabelledNode) -> bool {
        match self.node_id {
            Some(id) => id == node.id,
            None => self.process_role.is_none_or(|roles| roles == node.roles),
        }
    }
}

fn roles(text: &str) -> Result<&'static str, &'static str> {
    let mut roles = Roles { broker: false, controller: false };
    for role in text.split(',') {
        match role.trim() {
            "broker" => roles.broker = true,
            "controller" => roles.controller = true,
            _ => return Err("expected broker, controller or broker,controller"),
        }
    }
    Ok(node_label::role_names(roles))
}

/// Parses a signal's name or number. An empty text means SIGTERM.
pub fn signal(text: &str) -> Outcome<Signal> {
    let upper = text.to_uppercase();
    let wanted = if text.is_empty() { "TERM" } else { upper.strip_prefix("SIG").unwrap_or(&upper) };
    let found =
        SIGNALS.iter().find(|(name, signal)| *name == wanted || wanted.parse() == Ok(signal.as_raw()));
    found.map(|(_, signal)| *signal).ok_or_else(|| {
        let names: Vec<_> = SIGNALS.iter().map(|(name, _)| *name).collect();
        Exit::Failed(format!("SIGNAL={text} is not supported; expected one of {}", names.join(", ")))
    })
}
