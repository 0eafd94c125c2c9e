//! Writes this broker's part of the backup that `ottla restore` reads (`remote.backup.interval.ms`).
//!
//! Every broker writes a heartbeat, and what only a leader knows: log start offsets, group offsets and the schema
//! registry's topic. The designated broker also writes the metadata image. An object is written only if its content has
//! changed. Its key has a version, so a former leader cannot replace its successor's object.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_backup::{
    BEAT_MAX, BackupKeys, Heartbeat, ImageBackup, LogError, LogStart, LogStarts, Object, OffsetsReplay,
    SchemaLog, Series, Version, has_administrative_change,
};
use ottla_metadata::MetadataImage;
use ottla_model::{LeaderEpoch, Offset, TopicPartition, Uuid};
use ottla_protocol::EncodeError;
use ottla_runtime::log_limit::LogLimit;
use ottla_runtime::{clock, loops};
use ottla_store::{Store, StoreError};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use super::shared::Shared;
use crate::broker::internal_topics::CONSUMER_OFFSETS;
use crate::broker::partition::{PartitionHandle, TopicRef};

const READ_BYTES: usize = 1 << 20;
/// The most memory for the group offsets that are kept between rounds. Other partitions are read from their start.
const RETAINED_BYTES_MAX: usize = 32 << 20;
/// The largest log of the schema registry. It is held in memory twice while it is written.
const SCHEMA_LOG_BYTES_MAX: u64 = 512 << 20;
/// How long a shutdown waits for its last heartbeat.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a lasting failure is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot encode a metadata record: {0}")]
    Encode(#[from] EncodeError),
    #[error("cannot read {0}: {1}")]
    Read(TopicPartition, String),
    #[error(
        "the store has the newer object {0}; if this persists, an earlier cluster had the same cluster id"
    )]
    Superseded(String),
}

/// Starts the tasks, if backups are configured.
pub fn start(shared: &Arc<Shared>) {
    if let Some(interval) = shared.config.backup_interval {
        // A slow backup must not delay the heartbeat.
        shared.tasks.spawn(beat(shared.clone(), interval.min(BEAT_MAX)));
        shared.tasks.spawn(Writer::new(shared.clone()).run(interval));
    }
}

/// Records that the broker has stopped, which spares a restore its wait. The tasks of tiering must have ended.
pub async fn mark_stopped(shared: &Shared) {
    if shared.config.backup_interval.is_some() && shared.storage.store().is_writable() {
        let _ = timeout(STOP_TIMEOUT, write_heartbeat(shared, Heartbeat::STOPPED)).await;
    }
}

async fn beat(shared: Arc<Shared>, next_in: Duration) {
    for sequence in 0.. {
        let began = Instant::now();
        write_heartbeat(&shared, Heartbeat { sequence, next_in }).await;
        sleep(next_in.saturating_sub(began.elapsed())).await;
    }
}

async fn write_heartbeat(shared: &Shared, heartbeat: Heartbeat) {
    let (key, bytes) =
        (keys(shared).heartbeat(shared.broker.node_id), Object::of(&heartbeat).encode(clock::now()));
    // The store's monitor warns of an outage.
    if let Err(error) = shared.storage.store().put(&key, bytes).await {
        debug!(%error, "cannot write the heartbeat of the backup");
    }
}

fn keys(shared: &Shared) -> BackupKeys {
    BackupKeys::new(shared.storage.prefix(), &shared.broker.cluster_id)
}

/// What this broker has written. A fingerprint is `None` while the content in the store is unknown.
struct Writer {
    shared: Arc<Shared>,
    rounds: i64,
    image: Option<Arc<MetadataImage>>,
    image_fingerprint: Option<u64>,
    /// `None` until this broker's earlier object has been read.
    log_starts: Option<LogStarts>,
    log_starts_fingerprint: Option<u64>,
    /// By the index of each led partition of `__consumer_offsets`.
    offsets: BTreeMap<i32, LedOffsets>,
    /// The topic id, the leader epoch and the high watermark of the schemas that this broker has written last.
    schemas: Option<(Uuid, LeaderEpoch, Offset)>,
}

struct LedOffsets {
    epoch: LeaderEpoch,
    /// The high watermark up to which the backup is complete in this epoch.
    end: Option<Offset>,
    fingerprint: Option<u64>,
    /// The state at `end`, and when it was last known to be current.
    retained: Option<(OffsetsReplay, Instant)>,
}

/// Which changes a round writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Log start offsets, administrative changes, and the group offsets and schemas of a new leader.
    Urgent,
    All,
}

