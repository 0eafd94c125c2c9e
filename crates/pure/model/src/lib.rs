//! Value types shared by all other crates: ids, epochs, offsets, time and Kafka's error codes.
//!
//! This crate contains only conversions, text formats, the pauses of retries and a seeded random number generator. It
//! depends on no other Ottla crate and has no I/O, clock or source of entropy.

mod address;
mod backoff;
mod config_resource;
mod error_code;
pub mod hash;
mod ids;
pub mod lists;
mod offset;
pub mod properties;
pub mod random;
pub mod text;
mod time;
mod uuid;

pub use address::Address;
pub use backoff::{Backoff, Pauses};
pub use config_resource::ConfigResourceType;
pub use error_code::ErrorCode;
pub use ids::{BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch, ProducerEpoch, ProducerId, TopicPartition};
pub use offset::Offset;
pub use time::{Millis, Monotonic, Now};
pub use uuid::{ParseUuidError, Uuid};
