//! `kafka-server-start`: runs a node from a properties file, like `ottla server`.

use clap::Parser;

use super::options::{Exit, Outcome};
use super::storage::parsed;
use crate::{exit, server};

/// Start a node.
#[derive(Parser)]
#[command(name = "kafka-server-start", arg_required_else_help = true)]
struct Arguments {
    #[command(flatten)]
    server: server::Args,
}

pub fn run(words: &[String]) -> Outcome {
    if words.first().is_some_and(|word| word == "-daemon") {
        let instead = "use a service manager, or nohup and &";
        return Err(Exit::Failed(format!("kafka-server-start does not support -daemon; {instead}")));
    }
    let Arguments { server } = parsed("kafka-server-start", words)?;
    server::run(server).map_err(|error| {
        exit::report(&error);
        Exit::Status(1)
    })
}
