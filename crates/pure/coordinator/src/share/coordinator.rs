//! The coordinator of one partition of `__share_group_state`: the request queue, appends, and log maintenance.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, Monotonic, Now, Offset, ProducerId};
use ottla_protocol::records::share::ShareRecordValue;

use super::config::ShareConfig;
use super::key::{Decoded, SharePartitionKey};
use super::request::{Actions, Event, Operation, Request, Response};
use super::rules::{self, Change};
use super::state::PartitionState;
use crate::batch_limit::BatchLimit;
use crate::group::{GroupError, append_error};
use crate::machine::{
    Append, AppendId, DecodeRecordError, ImageUpdate, Record, Replayed, StateMachine, Ticket,
    TransactionResult,
};

const TOPIC: &str = "__share_group_state";

/// The size up to which records share an append, if the topic allows that much.
const APPEND_BYTES_MAX: usize = 128 * 1024;
/// The most state batches of a share-partition. Its snapshot then fits into the default `max.message.bytes`.
const STATE_BATCHES_MAX: usize = 40_000;
/// The most requests that wait for the append in flight. Further ones fail with `COORDINATOR_NOT_AVAILABLE`.
const QUEUED_MAX: usize = 10_000;
/// The memory that a share-partition is charged besides its group id.
const SHARE_PARTITION_BYTES: usize = 256;

/// The share-partitions of one partition of `__share_group_state`, as a [`StateMachine`].
#[derive(Debug)]
pub struct ShareCoordinator {
    config: ShareConfig,
    /// The metadata against which requests are checked.
    image: Arc<MetadataImage>,
    /// The state of each share-partition. Only committed records change it.
    committed: BTreeMap<SharePartitionKey, Stored>,
    /// The memory that `committed` is charged.
    bytes: usize,
    /// The offset after the last committed record. No append commits below it.
    log_end: Offset,
    /// Requests that have not run yet, oldest first, with their deadlines. At most [`QUEUED_MAX`].
    queue: VecDeque<(Monotonic, Ticket, Request)>,
    /// Share-partitions that are due for a snapshot or, if their topic is deleted, for a tombstone.
    outdated: BTreeSet<SharePartitionKey>,
    /// The only append in flight. No request runs until it has committed or failed.
    in_flight: Option<Staged>,
    /// The largest batch that the partition accepts.
    batch_limit: BatchLimit,
    /// The id of the next append, which is one more than that of `in_flight`.
    next_append: u64,
    /// When to fill `outdated` next; [`Monotonic::MAX`] while loading.
    snapshots_due: Monotonic,
    /// When to delete the redundant start of the log next; [`Monotonic::MAX`] while loading.
    prune_due: Monotonic,
    /// The offset below which the log was redundant one prune interval ago.
    redundant_below: Option<Offset>,
    /// The actions of the current step.
    actions: Actions,
}

#[derive(Debug)]
struct Stored {
    state: Arc<PartitionState>,
    /// The offset of the first record that `state` depends on.
    snapshot_offset: Offset,
}

/// The records of one append, and what follows when they are committed.
#[derive(Debug, Default)]
struct Staged {
    /// Moved to the append when it is complete.
    records: Vec<Record>,
    record_count: i64,
    /// The bytes that further records may have. The first record may have any size.
    room: usize,
    /// Whether a record was left out for lack of room. Its change must run again for the next append.
    is_full: bool,
    /// The new state of each changed share-partition, and the index of its last snapshot among the records.
    changes: BTreeMap<SharePartitionKey, (Option<Arc<PartitionState>>, Option<i64>)>,
    /// The memory that new share-partitions are charged.
    added_bytes: usize,
    /// The responses, with their deadlines.
    replies: VecDeque<(Monotonic, Ticket, Response)>,
}

impl StateMachine for ShareCoordinator {
    const NAME: &'static str = "share coordinator";

    type Config = ShareConfig;
    type Request = Request;
    type Response = Response;

    fn empty(config: &ShareConfig, _hash_seed: u64) -> Self {
        Self {
            config: *config,
            image: Arc::default(),
            committed: BTreeMap::new(),
            bytes: 0,
            log_end: Offset(0),
            queue: VecDeque::new(),
            outdated: BTreeSet::new(),
            in_flight: None,
            batch_limit: BatchLimit::NONE,
            next_append: 0,
            snapshots_due: Monotonic::MAX,
            prune_due: Monotonic::MAX,
            redundant_below: None,
            actions: Actions::default(),
        }
    }

