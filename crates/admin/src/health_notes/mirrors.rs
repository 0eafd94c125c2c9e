//! The notes about mirrors that need an operator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::{Client, Target};
use ottla_mirroring::status::Finding;
use ottla_model::NodeId;

use crate::mirror_topics::{call, everything};

/// Returns a line for each mirror of which one of `brokers` reports a cause.
pub async fn notes(client: &Client, brokers: &[NodeId], timeout: Duration) -> Vec<String> {
    let describe = |id: &NodeId| {
        client.within(timeout, "describing mirrors", call(client, Target::Node(*id), everything()))
    };
    let mut causes = BTreeMap::<String, BTreeSet<&str>>::new();
    for response in join_all(brokers.iter().map(describe)).await.into_iter().flatten() {
        for topic in response.topics.iter().filter(|topic| topic.partitions.iter().any(|it| it.is_failed)) {
            causes
                .entry(topic.mirror.as_deref().unwrap_or_default().into())
                .or_default()
                .insert("failed partitions");
        }
        let unknown = [Finding::ConfigsDenied, Finding::ConfigsInvalid].map(Finding::key);
        for mirror in
            response.mirrors.iter().filter(|it| it.configs.iter().any(|it| unknown.contains(&&*it.key)))
        {
            causes
                .entry(mirror.name.to_string())
                .or_default()
                .insert("topics whose configs are not all known");
        }
    }
    let line = |(name, causes): (String, BTreeSet<&str>)| {
        let causes = Vec::from_iter(causes).join(", and ");
        format!("mirror {name} has {causes}; see `ottla mirrors describe {name}`")
    };
    causes.into_iter().map(line).collect()
}
