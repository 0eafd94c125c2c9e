//! Which incarnation of a cluster has written a backup.
//!
//! A cluster id proves nothing, because people reuse it: a cluster that is formatted again has it, and so do nodes that
//! come back from an older copy of their disks. A broker writes to a backup only if [`authorship`] shows that the newest
//! image is a part of its own history.

use bytes::BufMut;
use ottla_metadata::MetadataImage;
use ottla_metadata::configs::ownership::StoreOwner;
use ottla_metadata::configs::{ConfigMap, Layers};
use ottla_model::{NodeId, Offset, Uuid};
use ottla_protocol::Decoder;

use crate::image::ImageBackup;
use crate::object::{ObjectError, read_list, read_text, write_bytes};

/// The topic configs whose defaults decide which records a cluster deletes.
const RETENTION_CONFIGS: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// The writer of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The id of the cluster's marker in the store.
    pub marker: Uuid,
    pub generation: Uuid,
    /// The random id of the process of each registered broker.
    pub incarnations: Vec<(NodeId, Uuid)>,
    /// The values of `cleanup.policy`, `retention.bytes` and `retention.ms` that topics inherit on the writer.
    pub defaults: Vec<(String, String)>,
}

/// The relation of a backed-up image to a cluster with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authorship {
    /// The cluster has written it.
    Own,
    /// An unrelated cluster has.
    Foreign,
    /// Its offset is past the cluster's image. It has diverged unless that image is stale.
    Ahead,
    /// It comes from the same cluster, after the state from which this one has continued.
    Diverged,
    /// The cluster has recorded [`Self::Diverged`] by starting a new generation.
    FormerGeneration,
}

impl Origin {
    /// Describes a broker with the configs `layers`.
    pub fn of(image: &MetadataImage, layers: &Layers) -> Self {
        let StoreOwner { marker, generation, .. } = StoreOwner::of(image);
        let default =
            |name: &str| Some((name.to_owned(), layers.topic(&ConfigMap::new(), name)?.to_string()));
        Self {
            marker: marker.unwrap_or_default(),
            generation,
            incarnations: image.cluster.brokers().map(|it| (it.id, it.incarnation)).collect(),
            defaults: RETENTION_CONFIGS.into_iter().filter_map(default).collect(),
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.put_slice(&self.marker.0);
        out.put_slice(&self.generation.0);
        out.put_u32(self.incarnations.len() as u32);
        for (broker, incarnation) in &self.incarnations {
            out.put_i32(broker.0);
            out.put_slice(&incarnation.0);
        }
        out.put_u32(self.defaults.len() as u32);
        for (name, value) in &self.defaults {
            write_bytes(out, name.as_bytes());
            write_bytes(out, value.as_bytes());
        }
    }

    pub(crate) fn read(d: &mut Decoder) -> Result<Self, ObjectError> {
        Ok(Self {
            marker: Uuid(d.array()?),
            generation: Uuid(d.array()?),
            incarnations: read_list(d, |d| Ok((NodeId(d.i32()?), Uuid(d.array()?))))?,
            defaults: read_list(d, |d| Ok((read_text(d)?.to_string(), read_text(d)?.to_string())))?,
        })
    }
}

/// Returns who has written `backup` at the metadata offset `offset`, for the cluster that has `image`.
pub fn authorship(
    backup: &ImageBackup,
    offset: Offset,
    image: &MetadataImage,
) -> Result<Authorship, ObjectError> {
    let (owner, origin) = (StoreOwner::of(image), backup.origin.as_ref());
    if origin.is_none_or(|it| Some(it.marker) != owner.marker) {
        // Version 0.3.0 has no marker, and Apache Kafka's AlterConfigs can delete one. These ids are random.
        let (theirs, _) = backup.replay()?;
        let shares_ids = theirs.topics.iter().any(|it| image.topics.by_id(it.id).is_some())
            || theirs.acls.iter().any(|(id, _)| image.acls.get(*id).is_some());
        let has_no_ids = theirs.topics.iter().next().is_none() && theirs.acls.is_empty();
        if !(shares_ids || origin.is_none() && has_no_ids && theirs.scram == image.scram) {
            return Ok(Authorship::Foreign);
        }
    }
    // A broker's epoch is the offset of its registration, so every later image of this history has that process.
    let lacks_a_broker = |origin: &Origin| {
        let mut registered = image.cluster.brokers().filter(|it| it.epoch.0 < offset.0);
        registered.any(|it| !origin.incarnations.contains(&(it.id, it.incarnation)))
    };
    Ok(if origin.map_or(Uuid::ZERO, |it| it.generation) != owner.generation {
        Authorship::FormerGeneration
    } else if offset > image.provenance.offset {
        Authorship::Ahead
    } else if origin.is_some_and(lacks_a_broker) {
        Authorship::Diverged
    } else {
        Authorship::Own
    })
}
