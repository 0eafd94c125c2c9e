//! The leader's record of when each session was last active. A new leader gives every session its whole timeout.

use std::collections::BTreeMap;

use ottla_model::Monotonic;

/// The time of the last report for each session.
#[derive(Default)]
pub struct SessionTimers(BTreeMap<i64, Monotonic>);

impl SessionTimers {
    /// Restarts the timer of a session. One that has no timer gets one at the next check.
    pub fn touch(&mut self, now: Monotonic, session_id: i64) {
        self.0.entry(session_id).and_modify(|at| *at = now);
    }

    /// Returns those of `sessions` that have been silent for their timeout and `grace_ms`, which covers the delay of a
    /// report. Their timers restart, so that the expiry has time to commit.
    pub fn expired(
        &mut self,
        now: Monotonic,
        grace_ms: i64,
        sessions: impl Iterator<Item = (i64, i32)>,
    ) -> Vec<i64> {
        let mut expired = Vec::new();
        let timers = sessions.map(|(id, timeout_ms)| {
            let at = self.0.get(&id).copied().unwrap_or(now);
            let is_expired = now - at > i64::from(timeout_ms) + grace_ms;
            expired.extend(is_expired.then_some(id));
            (id, if is_expired { now } else { at })
        });
        self.0 = timers.collect();
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_expires_once_after_its_timeout_and_grace_without_a_touch() {
        let mut timers = SessionTimers::default();
        let check = |timers: &mut SessionTimers, now| {
            timers.expired(Monotonic(now), 10, [(1, 100), (2, 100)].into_iter())
        };
        assert_eq!(check(&mut timers, 5000), [0; 0]);
        timers.touch(Monotonic(5050), 2);
        assert_eq!(check(&mut timers, 5110), [0; 0]);
        assert_eq!(check(&mut timers, 5111), [1]);
        assert_eq!(check(&mut timers, 5161), [2]);
    }
}
