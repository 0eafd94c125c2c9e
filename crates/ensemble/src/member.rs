//! The synchronous core of a server: the quorum, the database, and the state of all connections.
//!
//! Tasks call it with the time and an event, and take their output from it. It owns no socket and never waits, except
//! for the rare syncs inside the quorum's driver: in an election, a truncation or the installation of a snapshot.

use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use ottla_commit_log::{SyncJob, SyncOutcome};
use ottla_model::{LeaderEpoch, Monotonic, NodeId, Now};
use ottla_quorum::batches::batch_lengths;
use ottla_quorum::snapshot::SnapshotId;
use ottla_quorum::snapshots::{SnapshotJob, SnapshotLimits, Snapshots};
use ottla_quorum::{Driver, QuorumError};
use ottla_raft::{Failure, Token};
use ottla_runtime::random;
use ottla_transport::{Connection, FrameError};
use ottla_zk_protocol::{DecodeError, Encode};
use ottla_znodes::{Command, Database, Snapshot};
use tracing::{info, warn};

use crate::clients::{Clients, NewPassword};
use crate::config::EnsembleConfig;
use crate::outbox::Outbox;
use crate::peer_protocol::{self, PeerMessage};
use crate::peers::Peers;
use crate::session_timers::SessionTimers;
use crate::storage::{Entry, Opened};
use crate::words::{self, Status};

/// A connection is not read while it has this many unsent bytes.
pub const BACKLOG_BYTES_TO_PAUSE: usize = 256 << 10;
/// A write counts as at least this many bytes towards the next snapshot, so that large writes bring it forward.
const WRITE_BYTES_MIN: usize = 1024;
/// The size up to which the log is kept for a member that is catching up.
const RETAINED_LOG_BYTES_MAX: u64 = 2 << 30;
/// The most containers and TTL nodes that one check deletes.
const REAPED_MAX: usize = 10_000;
/// The most sessions in one report to the leader.
const REPORTED_MAX: usize = 100_000;

/// An error after which the server stops.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    #[error("cannot apply the record with zxid {zxid:#x}: {source}")]
    Record { zxid: i64, source: DecodeError },
    #[error("the leader's snapshot is invalid: {0}")]
    Snapshot(#[from] ottla_znodes::SnapshotError),
}

/// A connection, as the core knows it.
#[derive(Clone, Copy)]
pub enum Endpoint {
    Client(u64),
    /// Opened by another member.
    Inbound(NodeId, Token),
    /// Opened by this member.
    Outbound(NodeId),
}

/// What a connection's task does next, apart from sending.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Next {
    Receive,
    Wait,
    Close,
}

/// The leader and epoch under which this member serves clients.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Term {
    leader: NodeId,
    epoch: LeaderEpoch,
}

pub struct Member {
    config: Arc<EnsembleConfig>,
    pub driver: Driver<Entry>,
    pub clients: Clients,
    pub peers: Peers,
    term: Option<Term>,
    /// The epoch of the last record in the database.
    applied_epoch: LeaderEpoch,
    /// The records that the leader appends as one batch when the running sync ends.
    proposals: Vec<Bytes>,
    /// A buffer for the record that is being built.
    record: Vec<u8>,
    timers: SessionTimers,
    snapshots: Snapshots,
    /// A snapshot that is due, until a task takes it.
    pub snapshot_job: Option<(SnapshotJob, Snapshot)>,
    started_at: Monotonic,
    next_sweep: Monotonic,
    next_reap: Monotonic,
}

