//! The APIs that create, delete and describe topics.

pub mod create_partitions;
pub mod create_topics;
pub mod delete_topics;
pub mod describe_topic_partitions;
pub mod metadata;
mod metadata_hold;
