//! In-process Kafka brokers for tests.
//!
//! A [`TestBroker`] is a real Ottla node with in-memory storage. It listens on a free port and starts in milliseconds.
//! A [`TestCluster`] is several such nodes that replicate to each other. A test can advance their clocks, stop and
//! restart them, and inject [`Fault`]s to see how a client recovers.
//!
//! ```
//! # async fn example() {
//! use ottla_testing::{ApiKey, ErrorCode, Fault, TestBroker};
//!
//! let broker = TestBroker::start().await;
//! println!("bootstrap.servers={}", broker.bootstrap_servers());
//! broker.inject(Fault::on(ApiKey::Produce).partition("orders", 0).times(2).error(ErrorCode::NotLeaderOrFollower));
//! broker.advance(std::time::Duration::from_secs(3600)).await;
//! # }
//! # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(example());
//! ```
//!
//! A broker can also require [TLS](TestBrokerBuilder::tls), [SASL](TestBrokerBuilder::user) and
//! [ACLs](TestBrokerBuilder::authorizer). [`TestBroker::client_configs`] then returns what a client needs.
//!
//! Each broker runs on its own thread with its own runtime, so it works with any executor. Stopping, killing or
//! dropping a broker stops everything that it started.

#![warn(missing_docs)]

mod broker;
mod clock;
mod cluster;
mod command;
mod faults;
mod ports;
mod security;

pub use broker::{StartError, TestBroker, TestBrokerBuilder};
pub use clock::TestClock;
pub use cluster::TestCluster;
pub use faults::{Armed, Fault, FaultBuilder};
pub use ottla_model::{ErrorCode, Millis};
pub use ottla_protocol::ApiKey;
pub use ottla_server::services::{Service, ServiceContext, StopSignal};
