//! Which incarnation of a cluster has written a backup.
//!
//! A cluster id proves nothing, because people reuse it: a cluster that is formatted again has it, and so do nodes that
//! come back from an older copy of their disks. A broker writes to a backup only if the newest readable image is a part
//! of its own history:
//!
//! 1. It has the cluster's marker id, or shares a topic id or an ACL id with the cluster. One without an origin and
//!    without any such id needs the same users.
//! 2. The writer's hidden config has its receipt. That decides, unless it has none, or is older than the 16 receipts
//!    that are kept.
//! 3. Its offset is committed in the cluster, and it has every registered broker whose epoch is below that offset, with
//!    the same incarnation id. If not, the cluster records the offset as `diverged`, which keeps the finding across
//!    restarts.
//! 4. Its offset is below the cluster's `diverged`, or it has the same value itself.

use ottla_metadata::MetadataImage;
use ottla_model::Offset;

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
    /// As [`Self::Diverged`], by evidence that does not fade when offsets grow and brokers restart.
    KnownDiverged,
}

/// Returns the relation of `backup`, written at the metadata offset `offset`, to the cluster that has `image`.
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
    // Whatever has deleted the marker's config has deleted the receipts too.
    let receipt = origin.filter(|it| Some(it.marker) == owner.marker).and_then(|it| it.receipt);
    let is_recorded = receipt.and_then(|(writer, id)| image.configs.receipts(writer).has(offset, id));
    let was_found = owner.diverged.is_some_and(|first| offset >= first)
        && origin.and_then(|it| it.diverged) != owner.diverged;
    Ok(if is_recorded == Some(true) && offset <= image.provenance.offset {
        Authorship::Own
    } else if is_recorded == Some(false) || was_found {
        Authorship::KnownDiverged
    } else if offset > image.provenance.offset {
        Authorship::Ahead
    } else if origin.is_some_and(lacks_a_broker) {
        Authorship::Diverged
    } else {
        Authorship::Own
    })
}

#[cfg(test)]
mod tests {
    use ottla_metadata::configs::ownership::{DIVERGED, MARKER, Receipts};
    use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
    use ottla_metadata::{MetadataDelta, Provenance};
    use ottla_model::{ConfigResourceType, Millis, NodeId, Uuid};
    use ottla_protocol::records::metadata::{
        ConfigRecord, FeatureLevelRecord, MetadataRecord, RegisterBrokerRecord, TopicRecord,
    };

    use super::*;
    use crate::{Heartbeat, Lease, Object};

    fn hidden(name: &str, value: impl ToString) -> MetadataRecord {
        let (resource_type, value) = (ConfigResourceType::Broker as i8, Some(value.to_string().into()));
        ConfigRecord { resource_type, resource_name: "".into(), name: name.into(), value }.into()
    }

    fn marker(id: u128) -> MetadataRecord {
        hidden(MARKER, Uuid::from_u128(id))
    }

    fn topic(id: u128) -> MetadataRecord {
        TopicRecord { name: "orders".into(), topic_id: Uuid::from_u128(id) }.into()
    }

    fn process(id: u128, broker_epoch: i64) -> MetadataRecord {
        RegisterBrokerRecord {
            broker_id: 1,
            incarnation_id: Uuid::from_u128(id),
            broker_epoch,
            ..Default::default()
        }
        .into()
    }

    fn image(offset: i64, records: impl IntoIterator<Item = MetadataRecord>) -> MetadataImage {
        let level =
            FeatureLevelRecord { name: METADATA_VERSION.into(), feature_level: MetadataVersion::LATEST.0 };
        let mut delta = MetadataDelta::new(&MetadataImage::default());
        [level.into()].into_iter().chain(records).for_each(|record| delta.replay(&record).unwrap());
        delta.apply(Provenance { offset: Offset(offset), ..Provenance::NONE })
    }

    /// Returns the relation of a backup at offset 100, with topic 500 and process 700, to `image`.
    fn relation(has_origin: bool, image: &MetadataImage) -> Authorship {
        relation_with(has_origin, None, image)
    }

    fn relation_with(has_origin: bool, receipt: Option<Uuid>, image: &MetadataImage) -> Authorship {
        let written = self::image(100, [marker(600), topic(500), process(700, 10)]);
        let mut backup = ImageBackup::of(&written).unwrap();
        backup.origin = has_origin.then(|| Origin {
            marker: Uuid::from_u128(600),
            diverged: None,
            receipt: receipt.map(|id| (NodeId(1), id)),
            incarnations: written.cluster.brokers().map(|it| (it.id, it.incarnation)).collect(),
            defaults: Vec::new(),
        });
        authorship(&backup, Offset(100), image).unwrap()
    }

    #[test]
    fn cluster_owns_its_backup_after_a_restart_and_after_the_loss_of_either_its_topics_or_its_marker() {
        for records in [[marker(600), process(701, 150)], [topic(500), process(700, 10)]] {
            assert_eq!(relation(true, &image(200, records)), Authorship::Own);
        }
    }

