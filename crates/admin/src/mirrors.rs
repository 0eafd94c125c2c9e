//! Cluster mirroring: the view of mirrors, and the steps of the `ottla mirrors` commands.
//!
//! Nothing here connects to a source, because only the brokers have its credentials. To learn something about a source,
//! a caller requests a round of the sync loop, and reads the [findings](status) that the loop publishes.

mod changes;
pub mod configs;
pub mod patterns;
pub mod start;
pub mod status;
pub mod stop;
mod view;

pub use changes::{
    change_state, create, delete, pause, require_stopped, resume, set, set_configs, set_topic_configs, sync,
};
pub use ottla_metadata::mirrors::MirrorState;
pub use view::{Mirror, Partition, Topic, TopicConfigs, describe_topic_configs, read_only_topics};

fn rejected<T>(reason: impl Into<String>) -> crate::Result<T> {
    Err(crate::Error::Mirror(reason.into()))
}

/// Joins the first few names, and counts the others.
pub fn some_of(names: impl IntoIterator<Item = impl ToString>) -> String {
    const SHOWN_MAX: usize = 10;
    let mut names = names.into_iter();
    let shown: Vec<_> = names.by_ref().take(SHOWN_MAX).map(|name| name.to_string()).collect();
    match names.count() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
