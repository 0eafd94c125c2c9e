//! The coordinator's cache of next records by offset, so that a group that does not move causes no reads.
//!
//! An entry is valid in one leader epoch, because a new leader may truncate the log, and while its record is at or
//! after the log start. Compaction leaves no such trace, so entries also expire.

use std::collections::HashMap;
use std::time::Duration;

use ottla_lag::{FirstRecord, Query};
use ottla_model::{LeaderEpoch, Offset, Uuid};
use tokio::time::Instant;

use crate::counters::Usage;

/// Further results are not cached until entries expire.
pub const ENTRIES_MAX: usize = 100_000;
pub const LIFETIME: Duration = Duration::from_secs(300);
pub const COMPACTED_LIFETIME: Duration = Duration::from_secs(10);
/// The least time between two scans for expired entries.
const PURGE_INTERVAL: Duration = Duration::from_secs(10);

/// Whether records can disappear from the middle of a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cleanup {
    Delete,
    Compact,
}

/// The results of lookups by topic id, partition and offset.
#[derive(Default)]
pub struct RecordCache {
    entries: HashMap<(Uuid, i32, Offset), Entry>,
    purged: Option<Instant>,
}

struct Entry {
    record: Option<FirstRecord>,
    /// The high watermark, up to which only markers follow if there is no record.
    end: Offset,
    epoch: LeaderEpoch,
    expires: Instant,
}

impl RecordCache {
    /// Returns the cached result. The query's offset is at least the log start offset, so a deleted record has none.
    pub fn get(&self, now: Instant, query: &Query, epoch: LeaderEpoch) -> Option<Option<FirstRecord>> {
        let entry = self.entries.get(&(query.topic_id, query.partition, query.offset))?;
        let is_current = entry.record.map_or(entry.end == query.end, |record| record.offset < query.end);
        (is_current && entry.epoch == epoch && now < entry.expires).then_some(entry.record)
    }

    pub fn put(
        &mut self,
        now: Instant,
        query: &Query,
        epoch: LeaderEpoch,
        cleanup: Cleanup,
        record: Option<FirstRecord>,
    ) {
        if self.purged.is_none_or(|purged| now >= purged + PURGE_INTERVAL) {
            self.entries.retain(|_, entry| now < entry.expires);
            self.entries.shrink_to(2 * self.entries.len());
            self.purged = Some(now);
        }
        let key = (query.topic_id, query.partition, query.offset);
        if self.entries.len() < ENTRIES_MAX || self.entries.contains_key(&key) {
            let expires = now + if cleanup == Cleanup::Compact { COMPACTED_LIFETIME } else { LIFETIME };
            self.entries.insert(key, Entry { record, end: query.end, epoch, expires });
        }
    }

    pub fn usage(&self) -> Usage {
        (self.entries.len(), ENTRIES_MAX)
    }
}
