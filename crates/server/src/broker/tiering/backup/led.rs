//! The parts of the backup that only a leader knows: log start offsets, group offsets and the schema registry's topic.
//!
//! An object is written only if its content has changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_backup::{LogError, LogStart, LogStarts, Object, OffsetsReplay, SchemaLog, Series, Version};
use ottla_metadata::topic_key;
use ottla_model::{LeaderEpoch, Offset, Uuid};
use ottla_runtime::loops;
use ottla_store::Store;
use tokio::time::Instant;
use tracing::warn;

use super::error::BackupError;
use super::series::{replace, versions};
use crate::broker::context::internal_topics::CONSUMER_OFFSETS;
use crate::broker::partition::{PartitionHandle, TopicRef};
use crate::broker::tiering::shared::Shared;

const READ_BYTES: usize = 1 << 20;
/// The most memory for the group offsets that are kept between rounds. Other partitions are read from their start.
const RETAINED_BYTES_MAX: usize = 32 << 20;
/// The largest log of the schema registry. It is held in memory twice while it is written.
const SCHEMA_LOG_BYTES_MAX: u64 = 512 << 20;

/// What this broker has written. A fingerprint is `None` while the content in the store is unknown.
pub struct LedParts {
    shared: Arc<Shared>,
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
pub enum Scope {
    /// Log start offsets, administrative changes, and the group offsets and schemas of a new leader.
    Urgent,
    All,
}

impl LedParts {
    pub fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            log_starts: None,
            log_starts_fingerprint: None,
            offsets: BTreeMap::new(),
            schemas: None,
        }
    }

    /// Backs up the log start offsets of the tiered partitions that this broker leads. `round` is a part of the
    /// object's version, so it must grow with each call in this process.
    pub async fn write_log_starts(&mut self, round: i64) -> Result<(), BackupError> {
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
        let version = Version(shared.broker.epoch().0, round);
        replace(shared, (series, version), Object::of(starts), &mut self.log_starts_fingerprint).await
    }

    pub async fn write_offsets(&mut self, scope: Scope) -> Result<(), BackupError> {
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
            // Skip the remaining partitions after an error of the store. During an outage, each would wait for its own
            // timeout.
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
    pub async fn write_schemas(&mut self, scope: Scope) -> Result<(), BackupError> {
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
    let (layers, own) = (shared.broker.layers_of(&image), image.configs.topic(CONSUMER_OFFSETS));
    Duration::from_millis(layers.of_topic(&own).get(topic_key!("delete.retention.ms")) as u64)
}

/// Returns what this broker wrote before its restart, or `None` if that is damaged.
async fn read_log_starts(shared: &Shared, series: Series) -> Result<Option<LogStarts>, BackupError> {
    let Some(key) = versions(shared, series).await?.pop() else { return Ok(Some(LogStarts::default())) };
    let decoded = Object::decode::<LogStarts>(shared.storage.store().get(&key, None).await?);
    let decoded =
        decoded.inspect_err(|error| warn!(%key, %error, "replacing a damaged object of the backup"));
    Ok(decoded.ok().map(|(starts, _)| starts))
}
