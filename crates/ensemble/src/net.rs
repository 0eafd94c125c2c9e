//! The tasks around the core: connections, syncs, snapshots and timers. They take turns at one lock, which is
//! uncontended on a runtime with one worker thread.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use ottla_model::{Monotonic, NodeId, Now};
use ottla_runtime::{clock, loops, watch};
use ottla_tls::{ClientTls, ServerTls};
use ottla_transport::{
    Acceptor, Admission, Admitted, Budget, BufferPool, Connection, ConnectionLimits, Holder, Network,
    Received, Stream, WhenFull,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, error, info, warn};

use crate::config::EnsembleConfig;
use crate::member::{BACKLOG_BYTES_TO_PAUSE, Endpoint, Fault, Member, Next};
use crate::peer_protocol;

/// The time for connecting, for a TLS handshake, and for a member's hello.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which a connection without a session or a hello gives way only to an address that has fewer of them.
const HANDSHAKE_PROTECTION: Duration = Duration::from_secs(1);
/// The time in which a closed connection may send its last bytes.
const LINGER: Duration = Duration::from_secs(2);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// After a sync that took longer than this, the next one runs on another thread.
const QUICK_SYNC_MS: i64 = 5;
/// Syncs run on another thread until no client has read for this long.
const READS_PAUSED_MS: i64 = 100;
const HELLO_BYTES_MAX: usize = 256;
const POOL_BYTES: usize = 4 << 20;
/// The memory for large frames that are being received: from clients, and separately from members.
const RECEIVE_BYTES: u64 = 128 << 20;
/// The most connections on the quorum port, in all and from one address.
const MEMBER_CONNECTIONS_MAX: (usize, usize) = (128, 32);

/// The state that all tasks share.
pub struct Shared {
    pub config: Arc<EnsembleConfig>,
    /// The core, until it stops, and the time at which the timer task next runs.
    core: Mutex<Option<(Member, Monotonic)>>,
    sync_needed: Notify,
    snapshot_due: Notify,
    deadline_moved: Notify,
    pub fault: watch::Sender<Option<String>>,
    pool: Arc<BufferPool>,
}

/// An open port with its limits.
pub struct Listener {
    pub acceptor: Box<dyn Acceptor>,
    pub tls: Option<Arc<ServerTls>>,
    pub is_for_members: bool,
}

/// An inbound connection. Its place is evictable until it has a session, or has identified itself as a member.
struct Accepted {
    connection: Connection,
    peer: SocketAddr,
    holder: Holder,
    place: Admitted<Option<IpAddr>>,
}

/// What the connections of clients, or those of members, have in common.
pub struct Pool {
    admission: Arc<Admission<Option<IpAddr>>>,
    connections_max: (usize, usize),
    frame_bytes_max: usize,
    budget: Arc<Budget>,
}

impl Pool {
    fn new(connections_max: (usize, usize), frame_bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            admission: Arc::default(),
            connections_max,
            frame_bytes_max,
            budget: Budget::new(RECEIVE_BYTES),
        })
    }

    pub fn for_clients(config: &EnsembleConfig, descriptors: usize) -> Arc<Self> {
        Self::new(
            (config.connections_max.min(descriptors), config.connections_per_address_max),
            config.frame_bytes_max,
        )
    }

    pub fn for_members() -> Arc<Self> {
        Self::new(MEMBER_CONNECTIONS_MAX, peer_protocol::FRAME_BYTES_MAX)
    }
}

impl Shared {
    pub fn new(
        config: Arc<EnsembleConfig>,
        member: Member,
        fault: watch::Sender<Option<String>>,
    ) -> Arc<Self> {
        let (sync_needed, snapshot_due, deadline_moved) = Default::default();
        let (core, pool) = (Mutex::new(Some((member, Monotonic::MAX))), BufferPool::new(POOL_BYTES));
        Arc::new(Self { config, core, sync_needed, snapshot_due, deadline_moved, fault, pool })
    }

