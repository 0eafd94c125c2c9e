//! The checks for lost, duplicated, early and reordered records. Each covers one partition, whose records are numbered
//! from 0.
//!
//! Their memory does not grow with the duration of the soak.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};

use super::run::STALL_MAX;

/// Checks that every number appears once and in order.
#[derive(Default)]
pub struct Sequence {
    pub next: i64,
}

impl Sequence {
    pub fn add(&mut self, number: i64) -> Result<()> {
        self.add_after_gap(number, |_| false)
    }

    /// Like [`Self::add`], in a log from which compaction or retention may have removed the numbers that `is_removable`
    /// accepts.
    pub fn add_after_gap(&mut self, number: i64, is_removable: impl Fn(i64) -> bool) -> Result<()> {
        ensure!(number >= self.next, "duplicate: record {number} follows record {}", self.next - 1);
        self.skip_to(number, is_removable)?;
        self.next += 1;
        Ok(())
    }

    /// Checks that all numbers from the next one up to `end` may be missing.
    pub fn skip_to(&mut self, end: i64, is_removable: impl Fn(i64) -> bool) -> Result<()> {
        while self.next < end {
            ensure!(is_removable(self.next), "loss: record {} is missing", self.next);
            self.next += 1;
        }
        Ok(())
    }
}

/// Checks that a record of a delayed topic, which was appended at `timestamp_ms`, is due.
pub fn check_delay(timestamp_ms: i64, delay: Duration, now: SystemTime) -> Result<()> {
    let age = now.duration_since(UNIX_EPOCH)?.saturating_sub(Duration::from_millis(timestamp_ms.try_into()?));
    ensure!(age >= delay, "early: a record is read after {age:?}");
    Ok(())
}

/// Checks that a group skips no record, and reads none again after its commit was confirmed, except after a reset.
#[derive(Default)]
pub struct GroupLedger {
    /// The first record that no member has read.
    unread: i64,
    /// The highest confirmed commit.
    pub committed: i64,
    /// Whether a pause is confirmed.
    pub is_paused: bool,
    /// The offsets of the attempts at a reset, until the group has gone back to that of the last, which is the lowest.
    resets: Option<RangeInclusive<i64>>,
}

impl GroupLedger {
    /// Returns the offset for an attempt to move the group back by at least `records`. It may or may not take effect.
    pub fn plan_reset(&mut self, records: i64) -> i64 {
        let first = self.committed - records;
        let resets = self.resets.take().map_or(first..=first, |it| it.start() - 1..=*it.end());
        *self.resets.insert(resets).start()
    }

    /// Returns whether the group has yet to go back to the offset of the last attempt.
    pub fn awaits_reset(&self) -> bool {
        self.resets.is_some()
    }

    pub fn read(&mut self, number: i64) -> Result<()> {
        ensure!(!self.is_paused, "early: record {number} is read during a pause");
        if number < self.committed && self.resets.as_ref().is_some_and(|it| it.contains(&number)) {
            (self.unread, self.committed) = (number, number);
            self.resets.take_if(|it| *it.start() == number);
        }
        let Self { unread, committed, .. } = *self;
        ensure!(number <= unread, "loss: the group skips from record {unread} to {number}");
        ensure!(number >= committed, "duplicate: record {number} is read after the commit of {committed}");
        self.unread = unread.max(number + 1);
        Ok(())
    }

    pub fn commit(&mut self, offset: i64) -> Result<()> {
        ensure!(offset <= self.unread, "loss: offset {offset} is committed before {} is read", self.unread);
        self.committed = self.committed.max(offset);
        Ok(())
    }
}

/// A member's acceptance of a record.
#[derive(Clone, Copy)]
struct Acceptance {
    sent: Instant,
    /// An acceptance that is not confirmed may or may not have taken effect.
    confirmed: Option<Instant>,
}

/// Checks that a share group delivers no record after its acceptance was confirmed, or during its back-off.
///
/// A record that is lost, or is not delivered again after a release, stops [`Self::unaccepted`].
#[derive(Default)]
pub struct ShareLedger {
    /// The first record that no member has accepted.
    pub unaccepted: i64,
    /// The records before this one were accepted so long ago that their locks have expired many times over.
    forgotten: i64,
    accepted: BTreeMap<i64, Acceptance>,
    /// The time from the confirmation of a record's release until the earliest end of its back-off.
    paused: BTreeMap<i64, Range<Instant>>,
}

impl ShareLedger {
    /// Checks a delivery that has reached its member after `arrived_after`.
    pub fn deliver(&self, number: i64, arrived_after: Instant) -> Result<()> {
        let confirmed = self.accepted.get(&number).and_then(|acceptance| acceptance.confirmed);
        ensure!(
            number >= self.forgotten && confirmed.is_none_or(|confirmed| confirmed > arrived_after),
            "duplicate: record {number} is delivered after its acceptance"
        );
        Ok(())
    }

    /// Checks that the previous record with the key of a delivered one is accepted. The delivery confirms that.
    pub fn check_order(&mut self, previous: i64, now: Instant) -> Result<()> {
        ensure!(
            previous < self.forgotten || self.accepted.contains_key(&previous),
            "out of order: record {previous} has the same key, and is not accepted"
        );
        self.confirm(previous, now);
        Ok(())
    }

    pub fn pause(&mut self, number: i64, pause: Range<Instant>) {
        self.paused.insert(number, pause);
    }

    /// Checks that a delivery between `arrived_after` and `now` is not during a back-off.
    pub fn check_pause(&self, number: i64, arrived_after: Instant, now: Instant) -> Result<()> {
        let pause = self.paused.get(&number).filter(|pause| pause.start <= arrived_after);
        let left = pause.map_or(Duration::ZERO, |pause| pause.end.saturating_duration_since(now));
        ensure!(
            left.is_zero(),
            "early: record {number} is delivered {left:?} before the end of its back-off"
        );
        Ok(())
    }

    pub fn accept(&mut self, number: i64, now: Instant) {
        self.accepted.entry(number).or_insert(Acceptance { sent: now, confirmed: None }).sent = now;
        while self.accepted.contains_key(&self.unaccepted) {
            self.unaccepted += 1;
        }
        while self.accepted.get(&self.forgotten).is_some_and(|oldest| now - oldest.sent > STALL_MAX) {
            self.accepted.remove(&self.forgotten);
            self.paused.remove(&self.forgotten);
            self.forgotten += 1;
        }
    }

    pub fn confirm(&mut self, number: i64, now: Instant) {
        if let Some(acceptance) = self.accepted.get_mut(&number) {
            acceptance.confirmed.get_or_insert(now);
        }
    }

    /// Returns how many records the ledger has in memory.
    pub fn remembered(&self) -> usize {
        self.accepted.len()
    }
}
