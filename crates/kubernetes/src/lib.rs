//! The steps of an upgrade of the Helm chart, for its two Jobs.
//!
//! Each step reads the release, the cluster and the Jobs' record, so it can be interrupted and repeated. A timeout
//! only ends a step. Nothing here deletes a claim, and a node that serves stops only after `can-stop` has passed.

#![warn(missing_docs)]

pub mod brokers;
pub mod checks;
mod error;
pub mod installation;
mod job;
pub mod overrides;
mod pod;
mod problems;
mod quantity;
mod record;
mod release;
pub mod roll;
pub mod sets;
mod step;
mod tier;
pub mod volumes;

pub use error::{Error, Result};
pub use job::{Job, Report};
pub use quantity::Quantity;
pub use release::Release;
