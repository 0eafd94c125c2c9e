//! The dynamic configs of all brokers that tie a cluster to its object store.
//!
//! They are state that brokers write, not options. They are configs only because Apache Kafka keeps a broker config
//! that it does not know, so [`Layers`](super::Layers), events and backups omit them.

use ottla_model::Uuid;

use super::effective::ConfigMap;

/// The random id of the marker object that the cluster's store has. It is set once.
pub const MARKER: &str = "remote.storage.owner.marker";
/// A random id that is set when the cluster finds that the backup in its store comes from a later state of itself.
pub const GENERATION: &str = "remote.storage.owner.generation";
/// The comma-separated ids of the clusters from which a restored cluster takes its store over.
pub const REPLACES: &str = "remote.storage.owner.replaces";

pub(crate) const ALL: [&str; 3] = [MARKER, GENERATION, REPLACES];

/// Returns whether `name` is one of these configs.
pub fn is_hidden(name: &str) -> bool {
    ALL.contains(&name)
}

/// The values of these configs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreOwner {
    /// `None` until a broker has claimed a store.
    pub marker: Option<Uuid>,
    /// Zero unless [`GENERATION`] is set.
    pub generation: Uuid,
    pub replaces: Vec<String>,
}

impl StoreOwner {
    pub(crate) fn from_configs(configs: &ConfigMap) -> Self {
        let id = |name: &str| configs.get(name).and_then(|value| value.parse().ok());
        let replaces = configs.get(REPLACES).into_iter().flat_map(|ids| ids.split(','));
        Self {
            marker: id(MARKER),
            generation: id(GENERATION).unwrap_or_default(),
            replaces: replaces.filter(|id| !id.is_empty()).map(str::to_owned).collect(),
        }
    }
}

/// Checks that a change from `before` to `after` keeps the marker or deletes it, so that one of two concurrent claims
/// fails.
pub fn check_change(name: &str, before: Option<&str>, after: Option<&str>) -> Result<(), String> {
    match (name, before, after) {
        (MARKER | GENERATION, _, Some(after)) if after.parse::<Uuid>().is_err() => {
            Err(format!("{name} is set by the brokers, and must be an id."))
        }
        (MARKER, Some(before), Some(after)) if before != after => {
            Err("The cluster already has an object store. To use another one, run `ottla tier adopt`."
                .to_owned())
        }
        _ => Ok(()),
    }
}
