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
const ENTRIES_MAX: usize = 100_000;
const LIFETIME: Duration = Duration::from_secs(300);
const COMPACTED_LIFETIME: Duration = Duration::from_secs(10);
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

#[cfg(test)]
mod tests {
    use ottla_model::Millis;

    use super::*;

    const EPOCH: LeaderEpoch = LeaderEpoch(1);
    const RECORD: Option<FirstRecord> =
        Some(FirstRecord { offset: Offset(5), timestamp: Millis(1), producer: None });

    fn query(offset: i64, end: i64) -> Query {
        Query {
            topic: "t".into(),
            topic_id: Uuid::ZERO,
            partition: 0,
            offset: Offset(offset),
            end: Offset(end),
        }
    }

    #[test]
    fn entry_is_invalid_in_another_epoch_after_its_lifetime_and_without_a_record_after_an_append() {
        let (mut cache, now) = (RecordCache::default(), Instant::now());
        cache.put(now, &query(4, 9), EPOCH, Cleanup::Delete, RECORD);
        cache.put(now, &query(5, 9), EPOCH, Cleanup::Compact, RECORD);
        cache.put(now, &query(8, 9), EPOCH, Cleanup::Delete, None);
        let get = |after, offset, end| cache.get(now + after, &query(offset, end), EPOCH);
        assert_eq!([get(COMPACTED_LIFETIME, 4, 20), get(LIFETIME, 4, 20)], [Some(RECORD), None]);
        assert_eq!([get(Duration::ZERO, 5, 9), get(COMPACTED_LIFETIME, 5, 9)], [Some(RECORD), None]);
        assert_eq!([get(Duration::ZERO, 8, 9), get(Duration::ZERO, 8, 10)], [Some(None), None]);
        assert_eq!(cache.get(now, &query(4, 9), LeaderEpoch(2)), None);
    }

    #[test]
    fn full_cache_takes_new_entries_once_others_have_expired() {
        let (mut cache, now) = (RecordCache::default(), Instant::now());
        for offset in 0..=ENTRIES_MAX as i64 {
            cache.put(now, &query(offset, i64::MAX), EPOCH, Cleanup::Delete, None);
        }
        assert_eq!(cache.usage(), (ENTRIES_MAX, ENTRIES_MAX));
        cache.put(now + LIFETIME, &query(4, 9), EPOCH, Cleanup::Delete, RECORD);
        assert_eq!(cache.usage(), (1, ENTRIES_MAX));
    }
}