impl Writer {
    fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            rounds: 0,
            image: None,
            image_fingerprint: None,
            log_starts: None,
            log_starts_fingerprint: None,
            offsets: BTreeMap::new(),
            schemas: None,
        }
    }

    /// Runs a round with every beat. One in each `interval` writes all changes, and is repeated if it fails.
    async fn run(mut self, interval: Duration) {
        let (mut completed_at, warnings) = (None::<Instant>, LogLimit::new(LOG_INTERVAL));
        loop {
            let began = Instant::now();
            let scope =
                if completed_at.is_none_or(|at| began - at >= interval) { Scope::All } else { Scope::Urgent };
            self.rounds += 1;
            // No failure may prevent the other steps.
            let results = [
                self.write_image(scope).await,
                self.write_log_starts().await,
                self.write_offsets(scope).await,
                self.write_schemas(scope).await,
            ];
            match results.into_iter().find_map(Result::err) {
                Some(error) if warnings.is_due(()) => warn!(%error, "cannot write the backup; retrying"),
                Some(error) => debug!(%error, "cannot write the backup"),
                None if scope == Scope::All => {
                    completed_at = Some(began);
                    if warnings.forget(&()) {
                        info!("the backup is up to date again");
                    }
                }
                None => {}
            }
            sleep(interval.min(BEAT_MAX)).await;
        }
    }

    async fn write_image(&mut self, scope: Scope) -> Result<(), BackupError> {
        if !self.shared.broker.is_designated() {
            (self.image, self.image_fingerprint) = (None, None);
            return Ok(());
        }
        let image = Arc::clone(&self.shared.broker.image());
        if scope == Scope::All || self.image.as_ref().is_none_or(|it| has_administrative_change(it, &image)) {
            let object = loops::run_long_here(|| ImageBackup::of(&image).map(|backup| Object::of(&backup)))?;
            let version = Version(image.provenance.offset.0, 0);
            replace(&self.shared, (Series::Image, version), object, &mut self.image_fingerprint).await?;
            self.image = Some(image);
        }
        Ok(())
    }

    async fn write_log_starts(&mut self) -> Result<(), BackupError> {
        let (shared, series) = (&*self.shared, Series::LogStarts(self.shared.broker.node_id));
        let starts = match &mut self.log_starts {
            Some(starts) => starts,
            unknown => {
                let earlier = read_log_starts(shared, series).await?;
                self.log_starts_fingerprint = earlier.as_ref().map(|it| Object::of(it).fingerprint());
                unknown.insert(earlier.unwrap_or_default())
            }
        };
        for handle in shared.partitions.table().partitions().filter(|it| it.view().is_tiered()) {
            let start = LogStart { epoch: handle.leader_epoch(), offset: handle.log_start_offset() };
            if start.epoch.is_some() {
                starts.observe((handle.topic_id, handle.name.partition), start);
            }
        }
        let image = Arc::clone(&shared.broker.image());
        starts.0.retain(|(topic_id, _), _| image.topics.by_id(*topic_id).is_some());
        let version = Version(shared.broker.epoch().0, self.rounds);
        replace(shared, (series, version), Object::of(starts), &mut self.log_starts_fingerprint).await
    }

    async fn write_offsets(&mut self, scope: Scope) -> Result<(), BackupError> {
        let table = self.shared.partitions.table();
        let handles = table.topic_by_name(CONSUMER_OFFSETS).map_or(&[][..], |topic| &topic.partitions[..]);
        let (mut earlier, mut retained_bytes, mut result) = (std::mem::take(&mut self.offsets), 0, Ok(()));
        for handle in handles {
            let Some(handle) = handle else { continue };
            let (index, epoch) = (handle.name.partition, handle.leader_epoch());
            if !epoch.is_some() {
                continue;
            }
            let known = earlier.remove(&index).filter(|it| it.epoch == epoch);
            let mut led = known.unwrap_or(LedOffsets { epoch, end: None, fingerprint: None, retained: None });
            // During an outage, each partition would wait for its own deadline.
            if (scope == Scope::All || led.end.is_none()) && !matches!(result, Err(BackupError::Store(_))) {
                result = led.write(&self.shared, handle).await.and(result);
            }
            let bytes = led.retained.as_ref().map_or(0, |(replay, _)| replay.memory_bytes());
            match retained_bytes + bytes <= RETAINED_BYTES_MAX {
                true => retained_bytes += bytes,
                false => led.retained = None,
            }
            self.offsets.insert(index, led);
        }
        result
    }

    /// Backs up the registry's topic below its high watermark. A tiered one is restored from its segments.
    async fn write_schemas(&mut self, scope: Scope) -> Result<(), BackupError> {
        let shared = &*self.shared;
        let Ok(handle) = shared.partitions.find(TopicRef::Name(&shared.broker.config.registry.topic), 0)
        else {
            return Ok(());
        };
        let (topic_id, epoch) = (handle.topic_id, handle.leader_epoch());
        if !epoch.is_some() || !handle.is_high_watermark_current() || handle.view().is_tiered() {
            return Ok(());
        }
        let end = handle.view().high_watermark();
        let written = self.schemas.filter(|it| (it.0, it.1) == (topic_id, epoch)).map(|it| it.2);
        if end == Offset::ZERO || written.is_some_and(|written| written == end || scope == Scope::Urgent) {
            return Ok(());
        } else if handle.view().size_bytes() > SCHEMA_LOG_BYTES_MAX {
            let cause = format!("it exceeds the limit of {} MiB for schemas", SCHEMA_LOG_BYTES_MAX >> 20);
            return Err(BackupError::Read(handle.name.clone(), cause));
        }
        let mut log = SchemaLog::new(handle.log_start_offset());
        while log.end < end {
            if !read_step((&handle, epoch), log.end, |batches| log.extend(batches, end)).await? {
                return Ok(());
            }
        }
        let object = loops::run_long_here(move || Object::of(&log));
        replace(shared, (Series::Schemas(topic_id), Version(epoch.0.into(), end.0)), object, &mut None)
            .await?;
        self.schemas = Some((topic_id, epoch, end));
        Ok(())
    }
}

