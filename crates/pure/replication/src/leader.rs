//! A partition's leader: its followers' progress, the ISR and the high watermark.
//!
//! This module also owns the pending ISR change. It is driven by registrations, appends, follower fetches, the
//! controller's responses and the clock, and returns what changed. It has no access to the log.

use ottla_model::{BrokerEpoch, ErrorCode, LeaderEpoch, Monotonic, NodeId, Offset, PartitionEpoch};

use crate::{LogOffsets, Registration};

/// The config of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderConfig {
    /// `min.insync.replicas`; the number of replicas bounds it.
    pub min_insync_replicas: usize,
    /// `replica.lag.time.max.ms`
    pub lag_ms_max: i64,
    /// Whether records count towards the high watermark only once synced (`acks.durability=fsync`). Followers apply the
    /// same rule by fetching only from the end of their synced records.
    pub durable: bool,
}

/// The leader of one partition, in one leader epoch.
#[derive(Clone, Debug)]
pub struct Leader {
    /// This broker. No ISR change that it requests removes it.
    node: NodeId,
    config: LeaderConfig,
    /// Constant: a new leader epoch gets a new `Leader`.
    leader_epoch: LeaderEpoch,
    /// The version of `isr`. It never decreases.
    partition_epoch: PartitionEpoch,
    /// The ISR that the controller has committed, from the metadata or from its response. It excludes `pending`.
    isr: Vec<NodeId>,
    /// The one ISR change in flight. A newer ISR clears it, and so does an error that proves that it was not applied.
    pending: Option<Pending>,
    /// The log end when this epoch began. A follower joins the ISR only once it has reached this and `high_watermark`.
    epoch_start: Offset,
    /// The log start offset. It never decreases, and raises `high_watermark` if it passes it.
    log_start: Offset,
    /// The log end offset. Like the other offsets, it decreases only in [`Self::truncated`].
    log_end: Offset,
    /// Every record below it is durable. It never decreases, and limits `high_watermark` if `config.durable` is set.
    synced: Offset,
    /// The offset below which records are committed, in `log_start..=log_end`. It never decreases, and replication does
    /// not advance it while `isr` is smaller than `min.insync.replicas`.
    high_watermark: Offset,
    /// One entry for each assigned replica other than `node`, in the ISR or not.
    followers: Vec<FollowerProgress>,
}

/// What is known of one follower.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerProgress {
    pub replica: NodeId,
    /// The broker epoch in its last fetch, or -1 if it sent none.
    pub broker_epoch: BrokerEpoch,
    /// The log start offset in its last fetch, or -1 before its first fetch in this epoch.
    pub log_start: Offset,
    /// The offset of its last fetch, or -1 before its first in this epoch. It decreases if the follower truncates.
    pub log_end: Offset,
    /// The last time at which it had all of the leader's records. It leaves the ISR if it is behind and this is older
    /// than `replica.lag.time.max.ms`. [`Leader::sessions_fetched`] can move it back.
    pub last_caught_up: Monotonic,
    /// The time of its last fetch that reported this partition, or 0 before the first.
    last_fetch: Monotonic,
    /// The leader's log end at that fetch. A later fetch that reaches it was caught up at `last_fetch`.
    leader_end_at_last_fetch: Offset,
    /// Whether it may join the ISR. Fencing or removal from the ISR clears this until its next fetch.
    eligible: bool,
}

/// An ISR change that the controller has not confirmed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Pending {
    /// The replica already holds back the high watermark, because the controller may have added it.
    Expand(NodeId),
    /// The replicas still hold back the high watermark, because the controller may not have removed them.
    Shrink(Vec<NodeId>),
}

/// A follower's fetch, as far as the leader's state is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    pub replica: NodeId,
    pub broker_epoch: BrokerEpoch,
    /// Everything below is in the follower's log.
    pub offset: Offset,
    pub log_start: Offset,
}

/// An ISR change to request from the controller. The caller fills in the leader's own broker epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterIsr {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The wanted set, with the broker epochs that the followers fetched with (-1: unknown).
    pub isr: Vec<(NodeId, BrokerEpoch)>,
}

/// The controller's response to an [`AlterIsr`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlterOutcome {
    Accepted { leader_epoch: LeaderEpoch, partition_epoch: PartitionEpoch, isr: Vec<NodeId> },
    Rejected(ErrorCode),
}