impl Member {
    /// Joins the quorum. A standalone server is its leader on return, and serves after its first sync.
    pub fn start(
        config: Arc<EnsembleConfig>,
        opened: Opened,
        new_password: NewPassword,
        now: Now,
    ) -> Result<Self, Fault> {
        let after_bytes = config.snapshot_after_writes * WRITE_BYTES_MIN as i64;
        let limits =
            SnapshotLimits { after_bytes, after_ms: 0, retention_bytes: after_bytes, retention_ms: -1 };
        let mut member = Self {
            driver: opened.driver,
            clients: Clients::new(Database::new(config.database(), opened.tree), random::u64(), new_password),
            peers: Peers::default(),
            term: None,
            applied_epoch: opened.snapshot.map_or(LeaderEpoch(0), |(id, _)| id.epoch),
            proposals: Vec::new(),
            record: Vec::new(),
            timers: SessionTimers::default(),
            snapshots: Snapshots::new(limits, opened.snapshot, now),
            snapshot_job: None,
            started_at: now.steady,
            next_sweep: now.steady,
            next_reap: now + config.reap_interval_ms,
            config,
        };
        member.driver.start(now)?;
        member.settle(now)?;
        Ok(member)
    }

    /// Handles the frames that `connection` has received, and queues its output. `waker` is woken when there is more.
    pub fn exchange(
        &mut self,
        now: Now,
        endpoint: Endpoint,
        connection: &mut Connection,
        waker: &Waker,
    ) -> Result<Next, Fault> {
        self.outbox(endpoint).begin_turn(connection.outgoing());
        while self.next(endpoint) == Next::Receive {
            match connection.next_frame() {
                Ok(Some(frame)) => self.receive(now, endpoint, &frame)?,
                Ok(None) => break,
                Err(error) => self.reject_frame(now, endpoint, error),
            }
        }
        self.settle(now)?;
        self.outbox(endpoint).end_turn(connection.outgoing(), waker);
        Ok(self.next(endpoint))
    }

    /// Forgets a connection that has closed or could not be opened.
    pub fn closed(&mut self, now: Now, endpoint: Endpoint) -> Result<(), Fault> {
        match endpoint {
            Endpoint::Client(id) => self.clients.remove(id),
            Endpoint::Inbound(_, token) => self.peers.remove_inbound(token),
            Endpoint::Outbound(voter) => {
                if let Some(id) = self.peers.link(voter).reset() {
                    self.driver.answered(now, id, Err(Failure::Unreachable))?;
                }
            }
        }
        self.settle(now)
    }

    fn outbox(&mut self, endpoint: Endpoint) -> &mut Outbox {
        match endpoint {
            Endpoint::Client(id) => &mut self.clients.get(id).outbox,
            Endpoint::Inbound(_, token) => {
                self.peers.inbound(token).expect("only its own task removes a connection")
            }
            Endpoint::Outbound(voter) => &mut self.peers.link(voter).outbox,
        }
    }

    fn next(&mut self, endpoint: Endpoint) -> Next {
        let outbox = self.outbox(endpoint);
        let (is_closed, is_backlogged) = (outbox.is_closed(), outbox.backlog() >= BACKLOG_BYTES_TO_PAUSE);
        match endpoint {
            _ if is_closed => Next::Close,
            // If both ends of a connection could pause, they could wait for each other.
            Endpoint::Outbound(_) => Next::Receive,
            _ if is_backlogged => Next::Wait,
            Endpoint::Client(id) if !self.clients.get(id).has_room(&self.config) => Next::Wait,
            _ => Next::Receive,
        }
    }

