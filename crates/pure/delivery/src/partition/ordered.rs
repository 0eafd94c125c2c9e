//! Acquisition in key order: a record is delivered only when the completion of all earlier ones with its key is stored.
//!
//! The caller first walks the log to fill the [index](super::keys), which also extends the window. It then reads the
//! selected records again, and acquires those that still exist and are due.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_model::{Millis, Monotonic, Offset};

use super::keys::Keys;
use super::wide::GAP_MAX;
use super::{ACQUIRED_MAX, Acquired, Acquisition, Read, SharePartition, plus};
use crate::config::DeliveryConfig;
use crate::window::{RecordState, Status, Storage};

/// The records that a read has found among the offsets that it was looking for.
#[derive(Clone, Debug, Default)]
pub struct Examined {
    /// The offsets that the read has covered.
    pub offsets: Range<Offset>,
    /// In ascending order, without aborted records and markers.
    pub records: Vec<KeyedRecord>,
    /// The offsets of those aborted records and markers, in ascending order. Unlike a record that is missing from this
    /// log, no other leader would deliver them.
    pub hidden: Vec<Range<Offset>>,
}

/// A record of [`Examined`].
#[derive(Clone, Copy, Debug)]
pub struct KeyedRecord {
    pub offset: Offset,
    /// The hash of the key, or `None` if that is null.
    pub key: Option<u64>,
    /// The delivery time of a scheduled record that is not due.
    pub due: Option<Millis>,
}

impl Examined {
    /// Adds the next batch that is aborted or a marker.
    pub fn hide(&mut self, offsets: Range<Offset>) {
        match self.hidden.last_mut() {
            Some(last) if last.end == offsets.start => last.end = offsets.end,
            _ => self.hidden.push(offsets),
        }
    }

    fn is_hidden(&self, offsets: &Range<Offset>) -> bool {
        let at = self.hidden.partition_point(|hidden| hidden.end < offsets.end);
        self.hidden.get(at).is_some_and(|hidden| hidden.start <= offsets.start)
    }

    /// Describes the records before `end` as a read in which the offsets of `absent` are aborted.
    fn to_read(&self, end: Offset, absent: Vec<Range<Offset>>) -> Read {
        let from = self.offsets.start;
        let mut read = Read { from, batches: from..end, aborted: absent, not_due: Vec::new() };
        for record in self.records.iter().take_while(|record| record.offset < end) {
            record.due.into_iter().for_each(|due| read.hold(one(record.offset), due));
        }
        read
    }
}

/// The walk.
impl SharePartition {
    /// Returns the offsets whose keys to read before an acquisition of `records_max` records. It is `None` if as many
    /// are deliverable, or if the index is full. The log may end before them.
    pub fn next_walk(&self, records_max: i64, config: &DeliveryConfig) -> Option<Range<Offset>> {
        let (from, room) = (self.walk_position(), self.index_room(config));
        let has_room = room > 0 && (from < self.window.end() || !self.is_blocked(config));
        let has_enough = || self.deliverable(Offset::NONE).nth(records_max.max(1) as usize - 1).is_some();
        (config.is_ordered && has_room && !has_enough()).then(|| from..plus(from, room as i64))
    }

