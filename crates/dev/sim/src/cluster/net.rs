//! The network: listeners and byte pipes between hosts. Bytes arrive in order on one connection, after a delay of its
//! own for each write, and not while their direction is cut; a connection that is opened over a cut waits until it is
//! healed. A firewall refuses new connections to a port, and leaves the established ones alone.
//!
//! Each cluster is at a [`Site`]. The name `node1` is a host of the caller's own site, and `node1.west` is in the west.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::future::poll_fn;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use ottla_transport::{Acceptor, BoundPort, ListenError, ListenOptions, Network, Pending, Pipe, Stream};
use tokio::io::ReadBuf;

use super::layout::Site;
use crate::random::Random;

/// Bytes of a direction that were not read yet, above which no more are taken.
const WINDOW_BYTES: usize = 1 << 20;

/// The host numbers that each site has. Connections and cuts name hosts by their number across all sites.
const SITE_HOSTS: i32 = 256;

/// All connections, as one site sees them. Cheap to clone.
#[derive(Clone)]
pub struct Net {
    state: Arc<Mutex<State>>,
    site: Site,
}

/// How something between two hosts ends their connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disconnect {
    /// Both ends see a reset, as from a firewall.
    Reset,
    /// Both ends see the end of the stream, as from a proxy.
    Close,
}

fn host_at(site: Site, host: i32) -> i32 {
    site as i32 * SITE_HOSTS + host
}

struct State {
    now_ms: u64,
    random: Random,
    delay_ms_max: i64,
    cuts: BTreeSet<(i32, i32)>,
    /// The ports, with their hosts, to which a firewall rejects new connections.
    rejected: BTreeSet<(i32, u16)>,
    listeners: BTreeMap<(i32, u16), Port>,
    connections: BTreeMap<u64, Connection>,
    next_id: u64,
    /// Of everything that was ever sent.
    trace: DefaultHasher,
}

#[derive(Default)]
struct Port {
    waiting: VecDeque<(u64, i32)>,
    waker: Option<Waker>,
}

struct Connection {
    hosts: [i32; 2],
    port: u16,
    established: bool,
    is_broken: bool,
    /// The opener's, which waits for the connection.
    waker: Option<Waker>,
    opens_at: u64,
    closed: [bool; 2],
    ways: [Way; 2],
}

/// One direction, from the end of the same number to the other.
#[derive(Default)]
struct Way {
    sent: VecDeque<(u64, Option<Vec<u8>>)>,
    last_due: u64,
    arrived: VecDeque<u8>,
    ended: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Way {
    fn held(&self) -> usize {
        let sent: usize = self.sent.iter().filter_map(|(_, bytes)| bytes.as_ref()).map(Vec::len).sum();
        sent + self.arrived.len()
    }

    fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }
}

impl State {
    fn due(&mut self, connection: u64, end: usize) -> u64 {
        let delay = 1 + self.random.below(self.delay_ms_max) as u64;
        let at = self.now_ms + delay;
        let way = self.connections.get_mut(&connection).map(|connection| &mut connection.ways[end]);
        way.map_or(at, |way| {
            way.last_due = way.last_due.max(at);
            way.last_due
        })
    }

    fn break_off(&mut self, id: u64) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.is_broken = true;
            connection.ways.iter_mut().for_each(Way::wake);
            connection.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Closes one end, once: the other comes to the end of what was sent.
    fn close(&mut self, id: u64, end: usize) {
        if self.connections.get(&id).is_none_or(|connection| connection.closed[end]) {
            return;
        }
        let due = self.due(id, end);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.closed[end] = true;
        connection.ways[end].sent.push_back((due, None));
        if connection.is_broken || !connection.established || connection.closed == [true; 2] {
            self.connections.remove(&id);
        }
    }
}

impl Net {
    pub fn new(seed: u64, delay_ms_max: i64) -> Self {
        let random = Random::new(seed);
        let state = Arc::new(Mutex::new(State {
            now_ms: 0,
            random,
            delay_ms_max,
            cuts: BTreeSet::new(),
            rejected: BTreeSet::new(),
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            next_id: 0,
            trace: DefaultHasher::new(),
        }));
        Self { state, site: Site::East }
    }

