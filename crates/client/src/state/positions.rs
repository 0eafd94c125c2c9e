//! The consumer's state for each partition: position and leader epoch, reset, validation and pausing.
//!
//! A position is the offset of the application's next record and the epoch of the record before it. The fetch offset
//! runs ahead of it; the records between the two are buffered. Every seek, reset and assignment starts a new *run* of
//! the partition. Responses and buffered records of older runs are recognized by the run number and discarded.
//!
//! Invariants:
//! - A position moves backwards only on a seek, a reset or a truncation detected by comparing epochs (KIP-320).
//! - A partition is fetched only with a position that is valid in the leader's epoch, if the leader can validate it.

use std::collections::BTreeMap;

use ottla_model::{LeaderEpoch, Millis, Monotonic, NodeId, Offset, TopicPartition, Uuid};

use super::reset_policy::{OffsetSpec, ResetPolicy};
use crate::position::Position;

/// A partition's leader according to the metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leader {
    /// The topic's id: epochs count within it. Zero where brokers have none.
    pub topic: Uuid,
    pub node: NodeId,
    pub epoch: LeaderEpoch,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// No position yet. The committed offset is fetched if the consumer has a group.
    New,
    Reset(OffsetSpec),
    /// The leader's epoch changed: has the log been truncated below the position?
    Validating,
    Fetching,
    /// An error that is reported to the application repeatedly until it seeks.
    Failed(PositionError),
}

/// The reason why a partition has no position until the application intervenes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PositionError {
    #[error("no offset is committed and auto.offset.reset is none")]
    NoOffset,
    #[error("offset {0} is out of range and auto.offset.reset is none")]
    OutOfRange(Offset),
    /// The log was truncated below the position; `diverges` is where it differs from what was read, if that is known.
    #[error("the log was truncated below offset {offset}, and auto.offset.reset is none")]
    Truncated { offset: Offset, diverges: Option<Position> },
}

/// The next step for a partition: a request, or an error to report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Due {
    /// Fetch the committed offset.
    Committed,
    /// Look up an offset at the leader.
    Offset(OffsetSpec),
    /// Query the leader for the end offset of `epoch`.
    Validate { leader: Leader, epoch: LeaderEpoch },
    /// Report the error to the application, then call [`Positions::error_reported`].
    Report(PositionError),
}

#[derive(Clone, Debug)]
struct Partition {
    run: u64,
    state: State,
    position: Option<Position>,
    /// The first position that the application consumed from since the partition was assigned.
    origin: Option<Position>,
    /// The next offset to fetch.
    fetch: Offset,
    leader: Option<Leader>,
    paused: bool,
    /// No request for it before this time.
    retry_at: Monotonic,
    requested: bool,
    high_watermark: Option<Offset>,
    last_stable_offset: Option<Offset>,
    log_start_offset: Option<Offset>,
    preferred: Option<(NodeId, Monotonic)>,
}

/// All partitions of a consumer; see the module.
#[derive(Debug)]
pub struct Positions {
    policy: ResetPolicy,
    partitions: BTreeMap<TopicPartition, Partition>,
    runs: u64,
}

/// Where to fetch a partition from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchFrom {
    pub node: NodeId,
    pub leader_epoch: LeaderEpoch,
    pub offset: Offset,
    pub run: u64,
}

impl Positions {
    pub fn new(policy: ResetPolicy) -> Self {
        Self { policy, partitions: BTreeMap::new(), runs: 0 }
    }