    /// Indexes all records of a walk, as far as there is room, and archives the offsets between them.
    pub fn add_keys(&mut self, now: Monotonic, walked: &Examined, config: &DeliveryConfig) {
        let (from, mut end) = (self.walk_position(), walked.offsets.end);
        if !config.is_ordered || !(walked.offsets.start..end).contains(&from) {
            return;
        }
        // Without order, a member also acquires offsets without a record. They must be selected if it releases them.
        let spans = self.window.spans_from(from).iter().take_while(|span| span.offsets.start < end);
        let acquired = spans.filter(|span| matches!(span.state.status, Status::Acquired { .. }));
        let acquired = acquired.flat_map(|span| span.offsets.start.max(from).0..span.offsets.end.min(end).0);
        let mut found = BTreeMap::from_iter(acquired.map(|offset| (Offset(offset), None)));
        found.extend(walked.records.iter().filter(|it| it.offset >= from).map(|it| (it.offset, it.key)));

        let (mut new, mut absent, mut next) = (Vec::new(), Vec::new(), from);
        for (offset, key) in found {
            if !self.state_of(offset).is_some_and(is_finished) {
                if new.len() == self.index_room(config) {
                    end = offset;
                    break;
                }
                new.push((offset, key));
            }
            absent.extend((next < offset).then_some(next..offset));
            next = offset + 1;
        }
        absent.extend((next < end).then_some(next..end));
        let gap = absent.iter().find(|offsets| !walked.is_hidden(offsets)).map(|offsets| offsets.start);
        let end = self.admit(now, &walked.to_read(end, absent), config).min(end);
        if let Some(gap) = gap.filter(|gap| *gap < end) {
            self.store_gap(now, gap);
        }
        self.window.extend(end, RecordState::default());
        let keys = self.keys.get_or_insert_default();
        new.into_iter()
            .take_while(|(offset, _)| *offset < end)
            .for_each(|(offset, key)| keys.push(offset, key));
        keys.end = end.max(from);
    }

    /// Holds all records after an offset that was just archived as a [gap](super::gaps), and makes its write due.
    pub(super) fn store_gap(&mut self, now: Monotonic, offset: Offset) {
        self.gaps.add(offset);
        self.changed(now);
    }

    /// Returns the first offset whose key is unknown and may matter.
    fn walk_position(&self) -> Offset {
        let from = self.keys.as_ref().map_or(Offset::NONE, |keys| keys.end).max(self.window.start());
        let finished = self.window.spans_from(from).iter().take_while(|span| is_finished(&span.state));
        finished.last().map_or(from, |span| span.offsets.end)
    }

    /// Each incomplete record can split a span of complete ones, so the index takes half as many as there may be spans.
    pub(super) fn index_room(&self, config: &DeliveryConfig) -> usize {
        (config.spans_max / 2).saturating_sub(self.keys.as_ref().map_or(0, |keys| keys.len()))
    }

    /// Removes the records whose completion the write in flight stores. It must precede the change of their states.
    ///
    /// A complete status is not enough: an expired lock archives a record before that is stored, and the next leader
    /// would deliver it after its successor.
    pub(super) fn release_written_keys(&mut self) {
        let Some(keys) = &mut self.keys else { return };
        keys.remove(Offset::NONE..self.written_start);
        for span in self.window.spans() {
            if span.state.storage == Storage::Writing && span.state.to_stored().0.is_complete() {
                keys.remove(span.offsets.clone());
            }
        }
    }
}

/// Selection and acquisition.
impl SharePartition {
    /// Returns the ascending offsets that an acquisition of `records_max` records takes, at most a member's fair share.
    pub fn select_ordered(&self, records_max: i64, config: &DeliveryConfig) -> Vec<Offset> {
        let Some(keys) = self.keys.as_ref().filter(|_| config.is_ordered) else { return Vec::new() };
        let limit = self.fair_share(records_max, config);
        let later =
            (!keys.passed_over.is_empty()).then(|| self.select_from(keys.passed_over.start, limit, config));
        let later = later.filter(|later| later.first().is_some_and(|first| keys.passed_over.contains(first)));
        later.unwrap_or_else(|| self.select_from(Offset::NONE, limit, config))
    }

