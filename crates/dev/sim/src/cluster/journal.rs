//! What a workload's clients report: lines for the event log, the first violation, and counts of events.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

#[derive(Debug, Default)]
pub struct Journal {
    pub event_log: VecDeque<String>,
    /// The first violation.
    pub violation: Option<String>,
}

impl Journal {
    pub fn fail(&mut self, violation: String) {
        self.violation.get_or_insert(violation);
    }

    pub fn note(&mut self, line: String) {
        self.event_log.push_back(line);
    }
}

/// The events that a workload counts.
pub trait Counted: Copy + Ord {
    /// Returns the text that follows the count.
    fn plural(self) -> &'static str;
}

/// How often each event occurred.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counts<E>(BTreeMap<E, usize>);

impl<E> Default for Counts<E> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<E: Counted> Counts<E> {
    pub fn get(&self, event: E) -> usize {
        self.0.get(&event).copied().unwrap_or(0)
    }

    pub fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(event, count)| self.count(*event, *count));
    }

    pub(super) fn count(&mut self, event: E, times: usize) {
        *self.0.entry(event).or_default() += times;
    }
}

impl<E: Counted> fmt::Display for Counts<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<_> =
            self.0.iter().map(|(event, count)| format!("{count} {}", event.plural())).collect();
        f.write_str(&if counts.is_empty() { "none".to_owned() } else { counts.join(", ") })
    }
}
