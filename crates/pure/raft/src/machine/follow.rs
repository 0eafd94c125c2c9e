//! Following: fetching from the leader, or from any node that may know the leader.

use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, Offset};

use super::{Raft, State};
use crate::config::PlantedBug;
use crate::peers::{NotReady, Purpose};
use crate::{
    Content, ControlRecord, Destination, Fault, Fetch, FetchSnapshot, Fetched, FetchedBatch, FetchedSnapshot,
    LogPosition, Part, Request, SnapshotPiece, SnapshotProgress,
};

/// How long a leader may let a fetch wait for data.
const FETCH_WAIT_MS_MAX: i64 = 500;

#[derive(Debug)]
pub(super) struct Follower {
    /// When the fetch timeout expires: a voter then requests pre-votes, and an observer queries other nodes.
    pub fetch_by: Monotonic,
    /// Whether this leader has responded to a fetch.
    pub has_fetched: bool,
    /// The snapshot that is being fetched instead of records. It includes every committed record of the log.
    snapshot: Option<Snapshot>,
    /// When to check whether the leader has this node's current endpoints and versions.
    pub update_at: Monotonic,
    /// Whether this leader needs no further UpdateRaftVoter while `kraft.version` is 0.
    pub has_updated: bool,
}

/// A snapshot that is being fetched.
#[derive(Clone, Copy, Debug)]
struct Snapshot {
    id: LogPosition,
    position: i64,
}

impl Follower {
    pub fn new(fetch_by: Monotonic) -> Self {
        Self { fetch_by, has_fetched: false, snapshot: None, update_at: fetch_by, has_updated: false }
    }
}

impl Raft {
    pub(super) fn poll_follower(&mut self, now: Monotonic) {
        let State::Follower(follower) = &self.state else { return };
        let fetch_by = follower.fetch_by;
        if self.may_stand() && self.is_due(now, fetch_by) {
            return self.canvass(now);
        }
        if self.poll_update(now) || !self.may_fetch() {
            return;
        }
        // An observer that gets no response from the leader queries other nodes between its attempts.
        if !self.is_voter() && now >= fetch_by {
            let State::Follower(follower) = &mut self.state else { return };
            follower.fetch_by = now + self.config.fetch_timeout_ms;
            return self.fetch_from_bootstrap(now);
        }
        match self.leader_destination() {
            Some(leader) => match self.peers.ready(now, &leader) {
                Ok(()) => self.fetch_from(now, leader),
                Err(NotReady::Busy) => {}
                Err(NotReady::Paused { until }) => {
                    self.is_due(now, until);
                    self.fetch_from_bootstrap(now);
                }
            },
            None => self.fetch_from_bootstrap(now),
        }
        if !self.is_voter() {
            self.is_due(now, fetch_by);
        }
    }

    pub(super) fn leader_destination(&self) -> Option<Destination> {
        self.destination(self.leader?, &self.leader_endpoints)
    }

    /// Shortens the fetch timeout because the leader is unreachable, which is known at once when its process has
    /// exited. If fetches keep failing briefly, a voter requests pre-votes; voters that still follow the leader reject
    /// them (KIP-996).
    pub(super) fn shorten_fetch_timeout(&mut self, now: Monotonic) {
        if !self.is_voter() {
            return;
        }
        let moment = self.config.election_timeout_ms / 10;
        let stand_at = now + moment + self.random.below(moment.max(1) as u64) as i64;
        if let State::Follower(follower) = &mut self.state {
            follower.fetch_by = follower.fetch_by.min(stand_at);
        }
    }

    /// Allows one fetch at a time. A controller's fetch promises that everything below its offset is synced.
    fn may_fetch(&self) -> bool {
        let is_synced = self.log.flushed >= self.log.end.offset
            || self.config.part == Part::Broker
            || self.config.has_bug(PlantedBug::FetchBeforeFlushed);
        self.fetch.is_none() && !self.installing && is_synced
    }