    /// Calls the core, and wakes the tasks for which that has made work. Returns `None` once the core has stopped.
    pub fn with<T>(&self, call: impl FnOnce(&mut Member, Now) -> Result<T, Fault>) -> Option<T> {
        let mut core = self.core.lock();
        let (member, timer_at) = core.as_mut()?;
        let result = call(member, clock::read());
        let deadline = member.deadline();
        for (is_due, task) in [
            (member.needs_sync(), &self.sync_needed),
            (member.snapshot_job.is_some(), &self.snapshot_due),
            (deadline < *timer_at, &self.deadline_moved),
        ] {
            if is_due {
                task.notify_one();
            }
        }
        *timer_at = deadline.min(*timer_at);
        result
            .map_err(|fault| {
                *core = None;
                self.fault.send_replace(Some(fault.to_string()));
            })
            .ok()
    }

    /// Takes the core out, after which the tasks do nothing.
    pub fn take(&self) -> Option<Member> {
        self.core.lock().take().map(|(member, _)| member)
    }

    /// Syncs the log, one sync at a time. The writes that arrive during one share the next.
    pub async fn run_syncs(self: Arc<Self>) {
        let mut was_quick = false;
        while self.sync(&mut was_quick).await.is_some() {
            self.sync_needed.notified().await;
        }
    }

    /// Runs one sync, and records whether it was quick. Returns `None` once the core has stopped.
    async fn sync(&self, was_quick: &mut bool) -> Option<()> {
        // The connections that are ready add their writes to this batch.
        yield_to_woken_tasks().await;
        let Some(job) = self.with(Member::begin_sync)? else { return Some(()) };
        // The followers receive the batch before this thread can block.
        yield_to_woken_tasks().await;
        let (begun, last_read_at) = self.with(|member, now| Ok((now, member.clients.last_read_at)))?;
        loops::await_sync_time().await;
        // Another thread costs two wake-ups, which pay off only if this one has reads to serve or the disk is slow.
        let outcome = if *was_quick && begun.steady - last_read_at > READS_PAUSED_MS {
            job.run()
        } else {
            loops::run_long(move || job.run()).await.ok()?
        };
        *was_quick = clock::steady() - begun.steady <= QUICK_SYNC_MS;
        self.with(|member, now| member.complete_sync(now, outcome))
    }

    pub async fn run_snapshots(self: Arc<Self>) {
        while let Some(due) = self.with(|member, _| Ok(member.snapshot_job.take())) {
            let Some((job, tree)) = due else {
                self.snapshot_due.notified().await;
                continue;
            };
            let Ok(written) = loops::run_long(move || job.run(clock::now(), tree.map(Bytes::from))).await
            else {
                return;
            };
            match &written {
                Ok(id) => info!(snapshot = id.file_name(), "wrote a snapshot"),
                Err(error) => error!(%error, "cannot write a snapshot"),
            }
            self.with(|member, now| member.complete_snapshot(now, written.ok()));
        }
    }

    pub async fn run_timers(self: Arc<Self>) {
        while self.with(Member::tick).is_some() {
            let Some(deadline) = self.core.lock().as_mut().map(|(member, timer_at)| {
                *timer_at = member.deadline();
                *timer_at
            }) else {
                return;
            };
            let wait = Duration::from_millis((deadline - clock::steady()).max(1) as u64);
            let _ = timeout(wait, self.deadline_moved.notified()).await;
        }
    }

    fn connection(&self, stream: Stream, pool: &Pool) -> Connection {
        let limits = ConnectionLimits { frame_bytes_max: pool.frame_bytes_max, large_first_bytes: 256 << 10 };
        Connection::new(stream, limits, Arc::clone(&self.pool), Arc::clone(&pool.budget))
    }

