//! A Kafka client for Ottla and Apache Kafka.
//!
//! - [`Producer`] sends [`Record`]s, optionally in transactions.
//! - [`Consumer`] reads records, alone or as a member of a consumer group.
//! - [`ShareConsumer`] takes records from a work queue, as a member of a share group.
//! - [`Admin`] manages topics, configs, groups and the cluster.
//! - [`ClientConfig`] configures all of them, using Kafka's config names.
//! - [`Client`] holds the connections and metadata, and can be shared between them.
//!
//! Each [`Client`] runs its sockets and timers on its own I/O thread, so the async methods work on any executor. The
//! [`blocking`] module offers the same API for programs without an executor.
//! `docs/rust-client.md` in the repository is a guide with examples.
//!
//! The crate has the version of the Ottla workspace and follows semantic versioning. `cargo semver-checks -p
//! ottla-client --baseline-rev <commit>` compares its public API with that of an earlier commit.

#![warn(missing_docs)]

pub mod admin;
pub mod blocking;
pub mod client;
pub mod config;
pub mod consumer;
mod error;
mod executor;
mod position;
pub mod producer;
mod record;
mod state;

pub use admin::Admin;
pub use client::{CallOptions, Client, CoordinatorKey, Lane, Peers, Target, Wait, Waiting};
pub use config::{ClientConfig, ConfigError};
pub use consumer::{
    Acknowledgement, Consumer, ConsumerRecord, GroupMetadata, RecordRef, RecordStream, Records, ShareConsumer,
};
pub use error::{Error, Result};
pub use ottla_model as model;
pub use ottla_protocol as protocol;
pub use producer::{Choice, Partitioner, Producer, Receipt, TrySendError};
pub use record::{Header, Record, RecordMetadata};
pub use state::metadata;

/// Compiles and runs the examples in the guide.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/rust-client.md")]
struct Guide;
