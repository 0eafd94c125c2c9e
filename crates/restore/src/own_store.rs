//! Checks the store that the new node will change, if the backup is read from another one.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_model::Millis;
use ottla_store::Store;
use ottla_tier::{ObjectKeys, RemoteSegment, SegmentObject};

use crate::contents::Contents;
use crate::error::Error;
use crate::plan::Plan;
use crate::source::Source;

const OBJECTS: [SegmentObject; 3] = [SegmentObject::Log, SegmentObject::Indexes, SegmentObject::Manifest];

/// The store in the new node's config.
pub struct OwnStore {
    /// The source cluster and its relatives as this store shows them. It need not have their backups.
    pub backup: Source,
}

impl OwnStore {
    /// Reads the heartbeats that the clusters related to `source` have written to `store`.
    pub async fn find(source: &Source, store: Arc<dyn Store>, prefix: &str) -> Result<Self, Error> {
        Ok(Self { backup: source.in_store(store, prefix).await? })
    }

    /// Returns a related cluster that has used this store after the last heartbeat in `source`, and the time.
    pub fn later_user(&self, source: &Source) -> Option<(&str, Millis)> {
        let known = source.last_beat().map_or(Millis::NONE, |(_, time)| time);
        self.backup.last_beat().filter(|(_, time)| *time > known)
    }

    /// Fails with [`Error::NotCopied`] unless every object of the restored segments has the same size here.
    pub async fn check_segments(&self, contents: &Contents, plan: &Plan) -> Result<(), Error> {
        let Source { store, prefix, .. } = &self.backup;
        let segments = || plan.partitions.iter().flat_map(|it| &it.segments);
        let key = |prefix: &str, segment: &RemoteSegment, object| ObjectKeys::new(prefix, segment).of(object);
        let mut objects: BTreeMap<String, u64> = store.list(prefix).await?.into_iter().collect();
        // A segment of Aiven's plug-in may name its own prefix.
        if segments().any(|it| !key(prefix, it, SegmentObject::Log).starts_with(prefix)) {
            objects.extend(store.list(&contents.prefix).await?);
        }
        let mut missing = segments().filter_map(|segment| {
            let keys = OBJECTS.map(|it| (key(prefix, segment, it), key(&contents.prefix, segment, it)));
            let differs = |(own, source): &(String, String)| objects.get(own) != contents.objects.get(source);
            keys.into_iter().find(differs).map(|(own, _)| own)
        });
        match missing.next() {
            Some(key) => Err(Error::NotCopied { missing: missing.count() + 1, all: segments().count(), key }),
            None => Ok(()),
        }
    }
}
