//! A client of the ensemble. It checks the order of the frames that it receives, and reports them to the history.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use ottla_transport::{Budget, BufferPool, Connection, ConnectionLimits, Network, Received};
use ottla_zk_protocol::{
    ANY_VERSION, Acl, ConnectRequest, ConnectResponse, Decode, ErrorCode, Request, Response, ResponseHeader,
    WatchEvent, WatchMode, flags, write_frame, xid,
};
use tokio::time::{sleep, timeout};

use super::history::{self, History, Phase, Shared, Watched};
use crate::planted_bug::PlantedBug;
use crate::random::Random;

pub const CLIENT_PORT: u16 = 2181;
/// The timeouts of even and odd clients. The short one can pass between two faults, which restart all timers.
const SESSION_TIMEOUTS_MS: [u64; 2] = [3000, 1000];
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(2000);
const REGISTERS: [&str; 3] = ["/a", "/b", "/c"];

pub struct Client {
    number: i32,
    members: i32,
    network: Arc<dyn Network>,
    random: Random,
    history: Shared,
    planted_bug: Option<PlantedBug>,
    /// The id and the password of the session, and the time of its last successful handshake.
    session: Option<(i64, Vec<u8>, u64)>,
    last_zxid: i64,
    xid: i32,
    /// The current connection's watch, once it is set.
    watched: Option<Watched>,
    /// Frames that a planted bug has held back.
    held: VecDeque<Bytes>,
}

fn create(path: &str, flags: i32) -> Request<'_> {
    Request::Create { path, data: Some(b""), acl: vec![Acl::OPEN], flags }
}

