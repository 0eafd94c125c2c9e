//! The dynamic configs of all brokers that tie a cluster to its object store.
//!
//! They are state that brokers write, not options. They are configs only because Apache Kafka keeps a broker config
//! that it does not know, so [`Layers`](super::Layers), events and backups omit them.

use ottla_model::{NodeId, Offset, Uuid};

use super::effective::ConfigMap;

/// The random id of the marker object that the cluster's store has. It is set once.
pub const MARKER: &str = "remote.storage.owner.marker";
/// The metadata offset from which backed-up images and leases have been found to come from another copy of the cluster.
pub const DIVERGED: &str = "remote.storage.owner.diverged";
/// The comma-separated ids of the clusters from which a restored cluster takes its store over.
pub const REPLACES: &str = "remote.storage.owner.replaces";

const PREFIX: &str = "remote.storage.owner.";
const CONFLICT: &str = "remote.storage.owner.conflict.";
/// The number of [`Receipts`] that are kept of each broker.
const RECEIPTS_MAX: usize = 16;

/// Returns whether `name` is one of these configs.
pub fn is_hidden(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Returns the name of the config that exists while a partition's log conflicts with the store's. Its value is the last
/// leader epoch of the store's log.
pub fn conflict_name(topic_id: Uuid, partition: i32) -> String {
    format!("{CONFLICT}{topic_id}.{partition}")
}

/// Returns the name of the config that records an operator's last decision for a partition's tier, as `EPOCH:OFFSET`.
/// Local records from that offset on are given up if they have an earlier leader epoch.
pub fn given_up_name(topic_id: Uuid, partition: i32) -> String {
    format!("{PREFIX}given.up.{topic_id}.{partition}")
}

/// Returns the topic id and the partition in a [`conflict_name`].
pub fn parse_conflict_name(name: &str) -> Option<(Uuid, i32)> {
    let (topic_id, partition) = name.strip_prefix(CONFLICT)?.split_once('.')?;
    Some((topic_id.parse().ok()?, partition.parse().ok()?))
}

/// The values of these configs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreOwner {
    /// `None` until a broker has claimed a store.
    pub marker: Option<Uuid>,
    /// See [`DIVERGED`].
    pub diverged: Option<Offset>,
    pub replaces: Vec<String>,
}

impl StoreOwner {
    pub(crate) fn from_configs(configs: &ConfigMap) -> Self {
        let replaces = configs.get(REPLACES).into_iter().flat_map(|ids| ids.split(','));
        Self {
            marker: configs.get(MARKER).and_then(|value| value.parse().ok()),
            diverged: configs.get(DIVERGED).and_then(|value| value.parse().ok()).map(Offset),
            replaces: replaces.filter(|id| !id.is_empty()).map(str::to_owned).collect(),
        }
    }
}

/// The random ids that one broker has recorded for its last backed-up images and leases, each with the metadata offset
/// at that time, oldest first. A copy of the nodes that was made earlier lacks them.
#[derive(Clone, Debug, Default)]
pub struct Receipts(Vec<(Offset, Uuid)>);

impl Receipts {
    /// Returns the name of a broker's config. Each has its own, so that no change overwrites another.
    pub fn name(broker: NodeId) -> String {
        format!("{PREFIX}images.{broker}")
    }

    pub(crate) fn from_configs(configs: &ConfigMap, broker: NodeId) -> Self {
        let entries = configs.get(Self::name(broker).as_str()).into_iter().flat_map(|it| it.split(','));
        let parse = |(offset, id): (&str, &str)| Some((Offset(offset.parse().ok()?), id.parse().ok()?));
        Self(entries.filter_map(|entry| parse(entry.split_once(':')?)).collect())
    }

    /// Returns the value of the config with one more id. An image's id does not displace that of the last lease.
    pub fn with(mut self, offset: Offset, id: Uuid) -> String {
        let oldest = self.0.len().checked_sub(RECEIPTS_MAX).map(|at| self.0[at]);
        self.0.extend(self.last_lease().filter(|it| Some(*it) == oldest && Self::lease_id(id) != id));
        self.0.push((offset, id));
        let kept = &self.0[self.0.len().saturating_sub(RECEIPTS_MAX)..];
        kept.iter().map(|(offset, id)| format!("{offset}:{id}")).collect::<Vec<_>>().join(",")
    }

    /// Returns the id for the lease of a broker's process. Only such an id begins with eight zero bytes.
    pub fn lease_id(process: Uuid) -> Uuid {
        Uuid::from_u128(u128::from(u128::from_be_bytes(process.0) as u64))
    }

    /// Returns the entry of the last process that has written a lease.
    pub fn last_lease(&self) -> Option<(Offset, Uuid)> {
        self.0.iter().copied().rfind(|(_, id)| Self::lease_id(*id) == *id)
    }

    /// Returns whether an entry with this offset and id was recorded, or `None` if its entry may have been dropped.
    pub fn has(&self, offset: Offset, id: Uuid) -> Option<bool> {
        let is_listed = self.0.iter().any(|(_, known)| *known == id);
        (is_listed || self.0.len() < RECEIPTS_MAX || self.0[0].0 < offset).then_some(is_listed)
    }
}

/// Checks that a change from `before` to `after` keeps the marker or deletes it, so that one of two concurrent claims
/// fails.
pub fn check_change(name: &str, before: Option<&str>, after: Option<&str>) -> Result<(), String> {
    match (name, before, after) {
        (MARKER, _, Some(after)) if after.parse::<Uuid>().is_err() => {
            Err(format!("{name} is set by the brokers, and must be an id."))
        }
        (MARKER, Some(before), Some(after)) if before != after => {
            Err("The cluster already has an object store. To use another one, run `ottla tier adopt`."
                .to_owned())
        }
        _ => Ok(()),
    }
}