    /// Returns the same network as another site sees it.
    pub fn at(&self, site: Site) -> Self {
        Self { site, ..self.clone() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// The network as a host sees it.
    pub fn of(&self, host: i32) -> Arc<dyn Network> {
        Arc::new(HostNet { net: self.clone(), host: host_at(self.site, host) })
    }

    pub fn cut(&self, from: i32, to: i32) {
        self.state().cuts.insert((host_at(self.site, from), host_at(self.site, to)));
    }

    /// Cuts the link from a host of this site to a host of the other site.
    pub fn cut_between_sites(&self, from: i32, to: i32) {
        self.state().cuts.insert((host_at(self.site, from), host_at(self.site.other(), to)));
    }

    /// Makes a firewall reject new connections to a host's port.
    pub fn reject(&self, host: i32, port: u16) {
        self.state().rejected.insert((host_at(self.site, host), port));
    }

    /// Ends the connections that a host has opened to `port` of any other, although both processes live.
    pub fn disconnect(&self, from: i32, port: u16, how: Disconnect) {
        let (mut state, from) = (self.state(), host_at(self.site, from));
        let connections = state.connections.values_mut();
        for connection in connections.filter(|it| it.established && it.hosts[0] == from && it.port == port) {
            connection.is_broken |= how == Disconnect::Reset;
            for way in &mut connection.ways {
                way.ended = true;
                way.wake();
            }
        }
    }

    /// Heals the links that start at this site, and removes its firewalls.
    pub fn heal(&self) {
        self.state().rejected.retain(|(host, _)| host / SITE_HOSTS != self.site as i32);
        self.state().cuts.retain(|(from, _)| from / SITE_HOSTS != self.site as i32);
    }

    pub fn set_delay(&self, delay_ms_max: i64) {
        self.state().delay_ms_max = delay_ms_max;
    }

    pub fn trace(&self) -> u64 {
        self.state().trace.finish()
    }

    /// Lets arrive what is due.
    pub fn deliver(&self, now_ms: u64) {
        let mut state = self.state();
        state.now_ms = now_ms;
        let State { connections, listeners, cuts, rejected, trace, .. } = &mut *state;
        for (id, connection) in connections.iter_mut().filter(|(_, connection)| !connection.is_broken) {
            let [from, to] = connection.hosts;
            if !connection.established {
                let is_cut = cuts.contains(&(from, to)) || cuts.contains(&(to, from));
                if connection.opens_at > now_ms || is_cut {
                    continue;
                }
                let target = (to, connection.port);
                match listeners.get_mut(&target).filter(|_| !rejected.contains(&target)) {
                    Some(port) => {
                        connection.established = true;
                        port.waiting.push_back((*id, from));
                        port.waker.take().into_iter().for_each(Waker::wake);
                    }
                    None => connection.is_broken = true,
                }
                connection.waker.take().into_iter().for_each(Waker::wake);
                continue;
            }
            for (end, way) in connection.ways.iter_mut().enumerate() {
                let hosts = connection.hosts;
                if way.sent.is_empty() || way.ended || cuts.contains(&(hosts[end], hosts[1 - end])) {
                    continue;
                }
                while way.sent.front().is_some_and(|(due, _)| *due <= now_ms) {
                    let Some((_, bytes)) = way.sent.pop_front() else { break };
                    (now_ms, *id, end, &bytes).hash(trace);
                    match bytes {
                        Some(bytes) => way.arrived.extend(bytes),
                        None => way.ended = true,
                    }
                    way.wake();
                }
            }
        }
    }

    /// Simulates the exit of the host's process. Its listeners close, and peers see a connection reset or, if
    /// `sent_arrives`, the data in flight followed by the end of the stream.
    pub fn crash(&self, host: i32, sent_arrives: bool) {
        let (mut state, host) = (self.state(), host_at(self.site, host));
        let State { listeners, connections, .. } = &mut *state;
        let gone = listeners.extract_if(.., |(of, _), _| *of == host);
        let not_accepted: BTreeSet<u64> = gone.flat_map(|(_, port)| port.waiting).map(|(id, _)| id).collect();
        let ids: Vec<u64> = connections
            .iter()
            .filter(|(id, connection)| {
                // The ends of others are dropped with the host, as when they are closed.
                let ends_by_itself = sent_arrives && connection.established && !not_accepted.contains(id);
                connection.hosts.contains(&host) && !ends_by_itself
            })
            .map(|(id, _)| *id)
            .collect();
        for id in ids {
            state.break_off(id);
        }
        // In an order: the host's tasks are dropped in one that is another each time.
        let ends = state
            .connections
            .iter()
            .flat_map(|(id, connection)| [0, 1].map(|end| (*id, end, connection.hosts[end])));
        let ends: Vec<_> = ends.filter(|(.., of)| *of == host).collect();
        for (id, end, _) in ends {
            state.close(id, end);
        }
    }
}

#[derive(Clone)]
struct HostNet {
    net: Net,
    host: i32,
}

impl fmt::Debug for HostNet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "network of host {}", self.host)
    }
}

fn address(host: i32, port: u16) -> SocketAddr {
    ([10, 0, (host / SITE_HOSTS) as u8, host as u8], port).into()
}

