//! Finds the first records of a query across partitions, within a budget of time, bytes read and memory.
//!
//! The partitions are merged by timestamp, and each keeps its own order. Whenever more records have been found than
//! wanted, the surplus is dropped, and a partition that loses a record is not read further. The cursor of the result
//! continues exactly after the returned records, also if the budget ran out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::decoder::{End, Keep, Ranges};
use super::excerpt::Entry;
use super::query::{Cursor, Origin, Query};
use super::reader::Reader;
use crate::failure::Result;
use crate::pages::topic::Topic;
use crate::visit::Visit;

/// Short, because each backward window seeks while the previous fetch may still be waiting.
const FETCH_WAIT_MS: u32 = 10;
/// The most offsets per partition in the first backward window. It is small, so that large records complete it too.
const FIRST_WINDOW_MAX: i64 = 4;
/// The offsets per partition in the first backward window after enough records have been found.
const CHECK_WINDOW: i64 = 4;

#[derive(Clone, Copy)]
pub struct Budget {
    /// The number of records to return.
    pub records: usize,
    /// The most bytes to copy of each record's key, value and headers.
    pub part_bytes: usize,
    /// The most bytes of copied records.
    pub memory_bytes: usize,
    pub read_bytes: usize,
    pub time: Duration,
}

pub struct Found {
    /// In the direction of reading: the newest first if that is backwards.
    pub records: Vec<Entry>,
    /// Where this scan started in each partition.
    pub start: Cursor,
    /// Where to continue, in the partitions that have more to read.
    pub rest: Cursor,
    /// The part of the budget that ran out, if one did.
    pub limit: Option<Limit>,
    pub records_read: usize,
    pub bytes_read: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Time,
    Read,
    Memory,
}

/// The state of one partition.
struct Lane {
    /// The offsets that follow `found`.
    rest: Range<i64>,
    found: Vec<Entry>,
    /// Whether the lane has lost a record, so that no later one can be returned.
    is_closed: bool,
}

struct Scan<'a> {
    query: &'a Query,
    reader: Reader,
    budget: Budget,
    deadline: Instant,
    lanes: BTreeMap<i32, Lane>,
    /// The number and the bytes of the records in all lanes.
    count: usize,
    bytes: usize,
}

pub async fn run(visit: &Visit, topic: &Topic, query: &Query, budget: Budget) -> Result<Found> {
    let reader = Reader::new(visit, &topic.name, query, FETCH_WAIT_MS)?;
    let (ranges, is_backward) = (reader.locate(query).await?, query.origin == Origin::Newest);
    let at = |range: &Range<i64>| if is_backward { range.end } else { range.start };
    let start = ranges.iter().map(|(index, range)| (*index, at(range))).collect();
    let lanes =
        ranges.into_iter().map(|(index, rest)| (index, Lane { rest, found: Vec::new(), is_closed: false }));
    let deadline = Instant::now() + budget.time;
    let mut scan = Scan { query, reader, budget, deadline, lanes: lanes.collect(), count: 0, bytes: 0 };
    let limit = if is_backward { scan.backwards().await? } else { scan.forwards().await? };
    let order = scan.trim();
    let open = scan.lanes.iter().filter(|(_, lane)| !lane.rest.is_empty());
    let rest = open.map(|(index, lane)| (*index, at(&lane.rest))).collect();
    let mut found: BTreeMap<_, _> =
        scan.lanes.into_iter().map(|(index, lane)| (index, lane.found.into_iter())).collect();
    let records = order.iter().filter_map(|index| found.get_mut(index)?.next()).collect();
    Ok(Found {
        records,
        start,
        rest,
        limit,
        records_read: scan.reader.records_read,
        bytes_read: scan.reader.bytes_read,
    })
}

