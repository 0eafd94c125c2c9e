//! The passing of a store between related clusters, which share segments: a restored cluster and its source.
//!
//! Only one of them may delete there. A takeover therefore revokes the markers of the others, and is refused while one
//! of them runs.

use std::time::Duration;

use ottla_backup::{BackupKeys, Heartbeat, Marker, Object};
use ottla_model::Millis;
use ottla_runtime::clock;
use ottla_store::{Store, StoreError, StoreErrorKind};
use ottla_timers::Timer;

use crate::broker::tiering::shared::{Shared, TierError};

/// Returns the cluster that has taken the store over from this one.
pub async fn successor(shared: &Shared) -> Result<Option<String>, StoreError> {
    let key = match shared.broker.image().configs.store_owner().marker {
        Some(id) => shared.ownership.marker_key(id),
        None => Marker::notice(shared.storage.prefix(), &shared.broker.cluster_id),
    };
    match shared.storage.store().get(&key, None).await {
        Ok(bytes) => Ok(Object::decode::<Marker>(bytes).ok().and_then(|(marker, _)| marker.successor)),
        // S3 denies a missing key to a caller that may not list.
        Err(error) if matches!(error.kind, StoreErrorKind::Missing | StoreErrorKind::Denied) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns when this cluster took the store over, if it is a restored one. Earlier segments are those of its source.
pub async fn time(shared: &Shared) -> Result<Option<Millis>, StoreError> {
    let replaces = shared.broker.image().configs.store_owner().replaces;
    let Some(source) = replaces.iter().find(|it| **it != *shared.broker.cluster_id) else { return Ok(None) };
    match shared.storage.store().get(&Marker::notice(shared.storage.prefix(), source), None).await {
        Ok(bytes) => Ok(Object::decode::<Marker>(bytes).ok().map(|(_, written_at)| written_at)),
        Err(error) if error.kind == StoreErrorKind::Missing => Ok(None),
        Err(error) => Err(error),
    }
}

/// The clusters that lose the store. None of them has been found running.
pub struct Takeover(Vec<String>);

impl Takeover {
    /// Checks the heartbeats of `successor`, and of the clusters that this one was restored from.
    ///
    /// Errors: [`TierError::InUse`].
    pub async fn check(shared: &Shared, successor: Option<String>) -> Result<Self, TierError> {
        let (store, mut others) =
            (shared.storage.store(), shared.broker.image().configs.store_owner().replaces);
        others.extend(successor);
        others.retain(|other| *other != *shared.broker.cluster_id);
        for other in &others {
            for (key, _) in store.list(&BackupKeys::new(shared.storage.prefix(), other).heartbeats()).await? {
                let Ok((beat, written_at)) = Object::decode::<Heartbeat>(store.get(&key, None).await?) else {
                    continue;
                };
                if Duration::from_millis((clock::now() - written_at).max(0) as u64)
                    < Timer::HeartbeatSilence.or(beat.silence_max())
                {
                    return Err(TierError::InUse(format!("the related cluster {}", other.escape_debug())));
                }
            }
        }
        Ok(Self(others))
    }

    /// Names this cluster as the successor in the markers of the others, and in a notice for those that have none.
    pub async fn revoke(&self, shared: &Shared) -> Result<(), StoreError> {
        let (store, prefix) = (shared.storage.store(), shared.storage.prefix());
        let revoked = Object::of(&Marker { successor: Some(shared.broker.cluster_id.to_string()) })
            .encode(clock::now());
        for other in &self.0 {
            let (notice, listed) =
                (Marker::notice(prefix, other), store.list(&Marker::of_cluster(prefix, other)).await?);
            store.put(&notice, revoked.clone()).await?;
            for (key, _) in listed.iter().filter(|(key, _)| *key != notice) {
                store.put(key, revoked.clone()).await?;
            }
        }
        Ok(())
    }
}
