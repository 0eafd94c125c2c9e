//! The versioned objects of one series. A key has a version, so a former leader cannot replace its successor's object.

use ottla_backup::{BackupKeys, Object, Series, Version};
use ottla_runtime::clock;
use ottla_store::{Store, StoreError};

use super::error::BackupError;
use crate::broker::tiering::shared::Shared;

pub fn keys(shared: &Shared) -> BackupKeys {
    BackupKeys::new(shared.storage.prefix(), &shared.broker.cluster_id)
}

/// Returns the keys of a series, oldest first.
pub async fn versions(shared: &Shared, series: Series) -> Result<Vec<String>, StoreError> {
    let listed = shared.storage.store().list(&keys(shared).folder(series)).await?;
    Ok(listed.into_iter().map(|(key, _)| key).filter(|key| BackupKeys::is_versioned(key)).collect())
}

/// Writes a new version unless `fingerprint` shows that it is unchanged, and then deletes all but the newest one.
pub async fn replace(
    shared: &Shared,
    (series, version): (Series, Version),
    object: Object,
    fingerprint: &mut Option<u64>,
) -> Result<(), BackupError> {
    let new = Some(object.fingerprint());
    if *fingerprint == new {
        return Ok(());
    }
    // A write that fails may take effect all the same.
    *fingerprint = None;
    let (store, key) = (shared.storage.store(), keys(shared).key(series, version));
    store.put(&key, object.encode(clock::now())).await?;
    let mut older = versions(shared, series).await?;
    let newest = older.pop();
    for older in &older {
        tracing::debug!(key = older, "deleting an object of the backup, because a newer one replaces it");
        store.delete(older).await?;
    }
    if let Some(newer) = newest.filter(|newest| *newest > key) {
        return Err(BackupError::Superseded(newer));
    }
    *fingerprint = new;
    Ok(())
}
