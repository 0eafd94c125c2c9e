//! Client connections on this member: the handshake, the order of requests, and applying committed commands.
//!
//! A write goes to the log on arrival. Any other request waits in its connection's queue until the writes before it
//! are applied, and then runs before the next record is, so it cannot see the connection's later writes.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use foldhash::HashMap;
use ottla_model::{Millis, Monotonic};
use ottla_zk_protocol::{
    ConnectRequest, ConnectResponse, Decode, DecodeError, Encode, PASSWORD_BYTES, write_frame,
};
use ottla_znodes::{Command, ConnectionId, Database, Flow, Outcome};
use tracing::{debug, warn};

use crate::config::EnsembleConfig;
use crate::outbox::Outbox;
use crate::storage::Entry;

/// The time within which a connection must have a session.
const HANDSHAKE_TIMEOUT_MS: i64 = 30_000;
/// A connection is not read while its queued requests have this many bytes.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// A connection with this many unsent bytes is closed. Events and queued reads cannot wait for a slow client.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// While all connections together have more unsent bytes than this, the one with the most is closed.
const BACKLOG_BYTES_TOTAL_MAX: usize = 256 << 20;

/// The source of the passwords of new sessions.
pub type NewPassword = fn() -> [u8; PASSWORD_BYTES];

/// One client connection.
pub struct Client {
    pub address: SocketAddr,
    pub outbox: Outbox,
    stage: Stage,
    /// The requests without a response, oldest first. The first one is a write.
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    opened_at: Monotonic,
    /// Whether a request has arrived since the last report to the leader.
    is_active: bool,
    pub received: u64,
}

enum Stage {
    New,
    /// The command that opens or resumes the session is on its way through the log.
    Connecting {
        password: [u8; PASSWORD_BYTES],
        read_only: Option<bool>,
    },
    Open {
        session_id: i64,
    },
}

struct Queued {
    arrived: Monotonic,
    bytes: usize,
    /// The request, unless it is a write.
    read: Option<Box<[u8]>>,
}

impl Client {
    pub fn session_id(&self) -> Option<i64> {
        if let Stage::Open { session_id } = self.stage { Some(session_id) } else { None }
    }

    pub fn is_new(&self) -> bool {
        matches!(self.stage, Stage::New)
    }

    pub fn outstanding(&self) -> usize {
        self.queue.len()
    }

    /// Returns whether the next request can be accepted. The task is woken when that changes.
    pub fn has_room(&self, config: &EnsembleConfig) -> bool {
        !matches!(self.stage, Stage::Connecting { .. })
            && self.queue.len() < config.outstanding_max
            && self.queued_bytes < QUEUED_BYTES_MAX
    }

    fn send(&mut self, frame: &[u8]) {
        if !self.outbox.is_closed() {
            self.outbox.buffer().extend_from_slice(frame);
            self.limit_backlog(BACKLOG_BYTES_MAX);
        }
    }

    fn read(&mut self, database: &mut Database, id: u64, request: &[u8]) {
        if self.outbox.is_closed() {
            return;
        }
        match database.read(ConnectionId(id), request, self.outbox.buffer()) {
            Flow::Continue => self.limit_backlog(BACKLOG_BYTES_MAX),
            Flow::Close(reason) => self.close(reason),
        }
    }

    fn limit_backlog(&mut self, bytes_max: usize) {
        let bytes = self.outbox.backlog();
        if bytes > bytes_max {
            warn!(client = %self.address, bytes, "closing a connection that does not read its responses and events");
            self.outbox.abort();
        }
    }

    fn close(&mut self, reason: &str) {
        debug!(client = %self.address, reason, "closing a client connection");
        self.outbox.close();
    }
}

/// The counters of `srvr` and `mntr`.
#[derive(Default)]
pub struct Traffic {
    pub received: u64,
    pub sent: u64,
    pub completed: u64,
    pub latency_ms_sum: i64,
    pub latency_ms_min: Option<i64>,
    pub latency_ms_max: i64,
    pub rejected_sessions: u64,
}

impl Traffic {
    fn complete(&mut self, latency_ms: i64) {
        self.sent += 1;
        self.completed += 1;
        self.latency_ms_sum += latency_ms;
        self.latency_ms_min = Some(self.latency_ms_min.map_or(latency_ms, |min| min.min(latency_ms)));
        self.latency_ms_max = self.latency_ms_max.max(latency_ms);
    }
}

