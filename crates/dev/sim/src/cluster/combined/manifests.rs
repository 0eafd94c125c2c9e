//! The segments that the store has, judged by its objects alone and not by `__remote_log_metadata`.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_store::MemoryStore;
use ottla_tier::{Manifest, ObjectKeys, RemoteSegment, SegmentObject};

use crate::cluster::session::Partition;

#[derive(Debug, Default)]
pub struct Manifests {
    /// The segment and the size of its indexes, by the key of its manifest.
    all: BTreeMap<String, (RemoteSegment, u64)>,
}

impl Manifests {
    /// Reads the manifests that are new, and forgets those that were deleted.
    pub fn update(&mut self, store: &MemoryStore) -> Result<(), String> {
        let mut earlier = std::mem::take(&mut self.all);
        for key in store.keys().into_iter().filter(|key| key.ends_with(SegmentObject::Manifest.suffix())) {
            let described = earlier.remove(&key).map_or_else(|| read(store, &key), Ok)?;
            self.all.insert(key, described);
        }
        Ok(())
    }

    pub fn segments(&self) -> impl Iterator<Item = &RemoteSegment> {
        self.all.values().map(|(segment, _)| segment)
    }

    /// Returns the offsets of each segment of a partition whose objects are complete.
    pub fn complete(&self, partition: Partition, store: &MemoryStore) -> Vec<Range<i64>> {
        let is_complete = |(segment, indexes_bytes): &&(RemoteSegment, u64)| {
            let keys = ObjectKeys::new("", segment);
            let size = |object| store.object(&keys.of(object)).map(|bytes| bytes.len() as u64);
            size(SegmentObject::Log) == Some(segment.size_bytes.into())
                && size(SegmentObject::Indexes) == Some(*indexes_bytes)
        };
        let of_topic = self.all.values().filter(|(segment, _)| partition_of(segment) == Some(partition));
        of_topic.filter(is_complete).map(|(segment, _)| segment.start.0..segment.end.0).collect()
    }
}

pub fn partition_of(segment: &RemoteSegment) -> Option<Partition> {
    Partition::named(&segment.topic, segment.partition.index)
}

pub fn keys_of(segment: &RemoteSegment) -> [String; 3] {
    let keys = ObjectKeys::new("", segment);
    [SegmentObject::Log, SegmentObject::Indexes, SegmentObject::Manifest].map(|object| keys.of(object))
}

fn read(store: &MemoryStore, key: &str) -> Result<(RemoteSegment, u64), String> {
    let manifest = Manifest::parse(&store.object(key).unwrap_or_default());
    let manifest = manifest.map_err(|error| format!("the manifest {key} is invalid: {error}"))?;
    let segment = manifest.segment.ok_or_else(|| format!("the manifest {key} describes no segment"))?;
    Ok((segment, manifest.indexes.size_bytes()))
}
