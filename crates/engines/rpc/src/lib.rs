//! The outbound Kafka connection, used by nodes to reach each other and by the client to reach brokers.
//!
//! [`Connection`] is the poll-based core. It connects, negotiates API versions, assigns correlation ids, matches
//! responses to requests and pauses when the peer throttles it. It uses TLS and SASL as the [`Security`] of its
//! [`RpcNetwork`] demands, and re-authenticates by itself. [`NodeClient`] is a thin async layer on it for a task that
//! owns its connection.
//!
//! This crate knows how requests are framed, not what they mean. Retries and reconnects are the caller's decision.
//! Without TLS and SASL it reads only tokio's clock and uses no randomness, so it is deterministic in the simulator.

#![warn(missing_docs)]

mod caller;
mod channel;
mod connection;
mod diagnosis;
mod error;
mod handshake;
#[cfg(test)]
mod mock_peer;
mod network;
mod node_client;
mod sasl;
#[cfg(test)]
mod secured_tests;
mod security;
mod throttle;
mod versions;

pub use connection::{Completed, Connection, Expect};
pub use diagnosis::TLS_FAILURE;
pub use error::RpcError;
pub use handshake::{SOFTWARE_NAME, SetupTimeout, api_versions_request, connect};
pub use network::{NodeAddress, RpcNetwork};
pub use node_client::NodeClient;
pub use security::{ConfigNames, Security};
pub use versions::{common_version, range_of};