/// The database with the connections that use it.
pub struct Clients {
    pub database: Database,
    pub traffic: Traffic,
    /// When a request was last served without waiting for a write.
    pub last_read_at: Monotonic,
    connections: HashMap<u64, Client>,
    /// The connection of each session on this member.
    by_session: BTreeMap<i64, u64>,
    /// Sessions whose connection closed before its last request was reported.
    unreported: Vec<i64>,
    /// Starts at a random number, so that the ids in the log tell members and their restarts apart.
    last_id: u64,
    new_password: NewPassword,
}

impl Clients {
    pub fn new(database: Database, seed: u64, new_password: NewPassword) -> Self {
        let (connections, by_session, unreported) = Default::default();
        Self {
            database,
            traffic: Traffic::default(),
            last_read_at: Monotonic::NONE,
            connections,
            by_session,
            unreported,
            last_id: seed >> 1,
            new_password,
        }
    }

    /// Registers a connection and returns its id, which is never 0.
    pub fn open(&mut self, now: Monotonic, address: SocketAddr) -> u64 {
        let (outbox, queue) = Default::default();
        let client = Client {
            address,
            outbox,
            stage: Stage::New,
            queue,
            queued_bytes: 0,
            opened_at: now,
            is_active: false,
            received: 0,
        };
        self.last_id += 1;
        self.connections.insert(self.last_id, client);
        self.last_id
    }

    /// Forgets a connection whose task has ended.
    pub fn remove(&mut self, id: u64) {
        let Some(client) = self.connections.remove(&id) else { return };
        if let Some(session_id) = client.session_id() {
            self.database.close(ConnectionId(id));
            self.unreported.extend(client.is_active.then_some(session_id));
            if self.by_session.get(&session_id) == Some(&id) {
                self.by_session.remove(&session_id);
            }
        }
    }

    pub fn get(&mut self, id: u64) -> &mut Client {
        self.connections.get_mut(&id).expect("a connection is removed only by its own task")
    }

    /// Returns the connections in the order in which they were opened.
    pub fn sorted(&self) -> Vec<&Client> {
        let by_id: BTreeMap<_, _> = self.connections.iter().collect();
        by_id.into_values().collect()
    }

    pub fn reset_counters(&mut self) {
        self.connections.values_mut().for_each(|client| client.received = 0);
    }

    /// Closes every connection that has begun its handshake.
    pub fn close_all(&mut self, reason: &str) {
        self.close_where(reason, |client| !client.is_new());
    }

    fn close_where(&mut self, reason: &str, condition: impl Fn(&Client) -> bool) {
        // In a fixed order, for the simulator.
        let selected: BTreeMap<_, _> =
            self.connections.iter_mut().filter(|(_, client)| condition(client)).collect();
        selected.into_values().for_each(|client| client.close(reason));
    }

    /// Enforces the limits on handshakes and unsent bytes. Returns the sessions that were active since the last call.
    pub fn sweep(&mut self, now: Monotonic) -> Vec<i64> {
        let is_late =
            |client: &Client| client.session_id().is_none() && now - client.opened_at > HANDSHAKE_TIMEOUT_MS;
        self.close_where("the handshake timed out", is_late);
        let mut backlog: usize = self.connections.values().map(|client| client.outbox.backlog()).sum();
        while backlog > BACKLOG_BYTES_TOTAL_MAX {
            let open = self.connections.values_mut().filter(|client| !client.outbox.is_closed());
            let Some(slowest) = open.max_by_key(|client| client.outbox.backlog()) else { break };
            backlog -= slowest.outbox.backlog();
            slowest.limit_backlog(0);
            slowest.outbox.close();
        }
        let mut active = std::mem::take(&mut self.unreported);
        for client in self.connections.values_mut() {
            // A connection that waits for the log may not be read, so its pings would go unnoticed.
            if std::mem::take(&mut client.is_active) || !client.queue.is_empty() {
                active.extend(client.session_id());
            }
        }
        active.sort_unstable();
        active
    }

    /// Handles a frame. Returns true if it has left a record for the log in `record`.
    pub fn receive(
        &mut self,
        now: Monotonic,
        config: &EnsembleConfig,
        id: u64,
        frame: &[u8],
        record: &mut Vec<u8>,
    ) -> bool {
        let Some(client) = self.connections.get_mut(&id) else { return false };
        self.traffic.received += 1;
        client.received += 1;
        client.is_active = true;
        Entry::begin(id, record);
        if client.is_new() {
            return self
                .handshake(config, id, frame, record)
                .map_err(|reason| self.get(id).close(reason))
                .is_ok();
        }
        let is_write = self.database.prepare(ConnectionId(id), frame, record);
        if is_write || !(client.queue.is_empty() || ottla_znodes::is_auth(frame)) {
            let bytes = if is_write { record.len() } else { frame.len() };
            client.queued_bytes += bytes;
            client.queue.push_back(Queued { arrived: now, bytes, read: (!is_write).then(|| frame.into()) });
        } else {
            client.read(&mut self.database, id, frame);
            self.traffic.complete(0);
            self.last_read_at = now;
        }
        is_write
    }

