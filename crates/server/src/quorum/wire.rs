//! The quorum's messages in Kafka's requests and responses.
//!
//! `serve` decodes incoming requests and encodes their responses; `ask` does the reverse. This module checks what the
//! state machine does not: the cluster id, and that a request names only the metadata partition. Must not know the
//! leader.

pub mod ask;
pub mod serve;

use ottla_commit_log::METADATA_TOPIC;
use ottla_model::Uuid;
pub use ottla_quorum::Reply;

/// The id of the metadata topic.
pub const METADATA_TOPIC_ID: Uuid = Uuid::ONE;

fn is_metadata_topic(name: &str) -> bool {
    name == METADATA_TOPIC
}
