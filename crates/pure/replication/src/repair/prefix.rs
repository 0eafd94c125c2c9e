//! Decides whether retention allows a repair to drop the first batches of a log.

use std::ops::Range;

use ottla_model::{Millis, Offset};

/// The batches that a repair would drop.
#[derive(Clone, Copy, Debug, Default)]
pub struct DroppedPrefix {
    bytes: i64,
    /// `None` if no batch has records.
    max_timestamp: Option<Millis>,
    /// Whether a batch has no timestamp, so that its age is unknown.
    has_undated_batch: bool,
}

/// A topic's `retention.bytes` and `retention.ms`. A negative value means no limit.
#[derive(Clone, Copy, Debug)]
pub struct RetentionLimits {
    pub bytes: i64,
    pub ms: i64,
}

impl DroppedPrefix {
    /// Adds a batch of this size.
    pub fn add(&mut self, bytes: usize, max_timestamp: Millis) {
        self.bytes += bytes as i64;
        self.max_timestamp = self.max_timestamp.max(Some(max_timestamp));
        self.has_undated_batch |= max_timestamp.0 < 0;
    }

    /// Adds a batch without records, as an accepted loss leaves it. It has nothing to keep, and may have no timestamp.
    pub fn add_empty(&mut self, bytes: usize) {
        self.bytes += bytes as i64;
    }

    /// Returns a lower bound of the bytes that remain of a log with these `segments`, each with its base offset and its
    /// size, if it drops these batches, which have the offsets `dropped`. The earlier offsets are already deleted.
    pub fn remaining_bytes(&self, segments: &[(Offset, u64)], dropped: Range<Offset>) -> i64 {
        let bytes_from = |offset: Offset| -> i64 {
            segments.iter().filter(|(base, _)| *base >= offset).map(|(_, bytes)| *bytes as i64).sum()
        };
        (bytes_from(dropped.start) - self.bytes).max(bytes_from(dropped.end))
    }

    /// Returns whether retention could delete these batches from a log that keeps `remaining_bytes`.
    pub fn is_past(&self, limits: RetentionLimits, remaining_bytes: i64, now: Millis) -> bool {
        let exceeds_size = limits.bytes >= 0 && remaining_bytes >= limits.bytes;
        let has_expired = limits.ms >= 0
            && !self.has_undated_batch
            && self.max_timestamp.is_none_or(|timestamp| now - timestamp > limits.ms);
        // Compaction may have removed all records there.
        self.max_timestamp.is_none() || exceeds_size || has_expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges batches of 10 bytes with these timestamps, in a log of 100 bytes, at the time 1,000.
    fn is_past(timestamps: &[i64], bytes: i64, ms: i64) -> bool {
        let mut prefix = DroppedPrefix::default();
        timestamps.iter().for_each(|timestamp| prefix.add(10, Millis(*timestamp)));
        let remaining = prefix.remaining_bytes(&[(Offset(0), 100)], Offset(0)..Offset(2));
        prefix.is_past(RetentionLimits { bytes, ms }, remaining, Millis(1000))
    }

    #[test]
    fn deleted_records_do_not_count_as_remaining() {
        let mut prefix = DroppedPrefix::default();
        prefix.add(20, Millis(0));
        let segments = [(Offset(0), 100), (Offset(10), 30)];
        assert_eq!(prefix.remaining_bytes(&segments, Offset(8)..Offset(10)), 30);
    }

    #[test]
    fn rest_of_the_log_must_reach_the_size_limit() {
        assert!(is_past(&[999, 999], 80, -1));
        assert!(!is_past(&[999, 999], 81, -1));
    }

    #[test]
    fn every_batch_must_be_older_than_the_time_limit() {
        assert!(is_past(&[0, 499], -1, 500));
        assert!(!is_past(&[500, 0], -1, 500));
    }

    #[test]
    fn batch_without_a_timestamp_does_not_count_as_old() {
        assert!(!is_past(&[0, -1], -1, 500));
    }

    #[test]
    fn batch_without_records_counts_as_bytes_but_needs_no_limit() {
        let (mut prefix, no_limits) = (DroppedPrefix::default(), RetentionLimits { bytes: -1, ms: -1 });
        prefix.add_empty(10);
        assert_eq!(prefix.remaining_bytes(&[(Offset(0), 100)], Offset(0)..Offset(2)), 90);
        assert!(prefix.is_past(no_limits, 90, Millis(1000)));
        prefix.add(10, Millis(0));
        assert!(!prefix.is_past(no_limits, 80, Millis(1000)));
    }

    #[test]
    fn only_an_empty_prefix_is_dropped_without_limits() {
        assert!(is_past(&[], -1, -1));
        assert!(!is_past(&[0], -1, -1));
    }
}