    fn handshake(
        &mut self,
        config: &EnsembleConfig,
        id: u64,
        mut frame: &[u8],
        record: &mut Vec<u8>,
    ) -> Result<(), &'static str> {
        let request = ConnectRequest::decode(&mut frame).map_err(|_| "the first frame is not a handshake")?;
        let ConnectRequest { session_id, read_only, .. } = request;
        if request.last_zxid_seen > self.database.tree().last_zxid() {
            return Err("the client has seen a later zxid than this server");
        }
        let password = if session_id == 0 {
            if self.database.tree().sessions().len() >= config.sessions_max {
                self.traffic.rejected_sessions += 1;
                if self.traffic.rejected_sessions.is_power_of_two() {
                    warn!(
                        count = self.traffic.rejected_sessions,
                        "rejected new sessions because maxSessions is reached"
                    );
                }
                return Err("maxSessions is reached");
            }
            (self.new_password)()
        } else if let Ok(given) = request.password.try_into() {
            given
        } else {
            write_frame(self.get(id).outbox.buffer(), &ConnectResponse::expired(read_only));
            return Err("the session's password is wrong");
        };
        let timeout_ms =
            request.timeout_ms.clamp(*config.session_timeouts_ms.start(), *config.session_timeouts_ms.end());
        Command::Connect { session_id, password: &password, timeout_ms }.encode(record);
        self.get(id).stage = Stage::Connecting { password, read_only };
        Ok(())
    }

    /// Applies a committed record, and sends its events and its response. Returns a session that it connected.
    pub fn apply(
        &mut self,
        now: Monotonic,
        zxid: i64,
        time: Millis,
        record: &[u8],
    ) -> Result<Option<i64>, DecodeError> {
        let (id, command) = Entry::split(record)?;
        let Self { database, connections, by_session, traffic, .. } = self;
        let outcome = database.apply(zxid, time.0, command, |watcher, event| {
            traffic.sent += 1;
            connections.get_mut(&watcher.0).into_iter().for_each(|client| client.send(event));
        })?;
        let mut origin = connections.get_mut(&id).filter(|client| !client.outbox.is_closed());
        let (left, opened) = match outcome {
            Outcome::Response { frame, .. } => {
                let Some(client) = origin else { return Ok(None) };
                client.send(frame);
                let mut answered = client.queue.pop_front();
                while let Some(Queued { arrived, bytes, read }) = answered {
                    read.into_iter().for_each(|request| client.read(database, id, &request));
                    client.queued_bytes -= bytes;
                    traffic.complete(now - arrived);
                    answered = client.queue.pop_front_if(|next| next.read.is_some());
                }
                return Ok(None);
            }
            Outcome::Closed { session, frame } => {
                origin.iter_mut().for_each(|client| client.send(frame));
                (by_session.remove(&session.session_id), None)
            }
            Outcome::Connected { session, timeout_ms } => {
                let session_id = session.session_id;
                let earlier = by_session.remove(&session_id);
                if let Some(client) = origin
                    && let Stage::Connecting { password, read_only } = client.stage
                {
                    let read_only = read_only.and(Some(false));
                    let response = ConnectResponse { timeout_ms, session_id, password: &password, read_only };
                    write_frame(client.outbox.buffer(), &response);
                    client.stage = Stage::Open { session_id };
                    database.open(ConnectionId(id), session, client.address.ip());
                    by_session.insert(session_id, id);
                    traffic.sent += 1;
                }
                (earlier, Some(session_id))
            }
            Outcome::Rejected => {
                if let Some(client) = origin
                    && let Stage::Connecting { read_only, .. } = client.stage
                {
                    write_frame(client.outbox.buffer(), &ConnectResponse::expired(read_only));
                    client.close("the session has expired, or its password is wrong");
                }
                (None, None)
            }
            Outcome::None => (None, None),
        };
        if let Some(client) = left.and_then(|id| connections.get_mut(&id)) {
            client.close("the session has ended or moved to another connection");
        }
        Ok(opened)
    }
}
