//! Writes this broker's part of the backup that `ottla restore` reads (`remote.backup.interval.ms`).
//!
//! Every broker writes a heartbeat and [what it leads](led), and one of them the [metadata image](images). It writes
//! nothing into a store that is not confirmed, or into the backup of another incarnation of its cluster.

mod error;
mod images;
mod led;
mod series;
mod status;

use std::sync::Arc;
use std::time::Duration;

use ottla_backup::{BEAT_MAX, Heartbeat, Object, has_administrative_change};
use ottla_metadata::MetadataImage;
use ottla_runtime::clock;
use ottla_runtime::log_limit::LogLimit;
use ottla_store::Store;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use self::error::BackupError;
use self::images::Images;
use self::led::{LedParts, Scope};
pub use self::status::{BackupStatus, Part};
use super::failures::PAUSE;
use super::shared::{Shared, TierError};

/// How long a shutdown waits for its last heartbeat.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a shutdown waits for its last round.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a lasting failure is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(300);

/// The backup of a broker that tiers.
pub struct Backup {
    pub images: Images,
    /// `None` if backups are not configured.
    status: Mutex<Option<BackupStatus>>,
    /// Whether [`Self::flush`] waits for a round.
    is_awaited: watch::Sender<bool>,
}

impl Backup {
    pub fn new(interval: Option<Duration>) -> Arc<Self> {
        Arc::new(Self {
            images: Images::default(),
            status: Mutex::new(interval.map(BackupStatus::new)),
            is_awaited: watch::Sender::new(false),
        })
    }

    /// Starts the tasks, if backups are configured.
    pub fn start(self: &Arc<Self>, shared: &Arc<Shared>) {
        if let Some(interval) = shared.config.backup_interval {
            // A slow backup must not delay the heartbeat.
            shared.tasks.spawn(self.clone().beat(shared.clone(), interval.min(BEAT_MAX)));
            shared.tasks.spawn(Writer::new(self.clone(), shared.clone()).run(interval));
        }
    }

    pub fn status(&self) -> Option<BackupStatus> {
        self.status.lock().clone()
    }

    /// Writes all changes now, before a shutdown moves the leaderships. Gives up after [`FLUSH_TIMEOUT`].
    pub async fn flush(&self, shared: &Shared) {
        if self.is_writing(shared) {
            self.is_awaited.send_replace(true);
            if timeout(FLUSH_TIMEOUT, self.is_awaited.subscribe().wait_for(|it| !it)).await.is_err() {
                warn!("timed out writing the last changes to the backup; continuing the shutdown");
            }
        }
    }

    fn is_writing(&self, shared: &Shared) -> bool {
        shared.config.backup_interval.is_some()
            && self.may_write(shared)
            && shared.storage.store().is_writable()
    }

    /// Writes a last heartbeat that marks the broker as stopped, so that a restore need not wait for the heartbeat to
    /// expire. The tasks of tiering must have ended.
    pub async fn mark_stopped(&self, shared: &Shared) {
        if self.is_writing(shared) {
            let _ = timeout(STOP_TIMEOUT, write_heartbeat(shared, Heartbeat::STOPPED)).await;
        }
    }

    /// Returns whether the last checks have found this cluster's store, and no other cluster's backup.
    pub fn may_write(&self, shared: &Shared) -> bool {
        shared.ownership.is_confirmed() && (self.images.is_own() || shared.config.backup_interval.is_none())
    }

    async fn beat(self: Arc<Self>, shared: Arc<Shared>, next_in: Duration) {
        for sequence in 0..i64::MAX {
            while !self.may_write(&shared) {
                sleep(PAUSE).await;
            }
            let began = Instant::now();
            let written = write_heartbeat(&shared, Heartbeat { sequence, next_in }).await;
            self.record(Part::Heartbeat, began, written.as_ref().map(|()| true));
            sleep(next_in.saturating_sub(began.elapsed())).await;
        }
    }

    fn record(&self, part: Part, began: Instant, result: Result<bool, &BackupError>) {
        self.status.lock().iter_mut().for_each(|status| status.record(part, began, result));
    }
}