/// The changes that an event caused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct LeaderActions {
    /// The new high watermark.
    pub high_watermark: Option<Offset>,
    /// A request to send to the controller. It replaces any earlier one.
    pub alter: Option<AlterIsr>,
    /// A follower's log start has moved: deletions of records may be complete.
    pub log_starts: bool,
}

/// A fetch from a node that is not a replica of the partition. The error is UNKNOWN_LEADER_EPOCH if the fetch has a
/// leader epoch, since the sender's metadata may be newer, and NOT_LEADER_OR_FOLLOWER otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchRejected;

impl Leader {
    /// Leads from now on. `log` is this replica's log, whose end is where the epoch begins.
    pub fn new(
        node: NodeId,
        registration: &Registration,
        log: LogOffsets,
        config: LeaderConfig,
        now: Monotonic,
    ) -> (Self, LeaderActions) {
        assert_eq!(registration.leader, node, "a node that is not the registered leader started to lead");
        let mut leader = Self {
            node,
            config,
            leader_epoch: registration.leader_epoch,
            partition_epoch: registration.partition_epoch,
            isr: registration.isr.clone(),
            pending: None,
            epoch_start: log.end,
            log_start: log.start,
            log_end: log.end,
            synced: log.synced,
            high_watermark: log.high_watermark,
            followers: Vec::new(),
        };
        leader.assert_offsets();
        leader.set_replicas(&registration.replicas, now);
        let moved = leader.moved(now);
        (leader, moved)
    }

    /// Applies a newer registration of the same leader epoch, which resolves any pending ISR change.
    pub fn update(&mut self, registration: &Registration, now: Monotonic) -> LeaderActions {
        assert!(
            registration.leader_epoch == self.leader_epoch,
            "registration of leader epoch {} applied to the leader of epoch {}",
            registration.leader_epoch,
            self.leader_epoch,
        );
        if registration.partition_epoch <= self.partition_epoch {
            return LeaderActions::default();
        }
        self.partition_epoch = registration.partition_epoch;
        self.commit_isr(&registration.isr);
        self.set_replicas(&registration.replicas, now);
        self.moved(now)
    }

    /// Applies a changed config. A lower `min.insync.replicas` may commit records that were waiting for another
    /// replica.
    pub fn set_config(&mut self, config: LeaderConfig, now: Monotonic) -> LeaderActions {
        self.config = config;
        self.moved(now)
    }

    fn set_replicas(&mut self, replicas: &[NodeId], now: Monotonic) {
        self.followers.retain(|follower| replicas.contains(&follower.replica));
        for &replica in replicas {
            if replica != self.node && self.follower(replica).is_none() {
                let in_sync = self.isr.contains(&replica);
                self.followers.push(FollowerProgress {
                    replica,
                    broker_epoch: BrokerEpoch::NONE,
                    log_start: Offset::NONE,
                    log_end: Offset::NONE,
                    // A follower in the ISR gets the full lag time for its first fetch.
                    last_caught_up: if in_sync { now } else { Monotonic(0) },
                    last_fetch: Monotonic(0),
                    leader_end_at_last_fetch: Offset::NONE,
                    eligible: in_sync,
                });
            }
        }
        debug_assert!(
            self.follower(self.node).is_none()
                && self.followers.iter().all(|follower| replicas.contains(&follower.replica)),
            "followers {:?} include leader {} or a node that is not among the replicas {replicas:?}",
            self.followers,
            self.node,
        );
    }

    fn commit_isr(&mut self, isr: &[NodeId]) {
        for follower in &mut self.followers {
            // The controller removes fenced brokers. The high watermark does not wait for one until it fetches again.
            follower.eligible &= isr.contains(&follower.replica) || !self.isr.contains(&follower.replica);
        }
        self.isr = isr.to_vec();
        self.pending = None;
    }

    /// The log has grown to `log_end`.
    pub fn appended(&mut self, log_end: Offset, now: Monotonic) -> Option<Offset> {
        assert!(
            log_end >= self.log_end,
            "leader's log end offset went back from {} to {log_end}",
            self.log_end
        );
        for follower in &mut self.followers {
            // An in-sync follower does not report an idle partition, so assume that it was caught up until now.
            // `sessions_fetched` corrects this if its session had stopped fetching.
            if follower.log_end == self.log_end
                && follower.last_fetch > Monotonic(0)
                && self.isr.contains(&follower.replica)
            {
                follower.last_caught_up = now;
                follower.leader_end_at_last_fetch = self.log_end;
            }
        }
        self.log_end = log_end;
        self.advance(now)
    }

