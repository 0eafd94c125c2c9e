use std::time::Duration;

use ottla_lag::{FirstRecord, Query};
use ottla_model::{LeaderEpoch, Millis, Offset, Uuid};
use ottla_server::internals::{COMPACTED_LIFETIME, Cleanup, ENTRIES_MAX, LIFETIME, RecordCache};
use tokio::time::Instant;

const EPOCH: LeaderEpoch = LeaderEpoch(1);
const RECORD: Option<FirstRecord> =
    Some(FirstRecord { offset: Offset(5), timestamp: Millis(1), producer: None });

fn query(offset: i64, end: i64) -> Query {
    Query { topic: "t".into(), topic_id: Uuid::ZERO, partition: 0, offset: Offset(offset), end: Offset(end) }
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
