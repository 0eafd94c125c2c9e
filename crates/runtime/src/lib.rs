//! The clock, randomness, background loops and watch channels of a node, real or simulated.
//!
//! The clock and the random source belong to the thread, so a test or the simulator can replace them without passing
//! them through every call. On a single-threaded tokio runtime with a paused clock, everything here is deterministic.

pub mod clock;
pub mod loops;
pub mod random;
pub mod watch;
