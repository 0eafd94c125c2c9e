//! Random schedules of members, timeouts, compaction, failed and late writes, reloads, resets, and crashes of the
//! leader. Some have a back-off, scheduled records, key order, or several of these.
//!
//! No record is delivered while it is locked, before its time or the end of its pause, or after its acceptance or
//! rejection was confirmed. No confirmed failure is forgotten, and the window stays within its limits. In the end, each
//! record is accepted, or was given up for a reason and is in the dead-letter topic if there is one. In key order, no
//! record is delivered before the completion of its predecessors is stored, or after a successor.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use ottla_delivery::{AcquireMode, DeadLetters, Examined, Read, RedeliveryBackoff, StateWrite, StoredStatus};
use ottla_model::random::Random;
use ottla_model::{Monotonic, Offset};

use crate::leader::{ACCEPT, Delivery, GAP, Leader, REJECT, RELEASE, RENEW};

const MEMBERS: [&str; 3] = ["a", "b", "c"];

/// What the members and the dead-letter topic have seen of one offset.
#[derive(Clone, Debug, Default)]
struct History {
    /// The member that holds the record, and until when.
    lock: Option<(&'static str, Monotonic)>,
    delivery_count_max: i16,
    /// The count of the last delivery, and the earliest time of the next one under the same leader.
    last: Option<(i16, Monotonic)>,
    /// The same for the last release that was confirmed, under any leader.
    released: Option<(i16, Monotonic)>,
    /// The types that members have sent, and those that were confirmed.
    sent: BTreeSet<i8>,
    confirmed: BTreeSet<i8>,
    is_dead_letter: bool,
}

impl History {
    /// Notes that the last delivery may have failed at `now`.
    fn fails_by(&mut self, now: Monotonic, backoff: RedeliveryBackoff) {
        self.last = self.last.map(|(count, next)| (count, next.min(now + backoff.pause_ms(count))));
    }
}

struct Walk {
    random: Random,
    leader: Leader,
    offsets: BTreeMap<i64, History>,
    /// The deliveries that members may still acknowledge, also after they have lost the lock.
    held: Vec<(&'static str, Delivery)>,
    /// A read whose acquisition is delayed.
    read: Option<Read>,
    selection: Option<(Vec<Offset>, Examined)>,
    /// The keys, of which several have the same hash.
    keys: BTreeMap<i64, u64>,
    /// A planted bug: what an expired lock has changed counts as stored at once.
    trusts_expiry: bool,
    /// Such writes, which arrive with the next one.
    unstored: Vec<StateWrite>,
    /// The offsets and types that wait for the next write.
    staged: Vec<(i64, i8)>,
    in_flight: Option<(StateWrite, Vec<(i64, i8)>)>,
    /// Writes that were reported as failed, and may still arrive.
    late: Vec<StateWrite>,
    letters: Vec<DeadLetters>,
}

impl Walk {
    fn new(seed: u64) -> Self {
        let (mut random, mut leader, mut end) = (Random::new(seed), Leader::new(0, 0), 0);
        for _ in 0..25 {
            let start = end + if random.below(8) == 0 { random.below(40) as i64 } else { 0 };
            end = start + 1 + random.below(8) as i64;
            leader.batches.push(start..end);
            leader.aborted.extend((random.below(8) == 0).then_some(start..end));
        }
        leader.config.in_flight_max = 5 + random.below(40) as i64;
        leader.config.delivery_count_max = 2 + random.below(5) as i16;
        leader.config.has_dead_letter_topic = random.below(2) == 0;
        leader.config.spans_max = 2 + random.below(40) as usize;
        leader.config.backoff.first_ms = (seed & 1) as i64 * (1 + random.below(20_000) as i64);
        leader.config.is_scheduled = seed & 2 != 0;
        for offset in (0..end).filter(|_| leader.config.is_scheduled) {
            let after_ms = [0, 0, 40_000, random.below(200_000) as i64][random.below(4) as usize];
            leader.timestamps.insert(offset, leader.wall + after_ms);
        }
        let offsets = (0..end).map(|offset| (offset, History::default())).collect();
        let (held, staged, late, letters, mut keys): (_, _, _, _, BTreeMap<_, _>) = Default::default();
        leader.config.is_ordered = seed & 4 != 0;
        if leader.config.is_ordered {
            let count = 1 + random.below(30);
            keys.extend(
                (0..end).map(|offset| (offset, random.below(count + 1))).filter(|(_, key)| *key < count),
            );
            leader.keys = keys.iter().map(|(offset, key)| (*offset, key % 20)).collect();
            leader.config.session_count = 1 + random.below(3) as usize;
        }
        let (read, selection, in_flight, trusts_expiry, unstored) = Default::default();
        Self {
            random,
            leader,
            offsets,
            held,
            read,
            selection,
            keys,
            trusts_expiry,
            unstored,
            staged,
            in_flight,
            late,
            letters,
        }
    }

