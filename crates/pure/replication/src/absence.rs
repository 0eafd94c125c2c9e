//! Decides when a follower of a compacted log must fetch the whole log again.
//!
//! A leader drops a tombstone or a marker `delete.retention.ms` after it has cleaned it. A follower that has missed it
//! would keep the deleted key, or the aborted records, for good. That needs both a long absence, and records that the
//! leader has removed beyond the follower's end.

use ottla_model::{Millis, Monotonic};

/// What a follower knows of its time outside the ISR and the ELR.
#[derive(Clone, Copy, Debug, Default)]
pub struct Absence {
    /// When it has left them, if that is known. It had all committed records then.
    pub since: Option<Millis>,
    /// When a copy that began with an empty log has last received a response.
    copied_at: Option<Monotonic>,
}

/// A fetch response for a compacted log, and the state of the follower that has received it.
#[derive(Clone, Copy, Debug)]
pub struct CompactedResponse {
    /// Whether offsets after the follower's end lack their records.
    pub is_thinned: bool,
    /// Whether the leader's high watermark is after the follower's end. It can be too low after a restart.
    pub is_behind: bool,
    pub is_log_empty: bool,
    /// Whether the follower's metadata has it in the ISR or in the ELR.
    pub is_eligible: bool,
    pub delete_retention_ms: i64,
    /// `replica.lag.time.max.ms`
    pub lag_ms_max: i64,
}

/// What a follower does with a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CatchUp {
    Append,
    /// The follower lacks committed records, so it is about to learn that it has left the ISR, and since when.
    AwaitMetadata,
    /// The follower sets its log aside, and fetches from the log start offset.
    Restart,
}

impl Absence {
    pub fn step(&mut self, response: CompactedResponse, now: Millis, steady: Monotonic) -> CatchUp {
        // The other half allows for the difference between the clocks of the controller, the leader and this broker.
        let limit_ms = response.delete_retention_ms / 2;
        // A copy that makes progress never starts again, or it would not end with a short retention.
        let is_copying = response.is_log_empty
            || self.copied_at.is_some_and(|at| steady - at < limit_ms.max(response.lag_ms_max));
        self.copied_at = (is_copying && (response.is_log_empty || !response.is_eligible)).then_some(steady);
        if !response.is_thinned || is_copying {
            CatchUp::Append
        } else if response.is_eligible {
            // The new records of a mirror can have gaps too.
            if response.is_behind { CatchUp::AwaitMetadata } else { CatchUp::Append }
        } else if self.since.is_some_and(|since| now - since < limit_ms) {
            CatchUp::Append
        } else {
            CatchUp::Restart
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THINNED: CompactedResponse = CompactedResponse {
        is_thinned: true,
        is_behind: false,
        is_log_empty: false,
        is_eligible: false,
        delete_retention_ms: 1000,
        lag_ms_max: 100,
    };

    fn first_step(since: Option<i64>, response: CompactedResponse) -> CatchUp {
        Absence { since: since.map(Millis), copied_at: None }.step(response, Millis(2000), Monotonic(0))
    }

    #[test]
    fn follower_restarts_only_after_a_long_absence_during_which_records_were_removed() {
        assert_eq!(first_step(Some(1500), THINNED), CatchUp::Restart);
        assert_eq!(first_step(None, THINNED), CatchUp::Restart);
        assert_eq!(first_step(Some(1501), THINNED), CatchUp::Append);
        assert_eq!(first_step(Some(0), CompactedResponse { is_thinned: false, ..THINNED }), CatchUp::Append);
    }

    #[test]
    fn follower_with_old_metadata_does_not_pass_removed_records() {
        let in_sync = CompactedResponse { is_eligible: true, ..THINNED };
        assert_eq!(
            first_step(None, CompactedResponse { is_behind: true, ..in_sync }),
            CatchUp::AwaitMetadata
        );
        assert_eq!(first_step(None, in_sync), CatchUp::Append);
    }

    #[test]
    fn copy_from_an_empty_log_restarts_only_after_a_long_pause() {
        let mut absence = Absence::default();
        let mut step = |at, response| absence.step(response, Millis(at), Monotonic(at));
        assert_eq!(step(0, CompactedResponse { is_log_empty: true, ..THINNED }), CatchUp::Append);
        for at in [400, 800, 1200] {
            assert_eq!(step(at, THINNED), CatchUp::Append);
        }
        assert_eq!(step(1700, CompactedResponse { is_thinned: false, ..THINNED }), CatchUp::Append);
        assert_eq!(step(1701, THINNED), CatchUp::Restart);
    }
}
