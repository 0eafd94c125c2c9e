//! The step machine: its states, how it moves between them, and its clock. What it does in each state is in
//! [`election`], [`follow`], [`serve`] and [`membership`], and [`responses`] hands them what peers respond.

mod election;
mod follow;
mod membership;
mod responses;
mod serve;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_model::random::Random;
use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Offset};

use crate::config::PlantedBug;
use crate::leader::Leader;
use crate::peers::{NotReady, Peers, Purpose};
use crate::{
    Actions, Append, Body, Destination, Endpoint, Event, Fault, Identity, Leadership, LogPosition, LogShape,
    Outgoing, Part, Progress, QuorumState, RaftConfig, ReplicaKey, Replicas, Request, RequestId, Response,
    ResponseBody, StartError, Token, Voter, VoterHistory, VoterSet,
};
use follow::Follower;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Knows no leader of its epoch.
    Unattached,
    /// Requests pre-votes, without leaving the old epoch.
    Prospective,
    /// Voted for itself.
    Candidate,
    Leader,
    Follower,
    /// Led this epoch once and does not any more.
    Resigned,
}

#[derive(Debug)]
enum State {
    Unattached {
        election_at: Monotonic,
    },
    Prospective {
        election_at: Monotonic,
        ballots: Ballots,
    },
    Candidate {
        election_at: Monotonic,
        ballots: Ballots,
    },
    /// Waits until its victory is stored.
    Elected {
        granting: BTreeSet<NodeId>,
    },
    Leader(Box<Leader>),
    Follower(Follower),
    Resigned {
        election_at: Monotonic,
        unnotified: BTreeSet<NodeId>,
        successors: Vec<ReplicaKey>,
    },
}

/// The votes that a candidate has been granted or denied.
#[derive(Debug, Default)]
struct Ballots {
    granted: BTreeSet<NodeId>,
    rejected: BTreeSet<NodeId>,
}

/// The quorum as one node sees it. Owned and stepped by one thread.
#[derive(Debug)]
pub struct Raft {
    config: RaftConfig,
    /// The voter sets along `log`, truncated with it. The latest applies even before it is committed.
    history: VoterHistory,
    /// The log as it is once the driver has performed all actions so far.
    log: LogShape,
    /// The highest epoch that this node has entered. It never decreases, and a rise clears `voted` and `leader`.
    epoch: LeaderEpoch,
    /// The replica that this node voted for in this epoch.
    voted: Option<ReplicaKey>,
    /// The leader of this epoch, once known. It stays this node after this node has resigned.
    leader: Option<NodeId>,
    /// The endpoints of `leader`. Empty if unknown.
    leader_endpoints: Arc<[Endpoint]>,
    /// The role in `epoch`, with its timers. A node leads an epoch at most once, even across restarts.
    state: State,
    /// The offset below which records are committed, or `None` until one is known. It never passes the log end, and
    /// decreases only when a shorter seed replaces the log.
    high_watermark: Option<Offset>,
    /// Whether `high_watermark` has ever been that of a leader, and not just the end of a lagging log.
    has_caught_up: bool,
    /// Whether the driver is installing a complete snapshot. The node neither fetches nor stands for election then.
    installing: bool,
    /// The current fetch. An earlier one may still be in flight, but its response is ignored.
    fetch: Option<RequestId>,
    /// The requests in flight, and the back-off of each destination.
    peers: Peers,
    /// Seeded from `config`, so that a run can be repeated.
    random: Random,
    /// Set by [`Event::Shutdown`], and never cleared.
    stopping: bool,
    /// Voters whose last request failed as unreachable, since this node last led or learned of a leader.
    unreached: BTreeSet<NodeId>,
    /// The log end in the latest vote request of each voter. Only a node with an empty log uses them.
    log_ends: BTreeMap<NodeId, LogPosition>,
    /// Whether no other voter stood for election within an election timeout while this node was stopping.
    left_alone: bool,
    /// The last state that the driver was asked to store. It is current after each step.
    stored: QuorumState,
    /// The number of stores that the driver has not confirmed. No message leaves until it is zero.
    storing: usize,
    /// The responses that wait for `storing` to reach zero.
    held_responses: Vec<(Token, Response)>,
    /// The same for requests.
    held_requests: Vec<Outgoing>,
    /// The earliest timer, or [`Monotonic::MAX`]. Each step computes it again.
    deadline: Monotonic,
    /// Why the machine has stopped. Every later step returns only this.
    fault: Option<Fault>,
    /// The actions of the current step.
    out: Actions,
}

