//! The records that producers have sent, the offsets at which clients have seen them, and the checks of both.
//!
//! A record may disappear only below its topic's log start offset. Every sign that records are gone is therefore
//! reported as a start, and `observer` compares it with what the topic may have deleted.

use std::collections::BTreeMap;
use std::ops::Range;

use super::counts::{Counts, Event};
use crate::cluster::journal::Journal;
use crate::cluster::transactions::Outcome;

#[derive(Debug, Default)]
pub struct History {
    pub journal: Journal,
    pub counts: Counts,
    /// By number, which is also the start of a record's value.
    records: Vec<Record>,
    logs: BTreeMap<&'static str, Log>,
}

#[derive(Debug)]
struct Record {
    topic: &'static str,
    timestamp: i64,
    offset: Option<i64>,
    /// Whether its producer has requested a commit, or needs none.
    may_commit: bool,
    outcome: Option<Outcome>,
}

#[derive(Debug, Default)]
struct Log {
    /// The numbers of the records that were acknowledged or read, by offset.
    numbers: BTreeMap<i64, usize>,
    /// The highest log start offset that was reported.
    start: i64,
    /// The evidence for `start`, until it has been checked.
    unchecked: Option<String>,
    /// How often all replicas were wiped.
    wipes: usize,
    /// The end of the tier at the last wipe.
    kept_end: i64,
    /// The offsets that the last wipe has cost, as far as a listing proves them.
    lost: Range<i64>,
}

impl History {
    pub fn count(&mut self, event: Event) {
        self.counts.count(event, 1);
    }

    /// Registers a record before it is sent, and returns its number. `outcome` is `None` in a transaction.
    pub fn add(&mut self, topic: &'static str, timestamp: i64, outcome: Option<Outcome>) -> usize {
        self.records.push(Record { topic, timestamp, offset: None, may_commit: outcome.is_some(), outcome });
        self.records.len() - 1
    }

    pub fn request_commit(&mut self, number: usize) {
        self.records[number].may_commit = true;
    }

    /// Checks the outcome of a record that a client has learned.
    pub fn settle(&mut self, number: usize, outcome: Outcome) -> Result<(), String> {
        let record = &mut self.records[number];
        if outcome == Outcome::Committed && !record.may_commit {
            return Err(format!(
                "record {number} is committed, although its producer has not requested that"
            ));
        }
        match record.outcome.replace(outcome) {
            Some(known) if known != outcome => {
                Err(format!("record {number} was {known:?} and is {outcome:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the offset at which a record was acknowledged or read.
    pub fn place(&mut self, topic: &'static str, offset: i64, number: usize) -> Result<(), String> {
        let record = self.records.get_mut(number).filter(|record| record.topic == topic);
        let record =
            record.ok_or_else(|| format!("offset {offset} has a record that was not sent to {topic}"))?;
        if let Some(other) = record.offset.replace(offset).filter(|other| *other != offset) {
            // A replica that starts after a producer's last batch cannot recognise its retry.
            let evidence = || format!("record {number} is at both offset {other} and offset {offset}");
            self.report_start(topic, other.min(offset) + 1, evidence);
        }
        let log = self.logs.entry(topic).or_default();
        if log.lost.contains(&offset) {
            return Err(format!("the lost offset {offset} is used again"));
        }
        match log.numbers.insert(offset, number) {
            Some(known) if known != number => {
                Err(format!("offset {offset} had record {known} and has {number}"))
            }
            _ => Ok(()),
        }
    }

    /// Forgets the records from `kept_end` on, after all replicas were wiped. Unless their offsets `are_listed`, those
    /// may be used again.
    pub fn lose_from(&mut self, topic: &'static str, kept_end: i64, are_listed: bool) {
        let lost = kept_end..if are_listed { self.committed_end(topic) } else { 0 };
        self.take_from(topic, kept_end);
        let log = self.logs.entry(topic).or_default();
        (log.start, log.wipes, log.kept_end, log.lost) =
            (log.start.min(kept_end), log.wipes + 1, kept_end, lost);
    }

    /// Forgets the records from `offset` on, and returns their numbers by offset.
    pub fn take_from(&mut self, topic: &'static str, offset: i64) -> BTreeMap<i64, usize> {
        let taken = self.logs.entry(topic).or_default().numbers.split_off(&offset);
        taken.values().for_each(|number| self.records[*number].offset = None);
        taken
    }

    /// Returns how often all replicas were wiped. A request that spans a wipe may name an offset that was lost.
    pub fn wipes(&self, topic: &str) -> usize {
        self.logs.get(topic).map_or(0, |log| log.wipes)
    }

    /// Returns the offset below which only the store had the records after the last wipe.
    pub fn kept_end(&self, topic: &str) -> i64 {
        self.logs.get(topic).map_or(0, |log| log.kept_end)
    }

    /// Returns whether a wipe may have cost all these offsets.
    pub fn may_be_lost(&self, topic: &str, offsets: Range<i64>) -> bool {
        self.wipes(topic) > 0 && offsets.start >= self.kept_end(topic) && self.count_in(topic, offsets) == 0
    }

    /// Returns the number of records that are known to be at these offsets.
    pub fn count_in(&self, topic: &str, offsets: Range<i64>) -> usize {
        self.logs.get(topic).map_or(0, |log| log.numbers.range(offsets).count())
    }

    /// Returns the offset after the last record that was acknowledged or read.
    pub fn committed_end(&self, topic: &str) -> i64 {
        self.logs.get(topic).and_then(|log| log.numbers.last_key_value()).map_or(0, |(offset, _)| offset + 1)
    }

    pub fn timestamp_at(&self, topic: &str, offset: i64) -> Option<i64> {
        Some(self.records[*self.logs.get(topic)?.numbers.get(&offset)?].timestamp)
    }

    /// Returns the offset of the first known record with at least this timestamp.
    pub fn first_since(&self, topic: &str, timestamp: i64) -> Option<i64> {
        let newest_first = self.logs.get(topic)?.numbers.iter().rev();
        let since = newest_first.take_while(|(_, number)| self.records[**number].timestamp >= timestamp);
        since.last().map(|(offset, _)| *offset)
    }

    /// Records that a broker behaves as if `topic` had no records below `start`.
    pub fn report_start(&mut self, topic: &'static str, start: i64, evidence: impl FnOnce() -> String) {
        let log = self.logs.entry(topic).or_default();
        if start > log.start {
            (log.start, log.unchecked) = (start, Some(evidence()));
        }
    }

    /// Returns the highest reported start and its evidence, unless an earlier call has returned them.
    pub fn take_start(&mut self, topic: &str) -> Option<(i64, String)> {
        let log = self.logs.get_mut(topic)?;
        Some((log.start, log.unchecked.take()?))
    }

    /// Describes a reported start that has not been checked, if there is one.
    pub fn unchecked_start(&self) -> Option<String> {
        let evidence = self.logs.values().find_map(|log| log.unchecked.as_ref())?;
        Some(format!("it is unchecked that {evidence}"))
    }
}
