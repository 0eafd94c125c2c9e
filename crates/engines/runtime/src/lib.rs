//! The clock, randomness, threads and watch channels of a node, real or simulated, the limits on its
//! memory, its transfers and its repeated warnings, and the levels of its log.
//!
//! The clock and the random source belong to the thread, so a test or the simulator can replace them without passing
//! them through every call. On a single-threaded tokio runtime with a paused clock, tasks run deterministically.

pub mod clock;
pub mod log_levels;
pub mod log_limit;
pub mod loops;
pub mod memory;
pub mod offload;
pub mod pacer;
pub mod random;
pub mod threads;
pub mod watch;
pub mod workers;
