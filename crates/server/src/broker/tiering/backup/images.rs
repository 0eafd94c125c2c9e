//! The metadata images of a backup. The newest one says whose backup it is, and whether it is up to date.
//!
//! The designated broker writes an image when its content has changed. Every other broker compares too, and writes the
//! image itself if that does not happen.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_backup::{Authorship, BackupKeys, ImageBackup, Object, Origin, Series, Version, authorship};
use ottla_metadata::MetadataImage;
use ottla_metadata::configs::ownership::{DIVERGED, StoreOwner};
use ottla_model::{Offset, Uuid};
use ottla_runtime::{clock, loops, random};
use ottla_store::Store;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::error::BackupError;
use super::series::{keys, versions};
use crate::broker::tiering::ownership::Doubt;
use crate::broker::tiering::shared::Shared;

/// The number of images that a backup keeps. With an earlier image, a restore can undo an operator's mistake that the
/// newest image includes.
const IMAGES_KEPT: usize = 16;
/// How long an image waits for the controller to record its receipt.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Images {
    state: Mutex<State>,
    is_own: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The keys at the last inspection, oldest first.
    keys: Vec<String>,
    newest: Option<Newest>,
    /// Counts the times that the backup has vanished.
    removals: u64,
    /// Since when the newest image has differed from this broker's.
    outdated_since: Option<Instant>,
    /// The id of the receipt for the next image. It is kept from the first attempt to record the receipt until the
    /// image is written, so that retries use the same id.
    receipt: Option<Uuid>,
}

/// What is known of the newest readable image.
struct Newest {
    /// The newest key and the cluster's ownership configs at the time of the check. `authorship` is valid only while
    /// both are unchanged.
    checked: (String, StoreOwner),
    offset: Offset,
    authorship: Authorship,
    /// `None` if a newer image cannot be read.
    fingerprint: Option<u64>,
    defaults: Vec<(String, String)>,
    is_written_here: bool,
}

impl Images {
    /// Returns whether the last conclusive inspection has found this cluster's backup, or none.
    pub fn is_own(&self) -> bool {
        self.is_own.load(Ordering::Relaxed)
    }

    /// Checks that the store has this cluster's backup or none. Returns a number that changes when it was removed.
    pub async fn inspect(&self, shared: &Shared) -> Result<u64, BackupError> {
        let state = &mut *self.state.lock().await;
        let outcome = state.inspect(shared).await;
        if outcome.as_ref().err().is_none_or(BackupError::is_clash) {
            self.is_own.store(outcome.is_ok(), Ordering::Relaxed);
        }
        match &outcome {
            Err(error @ BackupError::Diverged(_)) => {
                shared.ownership.set_history(Err(Doubt::Wrong(error.to_string())))
            }
            Ok(()) | Err(BackupError::Foreign(_)) => shared.ownership.set_history(Ok(())),
            Err(_) => {}
        }
        outcome.map(|()| state.removals)
    }

    /// Writes an image unless the newest equals `image`, after an inspection. Returns whether `image` is backed up.
    pub async fn write(
        &self,
        shared: &Shared,
        image: &MetadataImage,
        beat: Duration,
    ) -> Result<bool, BackupError> {
        let (state, broker) = (&mut *self.state.lock().await, &shared.broker);
        let (backup, defaults) = encode(shared, image, None)?;
        let (fingerprint, is_designated) = (Some(backup.fingerprint()), broker.is_designated());
        let newest = state.newest.as_ref();
        // Only the designated broker compares the defaults. They come from each broker's own file, so they may differ
        // between brokers.
        if newest
            .is_some_and(|it| it.fingerprint == fingerprint && (!is_designated || it.defaults == defaults))
        {
            state.outdated_since = None;
            return Ok(true);
        }
        let rank = image.cluster.alive_brokers().take_while(|it| it.id < broker.node_id).count() as u32;
        let waited = state.outdated_since.get_or_insert_with(Instant::now).elapsed();
        if !is_designated && !newest.is_some_and(|it| it.is_written_here) && waited < beat * (1 + rank.min(3))
        {
            return Ok(false);
        }
        let receipt = *state.receipt.get_or_insert_with(random::uuid);
        // Write the image even if the receipt cannot be recorded. After the loss of the quorum, its last changes must
        // still reach the backup.
        let offset = broker.image().provenance.offset;
        let _ = timeout(RECEIPT_TIMEOUT, shared.record_receipt(receipt, offset)).await;
        let image = &*Arc::clone(&broker.image());
        let (backup, defaults) =
            encode(shared, image, Some(receipt).filter(|id| is_recorded(shared, image, *id)))?;
        let fingerprint = Some(backup.fingerprint());
        let (store, key) =
            (shared.storage.store(), keys(shared).key(Series::Image, Version(image.provenance.offset.0, 0)));
        if state.keys.last().is_some_and(|last| *last > key) {
            return Err(BackupError::Superseded(state.keys[state.keys.len() - 1].clone()));
        }
        // A write that fails may take effect all the same.
        state.newest = None;
        store.put(&key, Object::of(&backup).encode(clock::now())).await?;
        state.receipt = None;
        state.keys.retain(|known| *known != key);
        state.keys.push(key.clone());
        let (checked, authorship) = ((key, image.configs.store_owner()), Authorship::Own);
        let offset = image.provenance.offset;
        state.newest =
            Some(Newest { checked, offset, authorship, fingerprint, defaults, is_written_here: true });
        state.outdated_since = None;
        for old in &state.keys[..state.keys.len().saturating_sub(IMAGES_KEPT)] {
            tracing::info!(
                key = old,
                "deleting a backup of the metadata, because {IMAGES_KEPT} newer ones are kept"
            );
            store.delete(old).await?;
        }
        Ok(true)
    }
}

