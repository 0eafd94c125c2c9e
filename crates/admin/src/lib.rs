//! Plans and views over the admin client: topic health, consumer lag, offset resets, reassignments and the like.
//!
//! The `ottla` commands, Apache Kafka's script names and the console share this logic. It prints nothing and reads no
//! files other than TLS stores. Where `ottla` deliberately differs from Apache Kafka's tools, the caller chooses with a
//! parameter.

#![warn(missing_docs)]

pub mod acls;
pub mod balancer;
pub mod cautions;
pub mod certificates;
pub mod configs;
pub mod coordinator_roles;
pub mod decode;
pub mod delivery;
pub mod envelope;
mod error;
pub mod filter;
pub mod groups;
pub mod health;
pub mod health_notes;
pub mod internal_records;
pub mod internal_topics;
pub mod json;
pub mod live_reset;
pub mod load;
pub mod login;
pub mod mirror_topics;
pub mod offsets;
pub mod partition_file;
pub mod pattern;
pub mod pause;
pub mod quantity;
pub mod quorum;
pub mod reach;
pub mod reassign;
pub mod reset;
pub mod scrub;
pub mod selection;
pub mod start;
pub mod streams;
pub mod survey;
pub mod tiering;
pub mod time_lag;
pub mod topic_policies;
pub mod topics;
pub mod transactions;
pub mod units;
pub mod utc;
pub mod voters;
pub mod withheld;

#[doc(hidden)]
pub mod internals;

pub use error::{Error, Result};
