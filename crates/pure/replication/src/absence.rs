//! Decides whether a follower of a compacted log may have missed tombstones or markers.
//!
//! A leader drops a tombstone or a marker `delete.retention.ms` after it has cleaned it. A follower that has missed it
//! would keep the deleted key, or the aborted records, for good. That needs both a long absence, and records that the
//! leader has removed beyond the follower's end.

use ottla_model::{Millis, Monotonic};

/// How often a copy is repeated because it has taken too long. With a very short retention, every copy may.
pub const REPEATED_COPIES_MAX: u32 = 3;

/// What a follower knows of its time outside the ISR and the ELR.
#[derive(Clone, Copy, Debug, Default)]
pub struct Absence {
    /// When it has left them, if that is known. It had all committed records then.
    pub departure: Option<Millis>,
    /// Whether it has lost some of those records since, so that its departure proves nothing.
    pub has_lost_records: bool,
    /// When a copy of the whole log has begun, which makes up for all that the follower had missed before.
    copy_began: Option<Monotonic>,
    /// How often the log has been outdated since the follower was last in sync, or has resumed after a long pause.
    marks: u32,
    last_response: Option<Monotonic>,
}

/// A fetch response for a compacted log, and the state of the follower that has received it.
#[derive(Clone, Copy, Debug)]
pub struct CompactedResponse {
    /// Whether offsets after the follower's end lack their records.
    pub is_thinned: bool,
    /// Whether the leader's high watermark is after the follower's end. It can be too low after a restart.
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
        // The other half allows for the difference between the clocks of the controller, the leader and this broker.
        let limit_ms = response.delete_retention_ms / 2;
        if self
            .last_response
            .replace(steady)
            .is_some_and(|at| steady - at >= limit_ms.max(response.lag_ms_max))
        {
            self.marks = 0;
        }
        if response.precedes_copy {
            self.copy_began = Some(steady);
            return false;
        }
        // The metadata alone may be old. The new records of a mirror can have gaps too.
        if response.is_eligible && !response.is_behind {
            *self = Self { departure: self.departure, ..Self::default() };
            return false;
        }
        let departure = self.departure.filter(|_| !self.has_lost_records);
        let is_outdated = response.is_thinned
            && self.marks <= REPEATED_COPIES_MAX
            && self.copy_began.is_none_or(|began| steady - began >= limit_ms)
            && departure.or_else(last_written).is_none_or(|since| (now - since).abs() >= limit_ms);
        if is_outdated {
            (self.marks, self.copy_began) = (self.marks + 1, Some(steady));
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