impl Raft {
    /// `stored` is what `quorum-state` says, `log` what the log holds and `history` its voters.
    pub fn new(
        config: RaftConfig,
        stored: QuorumState,
        log: LogShape,
        history: VoterHistory,
    ) -> Result<Self, StartError> {
        let (found, supported) = (history.kraft_version(), config.me.kraft_version);
        if !supported.contains(found) {
            return Err(StartError::KRaftVersion { found, supported });
        }
        if history.latest().is_empty() && config.bootstrap.is_empty() && history.configured().is_empty() {
            return Err(StartError::NoPeers);
        }
        let random = Random::new(config.seed);
        Ok(Self {
            history,
            log,
            epoch: stored.epoch,
            voted: stored.voted,
            leader: stored.leader,
            leader_endpoints: Arc::new([]),
            state: State::Unattached { election_at: Monotonic::MAX },
            high_watermark: None,
            has_caught_up: false,
            installing: false,
            fetch: None,
            peers: Peers::default(),
            random,
            stopping: false,
            unreached: BTreeSet::new(),
            log_ends: BTreeMap::new(),
            left_alone: false,
            stored,
            storing: 0,
            held_responses: Vec::new(),
            held_requests: Vec::new(),
            deadline: Monotonic::MAX,
            fault: None,
            out: Actions::default(),
            config,
        })
    }

    pub fn step(&mut self, now: Monotonic, event: Event) -> Actions {
        self.deadline = Monotonic::MAX;
        if self.fault.is_some() {
            return self.finish();
        }
        match event {
            Event::Start => self.start(now),
            Event::Tick => {}
            Event::Stored => {
                self.storing = self.storing.checked_sub(1).expect("invariant: a store is pending")
            }
            Event::Flushed { end } => self.flushed_to(now, end),
            Event::Propose { records } => self.propose(now, records),
            Event::Request { token, request } => self.requested(now, token, request),
            Event::Answered { id, result } => self.on_response(now, id, result),
            Event::SnapshotInstalled { snapshot, control } => self.snapshot_installed(snapshot, &control),
            Event::SnapshotsChanged { log_start, snapshots } => {
                self.log.snapshots = snapshots;
                self.log.move_start(log_start);
                self.history.trim(log_start);
            }
            Event::SetKRaftVersion(version) => self.set_kraft_version(now, version),
            Event::Resign => self.resign(now),
            Event::Shutdown => {
                self.stopping = true;
                self.resign(now);
            }
        }
        self.poll(now);
        self.finish()
    }

    pub fn role(&self) -> Role {
        match self.state {
            State::Unattached { .. } => Role::Unattached,
            State::Prospective { .. } => Role::Prospective,
            State::Candidate { .. } | State::Elected { .. } => Role::Candidate,
            State::Leader(_) => Role::Leader,
            State::Follower(_) => Role::Follower,
            State::Resigned { .. } => Role::Resigned,
        }
    }

    pub fn is_leader(&self) -> bool {
        self.role() == Role::Leader
    }

