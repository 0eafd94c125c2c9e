//! A server that replaces Apache ZooKeeper, standalone or as a member of an ensemble.
//!
//! Every write is a record in a log that `ottla-quorum` replicates, and its zxid is the record's offset. Each member
//! applies the committed records to its own `ottla-znodes` database, and responds to the clients that are connected to
//! it. Opening and resuming a session are records too. Reads are served locally.
//!
//! In reading order: `config` (zoo.cfg), `storage` (the directory and the import), `clients` and `peers` (the state of
//! connections), `member` (the synchronous core), `words` (monitoring), `net` and `server` (sockets and tasks).
//!
//! Invariants:
//! - A write is acknowledged only after a majority of the voters has synced it.
//! - The writes of a connection that reach the log are a prefix of those that it sent. A member closes its client
//!   connections whenever one may have been lost: when the leader or the connection to it changes.
//! - A read runs after the earlier writes of its connection are applied, and before the later ones.

mod clients;
mod config;
mod member;
mod net;
mod outbox;
pub mod peer_protocol;
mod peers;
mod server;
mod session_timers;
mod storage;
mod words;

pub use config::{ConfigError, EnsembleConfig};
pub use server::{Environment, Server, StartError};
