//! The segments of one partition according to the store, without `__remote_log_metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use ottla_model::Offset;
use ottla_store::{Store, StoreError, StoreErrorKind};
use ottla_tier::{Manifest, ObjectKeys, PartitionId, RemoteSegment, SegmentObject};

use crate::storage::RemoteStorage;

const READS_IN_FLIGHT_MAX: usize = 16;

/// What the manifests in a partition's folder describe.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The segments whose three objects are complete.
    pub segments: Vec<Arc<RemoteSegment>>,
    /// One message for each manifest that did not yield a segment, with its key and the reason.
    pub unusable: Vec<String>,
    /// The sizes of all objects in the folder, by key.
    pub objects: BTreeMap<String, u64>,
}

impl RemoteStorage {
    /// Returns the keys and sizes of a partition's objects.
    pub async fn objects(
        &self,
        topic: &str,
        partition: PartitionId,
    ) -> Result<Vec<(String, u64)>, StoreError> {
        self.store.list(&ObjectKeys::folder(self.prefix(), topic, partition)).await
    }

    /// Reads the manifests of a partition except those of the `known` segments, up to `count_max` with the highest
    /// offsets.
    pub async fn inventory(
        &self,
        partition: (&str, PartitionId),
        known: &[Arc<RemoteSegment>],
        count_max: usize,
    ) -> Result<Inventory, StoreError> {
        self.inventory_up_to(partition, known, count_max, Offset::MAX).await
    }

    /// As [`Self::inventory`], without the segments that begin after `offset`.
    pub async fn inventory_up_to(
        &self,
        (topic, partition): (&str, PartitionId),
        known: &[Arc<RemoteSegment>],
        count_max: usize,
        offset: Offset,
    ) -> Result<Inventory, StoreError> {
        let objects: BTreeMap<_, _> = self.objects(topic, partition).await?.into_iter().collect();
        let known: BTreeSet<_> = known.iter().map(|it| self.keys(it).of(SegmentObject::Manifest)).collect();
        let is_wanted = |key: &&String| {
            key.ends_with(SegmentObject::Manifest.suffix())
                && !known.contains(*key)
                && ObjectKeys::base_offset(key) <= Some(offset)
        };
        let reads: Vec<_> = objects
            .keys()
            .rev()
            .filter(is_wanted)
            .take(count_max)
            .map(|key| async move { (key, self.store.get(key, None).await) })
            .collect();
        let (mut reads, mut inventory) =
            (stream::iter(reads).buffered(READS_IN_FLIGHT_MAX), Inventory::default());
        while let Some((key, read)) = reads.next().await {
            let bytes = match read {
                // A leader has just deleted it.
                Err(error) if error.kind == StoreErrorKind::Missing => continue,
                read => read?,
            };
            match self.complete_segment(key, &bytes, &objects) {
                Ok(segment) => inventory.segments.push(Arc::new(segment)),
                Err(reason) => inventory.unusable.push(format!("{key}: {reason}")),
            }
        }
        drop(reads);
        Ok(Inventory { objects, ..inventory })
    }

    fn complete_segment(
        &self,
        key: &str,
        bytes: &[u8],
        objects: &BTreeMap<String, u64>,
    ) -> Result<RemoteSegment, String> {
        let Manifest { chunks, indexes, segment } =
            Manifest::parse(bytes).map_err(|error| error.to_string())?;
        let segment = segment.filter(|it| self.keys(it).of(SegmentObject::Manifest) == key);
        let segment = segment.ok_or("it does not describe the segment of its key")?;
        for (object, size) in
            [(SegmentObject::Log, chunks.stored_bytes()), (SegmentObject::Indexes, indexes.size_bytes())]
        {
            if objects.get(&self.keys(&segment).of(object)).is_none_or(|found| *found < size) {
                return Err(format!("its {} object is missing or too short", object.suffix()));
            }
        }
        Ok(segment)
    }
}
