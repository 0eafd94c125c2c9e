//! The scripts of Apache Kafka and Strimzi that run a node or read its files. All others are in `ottla-commands`.

mod server_start;
pub mod server_stop;
mod storage;

use std::path::Path;

use ottla_commands::scripts::OwnParser;
use ottla_commands::scripts::metadata_quorum::{self, Properties};
use ottla_commands::scripts::options::{Exit, Outcome};

use crate::server::strimzi;

pub const OF_NODES: &[OwnParser] = &[
    ("kafka-metadata-quorum", |words| metadata_quorum::run(words, node_properties)),
    ("kafka-server-start", server_start::run),
    ("kafka-server-stop", server_stop::run),
    ("kafka-storage", storage::run),
    ("kafka_liveness", strimzi::liveness),
    ("kafka_readiness", strimzi::readiness),
    ("kafka_run", strimzi::run),
];

/// Reads the controller's file as the controller does, so that both find the same directory.
fn node_properties(file: &Path) -> Outcome<Properties> {
    let properties =
        ottla_server::config::read_unchecked(file).map_err(|error| Exit::Failed(error.to_string()))?;
    Ok(properties.iter().map(|property| (property.name.clone(), property.value.clone())).collect())
}
