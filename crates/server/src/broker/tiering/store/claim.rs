//! Makes a store the cluster's: writes the marker into it, and records the marker's id in the metadata.
//!
//! A cluster without a marker is new, restored, or comes from Apache Kafka or an earlier version. One of its brokers
//! claims the store automatically, but only if the store has the segments that the cluster already knows.

use std::time::Duration;

use ottla_backup::{Marker, Object};
use ottla_metadata::configs::ownership::MARKER;
use ottla_model::Uuid;
use ottla_runtime::{clock, random};
use ottla_store::{Store, StoreError};
use tokio::time::{Instant, sleep};
use tracing::info;

use super::leases::SharedLeases;
use super::takeover::{Takeover, successor};
use crate::broker::tiering::ownership::Doubt;
use crate::broker::tiering::shared::{Shared, TierError, partition_id};

/// The most segments that are looked up in a store.
const SAMPLES_MAX: usize = 32;
/// The delay of a broker's claim for each live broker with a lower id, so that usually only one broker makes a claim.
const TURN: Duration = Duration::from_secs(1);
const TURNS_MAX: usize = 5;
const POLL: Duration = Duration::from_millis(20);

/// One broker's attempts at a claim.
pub struct Claim {
    id: Uuid,
    began: Instant,
    /// Whether the store may have the marker `id`.
    is_written: bool,
}

/// How many of a sample of the cluster's segments a store has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Survey {
    pub checked: usize,
    pub found: usize,
}

impl Survey {
    /// Returns whether the store has the cluster's tier. One lost object must not prevent an upgrade.
    pub fn is_convincing(&self) -> bool {
        self.checked == 0 || 2 * self.found > self.checked
    }
}

impl Claim {
    pub fn new() -> Self {
        Self { id: random::uuid(), began: Instant::now(), is_written: false }
    }

    /// Waits until the cluster has a marker. If no other broker has claimed the store by this broker's turn, this
    /// broker does.
    pub async fn ensure(&mut self, shared: &Shared) -> Result<(), Doubt> {
        let marker = || shared.broker.image().configs.store_owner().marker;
        let own_turn = || {
            let image = shared.broker.image();
            let lower = image.cluster.alive_brokers().filter(|it| it.id < shared.broker.node_id).count();
            self.began + TURN * lower.min(TURNS_MAX) as u32
        };
        while marker().is_none() && Instant::now() < own_turn() {
            sleep(POLL).await;
        }
        if marker().is_none() {
            self.claim(shared).await?;
        }
        if self.is_written && marker().is_some_and(|id| id != self.id) {
            // Another broker was first. Nothing reads this object, so a failure does not matter.
            let _ = shared.storage.store().delete(&shared.ownership.marker_key(self.id)).await;
            self.is_written = false;
        }
        Ok(())
    }

    async fn claim(&mut self, shared: &Shared) -> Result<(), Doubt> {
        let survey @ Survey { checked, found } = survey(shared).await.map_err(Doubt::unknown)?;
        if !survey.is_convincing() {
            return Err(Doubt::Wrong(format!(
                "it is not this cluster's store, because it has only {found} of {checked} segments that were looked \
                 up. Check the URL, its prefix and the mount. To use this store from now on, run `ottla tier adopt`"
            )));
        }
        // Check for a successor only if this cluster has segments. A new cluster that merely reuses the id of a
        // replaced cluster shares no segment with that successor.
        if checked > 0
            && let Some(successor) = successor(shared).await.map_err(Doubt::unknown)?
        {
            return Err(Doubt::taken_over(&successor));
        }
        let takeover = Takeover::check(shared, None).await.map_err(|error| match error {
            TierError::InUse(_) => Doubt::Wrong(error.to_string()),
            _ => Doubt::unknown(error),
        })?;
        self.is_written = true;
        write_marker(shared, self.id, &takeover).await.map_err(Doubt::unknown)?;
        let recorded = shared.set_hidden_config(MARKER, Some(self.id.to_string())).await;
        match shared.broker.image().configs.store_owner().marker {
            Some(id) if id == self.id => {
                info!(marker = %id, segments = found, "claimed the object store for this cluster")
            }
            Some(_) => {}
            None => recorded.map_err(Doubt::unknown)?,
        }
        Ok(())
    }
}

/// Makes this broker's store the cluster's whatever it contains, for an operator who has seen its [`survey`].
pub async fn adopt(shared: &Shared, leases: &SharedLeases) -> Result<(), TierError> {
    let known = shared.broker.image().configs.store_owner().marker;
    let id = known.unwrap_or_else(random::uuid);
    write_marker(shared, id, &check_adoption(shared, leases).await?).await?;
    if known.is_none() {
        shared.set_hidden_config(MARKER, Some(id.to_string())).await?;
    }
    info!(marker = %id, "adopted the object store on an operator's request");
    shared.ownership.check_marker().await?;
    let mut leases = leases.lock().await;
    leases.take_over(shared).await?;
    leases.renew(shared).await?;
    match shared.ownership.last_check() {
        Err(doubt @ Doubt::Wrong(_)) => Err(doubt.into()),
        _ => Ok(()),
    }
}

/// Fails if an adoption would take the store from a running cluster, or if the backup shows that this cluster is an
/// older copy.
pub async fn check_adoption(shared: &Shared, leases: &SharedLeases) -> Result<Takeover, TierError> {
    shared.ownership.check_history()?;
    if shared.broker.image().configs.store_owner().marker.is_some() {
        leases.lock().await.check_unused(shared).await?;
    }
    Takeover::check(shared, successor(shared).await?).await
}

/// Checks whether the store has a sample of the catalog's segments. If the catalog is empty, it checks for objects of
/// the replicas whose oldest records are no longer local.
pub async fn survey(shared: &Shared) -> Result<Survey, TierError> {
    shared.metadata.read_all().await?;
    let (mut survey, listed) = (Survey::default(), shared.metadata.readable());
    // Start the sample at the newest segment, because an outdated copy of the store lacks the newest ones.
    for segment in listed.iter().rev().step_by(listed.len().div_ceil(SAMPLES_MAX).max(1)) {
        survey.found += usize::from(shared.storage.has(segment).await?);
        survey.checked += 1;
    }
    if listed.is_empty() {
        let table = shared.partitions.table();
        let relying = table.partitions().filter(|handle| {
            let view = handle.view();
            view.log_start_offset() < view.local_start_offset() && !view.is_start_assumed()
        });
        for handle in relying.take(SAMPLES_MAX).cloned().collect::<Vec<_>>() {
            let objects = shared.storage.objects(&handle.name.topic, partition_id(&handle)).await?;
            survey.found += usize::from(!objects.is_empty());
            survey.checked += 1;
        }
    }
    Ok(survey)
}

/// Writes a marker, after those of the related clusters have been revoked.
async fn write_marker(shared: &Shared, id: Uuid, takeover: &Takeover) -> Result<(), StoreError> {
    let store = shared.storage.store();
    store.create().await?;
    takeover.revoke(shared).await?;
    store.put(&shared.ownership.marker_key(id), Object::of(&Marker::default()).encode(clock::now())).await
}
