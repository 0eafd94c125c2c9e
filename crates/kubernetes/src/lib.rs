//! The steps of an upgrade of the Helm chart, for its two Jobs.
//!
//! No step keeps state: each reads the release and the cluster, so it can be interrupted and repeated. A timeout only
//! ends a step. Nothing here deletes a claim, and a node that serves stops only after `can-stop` has passed for it.

#![warn(missing_docs)]

pub mod brokers;
pub mod checks;
mod error;
pub mod installation;
mod job;
mod pod;
mod quantity;
mod release;
pub mod roll;
mod step;
pub mod volumes;

pub use error::{Error, Result};
pub use job::{Job, Report};
pub use quantity::Quantity;
pub use release::Release;
