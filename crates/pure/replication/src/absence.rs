//! Decides whether a follower of a compacted log may have missed tombstones or markers.
//!
//! A leader drops a tombstone or a transaction marker `delete.retention.ms` after it has cleaned it. A follower that
//! never fetched it would keep the deleted key, or the aborted records, forever. This can happen only if the follower
//! was absent for long, and the leader has removed records past the follower's log end.

use ottla_model::{Millis, Monotonic};

/// The most times that a follower copies the whole log again because the previous copy took too long. With a very short
/// `delete.retention.ms`, every copy may take too long.
pub const REPEATED_COPIES_MAX: u32 = 3;

/// What a follower knows of its time outside the ISR and the ELR.
#[derive(Clone, Copy, Debug, Default)]
pub struct Absence {
    /// When the follower left the ISR and the ELR, if that is known. At that time it had all committed records.
    pub departure: Option<Millis>,
    /// Whether the follower has since lost committed records, so that the time of its departure proves nothing.
    pub has_lost_records: bool,
    /// When the follower began to copy the whole log. That copy makes up for everything that it had missed before.
    copy_began: Option<Monotonic>,
    /// How often the log has been marked as outdated. The count restarts when the follower is in sync, and after a long
    /// pause between two responses.
    marks: u32,
    last_response: Option<Monotonic>,
}

/// A fetch response for a compacted log, and the state of the follower that has received it.
#[derive(Clone, Copy, Debug)]
pub struct CompactedResponse {
    /// Whether the leader has removed records at offsets past the follower's log end.
    pub is_thinned: bool,
    /// Whether the leader's high watermark is past the follower's log end. The high watermark can be too low after a
    /// restart.
    pub is_behind: bool,
    /// Whether a copy of the whole log has yet to begin, because the log is empty or is known to be outdated.
    pub precedes_copy: bool,
    /// Whether the follower's metadata has it in the ISR or in the ELR.
    pub is_eligible: bool,
    pub delete_retention_ms: i64,
    /// `replica.lag.time.max.ms`
    pub lag_ms_max: i64,
}

impl Absence {
    /// Returns whether the follower's log is outdated. `last_written` returns the log's largest timestamp, which stands
    /// in for an unknown departure: the records that the follower lacks were written after those that it has.
    pub fn step(
        &mut self,
        response: CompactedResponse,
        last_written: impl FnOnce() -> Option<Millis>,
        (now, steady): (Millis, Monotonic),
    ) -> bool {
        // The limit is half of the retention. The other half is a margin for differences between the clocks of the
        // controller, the leader and this broker.
        let limit_ms = response.delete_retention_ms / 2;
        let previous_response = self.last_response.replace(steady);
        let was_paused = previous_response.is_some_and(|at| steady - at >= limit_ms.max(response.lag_ms_max));
        if was_paused {
            self.marks = 0;
        }
        if response.precedes_copy {
            self.copy_began = Some(steady);
            return false;
        }
        // The follower is in sync only if it has also reached the high watermark, because its metadata may be stale.
        // Gaps in the response do not matter then: the new records of a mirror can have gaps too.
        if response.is_eligible && !response.is_behind {
            *self = Self { departure: self.departure, ..Self::default() };
            return false;
        }
        let may_copy_again = self.marks <= REPEATED_COPIES_MAX;
        let has_recent_copy = self.copy_began.is_some_and(|began| steady - began < limit_ms);
        let is_long_ago = |since: Millis| (now - since).abs() >= limit_ms;
        let trusts_departure = self.departure.is_some() && !self.has_lost_records;
        let was_absent_long = || {
            self.departure.is_some_and(is_long_ago)
                || !trusts_departure && last_written().is_none_or(is_long_ago)
        };
        let is_outdated = response.is_thinned && may_copy_again && !has_recent_copy && was_absent_long();
        if is_outdated {
            self.marks += 1;
            self.copy_began = Some(steady);
        }
        is_outdated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THINNED: CompactedResponse = CompactedResponse {
        is_thinned: true,
        is_behind: true,
        precedes_copy: false,
        is_eligible: false,
        delete_retention_ms: 1000,
        lag_ms_max: 100,
    };

    fn is_outdated(departure: Option<i64>, last_written: Option<i64>, response: CompactedResponse) -> bool {
        let mut absence = Absence { departure: departure.map(Millis), ..Absence::default() };
        absence.step(response, || last_written.map(Millis), (Millis(2000), Monotonic(0)))
    }

    #[test]
    fn log_is_outdated_only_after_a_long_absence_during_which_records_were_removed() {
        assert!(is_outdated(Some(1500), Some(1999), THINNED));
        assert!(!is_outdated(Some(1501), Some(0), THINNED));
        assert!(!is_outdated(Some(0), Some(0), CompactedResponse { is_thinned: false, ..THINNED }));
    }

    #[test]
    fn last_record_stands_in_for_an_unknown_departure() {
        assert!(is_outdated(None, Some(1500), THINNED));
        assert!(!is_outdated(None, Some(1501), THINNED));
        assert!(is_outdated(None, None, THINNED));
    }

    #[test]
    fn follower_that_lacks_committed_records_does_not_trust_its_metadata() {
        let eligible = CompactedResponse { is_eligible: true, ..THINNED };
        assert!(is_outdated(None, Some(0), eligible));
        assert!(!is_outdated(None, Some(0), CompactedResponse { is_behind: false, ..eligible }));
    }

    #[test]
    fn departure_proves_nothing_after_a_loss_of_records() {
        let mut absence =
            Absence { departure: Some(Millis(1999)), has_lost_records: true, ..Absence::default() };
        assert!(absence.step(THINNED, || Some(Millis(0)), (Millis(2000), Monotonic(0))));
    }

    #[test]
    fn early_departure_counts_even_if_a_record_is_dated_later() {
        let mut absence =
            Absence { departure: Some(Millis(0)), has_lost_records: true, ..Absence::default() };
        assert!(absence.step(THINNED, || Some(Millis(1999)), (Millis(2000), Monotonic(0))));
    }

    #[test]
    fn slow_copy_is_repeated_a_few_times_and_after_a_long_pause() {
        let mut absence = Absence::default();
        let mut step = |at, response| absence.step(response, || None, (Millis(at), Monotonic(at)));
        for round in 0..=i64::from(REPEATED_COPIES_MAX) + 1 {
            assert!(!step(500 * round, CompactedResponse { precedes_copy: true, ..THINNED }));
            assert!(!step(500 * round + 499, THINNED));
            assert_eq!(step(500 * round + 500, THINNED), round <= REPEATED_COPIES_MAX.into());
        }
        assert!(step(10_000, THINNED));
    }
}