    /// Accepts and serves connections. Dropping the future closes them.
    pub async fn run_listener(self: Arc<Self>, listener: Listener, pool: Arc<Pool>) {
        let (mut tasks, mut rejected) = (JoinSet::new(), 0_u64);
        loop {
            pool.admission.evictions_completed().await;
            let accepted = listener.acceptor.accept().await;
            while tasks.try_join_next().is_some() {}
            let (all, per_address) = pool.connections_max;
            let problem = match accepted {
                Ok((stream, peer)) => {
                    let holder = Holder::new(peer.ip());
                    let limits =
                        [(None, all, WhenFull::Evict), (Some(peer.ip()), per_address, WhenFull::Reject)];
                    match pool.admission.admit(&holder, &limits) {
                        Ok(place) => {
                            place.set_evictable(HANDSHAKE_PROTECTION);
                            let (connection, tls) = (self.connection(stream, &pool), listener.tls.clone());
                            let accepted = Accepted { connection, peer, holder, place };
                            tasks.spawn(Arc::clone(&self).serve(accepted, tls, listener.is_for_members));
                            continue;
                        }
                        Err((Some(_), limit)) => {
                            format!("{} has {limit} connections already (maxClientCnxns)", peer.ip())
                        }
                        Err((None, limit)) => {
                            format!("the server has {limit} connections already (maxCnxns or ulimit -n)")
                        }
                    }
                }
                Err(error) => {
                    sleep(ACCEPT_BACKOFF).await;
                    error.to_string()
                }
            };
            rejected += 1;
            if rejected.is_power_of_two() {
                warn!(count = rejected, "rejected a connection: {problem}");
            }
        }
    }

    async fn serve(self: Arc<Self>, accepted: Accepted, tls: Option<Arc<ServerTls>>, is_member: bool) {
        let Accepted { mut connection, peer, holder, place } = accepted;
        let handshake = async {
            if let Some(tls) = tls {
                tls.handshake(|config| connection.accept_tls(config)).await.map_err(io::Error::other)?;
            }
            if is_member { self.read_hello(&mut connection).await.map(Some) } else { Ok(None) }
        };
        let Some(from) = holder.unless_evicted(within_handshake_timeout(handshake)).await else { return };
        let from = match from {
            Ok(from) => from,
            Err(error) => return info!(%peer, %error, "closing a connection after a failed handshake"),
        };
        let endpoint = self.with(|member, now| {
            Ok(match from {
                Some(from) => Endpoint::Inbound(from, member.peers.accept(from)),
                None => Endpoint::Client(member.clients.open(now.steady, peer)),
            })
        });
        let Some(endpoint) = endpoint else { return };
        let is_established = |member: &mut Member| match endpoint {
            Endpoint::Client(id) => member.clients.get(id).session_id().is_some(),
            Endpoint::Inbound(..) | Endpoint::Outbound(_) => true,
        };
        let result = match holder.unless_evicted(self.pump(endpoint, &mut connection, is_established)).await {
            Some(Ok(())) if place.keep() => self.pump(endpoint, &mut connection, |_| false).await,
            Some(Err(error)) => Err(error),
            _ => Err(io::Error::other("it had no session, and gave way to a new connection")),
        };
        self.with(|member, now| member.closed(now, endpoint));
        match result {
            Ok(()) => _ = timeout(LINGER, connection.flush()).await,
            Err(error) => debug!(%peer, %error, "a connection failed"),
        }
    }