    /// Fetches from any server that may know the leader.
    pub(super) fn fetch_from_bootstrap(&mut self, now: Monotonic) {
        if !self.may_fetch() {
            return;
        }
        let known = self.bootstrap_servers();
        let mut ready = Vec::new();
        for to in known {
            match self.peers.ready(now, &to) {
                Ok(()) => ready.push(to),
                Err(NotReady::Paused { until }) => _ = self.is_due(now, until),
                Err(NotReady::Busy) => {}
            }
        }
        if !ready.is_empty() {
            let chosen = self.random.below(ready.len() as u64) as usize;
            self.fetch_from(now, ready.swap_remove(chosen));
        }
    }

    /// `controller.quorum.bootstrap.servers`; without it the voters.
    fn bootstrap_servers(&self) -> Vec<Destination> {
        let configured = self.config.bootstrap.iter();
        let mut servers: Vec<Destination> = configured
            .map(|address| Destination { node: None, host: address.host.clone(), port: address.port })
            .collect();
        if servers.is_empty() {
            let configured = self.history.configured();
            let voters = if configured.is_empty() { self.voters() } else { configured };
            let others = voters.iter().filter(|voter| voter.key.id != self.me().id);
            servers = others.filter_map(|voter| self.destination(voter.key.id, &voter.endpoints)).collect();
        }
        let mine = self.config.me.endpoints.iter().find(|endpoint| endpoint.listener == self.config.listener);
        servers
            .retain(|server| mine.is_none_or(|mine| (&mine.host, mine.port) != (&server.host, server.port)));
        servers
    }

    fn fetch_from(&mut self, now: Monotonic, to: Destination) {
        let epoch = self.epoch;
        let snapshot = match &self.state {
            State::Follower(follower) => follower.snapshot,
            _ => None,
        };
        if let Some(Snapshot { id, position }) = snapshot
            && Some(&to) == self.leader_destination().as_ref()
        {
            self.send(now, to, Purpose::FetchSnapshot { epoch, snapshot: id, position }, |raft| {
                Request::FetchSnapshot(FetchSnapshot {
                    replica: raft.me(),
                    epoch,
                    snapshot: id,
                    position,
                    bytes_max: raft.config.fetch_snapshot_bytes_max,
                })
            });
            return;
        }
        let position = self.log.end;
        self.send(now, to, Purpose::Fetch { epoch, position }, |raft| {
            Request::Fetch(Fetch {
                replica: raft.me(),
                epoch,
                position,
                high_watermark: raft.high_watermark.unwrap_or(Offset::NONE),
                wait_ms_max: FETCH_WAIT_MS_MAX,
                bytes_max: raft.config.fetch_bytes_max,
            })
        });
    }

    /// Handles a response from this epoch's leader to a fetch from `position`.
    pub(super) fn fetched(&mut self, now: Monotonic, position: LogPosition, fetched: Fetched) {
        if position != self.log.end || self.installing {
            return;
        }
        // A controller's seed comes from a migration. A leader that lacks it would replace the cluster's state.
        if let Content::Diverging(leaders) | Content::Snapshot(leaders) = fetched.content
            && !self.config.adopts_leaders_seed
            && let Some(migrated) = self.log.snapshots.first()
            && migrated.epoch == LeaderEpoch(0)
            && leaders.offset < migrated.offset
        {
            return self.fault(Fault::MigratedStateLost(migrated.offset));
        }
        let fetch_by = now + self.config.fetch_timeout_ms;
        let State::Follower(follower) = &mut self.state else { return };
        follower.fetch_by = fetch_by;
        follower.has_fetched = true;
        follower.snapshot = None;
        let first_epoch = self.log.snapshots.first().map(|snapshot| snapshot.epoch);
        let has_seed = self.config.adopts_leaders_seed && first_epoch == Some(LeaderEpoch(0));
        match fetched.content {
            Content::Diverging(_) if self.config.has_bug(PlantedBug::KeepDiverged) => {}
            // This replica did not take part in the election, and its seed is longer than the leader's.
            Content::Diverging(leaders)
                if has_seed && self.log.truncation_point(leaders) < self.log.start =>
            {
                match leaders.offset {
                    Offset::ZERO => self.fault(Fault::SeedIgnored),
                    _ => self.start_snapshot(leaders),
                }
            }
            Content::Diverging(leaders) => self.truncate(self.log.truncation_point(leaders)),
            Content::Snapshot(id) => {
                if !self.log.snapshots.contains(&id) && (id.offset > self.log.start || has_seed) {
                    self.start_snapshot(id);
                }
            }
            Content::Batches(batches) => {
                self.take(&batches);
                let high_watermark = fetched.high_watermark.min(self.log.end.offset);
                if high_watermark > Offset::ZERO {
                    self.has_caught_up |= high_watermark == fetched.high_watermark;
                    self.committed(high_watermark);
                }
            }
            Content::Read { .. } => {}
        }
    }