    fn replay(
        &mut self,
        offset: Offset,
        _producer: Option<ProducerId>,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Replayed, DecodeRecordError> {
        let (key, value) = match SharePartitionKey::decode(key, value)? {
            Decoded::Change(key, value) => (key, value),
            Decoded::Skipped(reason) => return Ok(reason),
        };
        self.log_end = offset + 1;
        let previous = self.committed.get(&key).map(|stored| &*stored.state);
        let is_snapshot = previous.is_none() || matches!(value, Some(ShareRecordValue::ShareSnapshot(_)));
        let state = value.map(|value| Arc::new(PartitionState::replay(previous, &value)));
        self.store(&key, state, is_snapshot.then_some(offset));
        Ok(Replayed::Applied)
    }

    fn replay_marker(&mut self, _producer: ProducerId, _result: TransactionResult) {}

    fn set_batch_limit(&mut self, limit: BatchLimit) {
        self.batch_limit = limit;
    }

    fn on_loaded(&mut self, now: Now, image: &Arc<MetadataImage>) -> Actions {
        self.image = Arc::clone(image);
        self.snapshots_due = now + self.config.cold_snapshot_interval_ms;
        self.prune_due = now + self.config.prune_interval_ms;
        Actions::default()
    }

    fn on_image(&mut self, now: Now, update: &ImageUpdate<'_>) -> Actions {
        self.image = Arc::clone(update.image);
        for &(_, topic_id) in update.deleted_topics {
            let first = SharePartitionKey { topic_id, partition: 0, group_id: Default::default() };
            let staged = self.in_flight.iter().flat_map(|staged| staged.changes.keys());
            let keys =
                self.committed.range(first..).map(|(key, _)| key).take_while(|key| key.topic_id == topic_id);
            let keys = keys.chain(staged.filter(|key| key.topic_id == topic_id));
            self.outdated.extend(keys.map(SharePartitionKey::detached));
        }
        self.finish_step(now)
    }

    fn step(&mut self, now: Now, event: Event) -> Actions {
        match event {
            Event::Request { ticket, .. } if self.queue.len() >= QUEUED_MAX => {
                self.actions.replies.push((ticket, Err(ErrorCode::CoordinatorNotAvailable.into())))
            }
            Event::Request { ticket, request, .. } => {
                self.queue.push_back((now + self.config.write_timeout_ms, ticket, request))
            }
            Event::Committed { base_offset, .. } => self.commit(base_offset),
            Event::AppendFailed { error, .. } => {
                tracing::warn!("cannot write share group state: the append failed with {}", error.name());
                // The next periodic scan finds the outdated share-partitions again. One that is too large must not keep
                // the others from their turn.
                if error != ErrorCode::RecordListTooLarge {
                    self.outdated.clear();
                }
                for (_, ticket, _) in self.in_flight.take().into_iter().flat_map(|staged| staged.replies) {
                    self.actions.replies.push((ticket, Err(append_error(error).into())));
                }
            }
            Event::Response { .. } => unreachable!("the share coordinator sends no requests"),
            Event::Tick => {}
            Event::Unload => {
                self.fail_requests(Monotonic::MAX, ErrorCode::NotCoordinator);
                return std::mem::take(&mut self.actions);
            }
        }
        self.finish_step(now)
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        let appended = self.in_flight.as_ref().and_then(|staged| staged.replies.front()).map(|reply| reply.0);
        let request = appended.or(self.queue.front().map(|queued| queued.0));
        Some(request.unwrap_or(Monotonic::MAX).min(self.snapshots_due).min(self.prune_due))
    }
}

/// Requests and appends.
impl ShareCoordinator {
    fn finish_step(&mut self, now: Now) -> Actions {
        self.fail_requests(now.steady, append_error(ErrorCode::RequestTimedOut));
        if now.steady >= self.prune_due {
            self.prune(now);
        }
        if now.steady >= self.snapshots_due {
            self.find_outdated(now);
        }
        if self.in_flight.is_none() {
            self.append_next(now);
        }
        std::mem::take(&mut self.actions)
    }

    /// Fails the requests whose deadline is at or before `until`. Those in the append in flight may still take effect.
    fn fail_requests(&mut self, until: Monotonic, error: ErrorCode) {
        let mut fail = |ticket| self.actions.replies.push((ticket, Err(error.into())));
        if let Some(staged) = &mut self.in_flight {
            while let Some((_, ticket, _)) = staged.replies.pop_front_if(|reply| reply.0 <= until) {
                fail(ticket);
            }
        }
        while let Some((_, ticket, _)) = self.queue.pop_front_if(|queued| queued.0 <= until) {
            fail(ticket);
        }
    }