async fn write_heartbeat(shared: &Shared, heartbeat: Heartbeat) -> Result<(), BackupError> {
    let key = series::keys(shared).heartbeat(shared.broker.node_id);
    Ok(shared.storage.store().put(&key, Object::of(&heartbeat).encode(clock::now())).await?)
}

/// The task that writes everything except the heartbeat.
struct Writer {
    backup: Arc<Backup>,
    shared: Arc<Shared>,
    rounds: i64,
    /// The last result of [`Images::inspect`]: how often the backup has been removed from the store.
    removals: u64,
    /// The image that the backup is known to have. It is `None` while a later image has yet to be written.
    image: Option<Arc<MetadataImage>>,
    led: LedParts,
}

impl Writer {
    fn new(backup: Arc<Backup>, shared: Arc<Shared>) -> Self {
        Self { backup, led: LedParts::new(shared.clone()), shared, rounds: 0, removals: 0, image: None }
    }

    /// Runs a round at each heartbeat interval. Most rounds write only urgent changes. One round in each `interval`
    /// writes all changes, and is repeated if it fails.
    async fn run(mut self, interval: Duration) {
        let (mut completed_at, warnings) = (None::<Instant>, LogLimit::new(LOG_INTERVAL));
        let beat = interval.min(BEAT_MAX);
        loop {
            // Wait without logging. The task that checks the store reports why it is not confirmed.
            while !self.shared.ownership.is_confirmed() {
                sleep(PAUSE).await;
            }
            let (began, is_awaited) = (Instant::now(), *self.backup.is_awaited.borrow());
            let scope = if is_awaited || completed_at.is_none_or(|at| began - at >= interval) {
                Scope::All
            } else {
                Scope::Urgent
            };
            match self.round(scope, beat).await {
                Err(error) => {
                    completed_at = None;
                    match warnings.is_due(()) {
                        true => warn!(%error, "cannot write the backup; retrying"),
                        false => debug!(%error, "cannot write the backup"),
                    }
                }
                Ok(()) if scope == Scope::All => {
                    completed_at = Some(began);
                    if warnings.forget(&()) {
                        info!("the backup is up to date again");
                    }
                }
                Ok(()) => {}
            }
            if is_awaited {
                self.backup.is_awaited.send_replace(false);
            }
            let _ = timeout(beat, self.backup.is_awaited.subscribe().wait_for(|it| *it)).await;
        }
    }

    async fn round(&mut self, mut scope: Scope, beat: Duration) -> Result<(), BackupError> {
        let (began, backup) = (Instant::now(), self.backup.clone());
        self.shared.ownership.confirm().await.map_err(TierError::from)?;
        let inspected = backup.images.inspect(&self.shared).await;
        let removals = inspected.inspect_err(|error| backup.record(Part::Image, began, Err(error)))?;
        if std::mem::replace(&mut self.removals, removals) != removals {
            (self.image, self.led, scope) = (None, LedParts::new(self.shared.clone()), Scope::All);
        }
        self.rounds += 1;
        // No failure may prevent the other steps.
        let results = [
            (Part::Image, self.write_image(scope, beat).await),
            (Part::LogStarts, self.led.write_log_starts(self.rounds).await.map(|()| true)),
            (Part::GroupOffsets, self.led.write_offsets(scope).await.map(|()| scope == Scope::All)),
            (Part::Schemas, self.led.write_schemas(scope).await.map(|()| scope == Scope::All)),
        ];
        results.iter().for_each(|(part, result)| backup.record(*part, began, result.as_ref().copied()));
        results.into_iter().try_for_each(|(_, result)| result.map(drop))
    }

    /// Returns whether the backup has been found or made up to date.
    async fn write_image(&mut self, scope: Scope, beat: Duration) -> Result<bool, BackupError> {
        let image = Arc::clone(&self.shared.broker.image());
        if scope == Scope::Urgent
            && self.image.as_ref().is_some_and(|it| !has_administrative_change(it, &image))
        {
            return Ok(false);
        }
        self.image = None;
        let is_current = self.backup.images.write(&self.shared, &image, beat).await?;
        self.image = is_current.then_some(image);
        Ok(is_current)
    }
}
