//! The decisions of cluster mirroring, without I/O or a clock.
//!
//! A partition's leader maps producer [`ids`], uses [`compare`] on its batches and the source's, and finds their common
//! prefix with a [`search`]. It stores a [`failure`] as [`evidence`]. The sync loop reads both clusters into
//! [snapshots](snapshot), gets its changes from [`plan()`], and publishes its [`status`].

pub mod compare;
pub mod configs;
pub mod coordinators;
pub mod evidence;
pub mod failure;
pub mod ids;
pub mod patterns;
mod plan;
pub mod receipts;
pub mod search;
pub mod snapshot;
pub mod status;

pub use plan::{Commit, Memory, NewTopic, Plan, Scope, TopicChange, plan};