    #[test]
    fn backup_is_foreign_to_a_new_cluster_at_any_offset() {
        for (has_origin, offset) in [(true, 50), (true, 200), (false, 50), (false, 200)] {
            let empty = image(offset, [marker(601), topic(501), process(701, 10)]);
            assert_eq!(relation(has_origin, &empty), Authorship::Foreign);
        }
    }

    #[test]
    fn backup_without_an_origin_belongs_to_the_cluster_that_has_one_of_its_topic_ids() {
        assert_eq!(relation(false, &image(200, [marker(601), topic(500)])), Authorship::Own);
    }

    #[test]
    fn nodes_from_an_older_copy_do_not_own_the_backup_when_they_have_passed_its_offset() {
        let copy = || [marker(600), topic(500), process(701, 60)];
        assert_eq!(relation(true, &image(70, copy())), Authorship::Ahead);
        assert_eq!(relation(true, &image(200, copy())), Authorship::Diverged);
        let recorded = image(200, [marker(600), process(701, 150), hidden(DIVERGED, 100)]);
        assert_eq!(relation(true, &recorded), Authorship::KnownDiverged);
    }

    #[test]
    fn lease_is_another_copys_if_its_receipt_is_unknown_or_it_lacks_a_registration() {
        let receipt = |id| {
            hidden(&Receipts::name(NodeId(1)), format!("20:{}", Receipts::lease_id(Uuid::from_u128(id))))
        };
        let other =
            |broker_epoch| RegisterBrokerRecord { broker_id: 2, broker_epoch, ..Default::default() }.into();
        let written = image(100, [process(700, 10), receipt(700)]);
        let lease = Lease::new(&written, NodeId(1), Uuid::from_u128(700), Heartbeat::STOPPED).unwrap();
        assert_eq!(Object::decode(Object::of(&lease).encode(Millis(5))).unwrap(), (lease, Millis(5)));
        for (offset, records, expected) in [
            (100, vec![process(700, 10), receipt(700)], Authorship::Own),
            (200, vec![process(701, 101), receipt(700)], Authorship::Own),
            (200, vec![process(700, 10), receipt(700), other(101)], Authorship::Own),
            (200, vec![process(700, 10), receipt(700), other(90)], Authorship::Diverged),
            (99, vec![process(700, 10), receipt(700)], Authorship::Diverged),
            (200, vec![process(701, 100), receipt(700)], Authorship::Diverged),
            (200, vec![process(702, 150), receipt(700), hidden(DIVERGED, 100)], Authorship::KnownDiverged),
            (200, vec![process(702, 150), receipt(700), hidden(DIVERGED, 101)], Authorship::Own),
            (200, vec![process(702, 150), receipt(699)], Authorship::KnownDiverged),
        ] {
            let image = image(offset, records);
            assert_eq!(lease.authorship(NodeId(1), &image), expected, "{image:?}");
            assert_eq!(Lease::released(&image, NodeId(1)).authorship(NodeId(1), &image), Authorship::Own);
        }
        assert_eq!(Lease::new(&image(200, [process(701, 150)]), NodeId(1), lease.process, lease.beat), None);
    }

    #[test]
    fn receipts_of_images_never_displace_that_of_the_last_lease() {
        let (lease, mut receipts) = (Receipts::lease_id(Uuid::from_u128(700)), Receipts::default());
        for offset in 0..50 {
            let id = if offset == 0 { lease } else { Uuid::from_u128((offset as u128) << 64) };
            let config = hidden(&Receipts::name(NodeId(1)), receipts.with(Offset(offset), id));
            receipts = image(offset, [config]).configs.receipts(NodeId(1));
            assert_eq!(
                (receipts.last_lease(), receipts.has(Offset(offset), id)),
                (Some((Offset(0), lease)), Some(true))
            );
        }
    }

    #[test]
    fn divergence_of_a_later_image_does_not_concern_an_earlier_one() {
        assert_eq!(relation(true, &image(200, [marker(600), hidden(DIVERGED, 101)])), Authorship::Own);
    }

    #[test]
    fn image_is_not_the_clusters_without_its_receipt_unless_that_may_have_been_dropped() {
        let with_receipts = |offsets: std::ops::Range<i64>| {
            let entries: Vec<_> =
                offsets.map(|it| format!("{it}:{}", Uuid::from_u128(800 + it as u128))).collect();
            let receipts = hidden(&Receipts::name(NodeId(1)), entries.join(","));
            relation_with(
                true,
                Some(Uuid::from_u128(899)),
                &image(200, [marker(600), process(701, 150), receipts]),
            )
        };
        assert_eq!(with_receipts(90..100), Authorship::Own);
        assert_eq!(with_receipts(101..117), Authorship::Own);
        for offsets in [0..0, 90..99, 83..99, 101..116] {
            assert_eq!(with_receipts(offsets), Authorship::KnownDiverged);
        }
    }
}