impl HostNet {
    /// Returns the number of the host with this name or [`address`].
    fn resolve(&self, host: &str) -> i32 {
        if let Ok([.., site, host]) = host.parse().map(|address: Ipv4Addr| address.octets()) {
            return i32::from(site) * SITE_HOSTS + i32::from(host);
        }
        let (host, domain) = host.split_once('.').unwrap_or((host, ""));
        let site = Site::ALL.into_iter().find(|site| site.name() == domain).unwrap_or(self.net.site);
        host_at(site, host.trim_start_matches("node").parse().expect("hosts are named after their node"))
    }
}

impl Network for HostNet {
    fn bind<'a>(
        &'a self,
        options: ListenOptions<'a>,
    ) -> Pending<'a, Result<Box<dyn BoundPort>, ListenError>> {
        let port: Box<dyn BoundPort> = Box::new(SimPort { net: self.clone(), port: options.port });
        Box::pin(async { Ok(port) })
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, io::Result<Stream>> {
        let to = self.resolve(host);
        let id = {
            let mut state = self.net.state();
            let id = state.next_id;
            state.next_id += 1;
            let opens_at = state.due(id, 0);
            let connection = Connection {
                hosts: [self.host, to],
                port,
                established: false,
                is_broken: false,
                waker: None,
                opens_at,
                closed: [false; 2],
                ways: Default::default(),
            };
            state.connections.insert(id, connection);
            id
        };
        let end = SimPipe { net: self.net.clone(), id, end: 0 };
        Box::pin(async move {
            poll_fn(|cx| {
                let mut state = end.net.state();
                match state.connections.get_mut(&end.id) {
                    Some(connection) if connection.is_broken => {
                        Poll::Ready(Err(io::Error::from(io::ErrorKind::ConnectionRefused)))
                    }
                    Some(connection) if connection.established => Poll::Ready(Ok(())),
                    Some(connection) => {
                        connection.waker = Some(cx.waker().clone());
                        Poll::Pending
                    }
                    None => Poll::Ready(Err(io::Error::from(io::ErrorKind::ConnectionReset))),
                }
            })
            .await?;
            Ok(Stream::Pipe(Box::new(end)))
        })
    }
}

struct SimPort {
    net: HostNet,
    port: u16,
}

impl fmt::Debug for SimPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "port {} of host {}", self.port, self.net.host)
    }
}

impl BoundPort for SimPort {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(address(self.net.host, self.port))
    }

    fn listen(self: Box<Self>) -> Result<Box<dyn Acceptor>, ListenError> {
        self.net.net.state().listeners.insert((self.net.host, self.port), Port::default());
        Ok(self)
    }
}

impl Acceptor for SimPort {
    fn accept(&self) -> Pending<'_, io::Result<(Stream, SocketAddr)>> {
        Box::pin(poll_fn(|cx| {
            let mut state = self.net.net.state();
            let Some(port) = state.listeners.get_mut(&(self.net.host, self.port)) else {
                return Poll::Pending;
            };
            let Some((id, from)) = port.waiting.pop_front() else {
                port.waker = Some(cx.waker().clone());
                return Poll::Pending;
            };
            let pipe = SimPipe { net: self.net.net.clone(), id, end: 1 };
            Poll::Ready(Ok((Stream::Pipe(Box::new(pipe)), address(from, 50_000))))
        }))
    }
}

/// One end of a connection.
struct SimPipe {
    net: Net,
    id: u64,
    end: usize,
}

impl fmt::Debug for SimPipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "end {} of connection {}", self.end, self.id)
    }
}

impl Pipe for SimPipe {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.net.state();
        let Some(connection) = state.connections.get_mut(&self.id).filter(|connection| !connection.is_broken)
        else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let way = &mut connection.ways[1 - self.end];
        if way.arrived.is_empty() && !way.ended {
            way.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_read(&self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.poll_read_ready(cx) {
            Poll::Ready(Ok(())) => {}
            other => return other,
        }
        let mut state = self.net.state();
        if let Some(connection) = state.connections.get_mut(&self.id) {
            let way = &mut connection.ways[1 - self.end];
            let count = room.remaining().min(way.arrived.len());
            let bytes: Vec<u8> = way.arrived.drain(..count).collect();
            room.put_slice(&bytes);
            way.writer.take().into_iter().for_each(Waker::wake);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = self.net.state();
        let due = state.due(self.id, self.end);
        let Some(connection) = state.connections.get_mut(&self.id).filter(|connection| !connection.is_broken)
        else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        let way = &mut connection.ways[self.end];
        let room = WINDOW_BYTES.saturating_sub(way.held());
        if room == 0 {
            way.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = bytes.len().min(room);
        way.sent.push_back((due, Some(bytes[..count].to_vec())));
        Poll::Ready(Ok(count))
    }
}

impl Drop for SimPipe {
    fn drop(&mut self) {
        self.net.state().close(self.id, self.end);
    }
}