    /// Locks those of the `selected` records that a read has found and that are still deliverable. It archives those
    /// that the read has covered and not found.
    pub fn acquire_ordered(
        &mut self,
        now: Monotonic,
        request: &Acquisition,
        selected: &[Offset],
        found: &Examined,
        config: &DeliveryConfig,
    ) -> Vec<Acquired> {
        let covered = || selected.iter().copied().filter(|offset| found.offsets.contains(offset));
        let exists = |offset: &Offset| found.records.binary_search_by_key(offset, |it| it.offset).is_ok();
        let read = found.to_read(found.offsets.end, covered().filter(|it| !exists(it)).map(one).collect());
        let (Some(keys), true, false) = (&self.keys, config.is_ordered, config.is_paused) else {
            return Vec::new();
        };
        let limit = self.fair_share(request.records_max, config);
        let heads = covered().filter(|offset| keys.heads_from(*offset).next() == Some(*offset));
        let heads = Vec::from_iter(heads.take(limit).map(one));
        self.admit(now, &read, config);
        // The other selected records need not wait, because they have other keys.
        if let Some(gap) = read.aborted.first() {
            self.store_gap(now, gap.start);
        }
        let acquired = self.lock(now, request, &read, &heads, config);
        let Some(last) = heads.last() else { return acquired };
        let left_out =
            self.deliverable(last.end).next().map(|(offset, _)| offset).filter(|_| heads.len() < limit);
        if let Some(keys) = &mut self.keys {
            let round_end =
                if keys.passed_over.contains(&heads[0].start) { keys.passed_over.end } else { keys.end };
            keys.passed_over = left_out.map_or_else(Range::default, |first| first..round_end);
        }
        acquired
    }

    /// Clients request 500 records, so without this limit two of them would take a thousand keys.
    fn fair_share(&self, records_max: i64, config: &DeliveryConfig) -> usize {
        let records_max = records_max.clamp(0, ACQUIRED_MAX) as usize;
        if records_max <= 1 {
            return records_max;
        }
        let total = self.deliverable(Offset::NONE).count() + self.window.summary().acquired as usize;
        total.div_ceil(config.session_count.max(1)).min(records_max)
    }

    fn select_from(&self, from: Offset, mut limit: usize, config: &DeliveryConfig) -> Vec<Offset> {
        let (mut selected, mut is_throttled) = (Vec::<Offset>::new(), false);
        let mut room = config.in_flight_max - self.window.summary().unfinished;
        for (offset, state) in self.deliverable(from) {
            let throttled_len = config.throttled_len(state.delivery_count, state.first_len);
            if selected.len() >= limit
                || selected.last().is_some_and(|last| {
                    offset - *last > GAP_MAX + 1 || is_throttled != throttled_len.is_some()
                })
            {
                break;
            }
            // Held records that were delivered without order may take all the room, so the first one needs none.
            if state.delivery_count > 0 || room > 0 || offset == self.window.start() {
                room -= i64::from(state.delivery_count == 0);
                limit = limit.min(throttled_len.map_or(usize::MAX, |len| len as usize));
                is_throttled = throttled_len.is_some();
                selected.extend((selected.len() < limit).then_some(offset));
            }
        }
        selected
    }

    /// Returns the available records from an offset on that are the first of their keys, up to an unstored gap.
    fn deliverable(&self, from: Offset) -> impl Iterator<Item = (Offset, &RecordState)> {
        let first = self.window.summary().first_available.unwrap_or(Offset::MAX).max(from);
        let heads = self.keys.iter().flat_map(move |keys| keys.heads_from(first));
        let end = self.gaps.first().unwrap_or(Offset::MAX);
        let heads = heads.take_while(move |offset| *offset < end);
        let heads = heads.filter_map(|offset| Some((offset, self.state_of(offset)?)));
        heads.filter(|(_, state)| state.status == Status::Available)
    }

    /// Returns the states of the records that wait behind another of their key.
    pub(super) fn held(&self) -> impl Iterator<Item = &Status> {
        let held = self.keys.as_deref().into_iter().flat_map(Keys::held);
        held.filter_map(|offset| Some(&self.state_of(offset)?.status)).filter(|status| status.is_pending())
    }

    fn state_of(&self, offset: Offset) -> Option<&RecordState> {
        self.window
            .spans_from(offset)
            .first()
            .filter(|span| span.offsets.start <= offset)
            .map(|span| &span.state)
    }
}

/// Returns whether the record needs no place in the index. A skipped one may still be a [gap](super::gaps).
fn is_finished(state: &RecordState) -> bool {
    state.status == Status::Skipped || state.status.is_complete() && state.storage == Storage::Current
}

fn one(offset: Offset) -> Range<Offset> {
    offset..plus(offset, 1)
}
