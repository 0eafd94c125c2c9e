//! Cluster mirroring: the view of mirrors, and the steps of the `ottla mirrors` commands.
//!
//! Nothing here connects to a source, because only the brokers have its credentials. To learn something about a source,
//! a caller requests a round of the sync loop, and reads the [findings](status) that the loop publishes.

mod changes;
pub mod configs;
pub mod start;
pub mod stop;
mod view;

pub use changes::{
    change_state, create, delete, pause, require_stopped, resume, set, set_configs, set_topic_configs, sync,
};
pub use ottla_metadata::mirrors::MirrorState;
pub use ottla_mirroring::status::some_of;
pub use ottla_mirroring::{patterns, status};
pub use view::{Mirror, Partition, Topic, describe_topic_configs, read_only_topics};

fn rejected<T>(reason: impl Into<String>) -> crate::Result<T> {
    Err(crate::Error::Mirror(reason.into()))
}
