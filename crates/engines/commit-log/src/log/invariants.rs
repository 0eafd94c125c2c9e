//! Assertions of a log's invariants, enabled in release builds.
//!
//! A failure means a bug in this crate or its caller, and aborts the node before it acknowledges or serves wrong data.
//! Input must never cause one: loading clamps the offsets that it reads from disk, and an append rejects a leader's
//! batch whose offsets go backwards. The checks on the append path take constant time.

use ottla_model::LeaderEpoch;
use ottla_record::BatchHeader;

use super::Log;

impl Log {
    /// Asserts that the published offsets are in order and within what has been written.
    pub(super) fn assert_offsets(&self) {
        // A storage error can interrupt a truncation between two offsets. An offline log serves nothing.
        if self.is_offline() {
            return;
        }
        let (start, stable) = (self.log_start_offset(), self.last_stable_offset());
        let (high_watermark, end) = (self.high_watermark(), self.log_end_offset());
        // The messages read the offsets again, so that the usual path keeps them in registers.
        assert!(
            start <= stable && stable <= high_watermark && high_watermark <= end && end <= self.next_offset,
            "{}: offsets are out of order: log start {}, last stable {}, high watermark {}, log end {}, next offset {}",
            self.partition(),
            self.log_start_offset(),
            self.last_stable_offset(),
            self.high_watermark(),
            self.log_end_offset(),
            self.next_offset,
        );
        assert!(
            self.recovery_point() <= self.synced_offset && self.synced_offset <= end,
            "{}: durable offsets are out of order: recovery point {}, synced {}, log end {}",
            self.partition(),
            self.recovery_point(),
            self.synced_offset,
            self.log_end_offset(),
        );
    }

    /// Asserts that a batch about to be staged does not move the log end backwards.
    pub(super) fn assert_follows(&self, header: &BatchHeader) {
        assert!(
            self.next_offset <= header.base_offset && header.base_offset <= header.next_offset(),
            "{}: batch with offsets {} to {} does not follow the log end {}",
            self.partition(),
            header.base_offset,
            header.last_offset(),
            self.next_offset,
        );
    }

    /// Asserts that a leader does not append in an epoch older than the one that it last became leader in.
    ///
    /// The epoch cache cannot serve for this check, because it also holds epochs read from disk and from other leaders.
    pub(super) fn assert_current_epoch(&self, epoch: LeaderEpoch) {
        if let Some(current) = self.leader_epoch {
            assert!(
                epoch >= current,
                "{}: append in leader epoch {epoch} after becoming leader in epoch {current}",
                self.partition(),
            );
        }
    }

    /// Asserts that there is an active segment and that base offsets never decrease. Two can be equal after a
    /// segment with damaged offsets was truncated to its base offset.
    pub(super) fn assert_segments(&self) {
        let bases = || self.segments.iter().map(|segment| segment.base_offset.0);
        assert!(
            !self.segments.is_empty() && bases().is_sorted(),
            "{}: segments are missing or out of order: base offsets {:?}",
            self.partition(),
            bases().collect::<Vec<_>>(),
        );
    }

    /// Asserts that leader epochs increase and that their start offsets never decrease.
    pub(super) fn assert_epochs(&self) {
        let entries = self.epochs.entries();
        assert!(
            entries.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset <= b.start_offset),
            "{}: leader epochs are out of order: {entries:?}",
            self.partition(),
        );
    }
}
