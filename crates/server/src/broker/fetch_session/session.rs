//! The partitions of one fetch session, their reading order, and which of them a fetch must read.
//!
//! Each partition has a slot, which holds its handle and its subscription. A *pass* reads only the slots that are due:
//! those that the request names, that have changed, or that have something to report. Idle partitions cost nothing.
//!
//! Some changes are not listed with the waiter. A periodic *recheck* finds them. For a consumer it reads all
//! partitions, because of ACLs and log start offsets. For a follower it reads those whose high watermark may have
//! advanced without records to carry it.

use std::hash::BuildHasher;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest};
use tokio::time::Instant;

use crate::broker::partition::{
    PartitionHandle, Partitions, ReadOffsets, Slot, Subscription, TopicRef, Waiter,
};

/// The interval of a busy consumer's rechecks. With the default `fetch.max.wait.ms`, an idle one has the same.
pub const CONSUMER_RECHECK: Duration = Duration::from_millis(500);
const FOLLOWER_RECHECK: Duration = Duration::from_millis(100);
/// The high watermark and log start offset of a partition that the next response must include.
const NOT_SENT: (Offset, Offset) = (Offset::NONE, Offset::NONE);

/// The state of a fetch session. A fetch without a session has one of its own.
pub struct Session {
    pub waiter: Arc<Waiter>,
    /// Whether a follower's last response was large and had all available records.
    pub collects: bool,
    slots: Vec<Option<SessionPartition>>,
    /// The indexes of the occupied slots, by [`SessionPartition::hash`].
    occupied: HashTable<u32>,
    hasher: RandomState,
    free: Vec<u32>,
    /// Higher than the rank of every slot.
    next_rank: u64,
    /// The slots that the next pass reads besides those listed with the waiter. Those that are not
    /// [`SessionPartition::is_due`] are skipped.
    due: Vec<u32>,
    /// The slots of the last pass in reading order.
    last_pass: Vec<Visit>,
    /// The slots for a follower's next recheck.
    unsettled: Vec<u32>,
    recheck_at: Instant,
}

/// A slot in a pass.
#[derive(Clone, Copy)]
struct Visit {
    rank: u64,
    index: u32,
    report: Report,
}

/// What a pass has found in one partition.
#[derive(Clone, Copy, Debug)]
pub struct Report {
    /// Whether the response includes the partition.
    pub is_included: bool,
    pub error: ErrorCode,
    pub high_watermark: Offset,
    log_start: Offset,
    /// The size of the records in the response, or of the extents in their place.
    pub records_bytes: usize,
}

/// A topic as the request names it.
#[derive(Debug, PartialEq, Eq, Hash)]
pub enum TopicKey {
    Id(Uuid),
    Name(Str),
}

/// One partition of a session.
pub struct SessionPartition {
    pub topic: Arc<TopicKey>,
    pub request: FetchPartition,
    /// The shard slot and the epoch of the leader that has recorded a follower's position in `request`.
    pub noted_by: Option<(Slot, LeaderEpoch)>,
    /// The end of the extents that a follower has been sent since it last named the partition.
    pub referenced: Offset,
    index: u32,
    hash: u64,
    /// The place in the reading order. A partition that returns records moves to the end, so that none starves.
    rank: u64,
    /// The high watermark and log start offset that the client knows.
    sent: (Offset, Offset),
    /// Whether the next pass reads the slot, which is then in [`Session::due`].
    is_due: bool,
    /// Whether the slot is in [`Session::unsettled`].
    is_unsettled: bool,
    subscription: Option<Subscription>,
}

/// When a partition that does not change is read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reread {
    Never,
    AtRecheck,
    InNextPass,
}