    /// Starts to fetch a snapshot that will replace the log, unless it lacks committed records of that log. A seed
    /// alone may be replaced by a shorter one.
    fn start_snapshot(&mut self, id: LogPosition) {
        if let Some(high_watermark) = self.high_watermark
            && high_watermark > id.offset.max(self.log.start)
        {
            self.fault(Fault::CommittedLost { at: id.offset, high_watermark });
        } else if let State::Follower(follower) = &mut self.state {
            follower.snapshot = Some(Snapshot { id, position: 0 });
        }
    }

    fn truncate(&mut self, offset: Offset) {
        // A snapshot has only committed records, and proves that after a restart too. A seed has none.
        let snapshot = self.log.latest_snapshot().filter(|snapshot| snapshot.epoch > LeaderEpoch(0));
        let high_watermark = self.high_watermark.max(snapshot.map(|it| it.offset)).unwrap_or(Offset::ZERO);
        if offset < high_watermark {
            return self.fault(Fault::CommittedLost { at: offset, high_watermark });
        }
        self.log.truncate(offset);
        self.history.truncate(offset);
        self.out.truncate = Some(offset);
    }

    /// Takes those batches that follow on the log and each other, of no later epoch than the one fetched in: a leader
    /// that was replaced meanwhile may send such.
    fn take(&mut self, batches: &[FetchedBatch]) {
        for batch in batches {
            let LogPosition { epoch, offset } = self.log.end;
            if batch.base != offset || batch.end <= offset || batch.epoch < epoch || batch.epoch > self.epoch
            {
                break;
            }
            self.log.append(batch.epoch, batch.end);
            for (offset, record) in &batch.control {
                self.history.observe(*offset, record);
            }
            self.out.take += 1;
        }
    }

    pub(super) fn fetched_snapshot(
        &mut self,
        now: Monotonic,
        id: LogPosition,
        position: i64,
        error: ErrorCode,
        piece: FetchedSnapshot,
    ) {
        let fetch_by = now + self.config.fetch_timeout_ms;
        let State::Follower(follower) = &mut self.state else { return };
        if !follower.snapshot.is_some_and(|snapshot| snapshot.id == id && snapshot.position == position) {
            return;
        }
        let next = position + i64::from(piece.bytes);
        let fits =
            piece.snapshot == id && piece.position == position && next <= piece.size && piece.bytes > 0;
        if error != ErrorCode::None || !fits {
            follower.snapshot = None;
            return;
        }
        follower.fetch_by = fetch_by;
        let progress = if next < piece.size {
            follower.snapshot = Some(Snapshot { id, position: next });
            SnapshotProgress::More
        } else {
            follower.snapshot = None;
            self.installing = true;
            SnapshotProgress::Complete
        };
        self.out.snapshot = Some(SnapshotPiece { snapshot: id, position, progress });
    }

    pub(super) fn snapshot_installed(&mut self, snapshot: LogPosition, control: &[ControlRecord]) {
        self.installing = false;
        if snapshot.offset < self.log.start {
            // Only a seed is replaced by a shorter snapshot. It may have come from an earlier leader.
            self.high_watermark = None;
        }
        self.log.begin_at(snapshot);
        self.history.restart(snapshot.offset, control);
        self.committed(snapshot.offset);
    }
}