    /// Replaces the assignment; partitions that stay keep everything.
    pub fn assign<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        let mut old = std::mem::take(&mut self.partitions);
        for partition in partitions {
            let state = old.remove(partition).unwrap_or_else(|| {
                self.runs += 1;
                Partition::new(self.runs)
            });
            self.partitions.insert(partition.clone(), state);
        }
    }

    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.keys()
    }

    pub fn contains(&self, partition: &TopicPartition) -> bool {
        self.partitions.contains_key(partition)
    }

    /// The next record for the application; `None` as long as it is not known.
    pub fn position(&self, partition: &TopicPartition) -> Option<Position> {
        self.partitions.get(partition)?.position
    }

    /// What would be committed: every known position.
    pub fn consumed(&self) -> impl Iterator<Item = (&TopicPartition, Position)> {
        self.partitions.iter().filter_map(|(partition, state)| Some((partition, state.position?)))
    }

    /// Whether `run` is the current one of the partition.
    pub fn is_current(&self, partition: &TopicPartition, run: u64) -> bool {
        self.partitions.get(partition).is_some_and(|state| state.run == run)
    }

    /// Whether `offset` is what the run of the partition fetches next.
    pub fn is_next(&self, partition: &TopicPartition, run: u64, offset: Offset) -> bool {
        self.partitions.get(partition).is_some_and(|state| state.run == run && state.fetch == offset)
    }

    pub fn is_paused(&self, partition: &TopicPartition) -> bool {
        self.partitions.get(partition).is_some_and(|state| state.paused)
    }

    /// Whether it is assigned.
    pub fn pause(&mut self, partition: &TopicPartition, paused: bool) -> bool {
        self.partitions.get_mut(partition).map(|state| state.paused = paused).is_some()
    }

    /// The application gets the records up to `next`. False where `run` ended meanwhile: they are read again, and are
    /// not to be given.
    pub fn consumed_to(&mut self, partition: &TopicPartition, run: u64, next: Position) -> bool {
        let Some(state) = self.current(partition, run) else { return false };
        state.origin = state.origin.or(state.position);
        state.position = Some(next);
        true
    }

    /// Restarts all partitions at their committed offsets, or else where the application began to consume them.
    pub fn rewind(&mut self) {
        let partitions: Vec<TopicPartition> = self.partitions().cloned().collect();
        for partition in &partitions {
            self.begin(partition, State::New);
        }
    }

    /// Goes to an offset. A known epoch is validated against the leader first. Whether it is assigned.
    pub fn seek(&mut self, partition: &TopicPartition, to: Position) -> bool {
        self.begin(partition, State::Fetching).map(|state| state.go_to(to)).is_some()
    }

    /// Seeks to an offset that the leader has to look up. Returns whether the partition is assigned.
    pub fn seek_to(&mut self, partition: &TopicPartition, spec: OffsetSpec) -> bool {
        self.begin(partition, State::Reset(spec)).is_some()
    }

    fn begin(&mut self, partition: &TopicPartition, state: State) -> Option<&mut Partition> {
        self.runs += 1;
        let run = self.runs;
        let partition = self.partitions.get_mut(partition)?;
        *partition = Partition {
            origin: partition.origin,
            leader: partition.leader,
            paused: partition.paused,
            preferred: partition.preferred,
            log_start_offset: partition.log_start_offset,
            high_watermark: partition.high_watermark,
            last_stable_offset: partition.last_stable_offset,
            state,
            ..Partition::new(run)
        };
        Some(partition)
    }

    /// The metadata shows a leader, or none. Where the topic was deleted and created again, the partition begins as one
    /// without a committed offset.
    pub fn see_leader(&mut self, partition: &TopicPartition, leader: Option<Leader>, wall_clock: Millis) {
        let next_run = self.runs + 1;
        let Some(state) = self.partitions.get_mut(partition) else { return };
        let (Some(new), Some(old)) = (leader, state.leader) else {
            // Old metadata of a node that lags behind does not take a leader away.
            state.leader = leader.or(state.leader);
            return;
        };
        if new.topic != old.topic && !new.topic.is_zero() && !old.topic.is_zero() {
            self.runs = next_run;
            *state = Partition { leader, paused: state.paused, ..Partition::new(next_run) };
            return state.reset(self.policy, wall_clock, PositionError::NoOffset);
        }
        // Without topic ids, a lower epoch may belong to a topic that was deleted and created again.
        if (new.epoch < old.epoch && !new.topic.is_zero()) || new == old {
            return;
        }
        state.leader = leader;
        state.preferred = None;
        // A late response from the old leader says nothing about the new leader's log.
        let is_in_use = matches!(state.state, State::Fetching | State::Validating);
        if is_in_use && new.epoch > old.epoch && state.fetch_epoch_known() {
            // What is buffered may be of a part that the new leader lacks; it is fetched again.
            self.runs = next_run;
            state.run = next_run;
            state.state = State::Validating;
            (state.requested, state.retry_at) = (false, Monotonic(0));
            state.fetch = state.position.map_or(state.fetch, |position| position.offset);
        }
    }

    /// Returns the steps that are due at `now`, each only once until it completes or fails. Without a group there are
    /// no committed offsets to fetch.
    pub fn due(
        &mut self,
        now: Monotonic,
        wall_clock: Millis,
        group: bool,
    ) -> Vec<(TopicPartition, u64, Due)> {
        let policy = self.policy;
        let mut due = Vec::new();
        for (partition, state) in &mut self.partitions {
            if state.state == State::New && !group {
                state.start(None, policy, wall_clock);
            }
            if state.requested || state.retry_at > now {
                continue;
            }
            let what = match (state.state, state.leader, state.position) {
                (State::New, ..) => Due::Committed,
                (State::Reset(spec), Some(_), _) => Due::Offset(spec),
                (State::Validating, Some(leader), Some(position)) => {
                    Due::Validate { leader, epoch: position.epoch }
                }
                (State::Failed(error), ..) => Due::Report(error),
                _ => continue,
            };
            state.requested = true;
            due.push((partition.clone(), state.run, what));
        }
        due
    }

    /// When requests that failed are due again, fetches among them, or a partition goes back to its leader.
    pub fn next_retry(&self, now: Monotonic) -> Option<Monotonic> {
        let waits = |state: &&Partition| match state.state {
            State::New | State::Failed(_) => !state.requested,
            State::Reset(_) | State::Validating => !state.requested && state.leader.is_some(),
            State::Fetching => state.retry_at > now,
        };
        let retries = self.partitions.values().filter(waits).map(|state| state.retry_at);
        let preferred = self.partitions.values().filter_map(|state| Some(state.preferred?.1));
        retries.chain(preferred.filter(|until| *until > now)).min()
    }

    /// Whether a partition waits for its first leader.
    pub fn lacks_leader(&self) -> bool {
        self.partitions.values().any(|state| state.leader.is_none())
    }

    /// Returns a partition that cannot be fetched until its leader or its position is found.
    pub fn unresolved(&self) -> Option<&TopicPartition> {
        let is_unresolved = |state: &Partition| {
            state.leader.is_none() || matches!(state.state, State::New | State::Reset(_) | State::Validating)
        };
        self.partitions.iter().find(|(_, state)| is_unresolved(state)).map(|(partition, _)| partition)
    }

    /// A request for the partition failed and may be tried again.
    pub fn failed(&mut self, partition: &TopicPartition, run: u64, retry_at: Monotonic) {
        if let Some(state) = self.current(partition, run) {
            state.requested = false;
            state.retry_at = retry_at;
        }
    }

    /// Records that the partition's error was reported. Fetching restarts from the application's position at
    /// `retry_at`, because the data may have been corrupted in transit.
    pub fn error_reported(&mut self, partition: &TopicPartition, run: u64, retry_at: Monotonic) {
        let next_run = self.runs + 1;
        let Some(state) = self.current(partition, run) else { return };
        (state.run, state.requested, state.retry_at) = (next_run, false, retry_at);
        state.fetch = state.position.map_or(state.fetch, |position| position.offset);
        self.runs = next_run;
    }

    /// The group's committed offset, or that there is none.
    pub fn committed(
        &mut self,
        partition: &TopicPartition,
        run: u64,
        offset: Option<Position>,
        wall_clock: Millis,
    ) {
        let policy = self.policy;
        let Some(state) = self.current(partition, run).filter(|state| state.state == State::New) else {
            return;
        };
        state.start(offset, policy, wall_clock);
    }

    /// Applies the result of a reset's offset lookup. `None` means that no record is that recent; the log end is used.
    pub fn offset_found(&mut self, partition: &TopicPartition, run: u64, offset: Option<Position>) {
        let Some(state) = self.current(partition, run) else { return };
        let State::Reset(_) = state.state else { return };
        state.requested = false;
        match offset {
            // The offset comes from the leader itself: nothing to validate.
            Some(position) => {
                state.state = State::Fetching;
                state.position = Some(position);
                state.fetch = position.offset;
            }
            None => state.state = State::Reset(OffsetSpec::Latest),
        }
    }

    /// Where the epoch of a position ends on the leader; `None`: the leader does not know the epoch.
    /// Returns whether the partition went back.
    pub fn validated(
        &mut self,
        partition: &TopicPartition,
        run: u64,
        end: Option<Position>,
        wall_clock: Millis,
    ) -> bool {
        let policy = self.policy;
        let Some(state) = self.current(partition, run).filter(|state| state.state == State::Validating)
        else {
            return false;
        };
        state.requested = false;
        let Some(position) = state.position else { return false };
        match end {
            Some(end) if end.offset >= position.offset => {
                state.state = State::Fetching;
                false
            }
            _ if policy == ResetPolicy::None => {
                let offset = position.offset;
                state.state = State::Failed(PositionError::Truncated { offset, diverges: end });
                true
            }
            Some(end) => self.seek(partition, Position { offset: end.offset, epoch: end.epoch }),
            None => {
                state.reset(policy, wall_clock, PositionError::NoOffset);
                true
            }
        }
    }

    /// Accepts a position that the leader is too old to validate.
    pub fn skip_validation(&mut self, partition: &TopicPartition, run: u64) {
        if let Some(state) = self.current(partition, run).filter(|state| state.state == State::Validating) {
            (state.state, state.requested) = (State::Fetching, false);
        }
    }

    /// Handles OFFSET_OUT_OF_RANGE from the leader.
    pub fn out_of_range(&mut self, partition: &TopicPartition, run: u64, offset: Offset, wall_clock: Millis) {
        let policy = self.policy;
        let Some(state) = self.current(partition, run).filter(|state| state.fetch == offset) else { return };
        state.reset(policy, wall_clock, PositionError::OutOfRange(offset));
    }

    /// Where to fetch the partition from, if it can be fetched at all.
    pub fn fetch_from(&self, partition: &TopicPartition, now: Monotonic) -> Option<FetchFrom> {
        let state = self.partitions.get(partition)?;
        if state.paused || state.state != State::Fetching || state.retry_at > now {
            return None;
        }
        let leader = state.leader?;
        let node = state.preferred.filter(|(_, until)| *until > now).map_or(leader.node, |(node, _)| node);
        Some(FetchFrom { node, leader_epoch: leader.epoch, offset: state.fetch, run: state.run })
    }

    /// Records that everything below `next` has been fetched and buffered.
    pub fn fetched(&mut self, partition: &TopicPartition, run: u64, next: Offset) {
        if let Some(state) = self.current(partition, run) {
            state.fetch = state.fetch.max(next);
        }
    }

    /// Records the log offsets from a fetch response. Negative values are ignored.
    pub fn see_ends(
        &mut self,
        partition: &TopicPartition,
        high_watermark: i64,
        last_stable: i64,
        start: i64,
    ) {
        let Some(state) = self.partitions.get_mut(partition) else { return };
        let known = |offset: i64| (offset >= 0).then_some(Offset(offset));
        state.high_watermark = known(high_watermark).or(state.high_watermark);
        state.last_stable_offset = known(last_stable).or(state.last_stable_offset);
        state.log_start_offset = known(start).or(state.log_start_offset);
    }

    /// Fetches from a preferred read replica until `until` (KIP-392), or from the leader again if `None`.
    pub fn prefer(&mut self, partition: &TopicPartition, replica: Option<(NodeId, Monotonic)>) {
        if let Some(state) = self.partitions.get_mut(partition) {
            state.preferred = replica;
        }
    }

    /// The leaders serve these partitions again.
    pub fn prefer_leaders<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        partitions.into_iter().for_each(|partition| self.prefer(partition, None));
    }

    /// Returns the distance from the position to the visible log end in the last fetch response.
    pub fn lag(&self, partition: &TopicPartition, read_committed: bool) -> Option<i64> {
        let state = self.partitions.get(partition)?;
        let end = if read_committed { state.last_stable_offset } else { state.high_watermark };
        Some((end? - state.position?.offset).max(0))
    }

    fn current(&mut self, partition: &TopicPartition, run: u64) -> Option<&mut Partition> {
        self.partitions.get_mut(partition).filter(|state| state.run == run)
    }
}