impl TopicKey {
    pub fn to_ref(&self) -> TopicRef<'_> {
        match self {
            Self::Id(id) => TopicRef::Id(*id),
            Self::Name(name) => TopicRef::Name(name),
        }
    }

    /// Returns a copy that does not retain the request's buffer.
    fn detached(&self) -> Arc<Self> {
        Arc::new(match self {
            Self::Id(id) => Self::Id(*id),
            Self::Name(name) => Self::Name(name.detached()),
        })
    }
}

impl Report {
    const NOTHING: Self = Self { is_included: false, ..Self::failed(ErrorCode::None) };

    /// Returns the report of a partition that the response includes in any case.
    pub fn included(
        ReadOffsets { high_watermark, log_start, .. }: ReadOffsets,
        records_bytes: usize,
    ) -> Self {
        Self { is_included: true, error: ErrorCode::None, high_watermark, log_start, records_bytes }
    }

    /// Returns the report of an error. It has no offsets, so the recovery from it is reported too.
    pub const fn failed(error: ErrorCode) -> Self {
        Self { is_included: true, error, high_watermark: NOT_SENT.0, log_start: NOT_SENT.1, records_bytes: 0 }
    }
}

impl SessionPartition {
    /// Returns the partition that the slot has subscribed to.
    pub fn handle(&self) -> Option<&Arc<PartitionHandle>> {
        self.subscription.as_ref().map(Subscription::handle)
    }

    /// Returns the slot and its partition. Looks that up and subscribes to it, unless the slot's handle is
    /// still in service.
    ///
    /// Errors: those of [`Partitions::find`].
    #[inline]
    pub fn resolve(
        &mut self,
        partitions: &Partitions,
        waiter: &Arc<Waiter>,
    ) -> Result<(&Self, &PartitionHandle), ErrorCode> {
        if !self.handle().is_some_and(|it| it.leadership().epoch.is_some() && !it.view().is_offline()) {
            self.look_up(partitions, waiter)?;
        }
        Ok((self, self.handle().expect("the slot has just subscribed")))
    }

    #[inline(never)]
    fn look_up(&mut self, partitions: &Partitions, waiter: &Arc<Waiter>) -> Result<(), ErrorCode> {
        self.subscription = None;
        partitions
            .find(self.topic.to_ref(), self.request.partition)
            .map(|handle| self.subscribe(handle, waiter))
    }

    pub fn subscribe(&mut self, handle: Arc<PartitionHandle>, waiter: &Arc<Waiter>) {
        self.subscription = Some(Subscription::new(handle, waiter, self.index));
    }

    fn schedule(&mut self, reread: Reread, due: &mut Vec<u32>, unsettled: &mut Vec<u32>) {
        let was_due = mem::replace(&mut self.is_due, reread == Reread::InNextPass);
        match reread {
            Reread::InNextPass if !was_due => due.push(self.index),
            Reread::AtRecheck if !mem::replace(&mut self.is_unsettled, true) => unsettled.push(self.index),
            _ => {}
        }
    }

    /// Returns whether the client has received all committed records of `handle`, and its offsets.
    #[inline]
    pub fn is_up_to_date(&self, handle: &PartitionHandle) -> bool {
        let high_watermark = handle.view().high_watermark();
        self.request.fetch_offset == high_watermark.0
            && self.sent == (high_watermark, handle.log_start_offset())
    }

    /// Returns the report of a read. A response includes it if it has records, or offsets that are new to the client.
    pub fn report(&self, offsets: ReadOffsets, records_bytes: usize) -> Report {
        let is_included = records_bytes > 0 || self.sent != (offsets.high_watermark, offsets.log_start);
        Report { is_included, ..Report::included(offsets, records_bytes) }
    }
}

