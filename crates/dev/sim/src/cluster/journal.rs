//! What a workload's clients report: lines for the event log, the first violation, and counts of events.

use std::collections::{BTreeMap, VecDeque};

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

/// How often each event occurred.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counts<E>(BTreeMap<E, usize>);

impl<E> Default for Counts<E> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<E: Copy + Ord> Counts<E> {
    pub fn iter(&self) -> impl Iterator<Item = (E, usize)> {
        self.0.iter().map(|(event, count)| (*event, *count))
    }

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
