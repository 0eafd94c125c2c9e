//! Servers with real sockets and files.

mod client;
mod config;
mod ensemble;
mod import;
mod limits;
mod servers;
mod standalone;
mod tls;
#[path = "../../../dev/sim/src/ensemble/zookeeper_log.rs"]
mod zookeeper_log;
