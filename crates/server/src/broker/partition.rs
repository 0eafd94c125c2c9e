//! A partition on this broker, and the shard that owns it.

pub mod append;
pub mod replica;
pub mod settings;
pub mod shard;
pub mod syncer;
pub mod table;
pub mod waiters;