    fn receive(&mut self, now: Now, endpoint: Endpoint, frame: &[u8]) -> Result<(), Fault> {
        match endpoint {
            Endpoint::Client(_) if self.term.is_none() => self.outbox(endpoint).close(),
            Endpoint::Client(id) => {
                if self.clients.receive(now.steady, &self.config, id, frame, &mut self.record) {
                    self.propose();
                }
            }
            Endpoint::Inbound(from, token) => match peer_protocol::read_message(from, frame) {
                Ok(PeerMessage::Quorum(request)) => {
                    self.peers.observe(now.steady, from, &request);
                    self.driver.request(now, token, request)?;
                }
                Ok(PeerMessage::Sessions(ids)) => {
                    ids.into_iter().for_each(|id| self.timers.touch(now.steady, id))
                }
                // A record that cannot be applied would stop every member, at every start.
                Ok(PeerMessage::Forward { record, .. }) if peer_protocol::read_command(record).is_none() => {
                    self.reject_peer(endpoint, from, &"invalid record")
                }
                Ok(PeerMessage::Forward { epoch, record }) => {
                    if self.term == Some(Term { leader: self.config.id, epoch }) {
                        self.proposals.push(Bytes::copy_from_slice(record));
                    }
                }
                Err(error) => self.reject_peer(endpoint, from, &error),
            },
            Endpoint::Outbound(voter) => match peer_protocol::read_reply(frame) {
                Ok(reply) => match self.peers.link(voter).complete(&reply) {
                    Some(id) => self.driver.answered(now, id, Ok(reply))?,
                    None => self.reject_peer(endpoint, voter, &"a response without a request"),
                },
                Err(error) => self.reject_peer(endpoint, voter, &error),
            },
        }
        Ok(())
    }

    fn reject_peer(&mut self, endpoint: Endpoint, member: NodeId, error: &dyn std::fmt::Display) {
        warn!(%member, %error, "closing a connection with a member that sent an invalid frame");
        self.outbox(endpoint).abort();
    }

    /// Closes a connection with an invalid frame length. A four-letter word looks like one, and gets its response.
    fn reject_frame(&mut self, now: Now, endpoint: Endpoint, error: FrameError) {
        let id = match endpoint {
            Endpoint::Client(id) => id,
            Endpoint::Inbound(member, _) | Endpoint::Outbound(member) => {
                return self.reject_peer(endpoint, member, &error);
            }
        };
        let word = match error {
            FrameError::TooLarge { len, .. } if self.clients.get(id).is_new() => {
                words::parse((len as u32).to_be_bytes())
            }
            _ => None,
        };
        if let Some(word) = word {
            let text = words::respond(word, &mut self.status(now));
            self.outbox(endpoint).buffer().extend_from_slice(text.as_bytes());
        } else {
            let hint = if error.is_tls() {
                "; the client uses TLS on a plaintext port"
            } else {
                " (jute.maxbuffer)"
            };
            warn!(client = %self.clients.get(id).address, "closing a client connection: {error}{hint}");
        }
        self.outbox(endpoint).close();
    }