impl Partition {
    fn new(run: u64) -> Self {
        Self {
            run,
            state: State::New,
            position: None,
            origin: None,
            fetch: Offset::NONE,
            leader: None,
            paused: false,
            retry_at: Monotonic(0),
            requested: false,
            high_watermark: None,
            last_stable_offset: None,
            log_start_offset: None,
            preferred: None,
        }
    }

    fn fetch_epoch_known(&self) -> bool {
        self.position.is_some_and(|position| position.epoch.is_some())
    }

    /// Starts at the committed offset. Without one, a rewound partition must not apply the reset policy again: `latest`
    /// would skip the records that are to be read again.
    fn start(&mut self, committed: Option<Position>, policy: ResetPolicy, wall_clock: Millis) {
        match committed.or(self.origin) {
            Some(position) => {
                self.state = State::Fetching;
                self.go_to(position);
            }
            None => self.reset(policy, wall_clock, PositionError::NoOffset),
        }
    }

    fn go_to(&mut self, position: Position) {
        self.requested = false;
        self.position = Some(position);
        self.fetch = position.offset;
        if position.epoch.is_some() {
            self.state = State::Validating;
        }
    }

    fn reset(&mut self, policy: ResetPolicy, wall_clock: Millis, otherwise: PositionError) {
        (self.requested, self.retry_at) = (false, Monotonic(0));
        self.state = match policy.spec(wall_clock) {
            Some(spec) => State::Reset(spec),
            None => State::Failed(otherwise),
        };
    }
}

#[cfg(test)]
mod tests;