    /// The leader of [`Self::epoch`], if this node leads or follows it.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader.filter(|_| matches!(self.state, State::Leader(_) | State::Follower(_)))
    }

    /// Returns whether this node leads, or follows a leader that has responded to a fetch. A voter stops following
    /// at its fetch timeout, but an observer only when it learns of another epoch.
    pub fn has_live_leader(&self) -> bool {
        match &self.state {
            State::Leader(_) => true,
            State::Follower(follower) => follower.has_fetched,
            _ => false,
        }
    }

    /// Returns the node that this one voted for in [`Self::epoch`].
    pub fn vote(&self) -> Option<NodeId> {
        self.voted.map(|key| key.id)
    }

    /// Where the leader is reached, by listener; empty where not known.
    pub fn leader_endpoints(&self) -> &[Endpoint] {
        &self.leader_endpoints
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Where the next batch goes.
    pub fn end(&self) -> LogPosition {
        self.log.end
    }

    /// Everything of the log below is known to be synced.
    pub fn flushed(&self) -> Offset {
        self.log.flushed
    }

    /// Everything below is committed. Never goes back; `None` until something is known to be.
    pub fn high_watermark(&self) -> Option<Offset> {
        self.high_watermark
    }

    /// Returns whether this node has at some time since its start had every record that a leader knew to be committed.
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// First offset of this leader's epoch.
    pub fn epoch_start(&self) -> Option<Offset> {
        match &self.state {
            State::Leader(leader) => Some(leader.epoch_start),
            _ => None,
        }
    }

    pub fn voters(&self) -> &VoterSet {
        self.history.latest()
    }

    pub fn history(&self) -> &VoterHistory {
        &self.history
    }

    /// Returns the voter that has this node's id but a different directory id. Such a voter leaves this node without a
    /// vote until an operator changes the voter set.
    pub fn voter_with_other_directory(&self) -> Option<ReplicaKey> {
        let voter = self.voters().get(self.me().id)?;
        (!self.voters().contains(self.me()) && !self.config.auto_join).then_some(voter.key)
    }

    /// When [`Event::Tick`] is due; [`Monotonic::MAX`]: never.
    pub fn deadline(&self) -> Monotonic {
        self.deadline
    }

    /// Returns whether the node may exit after [`Event::Shutdown`]: it is no longer needed to elect a successor, or no
    /// remaining voter could be elected.
    pub fn may_stop(&self) -> bool {
        !self.is_voter()
            || self.voters().is_only_voter(self.me())
            || matches!(self.state, State::Follower(_))
            || self.left_alone
            || self.is_cut_off()
    }

    /// Whether so few voters could be reached that none of them can lead.
    pub fn is_cut_off(&self) -> bool {
        let reached = self.voters().ids().filter(|id| !self.unreached.contains(id)).count();
        self.is_voter() && reached < self.voters().majority()
    }

    /// Voters and observers with their progress, for DescribeQuorum; empty unless leader. The leader itself is
    /// as far as its log, synced or not, and is always caught up.
    pub fn progress(&self, now: Monotonic) -> Replicas {
        let State::Leader(leader) = &self.state else { return Replicas::default() };
        let me = self.me();
        let voters = leader.voters().map(|(key, progress)| {
            if key.id != me.id {
                return (key, progress);
            }
            let end = self.log.end.offset;
            (key, Progress { end_offset: end, last_fetch: now, leaders_end: end, last_caught_up: now })
        });
        Replicas { voters: voters.collect(), observers: leader.observers(now).collect() }
    }

    fn me(&self) -> ReplicaKey {
        self.config.me.key
    }

    /// Returns whether this node has a vote.
    pub fn is_voter(&self) -> bool {
        self.config.part == Part::Controller && self.voters().contains(self.me())
    }

    fn my_entry(&self) -> Voter {
        let Identity { key, endpoints, kraft_version } = self.config.me.clone();
        Voter { key, endpoints, kraft_version }
    }

    fn start(&mut self, now: Monotonic) {
        assert_eq!(self.storing, 0, "the Start event was delivered twice");
        let election_at = self.election_time(now);
        let log_epoch = self.log.end.epoch;
        if self.epoch < log_epoch {
            (self.epoch, self.voted, self.leader) = (log_epoch, None, None);
        }
        if self.leader == Some(self.me().id) && self.config.has_bug(PlantedBug::LeadAgain) {
            let granting = self.voters().ids().collect();
            self.state = State::Elected { granting };
        } else if self.leader == Some(self.me().id) {
            let unnotified = self.other_voters();
            // Responses that name this epoch's leader also include its endpoints.
            self.leader_endpoints = self.config.me.endpoints.clone().into();
            self.state = State::Resigned { election_at, unnotified, successors: Vec::new() };
        } else if let Some(leader) = self.leader
            && let Some(voter) = self.voters().get(leader)
            && !voter.endpoints.is_empty()
        {
            let endpoints = voter.endpoints.clone().into();
            self.follow(now, self.epoch, leader, endpoints);
        } else {
            // A candidate of this epoch may have lost the log end that it campaigned with, so it stands again in the
            // next epoch.
            self.state = State::Unattached { election_at };
        }
        if self.voters().is_only_voter(self.me()) && self.may_stand() {
            self.canvass(now);
        }
    }

    /// A key as `quorum-state` keeps it: without the directory while kraft.version is 0.
    fn stored_form(&self, key: ReplicaKey) -> ReplicaKey {
        if self.history.kraft_version() == 0 { ReplicaKey::new(key.id, ottla_model::Uuid::ZERO) } else { key }
    }

    /// What must survive a crash from here on.
    fn durable(&self) -> QuorumState {
        let voted = self.voted.map(|key| self.stored_form(key)).filter(|_| self.leader != Some(self.me().id));
        QuorumState { epoch: self.epoch, leader: self.leader, voted }
    }

    fn election_time(&mut self, now: Monotonic) -> Monotonic {
        let timeout = self.config.election_timeout_ms;
        now + timeout + self.random.below(timeout as u64) as i64
    }

    /// Moves to another state. Requests that were waiting on this leader get an error response.
    fn enter(&mut self, state: State) {
        if let State::Leader(leader) = std::mem::replace(&mut self.state, state) {
            for parked in leader.parked {
                self.respond(parked.token, ErrorCode::NotLeaderOrFollower, self.empty_fetch());
            }
            if let Some(change) = leader.change {
                self.respond_to_change(&change, ErrorCode::NotLeaderOrFollower, None);
            }
        }
    }

    /// Enters an epoch that is above this node's.
    fn enter_epoch(&mut self, epoch: LeaderEpoch) {
        assert!(epoch > self.epoch);
        (self.epoch, self.voted, self.leader) = (epoch, None, None);
        self.leader_endpoints = Arc::new([]);
    }

    /// In this epoch or a new one; `leader` is one that cannot be reached.
    fn detach(&mut self, now: Monotonic, epoch: LeaderEpoch, leader: Option<NodeId>) {
        let election_at = match &self.state {
            State::Unattached { election_at }
            | State::Candidate { election_at, .. }
            | State::Resigned { election_at, .. } => *election_at,
            State::Prospective { election_at, ballots } if ballots.rejected.is_empty() => *election_at,
            _ => self.election_time(now),
        };
        if epoch > self.epoch {
            self.enter_epoch(epoch);
            self.leader = leader;
        }
        self.fetch = None;
        self.enter(State::Unattached { election_at });
    }

    fn follow(&mut self, now: Monotonic, epoch: LeaderEpoch, leader: NodeId, endpoints: Arc<[Endpoint]>) {
        if epoch > self.epoch {
            self.enter_epoch(epoch);
        }
        self.leader = Some(leader);
        self.leader_endpoints = endpoints;
        self.fetch = None;
        self.enter(State::Follower(Follower::new(now + self.config.fetch_timeout_ms)));
    }

    /// Returns whether an epoch named by another node may be entered. No message may use up more than half of the
    /// remaining epochs, because no leader could be elected after the last one.
    fn leaves_room(&self, epoch: LeaderEpoch) -> bool {
        epoch.0 <= self.epoch.0.midpoint(i32::MAX)
    }

    /// Records the leader that another node reports. Returns false if this contradicts the epoch's known leader, or if
    /// the epoch is implausible.
    fn adopt(&mut self, now: Monotonic, heard: &Leadership) -> bool {
        let Leadership { epoch, leader, .. } = *heard;
        if epoch < self.epoch {
            return true;
        }
        if !self.leaves_room(epoch) {
            return false;
        }
        let endpoints = match leader.and_then(|leader| self.voters().get(leader)) {
            Some(voter) if heard.endpoints.is_empty() => voter.endpoints.clone().into(),
            _ => heard.endpoints.clone(),
        };
        match leader {
            Some(leader) if leader == self.me().id => epoch == self.epoch && self.leader == Some(leader),
            Some(leader) if epoch == self.epoch && self.leader.is_some_and(|known| known != leader) => false,
            Some(leader) if endpoints.is_empty() => {
                if epoch > self.epoch {
                    self.detach(now, epoch, Some(leader));
                }
                true
            }
            Some(leader) => {
                // A node that requests votes because this leader is silent continues to do so.
                let is_known = epoch == self.epoch && self.leader == Some(leader);
                if !is_known || endpoints.len() > self.leader_endpoints.len() {
                    self.follow(now, epoch, leader, endpoints);
                }
                true
            }
            None => {
                if epoch > self.epoch {
                    self.detach(now, epoch, None);
                }
                true
            }
        }
    }

    fn leadership(&self) -> Leadership {
        Leadership { epoch: self.epoch, leader: self.leader, endpoints: self.leader_endpoints.clone() }
    }

    fn respond(&mut self, token: Token, error: ErrorCode, body: ResponseBody) {
        let response = Response { error, message: None, leadership: self.leadership(), body };
        self.out.answers.push((token, response));
    }

    fn requested(&mut self, now: Monotonic, token: Token, request: Request) {
        match request {
            Request::Vote(vote) => self.on_vote_request(now, token, vote),
            Request::BeginQuorumEpoch(begin) => self.on_begin_quorum_epoch(now, token, begin),
            Request::EndQuorumEpoch(end) => self.on_end_quorum_epoch(now, token, end),
            Request::Fetch(fetch) => self.serve_fetch(now, token, fetch),
            Request::FetchSnapshot(fetch) => self.serve_snapshot(now, token, fetch),
            Request::AddVoter(add) => self.add_voter(now, token, add),
            Request::RemoveVoter(key) => self.remove_voter(now, token, key),
            Request::UpdateVoter(update) => self.update_voter(now, token, update),
            Request::ApiVersions => {
                let kraft_version = Some(self.config.me.kraft_version);
                self.respond(token, ErrorCode::None, ResponseBody::ApiVersions { kraft_version });
            }
        }
    }

    fn flushed_to(&mut self, now: Monotonic, end: Offset) {
        assert!(
            end <= self.log.end.offset,
            "flushed offset {end} is past the log end offset {}",
            self.log.end
        );
        self.log.flushed = self.log.flushed.max(end);
        if let State::Leader(leader) = &mut self.state
            && self.history.latest().contains(self.config.me.key)
        {
            leader.progressed(now, self.config.me.key, self.log.flushed, self.log.end.offset);
            if self.config.has_bug(PlantedBug::CommitAlone) {
                self.committed(self.log.end.offset);
            }
            self.advance(now);
        }
    }

    fn propose(&mut self, now: Monotonic, records: u32) {
        if self.is_leader() {
            self.append(now, Body::Proposed { records });
        }
    }

    /// Appends as leader; returns the offset of the batch's last record.
    fn append(&mut self, now: Monotonic, body: Body) -> Offset {
        let check_quorum_at = self.check_quorum_time(now);
        let State::Leader(leader) = &mut self.state else { unreachable!("only a leader can append") };
        let base = self.log.end.offset;
        let count = match &body {
            Body::Control(records) => records.len() as i64,
            Body::Proposed { records } => i64::from(*records),
        };
        assert!(count > 0, "cannot append an empty batch");
        self.log.append(self.epoch, base + count);
        if let Body::Control(records) = &body {
            for (offset, record) in (base.0..).zip(records) {
                self.history.observe(Offset(offset), record);
            }
            leader.set_voters(self.history.latest());
            // The new voters get a full period to fetch, because a sole voter has not been tracking any.
            leader.check_quorum_at = check_quorum_at;
        }
        self.out.append.push(Append { base, epoch: self.epoch, body });
        self.wake_fetches(now);
        base + (count - 1)
    }

    /// Moves the high watermark of a leader, and what waits for it.
    fn advance(&mut self, now: Monotonic) {
        let State::Leader(leader) = &mut self.state else { return };
        let Some(moved) = leader.advance() else { return };
        self.has_caught_up = true;
        self.committed(moved);
        self.wake_fetches(now);
        self.change_committed(now, moved);
    }

    fn committed(&mut self, high_watermark: Offset) {
        if self.high_watermark.is_none_or(|known| known < high_watermark) {
            self.high_watermark = Some(high_watermark);
            self.out.high_watermark = Some(high_watermark);
        }
    }

    fn fault(&mut self, fault: Fault) {
        self.fault.get_or_insert(fault);
    }

    /// Does what is due, until nothing is.
    fn poll(&mut self, now: Monotonic) {
        while self.fault.is_none() {
            let before = (self.role(), self.epoch);
            self.give_up_waiting(now);
            match self.state {
                State::Unattached { election_at } => self.poll_unattached(now, election_at),
                State::Prospective { election_at, .. } => self.poll_prospective(now, election_at),
                State::Candidate { election_at, .. } => self.poll_candidate(now, election_at),
                State::Elected { .. } => self.poll_elected(now),
                State::Leader(_) => self.poll_leader(now),
                State::Follower(_) => self.poll_follower(now),
                State::Resigned { election_at, .. } => self.poll_resigned(now, election_at),
            }
            if before == (self.role(), self.epoch) {
                break;
            }
        }
    }

    /// About to stop, waits for a successor no longer than for an election.
    fn give_up_waiting(&mut self, now: Monotonic) {
        if let State::Unattached { election_at } | State::Resigned { election_at, .. } = self.state
            && self.stopping
            && self.is_due(now, election_at)
        {
            self.left_alone = true;
        }
    }

    /// Whether `at` has come; if not, the machine wants to be woken then.
    fn is_due(&mut self, now: Monotonic, at: Monotonic) -> bool {
        if now < at {
            self.deadline = self.deadline.min(at);
        }
        now >= at
    }

    /// Sends if the destination is free; if it is paused, wakes up when the pause is over.
    fn send(
        &mut self,
        now: Monotonic,
        to: Destination,
        purpose: Purpose,
        request: impl FnOnce(&Self) -> Request,
    ) -> bool {
        match self.peers.ready(now, &to) {
            Ok(()) => {
                let request = request(self);
                let id = self.peers.send(to.clone(), purpose);
                if matches!(purpose, Purpose::Fetch { .. } | Purpose::FetchSnapshot { .. }) {
                    self.fetch = Some(id);
                }
                self.out.requests.push(Outgoing { id, to, request });
                true
            }
            Err(NotReady::Paused { until }) => {
                self.is_due(now, until);
                false
            }
            Err(NotReady::Busy) => false,
        }
    }

    /// Where a node is reached over the listener of the quorum.
    fn destination(&self, node: NodeId, endpoints: &[Endpoint]) -> Option<Destination> {
        let endpoint = endpoints.iter().find(|endpoint| endpoint.listener == self.config.listener)?;
        Some(Destination { node: Some(node), host: endpoint.host.clone(), port: endpoint.port })
    }

    fn voter_destination(&self, voter: NodeId) -> Option<Destination> {
        self.destination(voter, &self.voters().get(voter)?.endpoints)
    }

    fn other_voters(&self) -> BTreeSet<NodeId> {
        self.voters().ids().filter(|id| *id != self.me().id).collect()
    }

    /// Takes the orders of this step. What others may rely on waits for the stores.
    fn finish(&mut self) -> Actions {
        if self.fault.is_some() {
            return Actions { fault: self.fault.clone(), ..Actions::default() };
        }
        if let Some(high_watermark) = self.high_watermark {
            let end = self.log.end.offset;
            assert!(
                high_watermark <= end,
                "high watermark {high_watermark} is past the log end offset {end}"
            );
        }
        let durable = self.durable();
        if durable != self.stored {
            assert!(
                self.epoch >= self.stored.epoch,
                "epoch went back from {} to {}",
                self.stored.epoch,
                self.epoch
            );
            self.stored = durable.clone();
            self.storing += 1;
            self.out.store = Some(durable);
        }
        let mut out = std::mem::take(&mut self.out);
        self.held_responses.append(&mut out.answers);
        self.held_requests.append(&mut out.requests);
        if self.storing == 0 || self.config.has_bug(PlantedBug::RespondBeforeStored) {
            out.answers = std::mem::take(&mut self.held_responses);
            out.requests = std::mem::take(&mut self.held_requests);
        }
        out
    }
}