    /// Returns the view for monitoring.
    pub fn status(&mut self, now: Now) -> Status<'_> {
        let mode = self.term.map(|term| match self.driver.raft().is_voter() {
            _ if self.config.members.is_empty() => "standalone",
            _ if term.leader == self.config.id => "leader",
            true => "follower",
            false => "observer",
        });
        let replicas = self.driver.replicas(now);
        let [synced_followers, synced_observers] = [replicas.voters, replicas.observers].map(|replicas| {
            let others = replicas.iter().filter(|(key, _)| key.id != self.config.id);
            others.filter(|(_, at)| at.last_caught_up >= now + -self.config.sync_limit_ms).count()
        });
        let (log_bytes, uptime_ms) = (self.driver.view().size_bytes(), now.steady - self.started_at);
        Status {
            config: &self.config,
            clients: &mut self.clients,
            mode,
            synced_followers,
            synced_observers,
            log_bytes,
            uptime_ms,
        }
    }

    pub fn is_serving(&self) -> bool {
        self.term.is_some()
    }

    /// Sends `self.record` on its way to the log.
    fn propose(&mut self) {
        match self.term {
            Some(term) if term.leader == self.config.id => {
                self.proposals.push(Bytes::copy_from_slice(&self.record))
            }
            Some(term) => peer_protocol::write_forward(
                self.peers.link(term.leader).outbox.buffer(),
                term.epoch,
                &self.record,
            ),
            None => {}
        }
    }

    fn propose_own(&mut self, command: &Command<'_>) {
        Entry::begin(0, &mut self.record);
        command.encode(&mut self.record);
        self.propose();
    }

    /// Returns whether [`Self::begin_sync`] has work.
    pub fn needs_sync(&self) -> bool {
        !self.proposals.is_empty() || self.driver.is_dirty()
    }

    /// Appends all proposals, and returns the sync that makes them durable. Followers fetch them in the meantime.
    pub fn begin_sync(&mut self, now: Now) -> Result<Option<SyncJob>, Fault> {
        let mut rest = &self.proposals[..];
        for length in batch_lengths(rest).expect("a record is smaller than a batch") {
            let values = rest.split_off(..length).expect("the lengths add up to the number of records");
            let records = values.iter().cloned().map(Entry).collect();
            // If this member has just lost its leadership, the term ends below and the clients are disconnected.
            let _ = self.driver.append(now, records, values)?;
        }
        self.proposals.clear();
        self.settle(now)?;
        Ok(self.driver.sync_job())
    }

    pub fn complete_sync(&mut self, now: Now, outcome: SyncOutcome) -> Result<(), Fault> {
        self.driver.synced(now, outcome)?;
        self.settle(now)
    }

    /// Records the end of a snapshot job.
    pub fn complete_snapshot(&mut self, now: Now, id: Option<SnapshotId>) -> Result<(), Fault> {
        self.snapshots.written(id);
        self.snapshots.schedule_clean(now.steady);
        self.clean(now)?;
        self.driver.snapshots_changed(now)?;
        self.settle(now)
    }

    /// Deletes the snapshots and segments that are no longer needed. Returns whether there were any.
    fn clean(&mut self, now: Now) -> Result<bool, QuorumError> {
        Ok(!self.has_lagging_member(now) && self.snapshots.clean(now, &mut self.driver)?)
    }

    /// Returns whether a member is catching up from before this leader's newest snapshot. It then neither writes nor
    /// deletes snapshots; otherwise sustained writes could remove each one before the other member has passed it.
    fn has_lagging_member(&self, now: Now) -> bool {
        let since = now + -self.config.init_limit_ms;
        self.driver.raft().leader() == Some(self.config.id)
            && self.snapshots.newest().is_some_and(|newest| self.peers.is_log_needed(newest.end, since))
            && self.driver.view().size_bytes() < RETAINED_LOG_BYTES_MAX
    }

    /// Returns when [`Self::tick`] is due.
    pub fn deadline(&self) -> Monotonic {
        self.driver.deadline().min(self.next_sweep)
    }

    pub fn tick(&mut self, now: Now) -> Result<(), Fault> {
        self.driver.tick(now)?;
        self.settle(now)?;
        if now.steady >= self.next_sweep {
            self.sweep(now);
            if self.clean(now)? {
                self.driver.snapshots_changed(now)?;
            }
        }
        self.settle(now)
    }

    /// Reports active sessions. A leader also expires sessions, containers and TTL nodes.
    fn sweep(&mut self, now: Now) {
        let interval_ms = (self.config.tick_ms / 4).clamp(5, 500);
        // After a pause of this process, the pings that keep the sessions alive have not been read yet.
        let was_paused = now.steady - self.next_sweep > interval_ms;
        self.next_sweep = now + interval_ms;
        self.peers.time_out(now + -self.config.sync_limit_ms.max(1500));
        let active = self.clients.sweep(now.steady);
        let Some(term) = self.term else { return };
        if term.leader != self.config.id {
            for ids in active.chunks(REPORTED_MAX) {
                peer_protocol::write_sessions(self.peers.link(term.leader).outbox.buffer(), ids);
            }
            return;
        }
        active.into_iter().for_each(|id| self.timers.touch(now.steady, id));
        if !was_paused {
            for session_id in
                self.timers.expired(now.steady, interval_ms, self.clients.database.tree().sessions())
            {
                info!("expiring session {session_id:#x}");
                let session =
                    self.clients.database.tree().attachment(session_id).expect("the session is open");
                self.propose_own(&Command::ExpireSession { session });
            }
        }
        if now.steady >= self.next_reap {
            self.next_reap = now + self.config.reap_interval_ms;
            let reapable = self.clients.database.tree().reapable(now.wall.0).take(REAPED_MAX);
            for path in reapable.map(str::to_owned).collect::<Vec<_>>() {
                info!(path, "deleting a znode, because its TTL has passed or it is an empty container");
                self.propose_own(&Command::Reap { path: &path });
            }
        }
    }

    /// Stops serving. A leader hands over to a successor.
    pub fn shut_down(&mut self, now: Now) -> Result<(), Fault> {
        self.driver.shutdown(now)?;
        self.settle(now)
    }

    /// Carries out what the driver has produced: messages to send, and committed records to apply.
    fn settle(&mut self, now: Now) -> Result<(), Fault> {
        let mut requests = self.driver.take_requests();
        while !requests.is_empty() {
            for outgoing in requests {
                if let Some(failure) = self.peers.send(now.steady, &outgoing) {
                    self.driver.answered(now, outgoing.id, Err(failure))?;
                }
            }
            requests = self.driver.take_requests();
        }
        for (token, reply) in self.driver.take_replies() {
            self.peers
                .inbound(token)
                .into_iter()
                .for_each(|outbox| peer_protocol::write_reply(outbox.buffer(), &reply));
        }
        self.apply_committed(now)?;
        self.update_term();
        Ok(())
    }

    fn apply_committed(&mut self, now: Now) -> Result<(), Fault> {
        let Some(delivery) = self.driver.deliver() else { return Ok(()) };
        if let Some(installed) = delivery.snapshot {
            // The skipped records may have had responses and events for these connections.
            self.clients.close_all("the server has installed a snapshot");
            self.clients.database = Database::new(self.config.database(), installed.records.finish()?);
            self.snapshots.installed(now, installed.id, installed.timestamp);
            self.applied_epoch = installed.id.epoch;
        }
        for batch in &delivery.batches {
            for (zxid, record) in (batch.base.0..).zip(&batch.records) {
                let applied = self.clients.apply(now.steady, zxid, batch.timestamp, &record.0);
                if let Some(session_id) = applied.map_err(|source| Fault::Record { zxid, source })? {
                    self.timers.touch(now.steady, session_id);
                }
            }
            self.clients.database.advance(batch.end.0 - 1);
            self.snapshots.delivered(batch.size_bytes.max(batch.records.len() * WRITE_BYTES_MIN));
            self.applied_epoch = batch.epoch;
        }
        if let Some(last) = delivery.batches.last()
            && !self.has_lagging_member(now)
            && let Some(job) = self.snapshots.due(now, &self.driver, last.end, last.epoch, last.timestamp)
        {
            self.snapshot_job = Some((job, self.clients.database.tree().snapshot()));
        }
        Ok(())
    }

    /// Serves clients while there is a leader in reach, and the database has caught up with its epoch.
    fn update_term(&mut self) {
        let raft = self.driver.raft();
        let is_current = raft.has_caught_up() && self.applied_epoch == raft.epoch();
        let leader = raft.leader().filter(|_| raft.has_live_leader() && is_current);
        let leader =
            leader.filter(|leader| *leader == self.config.id || self.peers.link(*leader).is_fetching);
        let term = leader.map(|leader| Term { leader, epoch: raft.epoch() });
        if term == self.term {
            return;
        }
        let zxid = self.clients.database.tree().last_zxid();
        match term {
            Some(Term { leader, epoch }) => info!(%leader, %epoch, "serving clients from zxid {zxid:#x}"),
            None => info!("not serving clients until a leader is in reach"),
        }
        self.term = term;
        self.proposals.clear();
        self.timers = SessionTimers::default();
        self.clients.close_all("the server has lost its leader");
    }
}