    fn history(&mut self, offset: i64) -> &mut History {
        self.offsets.get_mut(&offset).expect("an offset past the log end was delivered")
    }

    fn has_record(&self, offset: i64) -> bool {
        self.leader.batches.iter().any(|batch| batch.contains(&offset))
    }

    fn step(&mut self) {
        let member = MEMBERS[self.random.below(3) as usize];
        match self.random.below(106) {
            0..25 => self.fetch(member),
            25..28 if self.leader.config.is_ordered => self.selection = self.leader.select(10),
            25..28 => self.read = self.leader.read(10),
            28..53 => self.acknowledge(&[ACCEPT, ACCEPT, ACCEPT, RELEASE, RELEASE, REJECT, RENEW]),
            53..75 => self.complete_write(),
            75..81 => self.fail_write(),
            81..83 => self.late.pop().iter().for_each(|write| self.leader.coordinator.store(write)),
            83..88 => self.write_dead_letters(),
            88..94 => self.leader.wait(self.random.below(20_000) as i64),
            94..96 => {
                self.leader.partition.release_member(self.leader.now, member, &self.leader.config);
                let (now, backoff) = (self.leader.now, self.leader.config.backoff);
                for history in self.offsets.values_mut() {
                    if history.lock.take_if(|lock| lock.0 == member).is_some() {
                        history.fails_by(now, backoff);
                    }
                }
            }
            96 if self.leader.batches.len() > 10 => {
                let removed = self.leader.batches.remove(self.random.below(10) as usize);
                self.leader.aborted.retain(|batch| *batch != removed);
            }
            97 => self.leader.log_start += self.random.below(5) as i64,
            98..100 => self.crash(),
            100 => {
                (self.leader.wall, self.read, self.selection) =
                    (self.leader.wall + (self.random.below(60_000) as i64 - 40_000), None, None)
            }
            _ if self.leader.partition.is_idle() => self.end_sessions(),
            _ => {}
        }
        self.start_writes();
        self.check_size();
    }

    /// Drops the state of an idle group and loads it again, sometimes after a reset of its offsets.
    fn end_sessions(&mut self) {
        (self.read, self.selection, self.late) = Default::default();
        if self.random.below(8) == 0 {
            self.leader.coordinator.reset(0);
            self.offsets.values_mut().for_each(|history| *history = History::default());
            self.held.clear();
        }
        self.leader.drop_and_load();
    }

    /// Checks the bound of a wide window: that of a crowded one, plus the unfinished records and one read.
    fn check_size(&self) {
        let (config, spans) = (self.leader.config, self.leader.partition.span_count());
        let stored = self.leader.coordinator.read().batches;
        let stored = stored.iter().filter(|batch| batch.offsets.end.0 > self.leader.start()).count();
        assert!(self.leader.partition.key_count() <= config.spans_max / 2);
        let bound = config.spans_max * 3 / 2 + config.in_flight_max as usize + 16;
        assert!(
            !self.leader.partition.is_wide(&config) || spans.max(stored) <= bound,
            "{spans}, {stored} > {bound}"
        );
    }