impl Session {
    pub fn new(follower: Option<NodeId>, now: Instant) -> Self {
        Self {
            waiter: Waiter::new(follower),
            collects: false,
            slots: Vec::new(),
            occupied: HashTable::new(),
            hasher: RandomState::default(),
            free: Vec::new(),
            next_rank: 0,
            due: Vec::new(),
            last_pass: Vec::new(),
            unsettled: Vec::new(),
            recheck_at: now,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.occupied.is_empty()
    }

    /// Returns the most partitions that the session has had.
    pub(super) fn slot_count(&self) -> usize {
        self.slots.len()
    }

    /// Removes, adds and updates the partitions that a request names. If one is listed twice, the last entry wins.
    /// `named` decides when each of them is read. Returns whether any is new.
    pub fn apply(
        &mut self,
        request: FetchRequest,
        by_topic_id: bool,
        mut named: impl FnMut(&mut SessionPartition, &Arc<Waiter>) -> Reread,
    ) -> bool {
        let first_rank = self.next_rank;
        let key = |id, name| if by_topic_id { TopicKey::Id(id) } else { TopicKey::Name(name) };
        let is_full = self.slots.is_empty();
        if is_full {
            let count = request.topics.iter().map(|topic| topic.partitions.len()).sum();
            (self.slots, self.occupied) = (Vec::with_capacity(count), HashTable::with_capacity(count));
            self.due.reserve(count);
        }
        for topic in request.forgotten_topics_data {
            let key = key(topic.topic_id, topic.topic);
            topic.partitions.iter().for_each(|partition| self.forget(&key, *partition));
        }
        for topic in request.topics {
            let (key, mut detached) = (key(topic.topic_id, topic.topic), None);
            let topic_hash = self.hasher.hash_one(&key);
            for request in topic.partitions {
                let hash = self.hasher.hash_one((topic_hash, request.partition));
                let found = self.occupied.find(hash, holds(&self.slots, &key, request.partition)).copied();
                let index =
                    found.unwrap_or_else(|| self.add(detached.get_or_insert_with(|| key.detached()), hash));
                let partition = self.slots[index as usize].as_mut().expect("invariant: the slot is occupied");
                partition.request = request;
                let is_new = is_full || found.is_none();
                if is_new {
                    partition.rank = self.next_rank;
                    self.next_rank += 1;
                }
                if self.waiter.follower().is_some() {
                    // The follower may have discarded earlier responses, so the offsets must be sent again.
                    (partition.noted_by, partition.sent, partition.referenced) =
                        (None, NOT_SENT, Offset::NONE);
                }
                let reread = named(partition, &self.waiter);
                let reread = if is_new { Reread::InNextPass } else { reread };
                partition.schedule(reread, &mut self.due, &mut self.unsettled);
            }
        }
        self.next_rank != first_rank
    }

    fn add(&mut self, topic: &Arc<TopicKey>, hash: u64) -> u32 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() as u32 - 1
        });
        self.slots[index as usize] = Some(SessionPartition {
            topic: topic.clone(),
            request: FetchPartition::default(),
            noted_by: None,
            referenced: Offset::NONE,
            index,
            hash,
            rank: 0,
            sent: NOT_SENT,
            is_due: false,
            is_unsettled: false,
            subscription: None,
        });
        self.occupied
            .insert_unique(hash, index, |at| self.slots[*at as usize].as_ref().map_or(0, |it| it.hash));
        index
    }

    fn forget(&mut self, topic: &TopicKey, partition: i32) {
        let hash = self.hasher.hash_one((self.hasher.hash_one(topic), partition));
        if let Ok(entry) = self.occupied.find_entry(hash, holds(&self.slots, topic, partition)) {
            let (index, _) = entry.remove();
            self.slots[index as usize] = None;
            self.free.push(index);
        }
    }

    /// Returns whether a pass would read more than the partitions that are listed with the waiter.
    pub(super) fn has_due(&mut self, now: Instant) -> bool {
        let is_due = |index: &mut u32| self.slots[*index as usize].as_ref().is_some_and(|it| it.is_due);
        while self.due.pop_if(|index| !is_due(index)).is_some() {}
        !self.due.is_empty() || !self.last_pass.is_empty() || now >= self.recheck_at
    }

    /// Selects the partitions of a pass: those that are due or have changed, and those of a recheck if it is time for
    /// one. Returns whether a change is urgent.
    pub fn begin_pass(&mut self, now: Instant) -> bool {
        if now >= self.recheck_at {
            self.recheck(now);
        }
        let Self { slots, due, .. } = self;
        make_due(slots, due, self.last_pass.iter().filter(|it| it.report.is_included).map(|it| it.index));
        let is_urgent = self.waiter.take(|listed| make_due(slots, due, listed.iter().copied()));
        self.last_pass.clear();
        self.last_pass.reserve(due.len());
        for &index in &*due {
            if let Some(partition) = &mut slots[index as usize]
                && mem::take(&mut partition.is_due)
            {
                self.last_pass.push(Visit { rank: partition.rank, index, report: Report::NOTHING });
            }
        }
        due.clear();
        self.last_pass.sort_unstable_by_key(|visit| visit.rank);
        is_urgent
    }

    /// Returns the number of partitions in the pass that has begun.
    pub fn pass_len(&self) -> usize {
        self.last_pass.len()
    }

    /// Returns whether the last pass has read every partition.
    pub fn has_read_all(&self) -> bool {
        self.last_pass.len() == self.occupied.len()
    }

    /// Makes the partitions of a recheck due.
    pub fn recheck(&mut self, now: Instant) {
        if self.waiter.follower().is_none() {
            self.recheck_at = now + CONSUMER_RECHECK;
            let all = 0..self.slots.len() as u32;
            return make_due(&mut self.slots, &mut self.due, all);
        }
        self.recheck_at = now + FOLLOWER_RECHECK;
        for index in &self.unsettled {
            self.slots[*index as usize].iter_mut().for_each(|partition| partition.is_unsettled = false);
        }
        make_due(&mut self.slots, &mut self.due, self.unsettled.drain(..));
    }

    /// Ends the subscriptions of a consumer that has stopped fetching. Its next recheck renews them.
    pub(super) fn unsubscribe(&mut self) {
        self.slots.iter_mut().flatten().for_each(|partition| partition.subscription = None);
    }

    /// Reads the selected partitions. Those that the response includes stay due until [`Self::sent`].
    pub fn pass(&mut self, mut read: impl FnMut(&mut SessionPartition, &Arc<Waiter>) -> (Report, Reread)) {
        for visit in &mut self.last_pass {
            let Some(partition) = &mut self.slots[visit.index as usize] else { continue };
            let reread;
            (visit.report, reread) = read(partition, &self.waiter);
            partition.schedule(reread, &mut self.due, &mut self.unsettled);
        }
    }

    /// Records that the client receives the response of the last pass. Calls `each` for every partition that the pass
    /// has read.
    pub fn sent(&mut self, mut each: impl FnMut(&SessionPartition, &Report)) {
        for Visit { index, report, .. } in &self.last_pass {
            let Some(partition) = &mut self.slots[*index as usize] else { continue };
            each(partition, report);
            if report.is_included {
                partition.sent = (report.high_watermark, report.log_start);
            }
            if report.records_bytes > 0 {
                partition.rank = self.next_rank;
                self.next_rank += 1;
            }
        }
        self.last_pass.clear();
    }
}

fn make_due(slots: &mut [Option<SessionPartition>], due: &mut Vec<u32>, indexes: impl Iterator<Item = u32>) {
    due.extend(
        indexes
            .filter(|at| slots[*at as usize].as_mut().is_some_and(|it| !mem::replace(&mut it.is_due, true))),
    );
}

/// Returns a test for whether a slot holds the partition.
fn holds(slots: &[Option<SessionPartition>], topic: &TopicKey, partition: i32) -> impl Fn(&u32) -> bool {
    move |index| {
        slots[*index as usize]
            .as_ref()
            .is_some_and(|it| it.request.partition == partition && *it.topic == *topic)
    }
}
