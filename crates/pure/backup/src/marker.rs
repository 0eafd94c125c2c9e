//! The object that ties a store to a cluster: `<prefix>_cluster-<cluster id>.<marker id>`.
//!
//! The cluster's metadata has the random marker id. A place without the object is not the cluster's store, although it
//! may be writable. The key has no URL, so a store can move with its objects.

use ottla_model::Uuid;
use ottla_protocol::Decoder;

use crate::keys::escape;
use crate::object::{Content, ObjectError, read_text, write_bytes};

/// The content of a marker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marker {
    /// The id of the cluster that has taken the store over.
    pub successor: Option<String>,
}

impl Marker {
    /// Returns the start of the keys of all markers.
    pub fn root(prefix: &str) -> String {
        format!("{prefix}_cluster-")
    }

    /// Returns the start of the keys of the markers of all incarnations of a cluster.
    pub fn of_cluster(prefix: &str, cluster_id: &str) -> String {
        format!("{}{}.", Self::root(prefix), escape(cluster_id))
    }

    /// Returns the key of the object that names the successor to a cluster that has not recorded a marker.
    pub fn notice(prefix: &str, cluster_id: &str) -> String {
        Self::key(prefix, cluster_id, Uuid::ZERO)
    }

    pub fn key(prefix: &str, cluster_id: &str, id: Uuid) -> String {
        format!("{}{id}", Self::of_cluster(prefix, cluster_id))
    }
}

impl Content for Marker {
    const KIND: i16 = 5;

    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(out, self.successor.as_deref().unwrap_or_default().as_bytes());
    }

    fn read(d: &mut Decoder) -> Result<Self, ObjectError> {
        Ok(Self { successor: Some(read_text(d)?.to_string()).filter(|id| !id.is_empty()) })
    }
}