    fn fetch(&mut self, member: &'static str) {
        let records_max = 1 + self.random.below(15) as i64;
        self.leader.mode =
            [AcquireMode::BatchOptimized, AcquireMode::RecordLimit][self.random.below(2) as usize];
        let (deliveries, offsets) = if self.leader.config.is_ordered {
            let Some(read) = self.selection.take().or_else(|| self.leader.select(records_max)) else {
                return;
            };
            (self.leader.acquire_selected(member, records_max, &read), read.1.offsets)
        } else {
            let Some(read) = self.read.take().or_else(|| self.leader.read(records_max)) else { return };
            (self.leader.acquire(member, records_max, &read), read.batches)
        };
        let (now, limit) = (self.leader.now, self.leader.config.delivery_count_max);
        let mut count = 0;
        for delivery @ (first, last, delivery_count) in deliveries {
            assert!(offsets.start.0 <= first && last < offsets.end.0 && delivery_count <= limit);
            for offset in first..=last {
                self.check_order(offset);
                assert!(
                    !self.leader.aborted.iter().any(|batch| batch.contains(&offset)),
                    "{offset} is aborted"
                );
                assert!(self.leader.timestamps.get(&offset) <= Some(&self.leader.wall), "{offset} is early");
                let next = now + 30_000 + self.leader.config.backoff.pause_ms(delivery_count);
                let history = self.history(offset);
                for (count, earliest) in
                    [history.last.replace((delivery_count, next)), history.released].into_iter().flatten()
                {
                    assert!(delivery_count > count && now >= earliest, "{offset} at {now:?}: {history:?}");
                }
                let is_finished = [ACCEPT, REJECT, GAP].iter().any(|kind| history.confirmed.contains(kind));
                let is_locked = history.lock.is_some_and(|(_, deadline)| now < deadline);
                assert!(!is_finished && !is_locked && !history.is_dead_letter, "{offset}: {history:?}");
                history.lock = Some((member, now + 30_000));
                history.delivery_count_max = history.delivery_count_max.max(delivery_count);
                count += 1;
            }
            self.held.push((member, delivery));
        }
        assert!(
            self.leader.mode == AcquireMode::BatchOptimized && !self.leader.config.is_ordered
                || count <= records_max
        );
    }

    fn check_order(&self, offset: i64) {
        let coordinator = &self.leader.coordinator;
        for (&other, _) in self.keys.iter().filter(|(_, key)| Some(*key) == self.keys.get(&offset)) {
            let is_stored = other < coordinator.start
                || coordinator.records.get(&other).is_some_and(|it| it.1 != StoredStatus::Available);
            assert!(
                other >= offset || is_stored || !self.leader.is_deliverable(other),
                "disorder: {offset} before {other}"
            );
            assert!(
                other <= offset || self.offsets[&other].delivery_count_max == 0,
                "disorder: {offset} after {other}"
            );
        }
    }

    /// Acknowledges the first part of a delivery.
    fn acknowledge(&mut self, choices: &[i8]) {
        if self.held.is_empty() {
            return;
        }
        let (member, (first, end, count)) =
            self.held.swap_remove(self.random.below(self.held.len() as u64) as usize);
        let last = end.min(first + self.random.below(12) as i64);
        self.held.extend((last < end).then_some((member, (last + 1, end, count))));
        let mut types = Vec::new();
        for offset in first..=last {
            let kind = choices[self.random.below(choices.len() as u64) as usize];
            types.push(if self.has_record(offset) { kind } else { GAP });
        }
        let (now, start, backoff) = (self.leader.now, self.leader.start(), self.leader.config.backoff);
        if self.leader.stage(member, first, last, &types).is_err() {
            return;
        }
        for (offset, kind) in (first..).zip(types).filter(|(offset, _)| *offset >= start) {
            let history = self.history(offset);
            // An offset that the member does not hold was deleted meanwhile, and its acknowledgement is ignored.
            let Some((_, deadline)) = history.lock.as_mut().filter(|it| it.0 == member && now < it.1) else {
                assert!(
                    offset < self.leader.log_start || !self.has_record(offset),
                    "{member} lacks {offset}"
                );
                continue;
            };
            if kind == RENEW {
                *deadline = now + 30_000;
            } else {
                history.sent.insert(kind);
                history.fails_by(now, backoff);
                self.staged.push((offset, kind));
            }
        }
    }

    fn start_writes(&mut self) {
        self.leader.maintain();
        if let Some(write) = self.leader.partition.take_write(self.leader.now) {
            if self.trusts_expiry && self.staged.is_empty() {
                self.unstored.push(write);
                return self.leader.partition.write_succeeded();
            }
            assert!(self.in_flight.replace((write, mem::take(&mut self.staged))).is_none());
        }
        assert!(self.staged.is_empty() || self.in_flight.is_some(), "an acknowledgement waits for no write");
        self.letters.extend(self.leader.partition.take_dead_letters());
    }

