//! The fixed durations that a test can replace, so that it need not wait them out.
//!
//! A test can also lengthen one, to show without a stopwatch that something does not wait for it.
//!
//! A replacement belongs to a thread. A test passes it on to a child process in [`VARIABLE`], which only a debug build
//! reads. See `docs/adr/0033-tests-replace-timers.md`.

#![warn(missing_docs)]

use std::cell::RefCell;
use std::time::Duration;

/// The environment variable with the replacements of a process, such as `MirrorStillness=200 TierFailure=0`.
pub const VARIABLE: &str = "OTTLA_TEST_TIMERS";

/// A duration that no config can shorten. Its value and its reason are where it is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timer {
    /// One second on the clock of the balancer's loop.
    BalancerSecond,
    /// The wait for a concurrent rewrite of the list of retiring brokers, or of those in maintenance.
    ListRewrite,
    /// The wait of a retirement for partitions without a leader.
    RetirementStranded,
    /// The wait for a fetch of a voter or an observer, which shows that it runs.
    QuorumFetch,
    /// The time for which the quorum's leader holds a fetch that gets no records.
    QuorumLongPoll,
    /// The least time between two metadata requests of a client.
    MetadataSpacing,
    /// `metadata.max.idle.ms`, whose minimum is five seconds.
    MetadataIdle,
    /// The longest sleep of a producer's sender.
    SenderTick,
    /// The waits of a stopping node for other nodes to take over its partitions and its quorum.
    Handover,
    /// The unit of the pauses and trials of remote replication after an outage of the store.
    StoreTrialStep,
    /// The time between two checks of a Kubernetes Job.
    JobPoll,
    /// The time after which a Job takes a cluster for unreachable.
    JobContact,
    /// The time between two checks for retention and other periodic work on logs.
    LogTick,
    /// The wait of a command before it says what it is waiting for.
    WaitReport,
    /// The health check of `ottla cluster report`.
    ReportHealth,
    /// The wait of a closing consumer for its last commit, and for leaving its group.
    ConsumerClose,
    /// The time without a heartbeat in the store after which a killed cluster counts as stopped.
    HeartbeatSilence,
    /// The time between two checks of the Iceberg writer for new topics.
    IcebergSurvey,
    /// The time after which the Iceberg writer tries a table again that has stopped.
    IcebergRefusal,
    /// The wait of the Iceberg writer before it queries a missing schema again.
    SchemaConfirmation,
    /// The time for which a mirror's source must get no records before a planned stop.
    MirrorStillness,
    /// The time for which a mirror's source holds a fetch that gets no records.
    MirrorLongPoll,
    /// The wait of a mirror command for an obstacle to end.
    MirrorObstacle,
    /// The wait of a stopping mirror for the last offsets of groups.
    MirrorOffsets,
    /// The age at which a response of a mirror's source no longer shows the lag.
    MirrorResponseAge,
    /// The wait for a tier while a mirror compares logs.
    MirrorTierRead,
    /// The wait of a new leader for the tier's catalog. With zero, its wait for the store has no timeout.
    TierCatalog,
    /// The time for which tiering fails before that is reported.
    TierFailure,
    /// The wait of a request for the creation of its log.
    LogCreation,
    /// The wait for a coordinator to verify a transactional write.
    TransactionVerification,
    /// The retries of a request to a share coordinator.
    ShareStateRetries,
    /// The time in which a client must read some of its responses while memory is short.
    ResponseProgress,
    /// The wait of a registry for the last batch of the previous writer.
    RegistryTakeover,
    /// The time between two checks of open connections for deleted users and revoked certificates.
    CredentialCheck,
    /// The time for which the registry and the proxy count credentials as verified.
    HttpLogin,
}

thread_local! {
    static REPLACED: RefCell<Vec<(Timer, u64)>> = const { RefCell::new(Vec::new()) };
}

impl Timer {
    /// Returns the duration that a test has set, or else `fixed`.
    pub fn or(self, fixed: Duration) -> Duration {
        let of_thread = REPLACED.with_borrow(|all| all.iter().rfind(|it| it.0 == self).map(|it| it.1));
        let of_process = || self.find_in(&cfg!(debug_assertions).then(|| std::env::var(VARIABLE))?.ok()?);
        of_thread.or_else(of_process).map_or(fixed, Duration::from_millis)
    }

    /// Replaces the duration on this thread, until the result is dropped.
    pub fn set_ms(self, ms: u64) -> Replacement {
        REPLACED.with_borrow_mut(|all| all.push((self, ms)));
        Replacement(self)
    }

    fn find_in(self, variable: &str) -> Option<u64> {
        let name = format!("{self:?}=");
        variable.rsplit(' ').find_map(|word| word.strip_prefix(&name)?.parse().ok())
    }
}

/// The guard of [`Timer::set_ms`].
#[must_use]
pub struct Replacement(Timer);

impl Drop for Replacement {
    fn drop(&mut self) {
        REPLACED.with_borrow_mut(|all| all.iter().rposition(|it| it.0 == self.0).map(|at| all.remove(at)));
    }
}

/// Returns a function that gives a new thread the replacements of this one.
pub fn inherited() -> impl Fn() + Send + Sync {
    let all = REPLACED.with_borrow(Vec::clone);
    move || REPLACED.set(all.clone())
}

/// Returns the value of [`VARIABLE`] that gives a child process the replacements of this thread.
pub fn of_thread() -> String {
    REPLACED.with_borrow(|all| all.iter().map(|(timer, ms)| format!("{timer:?}={ms} ")).collect())
}

#[cfg(test)]
mod tests {
    use super::Timer::{LogCreation, TierFailure};
    use super::*;

    #[test]
    fn latest_replacement_applies_to_its_timer_thread_and_children_until_it_is_dropped() {
        let ms = |timer: Timer| timer.or(Duration::from_secs(1)).as_millis();
        let (_outer, inner) = (TierFailure.set_ms(5), TierFailure.set_ms(7));
        assert_eq!([TierFailure, LogCreation].map(ms), [7, 1000]);
        assert_eq!([TierFailure, LogCreation].map(|it| it.find_in(&of_thread())), [Some(7), None]);
        let inherit = inherited();
        let thread = std::thread::spawn(move || (ms(TierFailure), inherit(), ms(TierFailure)));
        assert_eq!(thread.join().unwrap(), (1000, (), 7));
        drop(inner);
        assert_eq!(ms(TierFailure), 5);
    }
}
