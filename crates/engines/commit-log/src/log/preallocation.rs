//! How much disk space is reserved ahead of the appends to a segment.

use crate::config::LogConfig;

/// Space is reserved ahead of appends of at least this size: it saves them a third of the file system's work, which is
/// done block by block otherwise.
const WRITE_BYTES_MIN: u64 = 8 << 10;
/// How far ahead; without `preallocate` never more than a quarter of what the segment holds.
const AHEAD_BYTES_MAX: u64 = 4 << 20;
/// A smaller segment would reserve space every few appends, and each call can wait for the disk.
const SEGMENT_BYTES_MIN: u64 = 4 << 20;

/// Returns the position up to which space is reserved before a write from `start` to `end`, if any is.
///
/// A segment rolls with up to one batch of its size unused. That part is never reserved, because the append that rolls
/// would have to release it, and can wait for the disk to discard it.
pub(super) fn reserved_end(config: &LogConfig, start: u64, end: u64) -> Option<u64> {
    let ahead_bytes = match config.preallocate {
        true => AHEAD_BYTES_MAX,
        false if end - start >= WRITE_BYTES_MIN && end >= SEGMENT_BYTES_MIN => AHEAD_BYTES_MAX.min(end / 4),
        false => return None,
    };
    let unused_bytes = AHEAD_BYTES_MAX.min(config.max_message_bytes.into());
    let filled_bytes = u64::from(config.segment_bytes).saturating_sub(unused_bytes);
    (end < filled_bytes).then(|| filled_bytes.min(end + ahead_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn config(preallocate: bool) -> LogConfig {
        LogConfig { segment_bytes: 64 << 20, max_message_bytes: 1 << 20, preallocate, ..LogConfig::default() }
    }

    #[test]
    fn large_writes_reserve_a_quarter_of_the_segment_up_to_a_limit() {
        assert_eq!(reserved_end(&config(false), 3 * MIB, 4 * MIB), Some(5 * MIB));
        assert_eq!(reserved_end(&config(false), 39 * MIB, 40 * MIB), Some(44 * MIB));
        assert_eq!(reserved_end(&config(false), 4 * MIB - 100, 4 * MIB), None);
        assert_eq!(reserved_end(&config(false), 2 * MIB, 3 * MIB), None);
        assert_eq!(reserved_end(&config(true), 0, 100), Some(4 * MIB + 100));
    }

    #[test]
    fn space_that_a_roll_may_leave_unused_is_not_reserved() {
        for config in [config(false), config(true)] {
            assert_eq!(reserved_end(&config, 61 * MIB, 62 * MIB), Some(63 * MIB));
            assert_eq!(reserved_end(&config, 62 * MIB, 63 * MIB), None);
        }
        let large_batches = LogConfig { max_message_bytes: 100 << 20, ..config(true) };
        assert_eq!(reserved_end(&large_batches, 57 * MIB, 58 * MIB), Some(60 * MIB));
    }
}
