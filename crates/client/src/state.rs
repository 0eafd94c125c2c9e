//! The clients' state machines. They use no sockets, tasks, clocks or randomness: callers pass in the time and random
//! numbers, and the modules beside this one do the I/O.

pub mod accumulator;
pub mod assignors;
pub mod availability;
pub mod buffers;
pub mod delivery;
pub mod fetch_session;
pub mod fetched;
pub mod membership;
pub mod metadata;
pub mod modern_membership;
pub mod outstanding;
pub mod partitioner;
pub mod positions;
pub mod reset_policy;
pub mod share;
pub mod transaction;
pub mod window;