    fn complete_write(&mut self) {
        let Some((write, acknowledged)) = self.in_flight.take() else { return };
        self.unstored.drain(..).chain([write]).for_each(|write| self.leader.coordinator.store(&write));
        self.leader.partition.write_succeeded();
        for (offset, kind) in acknowledged {
            self.history(offset).confirmed.insert(kind);
            self.history(offset).lock = None;
            self.history(offset).released = self.history(offset).last;
        }
    }

    fn fail_write(&mut self) {
        let Some((write, _)) = self.in_flight.take() else { return };
        self.late.extend((self.random.below(2) == 0).then_some(write));
        self.leader.partition.write_failed(self.leader.now, &self.leader.config);
    }

    fn write_dead_letters(&mut self) {
        let letters = mem::take(&mut self.letters);
        for offset in letters.iter().flat_map(|it| it.offsets.start.0..it.offsets.end.0) {
            self.history(offset).is_dead_letter = true;
        }
        if !letters.is_empty() {
            self.leader.partition.dead_letters_written(self.leader.now, &letters);
        }
    }

    /// Changes the leader. The write in flight is either stored before the new leader's read, or fenced by it.
    fn crash(&mut self) {
        if let Some((write, _)) = self.in_flight.take().filter(|_| self.random.below(2) == 0) {
            self.leader.coordinator.store(&write);
        }
        (self.read, self.selection, self.staged, self.late, self.letters, self.unstored) = Default::default();
        self.offsets.values_mut().for_each(|history| (history.lock, history.last) = (None, None));
        self.leader.reload();
    }

    /// Accepts all remaining records without further faults.
    fn drain(&mut self) {
        let end = self.offsets.len() as i64;
        for _ in 0..3_000 {
            if self.leader.start() >= end && self.leader.partition.is_idle() {
                return;
            }
            self.held.clear();
            self.fetch("a");
            while !self.held.is_empty() {
                self.acknowledge(&[ACCEPT]);
            }
            self.start_writes();
            self.complete_write();
            self.write_dead_letters();
            self.leader.wait(10_000);
        }
        panic!("the start offset is stuck: {:?}", self.leader.partition);
    }

    fn check_outcomes(&mut self) {
        self.leader.reload();
        assert!(self.leader.start() >= self.offsets.len() as i64, "the stored state is incomplete");
        let (config, aborted) = (self.leader.config, &self.leader.aborted);
        for (&offset, history) in self.offsets.range(self.leader.log_start..) {
            if !self.has_record(offset) || aborted.iter().any(|batch| batch.contains(&offset)) {
                continue;
            }
            let is_given_up =
                history.sent.contains(&REJECT) || history.delivery_count_max == config.delivery_count_max;
            let is_archived = is_given_up && history.is_dead_letter == config.has_dead_letter_topic;
            assert!(is_archived || history.sent.contains(&ACCEPT), "{offset} is lost: {history:?}");
            assert!(is_archived || !history.confirmed.contains(&REJECT), "{offset}: {history:?}");
            assert!(is_given_up || !history.is_dead_letter, "{offset}: {history:?}");
        }
    }
}

#[test]
fn every_record_ends_accepted_or_archived_and_none_is_delivered_early_or_after_its_confirmation() {
    let seeds = std::env::var("DELIVERY_SEEDS").map_or(1_200, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut walk = Walk::new(seed);
        (0..400).for_each(|_| walk.step());
        walk.drain();
        walk.check_outcomes();
    }
}

#[test]
fn walk_finds_the_disorder_if_an_expired_lock_frees_its_key_before_that_is_stored() {
    let finds = |seed: u64| {
        let mut walk = Walk { trusts_expiry: true, ..Walk::new(seed * 8 + 4) };
        let failure =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| (0..400).for_each(|_| walk.step())));
        failure.is_err_and(|message| {
            message.downcast_ref::<String>().is_some_and(|it| it.starts_with("disorder"))
        })
    };
    assert!((0..100).any(finds));
}
