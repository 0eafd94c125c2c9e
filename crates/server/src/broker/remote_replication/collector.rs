//! Deletes the objects that are older than `remote.replication.object.retention.ms`, by the time in their names.
//!
//! A broker deletes its own objects. The live broker with the lowest id also deletes those that others have left for a
//! quarter of the retention. Deleting an object too early only makes a follower fetch directly.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use ottla_replication::ObjectName;
use ottla_runtime::clock;
use ottla_store::{Store, StoreError};
use tokio::time::{Instant, sleep_until};

use super::shared::Shared;
use crate::broker::tiering::Tiering;

const ROUNDS_PER_RETENTION: u32 = 5;
const PERIOD_MIN: Duration = Duration::from_millis(50);
/// The longest wait for the first round, and for the one after a failure.
const RETRY_PERIOD: Duration = Duration::from_secs(30);
const DELETIONS_IN_FLIGHT_MAX: usize = 32;

pub async fn run(shared: Arc<Shared>, tiering: Option<Arc<Tiering>>) {
    if tiering.is_none() {
        // Tiering creates a directory store only when it claims it. Uploads report a failure.
        let _ = shared.store.create().await;
    }
    let (mut began, mut is_done) = (Instant::now(), false);
    loop {
        let period = (shared.settings().retention / ROUNDS_PER_RETENTION).max(PERIOD_MIN);
        tokio::select! {
            biased;
            () = shared.settings_changed.notified() => {}
            () = sleep_until(began + if is_done { period } else { period.min(RETRY_PERIOD) }) => {
                began = Instant::now();
                // The store's monitor logs the errors.
                is_done = tiering.as_ref().is_none_or(|it| it.owns_cluster_objects()) && collect(&shared).await.is_ok();
            }
        }
    }
}

/// Lists the objects and deletes the expired ones. Stops at the first error, so that a failing store gets few requests.
async fn collect(shared: &Arc<Shared>) -> Result<(), StoreError> {
    let own = format!("{}{}/", shared.prefix, shared.broker.node_id);
    let prefix = match shared.broker.is_designated() {
        true => &shared.prefix,
        false if shared.has_written.load(Ordering::Relaxed) => &own,
        false => return Ok(()),
    };
    let objects = shared.store.list(prefix).await?;
    let (now, retention_ms) = (clock::now(), shared.settings().retention.as_millis() as i64);
    let is_expired = |key: &String| {
        let age_ms_max = if key.starts_with(&own) { retention_ms } else { retention_ms + retention_ms / 4 };
        key.rsplit('/').next().and_then(ObjectName::parse).is_some_and(|name| now - name.time >= age_ms_max)
    };
    let expired = objects.into_iter().map(|(key, _)| key).filter(is_expired);
    let deletions: Vec<_> = expired.map(|key| delete(shared.clone(), key)).collect();
    if let count @ 1.. = deletions.len() {
        tracing::info!(
            count,
            "deleting objects of remote replication, because they are older than {retention_ms} ms"
        );
    }
    let mut deletions = stream::iter(deletions).buffer_unordered(DELETIONS_IN_FLIGHT_MAX);
    while let Some(deleted) = deletions.next().await {
        deleted?;
    }
    Ok(())
}

async fn delete(shared: Arc<Shared>, key: String) -> Result<(), StoreError> {
    shared.store.delete(&key).await
}
