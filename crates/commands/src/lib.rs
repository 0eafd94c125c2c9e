//! The commands of `ottla`, and Apache Kafka's script names, that need no code of a node. One file per command.
//!
//! A command parses its arguments, calls `ottla-admin` or the client, and prints. The crate does not depend on
//! `ottla-server`, so that both compile at the same time. Only the binary uses it: it is not a stable API.

#[macro_use]
pub mod print;

pub mod acls;
pub mod balancer;
pub mod cluster;
pub mod completion;
pub mod configs;
pub mod consume;
pub mod dump;
pub mod elect;
pub mod features;
pub mod groups;
pub mod iceberg;
pub mod journal;
pub mod load;
pub mod log_dirs;
pub mod man;
pub mod mirrors;
pub mod offsets;
pub mod perf;
pub mod produce;
pub mod quorum;
pub mod quotas;
pub mod reassign;
pub mod records;
pub mod schemas;
pub mod scripts;
pub mod scrub;
pub mod tier;
pub mod tokens;
pub mod topics;
pub mod transactions;
pub mod users;
pub mod zk;

mod clusters;
pub mod confirm;
pub mod connect;
mod diagnosis;
mod escape;
pub mod exit;
pub mod habits;
pub mod help;
mod hints;
pub mod interrupt;
mod moves;
mod outcomes;
pub mod password;
mod plan_file;
mod progress;
pub mod registry_option;
mod select;
pub mod table;
pub mod terminal_log;
mod text;
mod usage_error;
pub mod waiting;
mod withheld;

#[doc(hidden)]
pub mod internals;

use ottla_admin::{quantity, utc};
