//! Deadlines in time order. Postponing a deadline, which every heartbeat does, updates only the [`Timer`].

use std::collections::BTreeSet;

use ottla_model::Monotonic;
use ottla_protocol::Str;

/// The owner of a deadline.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum TimerKey {
    /// A member's session, or the time that a client has to join with a pending member id.
    Session { group: Str, member: Str },
    /// The join phase of a rebalance.
    Join { group: Str },
    /// The time that members have to send SyncGroup.
    Sync { group: Str },
    /// The periodic scan for expired offsets.
    Expiry,
    /// A timer of a modern group.
    Modern { group: Str, member: Str, kind: TimerKind },
}

/// The purpose of a modern group's timer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum TimerKind {
    /// The time until a member's next heartbeat.
    Session,
    /// The time that a member has to revoke partitions or tasks.
    Rebalance,
    /// The time that a classic member of a consumer group has to rejoin.
    Join,
    /// The time that a classic member of a consumer group has to send SyncGroup.
    Sync,
    /// A timer of the group as a whole. It has a name in place of the member id.
    Group,
}

impl TimerKind {
    pub const OF_MEMBER: [Self; 4] = [Self::Session, Self::Rebalance, Self::Join, Self::Sync];
}

/// One deadline, stored by its owner. `armed` is the time of its entry in [`Timers`], and is never later than `due`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timer {
    due: Monotonic,
    armed: Monotonic,
}

impl Default for Timer {
    fn default() -> Self {
        Self { due: Monotonic::MAX, armed: Monotonic::MAX }
    }
}

impl Timer {
    pub fn is_due(self, now: Monotonic) -> bool {
        self.due <= now
    }
}

#[derive(Debug, Default)]
pub(crate) struct Timers {
    armed: BTreeSet<(Monotonic, TimerKey)>,
}

impl Timers {
    pub fn set(&mut self, timer: &mut Timer, due: Monotonic, key: impl FnOnce() -> TimerKey) {
        timer.due = due;
        if due < timer.armed {
            let key = key();
            if timer.armed != Monotonic::MAX {
                self.armed.remove(&(timer.armed, key.clone()));
            }
            timer.armed = due;
            self.armed.insert((due, key));
        }
    }

    pub fn clear(&mut self, timer: &mut Timer, key: impl FnOnce() -> TimerKey) {
        if timer.armed != Monotonic::MAX {
            self.armed.remove(&(timer.armed, key()));
        }
        *timer = Timer::default();
    }

    /// Returns the earliest time at which [`pop`](Self::pop) can return an entry.
    pub fn next(&self) -> Option<Monotonic> {
        self.armed.first().map(|(at, _)| *at)
    }

    /// Returns the entries that [`pop`](Self::pop) would return.
    pub fn reached(&self, now: Monotonic) -> impl Iterator<Item = &TimerKey> {
        self.armed.iter().take_while(move |(at, _)| *at <= now).map(|(_, key)| key)
    }

    /// Removes the next entry whose time has been reached. The caller must pass it to [`fired`](Self::fired).
    pub fn pop(&mut self, now: Monotonic) -> Option<TimerKey> {
        if self.next()? > now { None } else { self.armed.pop_first().map(|(_, key)| key) }
    }

    /// Returns whether the timer of a popped entry is due. Re-arms the timer if it was postponed.
    pub fn fired(&mut self, timer: &mut Timer, now: Monotonic, key: TimerKey) -> bool {
        timer.armed = Monotonic::MAX;
        if timer.is_due(now) {
            timer.due = Monotonic::MAX;
            return true;
        }
        if timer.due != Monotonic::MAX {
            self.set(timer, timer.due, || key);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> TimerKey {
        TimerKey::Expiry
    }

    #[test]
    fn rescheduled_timer_fires_once_at_the_deadline_set_last() {
        let (mut timers, mut timer) = (Timers::default(), Timer::default());
        timers.set(&mut timer, Monotonic(10), key);
        timers.set(&mut timer, Monotonic(30), key);
        assert_eq!(timers.next(), Some(Monotonic(10)));
        let popped = timers.pop(Monotonic(10)).unwrap();
        assert!(!timers.fired(&mut timer, Monotonic(10), popped));
        assert_eq!(timers.next(), Some(Monotonic(30)));
        timers.set(&mut timer, Monotonic(20), key);
        let popped = timers.pop(Monotonic(25)).unwrap();
        assert!(timers.fired(&mut timer, Monotonic(25), popped));
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn cleared_timer_leaves_no_entry() {
        let (mut timers, mut timer) = (Timers::default(), Timer::default());
        timers.set(&mut timer, Monotonic(10), key);
        timers.clear(&mut timer, key);
        assert_eq!(timers.next(), None);
    }
}
