//! A small blocking ZooKeeper client, for `ottla zk` and `ottla migrate-zookeeper`.
//!
//! A [`Client`] is one session on one connection. It does not reconnect, so a caller never misses a watch event or
//! repeats a write without knowing it. It needs ZooKeeper 3.4, and 3.6 for watches.

mod client;
mod config;
mod connection;
mod error;

pub use client::{Client, Event, Znode, Znodes, child_path};
pub use config::Config;
pub use error::Error;
pub use ottla_zk_protocol as protocol;