    /// Everything below `synced` is on the disk.
    pub fn synced(&mut self, synced: Offset, now: Monotonic) -> LeaderActions {
        assert!(synced >= self.synced, "leader's synced offset went back from {} to {synced}", self.synced);
        self.synced = synced;
        self.moved(now)
    }

    /// The log now begins at `log_start`.
    pub fn log_started(&mut self, log_start: Offset) {
        assert!(
            log_start >= self.log_start,
            "leader's log start offset went back from {} to {log_start}",
            self.log_start
        );
        self.log_start = log_start;
        self.set_high_watermark(self.high_watermark.max(log_start));
    }

    /// Adopts the offsets of a log that has been truncated or restarted, as by a mirror or after a tier. A follower
    /// that had more records has an unknown position until it has truncated them too.
    pub fn truncated(&mut self, log: LogOffsets, now: Monotonic) -> LeaderActions {
        for follower in &mut self.followers {
            if follower.log_end > log.end {
                follower.log_end = Offset::NONE;
            }
            if self.isr.contains(&follower.replica) {
                follower.last_caught_up = now;
            }
        }
        self.epoch_start = self.epoch_start.min(log.end);
        (self.log_start, self.high_watermark) = (log.start, log.high_watermark);
        (self.log_end, self.synced) = (log.end, log.synced);
        self.assert_offsets();
        self.moved(now)
    }

    /// Returns whether the whole log is committed, and every replica in the ISR has exactly this log.
    pub fn is_replicated(&self) -> bool {
        let mut in_sync = self.followers.iter().filter(|follower| self.isr.contains(&follower.replica));
        self.high_watermark == self.log_end && in_sync.all(|follower| follower.log_end == self.log_end)
    }

    /// Records a follower's fetch at `fetch.offset`, which shows that it has all earlier records. `eligible` means that
    /// its broker is neither fenced nor shutting down, and that `fetch.broker_epoch` is its registered epoch (or -1).
    /// Determine this from metadata no older than the last registration, or the high watermark would wait for a broker
    /// that has left.
    pub fn fetched(
        &mut self,
        fetch: FollowerFetch,
        eligible: bool,
        now: Monotonic,
    ) -> Result<LeaderActions, FetchRejected> {
        let log_end = self.log_end;
        let follower = self
            .followers
            .iter_mut()
            .find(|follower| follower.replica == fetch.replica)
            .ok_or(FetchRejected)?;
        if fetch.offset >= log_end {
            follower.last_caught_up = follower.last_caught_up.max(now);
        } else if fetch.offset >= follower.leader_end_at_last_fetch {
            follower.last_caught_up = follower.last_caught_up.max(follower.last_fetch);
        }
        let log_starts = follower.log_start != fetch.log_start;
        let has_changed = follower.log_end != fetch.offset || follower.eligible != eligible;
        follower.log_start = fetch.log_start;
        follower.log_end = fetch.offset;
        follower.broker_epoch = fetch.broker_epoch;
        follower.eligible = eligible;
        follower.last_fetch = now;
        follower.leader_end_at_last_fetch = log_end;
        let mut moved =
            LeaderActions { alter: self.expand(fetch.replica), log_starts, ..LeaderActions::default() };
        if has_changed {
            moved.high_watermark = self.advance(now);
        }
        Ok(moved)
    }

    /// Records that a follower had all records that were available to it at `time`. With remote replication those end
    /// before the log does; see [`Releases::fetched`](crate::Releases::fetched).
    pub fn caught_up(&mut self, replica: NodeId, time: Monotonic) {
        if let Some(follower) = self.followers.iter_mut().find(|follower| follower.replica == replica) {
            follower.last_caught_up = follower.last_caught_up.max(time);
        }
    }

    /// Re-evaluates the followers after brokers were fenced or re-registered. Outside the ISR, the high watermark stops
    /// waiting for followers that are no longer `eligible`.
    pub fn recheck_eligibility(
        &mut self,
        eligible: impl Fn(NodeId, BrokerEpoch) -> bool,
        now: Monotonic,
    ) -> LeaderActions {
        for follower in &mut self.followers {
            follower.eligible &= eligible(follower.replica, follower.broker_epoch);
        }
        self.moved(now)
    }

