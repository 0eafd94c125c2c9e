//! The notes about mirrors that need an operator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::{Client, Target};
use ottla_mirroring::status::{Finding, LATE_WRITES};
use ottla_model::NodeId;

use crate::mirror_topics::{call, everything};

/// Returns a line for each mirror of which one of `brokers` reports a cause.
pub async fn notes(client: &Client, brokers: &[NodeId], timeout: Duration) -> Vec<String> {
    let describe = |id: &NodeId| {
        client.within(timeout, "describing mirrors", call(client, Target::Node(*id), everything()))
    };
    let keys = [
        (Finding::ConfigsDenied.key(), "topics whose configs are not all known"),
        (Finding::ConfigsInvalid.key(), "topics whose configs are not all known"),
        (LATE_WRITES, "stopped topics whose source has been written to since the stop"),
    ];
    let mut causes = BTreeMap::<String, BTreeSet<&str>>::new();
    for response in join_all(brokers.iter().map(describe)).await.into_iter().flatten() {
        for topic in response.topics.iter().filter(|topic| topic.partitions.iter().any(|it| it.is_failed)) {
            causes
                .entry(topic.mirror.as_deref().unwrap_or_default().into())
                .or_default()
                .insert("failed partitions");
        }
        for mirror in &response.mirrors {
            for (_, cause) in keys.iter().filter(|(key, _)| mirror.configs.iter().any(|it| *it.key == **key))
            {
                causes.entry(mirror.name.to_string()).or_default().insert(cause);
            }
        }
    }
    let line = |(name, causes): (String, BTreeSet<&str>)| {
        let causes = Vec::from_iter(causes).join(", and ");
        format!("mirror {name} has {causes}; see `ottla mirrors describe {name}`")
    };
    causes.into_iter().map(line).collect()
}
