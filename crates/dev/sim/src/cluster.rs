//! Whole nodes in one thread: the production `RunningNode`, with its controller and broker.
//!
//! Each node has a single-threaded runtime whose clock advances only when the [`world`] moves it. Dropping the runtime
//! simulates a crash, and not advancing it a pause. The disk is a [`ottla_commit_log::SimDisk`]. The network, [`net`],
//! consists of pipes with delays that can be cut in each direction.
//!
//! The other modules are [`host`] (a node and its machine), [`client`] (clients that use the wire protocol), [`ledger`]
//! (the responses that clients received, and checks of them), [`invariants`] (continuous checks across replicas),
//! [`faults`] (injected faults), [`scenario`] (scripted faults), `full_disks` (availability with full disks),
//! `failover` (which brokers are fenced, and when), `outages` (the loss of all replicas) and [`tamper`] (planted bugs
//! in a broker).
//!
//! The workloads [`combined`] and [`mirroring`] have their own clients. They share `run` (steps and waits), `session`
//! (routing and retries), [`history`] (the checks of records), [`findings`] and [`allowances`].
//!
//! The [`matrix`] has no random faults. It enumerates what can happen to the files of one node.
//!
//! The seed determines everything: the same seed gives the same trace.
//!
//! The clusters have producers, consumers, groups with dynamic and static members, elections, reassignments, topic
//! deletion, feature upgrades and voter changes. The faults include crashes, pauses, cut links, slow and failing syncs,
//! full and lost disks, lost log directories, bytes that arrive after their sender has crashed, and power loss. Every
//! run ends with one full disk.
//!
//! The wall clock of a running node steps forwards and backwards. A node must report no damage unless the run has
//! damaged its files or failed one of its directories. Half of the seeds scrub without pause and verify every fetch.
//!
//! Nodes that support different feature levels are not simulated. The checks do not notice mere slowness, such as an
//! acknowledgement that waits for a lost replica, or a leader that commits a record before its own sync.

pub mod allowances;
pub mod batches;
pub mod client;
pub mod combined;
mod failover;
pub mod faults;
pub mod findings;
mod full_disks;
pub mod history;

pub mod host;
pub mod invariants;
pub mod journal;
pub mod layout;
pub mod ledger;
pub mod life;
pub mod matrix;
pub mod mirroring;
mod mixed;
pub mod net;

mod outages;
mod properties;

mod run;
pub mod scenario;
pub mod session;
pub mod tamper;

mod topics;

pub mod world;

pub use layout::Scenario;
pub use mixed::{run, run_scenario, run_scenario_with};
pub use world::Report;
