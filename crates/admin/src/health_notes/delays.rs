//! The note about brokers that have a replica of a delayed or scheduled topic, and would deliver its records at once.
//!
//! It is no problem of the status, because the upgrade of such a broker waits for a healthy cluster.

use std::time::Duration;

use ottla_client::Client;
use ottla_client::metadata::Metadata;
use ottla_model::NodeId;

use crate::delivery::{self, Timing};
use crate::units::plural;

/// Returns a note for each such broker among `up`. It takes one of the others to learn the topics' configs.
pub(super) async fn notes(
    client: &Client,
    metadata: &Metadata,
    up: &[NodeId],
    timeout: Duration,
) -> Vec<String> {
    let unsupporting = delivery::unsupporting(client, up, timeout / 2).await;
    let witness = up.iter().find(|id| !unsupporting.contains(id)).filter(|_| !unsupporting.is_empty());
    let Some(witness) = witness else { return Vec::new() };
    let topics = Vec::from_iter(metadata.topics.keys().map(|name| &**name));
    let mut timings = delivery::timings_at(client, *witness, &topics, timeout / 2).await;
    timings.retain(|_, timing| *timing != Timing::Immediate);
    let notes = unsupporting.iter().filter_map(|id| {
        let mut hosted = timings.keys().filter(|topic| delivery::replicas(metadata, topic).contains(id));
        let topics = match (hosted.next()?, hosted.count()) {
            (first, 0) => first.clone(),
            (first, others) => format!("{first} and {}", plural(others, "other topic")),
        };
        Some(format!(
            "broker {id} does not support delays, and would deliver the records of {topics} before they are due; \
             upgrade it, or move those replicas"
        ))
    });
    notes.collect()
}