    /// Runs the queued requests, fills the remaining space with outdated share-partitions, and appends the records.
    fn append_next(&mut self, now: Now) {
        let mut staged = Staged { room: self.batch_limit.room(APPEND_BYTES_MAX), ..Default::default() };
        while !staged.is_full {
            if let Some((deadline, ticket, request)) = self.queue.pop_front() {
                let response = self.run(now, &mut staged, &request);
                if staged.is_full {
                    self.queue.push_front((deadline, ticket, request));
                } else if staged.changes.contains_key(&request.key) {
                    staged.replies.push_back((deadline, ticket, response));
                } else {
                    self.actions.replies.push((ticket, response));
                }
            } else if let Some(key) = self.outdated.pop_first() {
                self.refresh(now, &mut staged, &key);
                self.outdated.extend(staged.is_full.then_some(key));
            } else {
                break;
            }
        }
        if !staged.records.is_empty() {
            let records = std::mem::take(&mut staged.records);
            self.actions.appends.push(Append { id: AppendId(self.next_append), producer: None, records });
            self.next_append += 1;
            self.in_flight = Some(staged);
        }
    }

    /// Returns the state that a share-partition has after the `staged` records.
    fn latest(&self, staged: &Staged, key: &SharePartitionKey) -> Option<Arc<PartitionState>> {
        match staged.changes.get(key) {
            Some((state, _)) => state.clone(),
            None => self.committed.get(key).map(|stored| Arc::clone(&stored.state)),
        }
    }

    /// Errors: those of [`rules::decide`]; `INVALID_REQUEST` and `POLICY_VIOLATION` at the limits.
    fn run(&self, now: Now, staged: &mut Staged, request: &Request) -> Response {
        let (key, before) = (&request.key, self.latest(staged, &request.key));
        match rules::decide(now.wall, &self.image, request, before.as_deref())? {
            Change::None => {}
            Change::Delete => staged.add(key, None),
            Change::Put(mut value) => {
                let mut state = PartitionState::replay(before.as_deref(), &value);
                if state.updates > self.config.updates_per_snapshot {
                    value = state.snapshot(now.wall, now.wall);
                    state = PartitionState::replay(before.as_deref(), &value);
                }
                match &before {
                    Some(before) if state.batches.len() > STATE_BATCHES_MAX.max(before.batches.len()) => {
                        let message = format!(
                            "A share partition cannot have more than {STATE_BATCHES_MAX} state batches."
                        );
                        return Err(GroupError::new(ErrorCode::InvalidRequest, message));
                    }
                    Some(_) => {}
                    None => self.reserve(staged, key)?,
                }
                staged.add(key, Some((value, state)));
            }
        }
        let is_read = matches!(request.operation, Operation::Read { .. } | Operation::ReadSummary);
        Ok(if is_read { self.latest(staged, key) } else { None })
    }

    /// Returns each share-partition that has a start offset, with that offset and the number of completed records
    /// after it.
    pub fn progress(&self) -> Vec<(SharePartitionKey, i64, i32)> {
        let states = self.committed.iter().map(|(key, stored)| (key, &stored.state));
        states
            .filter(|(_, state)| state.start_offset >= 0)
            .map(|(key, state)| (key.clone(), state.start_offset, state.delivery_complete_count.max(0)))
            .collect()
    }

    /// Returns the number of requests that wait for an append, and their limit.
    pub fn queue_usage(&self) -> (usize, usize) {
        (self.queue.len(), QUEUED_MAX)
    }

    /// Returns the bytes that the share-partitions are charged, and this coordinator's share of their limit.
    pub fn memory_usage(&self) -> (usize, usize) {
        let partitions = self.image.topics.by_name(TOPIC).map_or(1, |topic| topic.partitions.len().max(1));
        (self.bytes, self.config.memory_bytes_max / partitions)
    }

    /// Charges the memory of a new share-partition. Errors: `POLICY_VIOLATION`.
    fn reserve(&self, staged: &mut Staged, key: &SharePartitionKey) -> Result<(), GroupError> {
        let (bytes, bytes_max) = self.memory_usage();
        if bytes + staged.added_bytes + charge(key) > bytes_max {
            let message = "The share coordinator has no memory for more share partitions. Delete unused share groups, \
                           or raise memory.limit.bytes.";
            return Err(GroupError::new(ErrorCode::PolicyViolation, message));
        }
        staged.added_bytes += charge(key);
        Ok(())
    }

