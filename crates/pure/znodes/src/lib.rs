//! The state machine of a ZooKeeper server.
//!
//! A [`Tree`] is the replicated state: znodes and sessions. A [`Database`] adds the state of one server's connections,
//! their identities and watches, and turns request bodies into response and event frames.
//!
//! A write is logged as the client sent it, in a [`Command`], before it is checked. Every server then applies it to
//! the same state with the same result, so the leader keeps no view of uncommitted changes.
//!
//! The server owns the sockets, the order of each connection's requests, and the timers that expire sessions,
//! containers and TTL znodes.

mod acl;
mod command;
mod database;
mod identities;
mod import;
mod read;
mod snapshot;
mod tree;
mod watches;
mod write;
mod znode;

pub use command::{Attachment, Command};
pub use database::{Config, Database, Flow, Outcome, is_auth};
pub use identities::Identities;
pub use import::{ImportError, Imported, import};
pub use snapshot::{Loader, Snapshot, SnapshotError};
pub use tree::{Counters, Tree};
pub use watches::ConnectionId;

/// The hasher of every table. Its seed comes from the server, and no result depends on the order of a table.
type Hasher = foldhash::fast::FixedState;
type HashMap<K, V> = std::collections::HashMap<K, V, Hasher>;