impl Client {
    pub fn new(
        number: i32,
        members: i32,
        network: Arc<dyn Network>,
        seed: u64,
        history: Shared,
        planted_bug: Option<PlantedBug>,
    ) -> Self {
        let (random, held) = (Random::new(seed), VecDeque::new());
        Self {
            number,
            members,
            network,
            random,
            history,
            planted_bug,
            session: None,
            last_zxid: 0,
            xid: 0,
            watched: None,
            held,
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        history::lock(&self.history)
    }

    pub async fn run(mut self) {
        loop {
            let member = 1 + self.random.below(self.members.into()) as i32;
            let mut pause_ms = self.random.below(100) as u64;
            if let Some(mut connection) = self.connect(member).await {
                self.work(&mut connection).await;
                let (number, watched, mut history) = (self.number, self.watched.take(), self.history());
                history.watched.extend(watched);
                let phase = history.phase;
                history.check(phase != Phase::Calm, || {
                    format!("client {number} lost its connection without a fault")
                });
                drop(history);
                // The client returns at about the time at which its session expires.
                if phase == Phase::Faults && self.random.chance(250) {
                    pause_ms = self.session_timeout_ms() - 50 + self.random.below(300) as u64;
                }
            }
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// Lists the children that the history audits on `member`.
    pub async fn audit(mut self, member: i32) {
        let Some(mut connection) = self.connect(member).await else { return };
        let mut lists: [Vec<String>; 3] = Default::default();
        for (path, list) in ["/", "/queue", "/sessions"].into_iter().zip(&mut lists) {
            let request = Request::GetChildren { path, watch: false };
            let Some(frames) = self.call(&mut connection, std::slice::from_ref(&request)).await else {
                return;
            };
            if let (_, Ok(Response::Names(names))) = decode(&request, &frames[0]) {
                list.extend(names.into_iter().map(str::to_owned));
            }
        }
        self.history().audit(member, lists);
    }

    async fn connect(&mut self, member: i32) -> Option<Connection> {
        let stream = timeout(RESPONSE_TIMEOUT, self.network.connect(&format!("node{member}"), CLIENT_PORT))
            .await
            .ok()?
            .ok()?;
        let limits = ConnectionLimits { frame_bytes_max: 1 << 24, large_first_bytes: 1 << 20 };
        let mut connection = Connection::new(stream, limits, BufferPool::new(1 << 20), Budget::new(1 << 26));
        let (session_id, password, connected_ms) = self.session.clone().unwrap_or((0, vec![0; 16], 0));
        let (last_zxid_seen, timeout_ms, mut out) =
            (self.last_zxid, self.session_timeout_ms() as i32, Vec::new());
        write_frame(
            &mut out,
            &ConnectRequest { last_zxid_seen, timeout_ms, session_id, password: &password, read_only: None },
        );
        connection.outgoing().push_bytes(out.into());
        let sent_ms = self.history().now_ms;
        self.held.clear();
        let frame = receive(&mut connection).await?;
        let response = ConnectResponse::decode(&mut &frame[..]).expect("the handshake has a valid response");
        if response.timeout_ms == 0 {
            self.end_session();
            let mut history = self.history();
            history.report.expired_sessions += 1;
            let is_due = history.now_ms >= connected_ms + self.session_timeout_ms();
            history.check(is_due, || format!("lost session: {session_id} expired before its timeout"));
            return None;
        }
        self.history().report.resumed_sessions += usize::from(session_id != 0);
        self.session = Some((response.session_id, response.password.to_vec(), sent_ms));
        Some(connection)
    }

    fn session_timeout_ms(&self) -> u64 {
        SESSION_TIMEOUTS_MS[self.number as usize % 2]
    }

    fn session_name(&self) -> String {
        format!("{:x}", self.session.as_ref().map_or(0, |(id, ..)| *id))
    }

    fn end_session(&mut self) {
        self.history().live_sessions.remove(&self.session_name());
        self.session = None;
    }

    /// Sends bursts of requests until the connection fails or the client leaves it.
    async fn work(&mut self, connection: &mut Connection) -> Option<()> {
        let ephemeral = format!("/sessions/{}", self.session_name());
        let parents =
            REGISTERS.into_iter().chain(["/queue", "/sessions"]).map(|path| create(path, flags::PERSISTENT));
        let watch = Request::AddWatch { path: "/", mode: WatchMode::RECURSIVE };
        let setup: Vec<_> = parents.chain([create(&ephemeral, flags::EPHEMERAL), watch]).collect();
        self.call(connection, &setup).await?;
        self.watched = Some(Watched { zxids: self.last_zxid + 1..=self.last_zxid, events: BTreeSet::new() });
        self.history().live_sessions.insert(self.session_name());
        loop {
            let phase = self.history().phase;
            if phase == Phase::Faults && self.random.chance(10) {
                if self.random.chance(300) {
                    self.end_session();
                }
                return None;
            }
            let numbers = (1..=1 + self.random.below(6) as i32).map(|offset| self.xid + offset);
            let values: Vec<_> =
                numbers.map(|xid| format!("/queue/{}-{xid:08}-", self.session_name())).collect();
            let kinds = if phase == Phase::Calm { 3 } else { 7 };
            let requests = values.iter().map(|value| {
                let path = REGISTERS[self.random.below(3) as usize];
                match self.random.below(kinds) {
                    0 | 1 => Request::GetData { path, watch: false },
                    2 => Request::Sync { path },
                    3 => create(value, flags::SEQUENTIAL),
                    _ => Request::SetData { path, data: Some(value.as_bytes()), version: ANY_VERSION },
                }
            });
            let requests: Vec<_> = requests.collect();
            self.call(connection, &requests).await?;
            let pause_ms_max = if phase == Phase::Faults { 60 } else { 500 };
            sleep(Duration::from_millis(self.random.below(pause_ms_max) as u64)).await;
        }
    }

    /// Sends `requests` at once, and checks and returns their responses.
    async fn call(&mut self, connection: &mut Connection, requests: &[Request<'_>]) -> Option<Vec<Bytes>> {
        let (first_xid, zxid_before, mut out) = (self.xid + 1, self.history().zxid_max, Vec::new());
        for request in requests {
            self.xid += 1;
            request.write(self.xid, &mut out);
        }
        connection.outgoing().push_bytes(out.into());
        let mut frames = Vec::new();
        for (xid, request) in (first_xid..).zip(requests) {
            let frame = self.next_response(connection).await?;
            let header = ResponseHeader::decode(&mut &frame[..]).expect("a response has a header");
            if header.xid != xid {
                self.history().fail(format!("session order: response {} in place of {xid}", header.xid));
                return None;
            }
            if [ErrorCode::SESSION_EXPIRED, ErrorCode::SESSION_MOVED].contains(&header.error) {
                return None;
            }
            self.check_response(request, &frame, zxid_before);
            frames.push(frame);
        }
        Some(frames)
    }

    /// `zxid_before` is the highest zxid that any client had seen when the request was sent.
    fn check_response(&mut self, request: &Request<'_>, frame: &[u8], zxid_before: i64) {
        let ((ResponseHeader { xid, zxid, .. }, response), last_zxid) =
            (decode(request, frame), self.last_zxid);
        let (own_prefix, mut history) =
            (format!("/queue/{}-", self.session_name()), history::lock(&self.history));
        history.check(zxid >= last_zxid, || format!("session order: zxid {zxid} follows {last_zxid}"));
        let is_in_time = !request.op().is_write() || zxid > zxid_before;
        history.check(is_in_time, || {
            format!("lost write: a write got zxid {zxid} after {zxid_before} was seen")
        });
        history.zxid_max = history.zxid_max.max(zxid);
        match (request, response) {
            (Request::SetData { path, data, .. }, Ok(Response::Stat(stat))) => {
                history.report.writes += 1;
                history.observe(path, stat, data.unwrap_or_default(), zxid);
            }
            (Request::GetData { path, .. }, Ok(Response::Data { data: Some(data), stat })) => {
                history.report.reads += 1;
                history.observe(path, stat, data, zxid);
                let is_later = data.starts_with(own_prefix.as_bytes())
                    && data > format!("{own_prefix}{xid:08}").as_bytes();
                history.check(!is_later, || format!("session order: read {xid} saw a later write"));
            }
            (Request::Create { flags: flags::SEQUENTIAL, .. }, Ok(Response::Path(path))) => {
                history.report.writes += 1;
                history.queued.insert(path["/queue/".len()..].to_owned());
            }
            (Request::SetData { .. } | Request::GetData { .. }, _) => {
                history.fail(format!("lost write: {request:?} failed"))
            }
            _ => {}
        }
        self.last_zxid = zxid;
        if let Some(watched) = &mut self.watched {
            watched.zxids = *watched.zxids.start()..=zxid;
        }
    }

    /// Receives the events before the next response, and returns the response.
    async fn next_response(&mut self, connection: &mut Connection) -> Option<Bytes> {
        loop {
            let is_held = !self.held.is_empty();
            let frame = if is_held { self.held.pop_front()? } else { receive(connection).await? };
            let mut body = &frame[..];
            let ResponseHeader { xid, zxid, .. } =
                ResponseHeader::decode(&mut body).expect("a frame has a header");
            match self.planted_bug.filter(|_| !is_held && self.random.chance(20)) {
                _ if xid != xid::EVENT => return Some(frame),
                Some(PlantedBug::DropEvent) => continue,
                Some(PlantedBug::DelayEvent) => {
                    self.held.extend([receive(connection).await?, frame]);
                    continue;
                }
                _ => {}
            }
            let path = WatchEvent::decode(&mut body).expect("an event has a path").path;
            let (last_zxid, mut history) = (self.last_zxid, history::lock(&self.history));
            history.report.events += 1;
            let Some(watched) = &mut self.watched else { continue };
            let is_in_order = zxid >= last_zxid && zxid > *watched.zxids.end();
            history.check(is_in_order, || {
                format!("watch order: the event of {zxid} came after {last_zxid} was seen")
            });
            watched.events.insert((path.to_owned(), zxid));
            self.last_zxid = zxid;
        }
    }
}

fn decode<'a>(
    request: &Request<'_>,
    mut frame: &'a [u8],
) -> (ResponseHeader, Result<Response<'a>, ErrorCode>) {
    let header = ResponseHeader::decode(&mut frame).expect("a response has a header");
    let response = || Response::decode(request.op(), &mut frame).expect("a response matches its request");
    (header, (header.error == ErrorCode::OK).then(response).ok_or(header.error))
}

async fn receive(connection: &mut Connection) -> Option<Bytes> {
    loop {
        if let Some(frame) = connection.next_frame().ok()? {
            return Some(frame);
        }
        if timeout(RESPONSE_TIMEOUT, connection.receive()).await.ok()?.ok()? == Received::Closed {
            return None;
        }
    }
}