impl LedOffsets {
    /// Backs up the offsets below the high watermark, once that covers what earlier leaders have committed.
    async fn write(&mut self, shared: &Shared, handle: &PartitionHandle) -> Result<(), BackupError> {
        if !handle.is_high_watermark_current() {
            return Ok(());
        }
        let (began, end, log_start) =
            (Instant::now(), handle.view().high_watermark(), handle.log_start_offset());
        if self.end == Some(end) || end == Offset::ZERO {
            self.retained.iter_mut().for_each(|(_, at)| *at = began);
            return Ok(());
        }
        let lifetime = tombstone_lifetime(shared);
        let retained =
            self.retained.take().filter(|(it, at)| it.position() >= log_start && began - *at < lifetime);
        let mut replay = retained.map_or_else(|| OffsetsReplay::new(log_start), |(replay, _)| replay);
        while replay.position() < end {
            if !read_step((handle, self.epoch), replay.position(), |batches| replay.replay(batches, end))
                .await?
            {
                return Ok(());
            }
        }
        let object = Object::of(&replay.offsets());
        self.retained = Some((replay, began));
        let series = Series::GroupOffsets(handle.topic_id, handle.name.partition);
        replace(shared, (series, Version(self.epoch.0.into(), end.0)), object, &mut self.fingerprint).await?;
        self.end = Some(end);
        Ok(())
    }
}

/// Passes the batches at `offset` to `apply`. Returns false if the broker no longer leads in `epoch`.
async fn read_step(
    (handle, epoch): (&PartitionHandle, LeaderEpoch),
    offset: Offset,
    apply: impl FnOnce(Bytes) -> Result<(), LogError>,
) -> Result<bool, BackupError> {
    let step = loops::run_long_here(|| {
        let batches = handle.read_bytes(offset, READ_BYTES).map_err(|it| it.to_string())?;
        apply(batches).map_err(|it| it.to_string())
    });
    // A follower may truncate the log while it is being read.
    if handle.leader_epoch() != epoch {
        return Ok(false);
    }
    step.map_err(|cause| BackupError::Read(handle.name.clone(), cause))?;
    tokio::task::yield_now().await;
    Ok(true)
}

/// Returns how long compaction keeps the tombstones and markers of `__consumer_offsets`. A reader that pauses for
/// longer may miss some.
fn tombstone_lifetime(shared: &Shared) -> Duration {
    let image = shared.broker.image();
    let value =
        shared.broker.layers_of(&image).topic(&image.configs.topic(CONSUMER_OFFSETS), "delete.retention.ms");
    Duration::from_millis(value.and_then(|it| it.as_i64()).unwrap_or(0).max(0) as u64)
}

/// Returns what this broker wrote before its restart, or `None` if that is damaged.
async fn read_log_starts(shared: &Shared, series: Series) -> Result<Option<LogStarts>, BackupError> {
    let Some(key) = versions(shared, series).await?.pop() else { return Ok(Some(LogStarts::default())) };
    let decoded = Object::decode::<LogStarts>(shared.storage.store().get(&key, None).await?);
    let decoded =
        decoded.inspect_err(|error| warn!(%key, %error, "replacing a damaged object of the backup"));
    Ok(decoded.ok().map(|(starts, _)| starts))
}

/// Returns the keys of a series, oldest first.
async fn versions(shared: &Shared, series: Series) -> Result<Vec<String>, StoreError> {
    let listed = shared.storage.store().list(&keys(shared).folder(series)).await?;
    Ok(listed.into_iter().map(|(key, _)| key).filter(|key| BackupKeys::is_versioned(key)).collect())
}

/// Writes a new version unless `fingerprint` shows that it is unchanged, and then deletes all but the newest one.
async fn replace(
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
        store.delete(older).await?;
    }
    if let Some(newer) = newest.filter(|newest| *newest > key) {
        return Err(BackupError::Superseded(newer));
    }
    *fingerprint = new;
    Ok(())
}