    /// Requests adding a follower to the ISR if it has all the records that an ISR member must have.
    fn expand(&mut self, replica: NodeId) -> Option<AlterIsr> {
        if self.pending.is_some() || self.isr.contains(&replica) {
            return None;
        }
        let follower = self.follower(replica)?;
        let has_enough = follower.log_end >= self.high_watermark.max(self.epoch_start) && follower.eligible;
        if !has_enough {
            return None;
        }
        self.pending = Some(Pending::Expand(replica));
        self.wanted()
    }

    /// Limits the time until which each follower counts as caught up to its last fetch, as in Apache Kafka. Call it
    /// before [`Self::shrink`].
    ///
    /// `last_fetch` returns the time of the latest fetch of a follower's sessions while they included this partition,
    /// whether or not the request named it. It is called only for followers that are behind the log end.
    pub fn sessions_fetched(&mut self, last_fetch: impl Fn(NodeId) -> Option<Monotonic>) {
        for follower in &mut self.followers {
            if follower.log_end != self.log_end && follower.last_fetch > Monotonic(0) {
                let in_session = last_fetch(follower.replica).unwrap_or(follower.last_fetch);
                follower.last_caught_up = follower.last_caught_up.min(follower.last_fetch.max(in_session));
            }
        }
    }

    /// Requests removing followers that have lagged for too long from the ISR. Call it at intervals of half of
    /// `replica.lag.time.max.ms`.
    pub fn shrink(&mut self, now: Monotonic) -> Option<AlterIsr> {
        if self.pending.is_some() {
            return None;
        }
        let lags = |follower: &&FollowerProgress| {
            self.isr.contains(&follower.replica) && !self.is_caught_up(follower, now)
        };
        let lagging: Vec<NodeId> =
            self.followers.iter().filter(lags).map(|follower| follower.replica).collect();
        if lagging.is_empty() {
            return None;
        }
        self.pending = Some(Pending::Shrink(lagging));
        self.wanted()
    }

    /// Handles the controller's response to the [`AlterIsr`] request `sent`.
    pub fn on_response(&mut self, sent: &AlterIsr, response: AlterOutcome, now: Monotonic) -> LeaderActions {
        if self.pending.is_none()
            || sent.leader_epoch != self.leader_epoch
            || sent.partition_epoch != self.partition_epoch
        {
            // The metadata log has resolved the change in the meantime.
            return LeaderActions::default();
        }
        match response {
            AlterOutcome::Accepted { leader_epoch, partition_epoch, isr }
                if leader_epoch == self.leader_epoch && partition_epoch >= self.partition_epoch =>
            {
                self.partition_epoch = partition_epoch;
                self.commit_isr(&isr);
                self.moved(now)
            }
            AlterOutcome::Accepted { .. } => LeaderActions::default(),
            AlterOutcome::Rejected(ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted) => {
                self.pending = None;
                // The change is not requested again until the follower's next fetch.
                LeaderActions { high_watermark: self.advance(now), ..LeaderActions::default() }
            }
            AlterOutcome::Rejected(
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::InvalidUpdateVersion
                | ErrorCode::InvalidRequest
                | ErrorCode::NewLeaderElected,
            ) => LeaderActions::default(),
            AlterOutcome::Rejected(_) => LeaderActions { alter: self.wanted(), ..LeaderActions::default() },
        }
    }

    /// The request for what is pending.
    fn wanted(&self) -> Option<AlterIsr> {
        let wanted: Vec<NodeId> = match self.pending.as_ref()? {
            Pending::Expand(replica) => self.isr.iter().copied().chain([*replica]).collect(),
            Pending::Shrink(gone) => self.isr.iter().copied().filter(|id| !gone.contains(id)).collect(),
        };
        // The committed ISR comes from the controller and may be anything, so only the difference is asserted.
        assert!(
            wanted.contains(&self.node) == self.isr.contains(&self.node)
                && wanted.iter().all(|id| self.isr.contains(id) || self.follower(*id).is_some()),
            "ISR change from {:?} to {wanted:?} drops leader {} or adds a node that is not a replica",
            self.isr,
            self.node,
        );
        let epoch_of = |id| self.follower(id).map_or(BrokerEpoch::NONE, |follower| follower.broker_epoch);
        Some(AlterIsr {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            isr: wanted.into_iter().map(|id| (id, epoch_of(id))).collect(),
        })
    }

