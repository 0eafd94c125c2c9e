//! Which incarnation of a cluster has written a backup.
//!
//! A cluster id proves nothing, because people reuse it: a cluster that is formatted again has it, and so do nodes that
//! come back from an older copy of their disks. A broker writes to a backup only if the newest image is a part of its
//! own history.

use ottla_metadata::MetadataImage;
use ottla_model::{Offset, Uuid};

use crate::image::ImageBackup;
use crate::object::ObjectError;
use crate::origin::Origin;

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

/// Returns the relation of `backup`, which was written at the metadata offset `offset`, to the cluster that has `image`.
pub fn authorship(
    backup: &ImageBackup,
    offset: Offset,
    image: &MetadataImage,
) -> Result<Authorship, ObjectError> {
    let (owner, origin) = (image.configs.store_owner(), backup.origin.as_ref());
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