    /// Returns the member that has connected.
    async fn read_hello(&self, connection: &mut Connection) -> io::Result<NodeId> {
        connection.restrict(HELLO_BYTES_MAX);
        let hello = loop {
            match connection.next_frame() {
                Ok(Some(frame)) => break peer_protocol::read_hello(&frame),
                Ok(None) if connection.receive().await? == Received::Bytes => {}
                _ => break None,
            }
        };
        connection.lift_restriction();
        let fail = |problem: String| Err(io::Error::other(problem));
        let Some((from, to)) = hello else {
            return fail("the peer is no Ottla server, or differs in sslQuorum; an ensemble cannot include Apache ZooKeeper".into());
        };
        let Some(member) = self.config.members.get(&from).filter(|_| from != to && to == self.config.id)
        else {
            return fail(format!(
                "server {from} expects server {to} here; the server.N lines of the two differ"
            ));
        };
        let host = &member.quorum.host;
        match connection.peer_certificates() {
            Some([own, ..])
                if self.config.verifies_member_host && !ottla_tls::is_valid_for_host(own, host) =>
            {
                fail(format!("the certificate of server {from} is not valid for {host}"))
            }
            _ => Ok(from),
        }
    }

    /// Connects to `voter` whenever there is something to send to it.
    pub async fn run_link(
        self: Arc<Self>,
        voter: NodeId,
        network: Arc<dyn Network>,
        tls: Option<Arc<ClientTls>>,
        pool: Arc<Pool>,
    ) {
        let (address, endpoint) = (&self.config.members[&voter].quorum, Endpoint::Outbound(voter));
        // A failure is logged once while it lasts, because requests are retried many times a second.
        let mut last_error = String::new();
        loop {
            poll_fn(|cx| {
                let has_output = self.with(|member, _| {
                    let outbox = &mut member.peers.link(voter).outbox;
                    outbox.register(cx.waker());
                    Ok(outbox.backlog() > 0 || outbox.is_closed())
                });
                if has_output == Some(true) { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
            let connect = async {
                let mut connection =
                    self.connection(network.connect(&address.host, address.port).await?, &pool);
                if let Some(tls) = &tls {
                    let name = ottla_tls::server_name(&address.host).map_err(io::Error::other)?;
                    tls.handshake(|config| connection.connect_tls(config, name))
                        .await
                        .map_err(io::Error::other)?;
                }
                let mut hello = Vec::new();
                peer_protocol::write_hello(&mut hello, self.config.id, voter);
                connection.outgoing().push_bytes(hello.into());
                Ok(connection)
            };
            let result = match within_handshake_timeout(connect).await {
                Ok(mut connection) => self.pump(endpoint, &mut connection, |_| false).await,
                Err(error) => Err(error),
            };
            let error =
                result.map_or_else(|error| error.to_string(), |()| "the connection was closed".into());
            if error != last_error {
                warn!(server = %voter, %address, error, "no connection to another server");
                last_error = error;
            }
            self.with(|member, now| member.closed(now, endpoint));
        }
    }

    /// Moves frames between a connection and the core, until one of them closes it or `is_done` holds.
    async fn pump(
        &self,
        endpoint: Endpoint,
        connection: &mut Connection,
        is_done: impl Fn(&mut Member) -> bool,
    ) -> io::Result<()> {
        poll_fn(|cx| {
            loop {
                let next = self.with(|member, now| match is_done(member) {
                    true => Ok(Next::Close),
                    false => member.exchange(now, endpoint, connection, cx.waker()),
                });
                let Some(next @ (Next::Receive | Next::Wait)) = next else { return Poll::Ready(Ok(())) };
                let was_backlogged = connection.outgoing().len() >= BACKLOG_BYTES_TO_PAUSE as u64;
                if connection.poll_flush(cx)?.is_ready() && was_backlogged {
                    continue;
                }
                if next == Next::Wait {
                    return Poll::Pending;
                }
                match ready!(connection.poll_receive(cx)) {
                    Ok(Received::Bytes) => {}
                    Ok(Received::Closed) => return Poll::Ready(Ok(())),
                    Err(error) => return Poll::Ready(Err(error)),
                }
            }
        })
        .await
    }
}

async fn within_handshake_timeout<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Lets the tasks run that have been woken. Unlike `yield_now`, this makes no system call to poll the sockets.
async fn yield_to_woken_tasks() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
