//! The simulator: quorums, and clusters of whole nodes, in one thread, with faults in the network, disks and clocks
//! that a seed determines. [`cluster`] simulates whole nodes and their clients. The simulation described here runs only
//! controllers. It is many times faster, and its network also duplicates and reorders messages, which connections
//! cannot do.
//!
//! It runs production code. `Stepped` is the loop of the controller's thread, with the quorum driver, the raft state
//! machine, the controller and the metadata loader, over the log engine on a [`ottla_commit_log::SimDisk`].
//!
//! The modules are [`net`] (delay, loss, duplication, reordering, cut links), [`node`] (processes that crash, stop and
//! lose power), [`world`] (time, event order and injected faults), [`workload`] (client requests),
//! [`auditor`] (checks of what clients were promised), [`invariants`] (checks of the quorum after every step) and
//! [`planted_bug`] (defects that the simulator must find).
//!
//! [`ensemble`] simulates ZooKeeper servers and their clients.
//!
//! The seed determines everything: the same seed gives the same trace. This crate must not use threads, sockets or the
//! real clock.

pub mod answer;
pub mod auditor;
pub mod cluster;
pub mod ensemble;
pub mod invariants;
pub mod net;
pub mod node;
pub mod outcome;
pub mod planted_bug;
pub mod probes;
pub mod random;
pub mod shrink;
pub mod workload;
pub mod world;

pub use planted_bug::PlantedBug;
pub use world::{Failure, Report, World};

/// Runs one seed for the given simulated time, then heals all faults and audits the result.
pub fn run(seed: u64, seconds: i64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    World::new(seed, planted_bug).run(seconds)
}