    fn commit(&mut self, base_offset: Offset) {
        let staged = self.in_flight.take().expect("invariant: only the append in flight can be committed");
        assert!(
            base_offset >= self.log_end,
            "an append at {base_offset} precedes the log end {}",
            self.log_end
        );
        self.log_end = base_offset + staged.record_count;
        for (key, (state, snapshot_index)) in staged.changes {
            self.store(&key, state, snapshot_index.map(|index| base_offset + index));
        }
        self.actions
            .replies
            .extend(staged.replies.into_iter().map(|(_, ticket, response)| (ticket, response)));
    }

    /// Sets or removes a committed state. A new share-partition must have a `snapshot_offset`.
    fn store(
        &mut self,
        key: &SharePartitionKey,
        state: Option<Arc<PartitionState>>,
        snapshot_offset: Option<Offset>,
    ) {
        match (self.committed.get_mut(key), state) {
            (Some(stored), Some(state)) => {
                *stored = Stored { state, snapshot_offset: snapshot_offset.unwrap_or(stored.snapshot_offset) }
            }
            (None, Some(state)) => {
                let snapshot_offset =
                    snapshot_offset.expect("invariant: a share-partition begins with a snapshot");
                self.committed.insert(key.detached(), Stored { state, snapshot_offset });
                self.bytes += charge(key);
            }
            (Some(_), None) => {
                self.committed.remove(key);
                self.bytes -= charge(key);
            }
            (None, None) => {}
        }
    }
}

/// Log maintenance.
impl ShareCoordinator {
    fn oldest_needed_offset(&self) -> Offset {
        self.committed.values().map(|stored| stored.snapshot_offset).min().unwrap_or(self.log_end)
    }

    /// Deletes the records that were redundant one interval ago. The snapshots that replace them have since had time to
    /// reach the disk.
    fn prune(&mut self, now: Now) {
        self.prune_due = now + self.config.prune_interval_ms;
        self.actions.delete_below = self.redundant_below.replace(self.oldest_needed_offset());
    }

    /// Finds the share-partitions without a recent snapshot, which keep the log from being pruned. If the log has one
    /// record for each, new snapshots would not shorten it.
    ///
    /// Also finds those whose topic was deleted while the partition had no coordinator.
    fn find_outdated(&mut self, now: Now) {
        let interval_ms = self.config.cold_snapshot_interval_ms;
        self.snapshots_due = now + interval_ms;
        let can_shrink = self.log_end.0 - self.oldest_needed_offset().0 > self.committed.len() as i64;
        for (key, stored) in &self.committed {
            // The timestamp may come from a broker whose clock is ahead.
            let is_cold = !(0..interval_ms).contains(&now.wall.0.saturating_sub(stored.state.written.0));
            if is_cold && (can_shrink || self.image.topics.by_id(key.topic_id).is_none()) {
                self.outdated.insert(key.clone());
            }
        }
    }

    /// Writes the snapshot or the tombstone of an outdated share-partition.
    fn refresh(&self, now: Now, staged: &mut Staged, key: &SharePartitionKey) {
        let Some(before) = self.latest(staged, key) else { return };
        let snapshot = self.image.topics.by_id(key.topic_id).map(|_| {
            let value = before.snapshot(before.created, now.wall);
            let state = PartitionState::replay(Some(&before), &value);
            (value, state)
        });
        staged.add(key, snapshot);
    }
}

impl Staged {
    /// Adds a record and the state that it leads to, or a tombstone, if there is room.
    fn add(&mut self, key: &SharePartitionKey, change: Option<(ShareRecordValue, PartitionState)>) {
        let (value, state) = change.unzip();
        let record = key.record(value.as_ref());
        self.is_full = self.record_count > 0 && record.batch_bytes() > self.room;
        if self.is_full {
            return;
        }
        let (latest, snapshot_index) = self.changes.entry(key.clone()).or_default();
        *latest = state.map(Arc::new);
        if matches!(value, Some(ShareRecordValue::ShareSnapshot(_))) {
            *snapshot_index = Some(self.record_count);
        }
        self.record_count += 1;
        self.room = self.room.saturating_sub(record.batch_bytes());
        self.records.push(record);
    }
}

fn charge(key: &SharePartitionKey) -> usize {
    SHARE_PARTITION_BYTES + key.group_id.len()
}
