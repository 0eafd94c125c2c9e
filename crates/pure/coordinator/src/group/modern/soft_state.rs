//! The state of a modern group that is neither in the log nor in its snapshots: timers and cached values.

use std::collections::BTreeMap;

use ottla_model::Monotonic;
use ottla_protocol::Str;

use crate::group::cluster::GroupLimits;
use crate::group::memory::Charge;
use crate::group::timers::{Timer, TimerKey, TimerKind, Timers};

/// The timers and cached values of one group.
#[derive(Debug, Default)]
pub(crate) struct SoftState {
    /// The running timers, by member id.
    timers: BTreeMap<(Str, TimerKind), Timer>,
    /// The topics version at which the metadata hash was last known to be current. A change of pauses clears it.
    pub topics_version: Option<u64>,
    /// The group's configs, and the config version at which they were read.
    pub limits: Option<(u64, GroupLimits)>,
    /// Whether the group's tombstones are appended and not committed yet. It accepts no writes meanwhile.
    pub is_ending: bool,
    /// The memory of the group, including its uncommitted changes.
    pub charge: Option<Charge>,
}

impl SoftState {
    pub fn has_timer(&self, kind: TimerKind, member_id: &Str) -> bool {
        self.timers.contains_key(&(member_id.clone(), kind))
    }

    pub fn is_due(&self, now: Monotonic, kind: TimerKind, member_id: &Str) -> bool {
        self.timers.get(&(member_id.clone(), kind)).is_some_and(|timer| timer.is_due(now))
    }

    /// Starts or postpones a timer, or cancels it if there is no `due` time.
    pub fn set_timer(
        &mut self,
        timers: &mut Timers,
        group: &Str,
        id: (Str, TimerKind),
        due: Option<Monotonic>,
    ) {
        let key = || timer_key(group, &id);
        match (due, self.timers.get_mut(&id)) {
            (Some(due), Some(timer)) => timers.set(timer, due, key),
            (Some(due), None) => {
                timers.set(self.timers.entry((id.0.detached(), id.1)).or_default(), due, key)
            }
            (None, Some(timer)) => {
                timers.clear(timer, key);
                self.remove_timer(&id);
            }
            (None, None) => {}
        }
    }

    /// Returns whether the timer of a popped entry has expired, and removes it if so.
    pub fn has_fired(
        &mut self,
        timers: &mut Timers,
        now: Monotonic,
        group: &Str,
        id: &(Str, TimerKind),
    ) -> bool {
        let has_fired =
            self.timers.get_mut(id).is_some_and(|timer| timers.fired(timer, now, timer_key(group, id)));
        if has_fired {
            self.remove_timer(id);
        }
        has_fired
    }

    /// Removes a timer, and frees the map's last node with the last one.
    fn remove_timer(&mut self, id: &(Str, TimerKind)) {
        self.timers.remove(id);
        if self.timers.is_empty() {
            self.timers = BTreeMap::new();
        }
    }

    /// Cancels the timers for which `keep` returns false.
    pub fn retain_timers(
        &mut self,
        timers: &mut Timers,
        group: &Str,
        keep: impl Fn(&Str, TimerKind) -> bool,
    ) {
        self.timers.retain(|id, timer| {
            let is_kept = keep(&id.0, id.1);
            if !is_kept {
                timers.clear(timer, || timer_key(group, id));
            }
            is_kept
        });
    }
}

fn timer_key(group: &Str, (member, kind): &(Str, TimerKind)) -> TimerKey {
    TimerKey::Modern { group: group.clone(), member: member.detached(), kind: *kind }
}