    fn moved(&mut self, now: Monotonic) -> LeaderActions {
        LeaderActions { high_watermark: self.advance(now), ..LeaderActions::default() }
    }

    /// Advances the high watermark to the lowest log end of the replicas that are, may be, or are about to be in the
    /// ISR.
    fn advance(&mut self, now: Monotonic) -> Option<Offset> {
        // With too few replicas in the ISR, later records are not safe, whichever replicas have them (KIP-966).
        if !self.has_enough_replicas() {
            return None;
        }
        let must_have = |follower: &&FollowerProgress| {
            follower.log_end < self.log_end
                && (self.isr.contains(&follower.replica)
                    || self.pending == Some(Pending::Expand(follower.replica))
                    || follower.eligible && self.is_caught_up(follower, now))
        };
        let own_end = if self.config.durable { self.synced.min(self.log_end) } else { self.log_end };
        let ends = self.followers.iter().filter(must_have).map(|follower| follower.log_end);
        let committed = ends.fold(own_end, Offset::min);
        if committed <= self.high_watermark {
            return None;
        }
        debug_assert!(
            self.followers.iter().all(|it| it.log_end >= committed || !self.isr.contains(&it.replica)),
            "high watermark {committed} passes a member of the ISR {:?}: {:?}",
            self.isr,
            self.followers,
        );
        debug_assert!(
            !self.config.durable || committed <= self.synced,
            "high watermark {committed} passes the leader's synced offset {}",
            self.synced,
        );
        self.set_high_watermark(committed);
        Some(committed)
    }

    fn set_high_watermark(&mut self, offset: Offset) {
        assert!(
            offset >= self.high_watermark,
            "leader's high watermark went back from {} to {offset}",
            self.high_watermark
        );
        self.high_watermark = offset;
        self.assert_offsets();
    }

    /// The offsets come from the local log. A follower's fetch can hold the high watermark back, but never raise it
    /// past the log end.
    fn assert_offsets(&self) {
        let (start, high_watermark, end) = (self.log_start, self.high_watermark, self.log_end);
        assert!(
            start <= high_watermark && high_watermark <= end,
            "leader's offsets are out of order: log start {start}, high watermark {high_watermark}, log end {end}",
        );
        debug_assert!(
            self.epoch_start <= end,
            "leader epoch starts at {}, past the log end {end}",
            self.epoch_start
        );
    }

    fn is_caught_up(&self, follower: &FollowerProgress, now: Monotonic) -> bool {
        follower.log_end == self.log_end || now - follower.last_caught_up <= self.config.lag_ms_max
    }

    /// Whether an append with acks=all may be taken, and be acknowledged: NOT_ENOUGH_REPLICAS before it,
    /// NOT_ENOUGH_REPLICAS_AFTER_APPEND when it would be acknowledged.
    pub fn has_enough_replicas(&self) -> bool {
        self.isr.len() >= self.config.min_insync_replicas.min(self.followers.len() + 1)
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.partition_epoch
    }

    /// Where this epoch begins in the log.
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns whether an in-sync follower holds the high watermark below the start of this epoch. That follower has
    /// every committed record, so no earlier leader had a higher one.
    pub fn is_held_before_epoch(&self) -> bool {
        let holds = |follower: &FollowerProgress| {
            follower.eligible
                && follower.log_end == self.high_watermark
                && self.isr.contains(&follower.replica)
        };
        self.high_watermark < self.epoch_start && self.followers.iter().any(holds)
    }

    /// Returns the committed ISR.
    pub fn isr(&self) -> &[NodeId] {
        &self.isr
    }

    pub fn is_change_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub fn followers(&self) -> &[FollowerProgress] {
        &self.followers
    }

    pub fn follower(&self, replica: NodeId) -> Option<&FollowerProgress> {
        self.followers.iter().find(|follower| follower.replica == replica)
    }

    /// The lowest log start of all replicas whose broker `is_alive`: below it no record is left anywhere.
    pub fn low_watermark(&self, is_alive: impl Fn(NodeId) -> bool) -> Offset {
        let alive = self.followers.iter().filter(|follower| is_alive(follower.replica));
        alive.map(|follower| follower.log_start).fold(self.log_start, Offset::min)
    }
}