impl Scan<'_> {
    async fn forwards(&mut self) -> Result<Option<Limit>> {
        self.reader.start(self.lanes.iter().map(|(index, lane)| (*index, lane.rest.clone())).collect())?;
        while !self.reader.ranges.is_empty() {
            let matches = self.poll(End::Oldest).await?;
            for entry in matches {
                self.keep(entry);
            }
            for (index, range) in &self.reader.ranges {
                self.lanes.entry(*index).and_modify(|lane| lane.rest = range.clone());
            }
            if self.count > self.untrimmed_max() || self.bytes > self.budget.memory_bytes {
                self.trim();
            }
            let lanes = &self.lanes;
            self.reader.retain(|index| !lanes[&index].is_closed)?;
            if let Some(limit) = self.limit(0) {
                return Ok(Some(limit));
            }
        }
        Ok(None)
    }

    /// Reads growing windows of offsets, each forwards. Only a complete window moves its lane.
    async fn backwards(&mut self) -> Result<Option<Limit>> {
        let share = (self.budget.records / self.lanes.len().max(1) + 1) as i64;
        let mut width = share.min(FIRST_WINDOW_MAX);
        loop {
            let open = self.lanes.iter().filter(|(_, lane)| !lane.is_closed && !lane.rest.is_empty());
            let window = |rest: &Range<i64>| rest.start.max(rest.end.saturating_sub(width))..rest.end;
            let windows: Ranges = open.map(|(index, lane)| (*index, window(&lane.rest))).collect();
            if windows.is_empty() {
                return Ok(None);
            }
            let was_full = self.count >= self.budget.records;
            if let Some(limit) = self.read_windows(windows).await? {
                return Ok(Some(limit));
            }
            self.trim();
            let has_filled = !was_full && self.count >= self.budget.records;
            width = match () {
                () if has_filled => CHECK_WINDOW,
                () if !was_full && width < share => share,
                () => width.saturating_mul(4),
            };
        }
    }

    async fn read_windows(&mut self, windows: Ranges) -> Result<Option<Limit>> {
        let (mut pending, mut pending_bytes) = (BTreeMap::<i32, VecDeque<Entry>>::new(), 0);
        self.reader.start(windows.clone())?;
        while !self.reader.ranges.is_empty() {
            if let Some(limit) = self.limit(pending_bytes) {
                return Ok(Some(limit));
            }
            let matches = self.poll(End::Newest).await?;
            for entry in matches {
                let newest = pending.entry(entry.partition()).or_default();
                pending_bytes += entry.bytes();
                newest.push_back(entry);
                // The one extra record is trimmed later, which sets the lane's cursor before the dropped ones.
                if newest.len() > self.budget.records + 1 {
                    pending_bytes -= newest.pop_front().map_or(0, |oldest| oldest.bytes());
                }
            }
            let complete: Vec<_> =
                self.reader.ranges.iter().filter(|(_, it)| it.is_empty()).map(|(at, _)| *at).collect();
            for index in complete {
                let (entries, start) = (pending.remove(&index).unwrap_or_default(), windows[&index].start);
                // An oversized batch may begin before the window, and is listed only once.
                let end = entries.front().map_or(start, |oldest| oldest.offsets().start.min(start));
                self.lanes.entry(index).and_modify(|lane| lane.rest.end = end.max(lane.rest.start));
                for entry in entries.into_iter().rev() {
                    pending_bytes -= entry.bytes();
                    self.keep(entry);
                }
            }
            if self.bytes + pending_bytes > self.budget.memory_bytes {
                self.trim();
            }
            let lanes = &self.lanes;
            self.reader.retain(|index| !lanes[&index].is_closed)?;
        }
        Ok(None)
    }

    /// Returns the matching records of one poll: of each batch, enough to close its lane.
    async fn poll(&mut self, end: End) -> Result<Vec<Entry>> {
        let Budget { memory_bytes: bytes, part_bytes, .. } = self.budget;
        self.reader.poll(Keep { end, records: self.untrimmed_max() + 1, bytes, part_bytes }).await
    }

    /// Returns the number of records above which a forward scan trims. The margin spreads the cost of merging.
    fn untrimmed_max(&self) -> usize {
        self.budget.records + self.budget.records / 8
    }

    fn keep(&mut self, entry: Entry) {
        self.count += 1;
        self.bytes += entry.bytes();
        self.lanes.get_mut(&entry.partition()).expect("only lanes are read").found.push(entry);
    }

    /// Returns the limit that prevents further reading, if there is more to read.
    fn limit(&self, pending_bytes: usize) -> Option<Limit> {
        match () {
            () if self.reader.ranges.is_empty() => None,
            () if self.bytes + pending_bytes > self.budget.memory_bytes => Some(Limit::Memory),
            () if self.reader.bytes_read > self.budget.read_bytes => Some(Limit::Read),
            () => (Instant::now() >= self.deadline).then_some(Limit::Time),
        }
    }

    /// Drops all but the first records of the merged order, and returns the partition of each one that is kept.
    fn trim(&mut self) -> Vec<i32> {
        let is_backward = self.query.origin == Origin::Newest;
        let head = |index: i32, position: usize| {
            let time = self.lanes[&index].found.get(position)?.timestamp().0;
            Some(Reverse((if is_backward { !time } else { time }, index, position)))
        };
        let mut heads: BinaryHeap<_> = self.lanes.keys().filter_map(|index| head(*index, 0)).collect();
        let mut order = Vec::new();
        while order.len() < self.budget.records
            && let Some(Reverse((_, index, position))) = heads.pop()
        {
            order.push(index);
            heads.extend(head(index, position + 1));
        }
        for Reverse((_, index, position)) in heads {
            let lane = self.lanes.get_mut(&index).expect("a head belongs to a lane");
            let first_dropped = lane.found[position].offsets();
            match is_backward {
                true => lane.rest.end = first_dropped.end,
                false => lane.rest.start = first_dropped.start,
            }
            lane.is_closed = true;
            self.bytes -= lane.found.drain(position..).map(|dropped| dropped.bytes()).sum::<usize>();
        }
        self.count = order.len();
        order
    }
}
