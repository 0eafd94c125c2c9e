//! One consumer's fetch session: its partitions, their reading order, and which of them the next fetch must read.
//!
//! A fetch registers every partition that it reads with the session's [`ChangeList`]. A partition whose consumer is at
//! the high watermark is not read again until it appears on that list, so idle partitions cost a fetch nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use ottla_model::{ErrorCode, Millis, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::fetch::{FetchPartition, PartitionData};

use crate::broker::partition::ChangeList;

/// The interval at which a busy session reads all partitions, to find the changes that are not listed. With the default
/// `fetch.max.wait.ms`, an idle consumer learns of them as late.
pub(super) const READ_ALL_MS: i64 = 500;

/// A topic as the request named it: by id (v13 and later, name empty) or by name (id zero).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TopicKey {
    pub id: Uuid,
    pub name: Str,
}

/// One partition to read.
#[derive(Clone, Debug)]
pub struct FetchTarget {
    pub topic: TopicKey,
    pub request: FetchPartition,
    /// The place in the reading order of the request or the session.
    pub position: u64,
}

type PartitionKey = (TopicKey, i32);

#[derive(Debug)]
pub(super) struct Session {
    pub by_topic_id: bool,
    pub next_epoch: i32,
    pub last_used: Millis,
    positions: HashMap<PartitionKey, u64, RandomState>,
    /// In reading order. Partitions that returned records move to the end, so that no partition starves.
    partitions: BTreeMap<u64, SessionPartition>,
    next_position: u64,
    /// The positions that the next fetch must read even if they are not on the change list.
    unread: Vec<u64>,
    /// The list with which all other partitions are registered. `None` during a fetch, and after one that did not end
    /// normally.
    changes: Option<Arc<ChangeList>>,
    last_read_all: Millis,
    /// Counts the beginnings and ends of fetches, to detect those that overlap.
    version: u64,
}

#[derive(Debug)]
struct SessionPartition {
    topic: TopicKey,
    request: FetchPartition,
    high_watermark: i64,
    log_start_offset: i64,
}

impl Session {
    /// Returns the session of a full fetch, whose targets are in ascending positions.
    pub fn new(by_topic_id: bool, targets: &[FetchTarget], now: Millis) -> Self {
        let mut session = Self {
            by_topic_id,
            next_epoch: 1,
            last_used: now,
            positions: HashMap::with_capacity_and_hasher(targets.len(), RandomState::default()),
            partitions: BTreeMap::new(),
            next_position: 0,
            unread: Vec::new(),
            changes: None,
            last_read_all: now,
            version: 0,
        };
        for target in targets {
            session.next_position = target.position;
            session.update(target.clone());
        }
        session.unread.clear();
        session
    }

    pub fn len(&self) -> usize {
        self.partitions.len()
    }

    /// Adds a partition that a request names, or replaces its fetch position.
    pub fn update(&mut self, target: FetchTarget) {
        let FetchTarget { topic, request, .. } = target;
        let position =
            *self.positions.entry((topic.clone(), request.partition)).or_insert(self.next_position);
        match self.partitions.get_mut(&position) {
            Some(known) => known.request = request,
            None => self.push(SessionPartition { topic, request, high_watermark: -1, log_start_offset: -1 }),
        }
        self.unread.push(position);
    }

    fn push(&mut self, partition: SessionPartition) {
        self.partitions.insert(self.next_position, partition);
        self.next_position += 1;
    }

    pub fn forget(&mut self, key: &PartitionKey) {
        if let Some(position) = self.positions.remove(key) {
            self.partitions.remove(&position);
        }
    }

    /// Returns the version that identifies a new fetch.
    pub fn begin_fetch(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Keeps the change list of a fetch for the next one, unless another fetch has begun or ended meanwhile.
    pub fn end_fetch(&mut self, version: u64, changes: Arc<ChangeList>) {
        self.changes = (version == self.version).then_some(changes);
        self.version += 1;
    }

    /// Returns the partitions that a new fetch reads first, and its change list.
    pub fn first_targets(&mut self, now: Millis) -> (Vec<FetchTarget>, Arc<ChangeList>) {
        let is_recent = (0..READ_ALL_MS).contains(&(now - self.last_read_all));
        let Some(changes) = self.changes.take().filter(|_| is_recent) else { return self.all_targets(now) };
        let mut positions = std::mem::take(&mut self.unread);
        changes.take(&mut positions);
        (self.targets_at(positions), changes)
    }

    /// Returns all partitions, and a new change list. That ends the registrations of forgotten partitions.
    pub fn all_targets(&mut self, now: Millis) -> (Vec<FetchTarget>, Arc<ChangeList>) {
        self.unread.clear();
        self.last_read_all = now;
        (self.partitions.iter().map(target).collect(), Arc::default())
    }

    /// Returns the partitions at `positions` in reading order. Positions that are no longer in use are skipped.
    pub fn targets_at(&self, mut positions: Vec<u64>) -> Vec<FetchTarget> {
        positions.sort_unstable();
        positions.dedup();
        positions.iter().filter_map(|position| self.partitions.get_key_value(position)).map(target).collect()
    }

    /// Records the offsets that are sent to the client. Returns whether the response must include the partition.
    pub fn remember(&mut self, target: &FetchTarget, data: &PartitionData) -> bool {
        let mut position = target.position;
        let Some(partition) = self.partitions.get_mut(&position) else { return true };
        let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
        let failed = data.error_code != ErrorCode::None.code();
        let is_due = has_records
            || failed
            || data.preferred_read_replica >= 0
            || data.diverging_epoch != Default::default();
        let moved = partition.high_watermark != data.high_watermark
            || partition.log_start_offset != data.log_start_offset;
        // Reset the high watermark on an error, so that the recovery is also reported as a change.
        partition.high_watermark = if failed { -1 } else { data.high_watermark };
        partition.log_start_offset = data.log_start_offset;
        if has_records && let Some(partition) = self.partitions.remove(&position) {
            position = self.next_position;
            self.positions.insert((target.topic.clone(), target.request.partition), position);
            self.push(partition);
        }
        // A size limit or an open transaction may have held back records.
        if is_due || target.request.fetch_offset < data.high_watermark {
            self.unread.push(position);
        }
        is_due || moved
    }
}

fn target((position, partition): (&u64, &SessionPartition)) -> FetchTarget {
    FetchTarget { topic: partition.topic.clone(), request: partition.request.clone(), position: *position }
}