impl State {
    async fn inspect(&mut self, shared: &Shared) -> Result<(), BackupError> {
        let listed = versions(shared, Series::Image).await?;
        self.removals +=
            u64::from(!self.keys.is_empty() && !self.keys.iter().any(|key| listed.contains(key)));
        self.keys = listed;
        let checked = self.keys.last().map(|key| (key.clone(), shared.broker.image().configs.store_owner()));
        self.newest.take_if(|it| Some(&it.checked) != checked.as_ref());
        let Some(checked) = checked else { return Ok(()) };
        let newest = match &mut self.newest {
            Some(newest) => newest,
            unknown => unknown.insert(read_newest(shared, &self.keys, checked).await?),
        };
        let folder = keys(shared).prefix().to_owned();
        match newest.authorship {
            Authorship::Own => Ok(()),
            Authorship::Foreign => Err(BackupError::Foreign(folder)),
            Authorship::KnownDiverged => Err(BackupError::Diverged(folder)),
            Authorship::Ahead | Authorship::Diverged => {
                // Store the divergence in the metadata, because it becomes harder to detect as offsets grow and brokers
                // restart. If this fails, the next call tries again.
                let _ = shared.set_hidden_config(DIVERGED, Some(newest.offset.to_string())).await;
                Err(BackupError::Diverged(folder))
            }
        }
    }
}

/// Returns the backup of `image`, and the defaults in it.
fn encode(
    shared: &Shared,
    image: &MetadataImage,
    receipt: Option<Uuid>,
) -> Result<(ImageBackup, Vec<(String, String)>), BackupError> {
    let receipt = receipt.map(|id| (shared.broker.node_id, id));
    let origin = Origin { receipt, ..Origin::of(image, &shared.broker.layers_of(image)) };
    let (defaults, mut backup) = (origin.defaults.clone(), loops::run_long_here(|| ImageBackup::of(image))?);
    backup.origin = Some(origin);
    Ok((backup, defaults))
}

fn is_recorded(shared: &Shared, image: &MetadataImage, receipt: Uuid) -> bool {
    image.configs.receipts(shared.broker.node_id).has(image.provenance.offset, receipt) == Some(true)
}

/// Reads the last of `keys` that is intact.
async fn read_newest(
    shared: &Shared,
    all: &[String],
    checked: (String, StoreOwner),
) -> Result<Newest, BackupError> {
    let mut first_error = None;
    for key in all.iter().rev() {
        let offset = Offset(BackupKeys::version(key).map_or(0, |Version(offset, _)| offset));
        let bytes = shared.storage.store().get(key, None).await?;
        shared.await_image(offset).await?;
        let image = shared.broker.image().clone();
        let judged = loops::run_long_here(|| {
            let (backup, _) = Object::decode::<ImageBackup>(bytes)?;
            authorship(&backup, offset, &image).map(|authorship| (authorship, backup))
        });
        match judged {
            Ok((authorship, backup)) => {
                let fingerprint = first_error.is_none().then(|| backup.fingerprint());
                let defaults = backup.origin.map(|it| it.defaults).unwrap_or_default();
                return Ok(Newest {
                    checked,
                    offset,
                    authorship,
                    fingerprint,
                    defaults,
                    is_written_here: false,
                });
            }
            Err(error) => _ = first_error.get_or_insert_with(|| format!("{key}: {error}")),
        }
    }
    Err(BackupError::Unreadable(keys(shared).prefix().to_owned(), first_error.unwrap_or_default()))
}
