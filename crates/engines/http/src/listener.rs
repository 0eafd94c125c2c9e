//! The port, its limits, and the loop that accepts connections.

use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_tls::ServerTls;
use ottla_transport::WhenFull::Evict;
use ottla_transport::{
    Acceptor, BoundPort, Holder, LISTEN_BACKLOG, ListenError, ListenOptions, Network, Stream, Tcp,
    bind_both_loopbacks,
};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::body::Bodies;
use crate::connection::{Client, Connections};
use crate::fair_queue::FairQueue;
use crate::handler::{Handler, Peer};
use crate::limits::{Limits, Usage};

/// The pause after a failed `accept`, which would fail again at once if descriptors are exhausted.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The minimum interval between warnings about connections that could not be accepted.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// The interval for checking whether a key store or trust store has changed on disk.
const STORE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// An open port that is not served yet.
#[derive(Debug)]
pub struct HttpListener {
    acceptor: Box<dyn Acceptor>,
    address: SocketAddr,
    tls: Option<Arc<ServerTls>>,
    limits: Limits,
    usage: Usage,
}

fn listen_options(host: &str, port: u16) -> ListenOptions<'_> {
    ListenOptions { host, port, backlog: LISTEN_BACKLOG, send_buffer_bytes: None, receive_buffer_bytes: None }
}

impl HttpListener {
    /// Opens a port with the default limits. It speaks HTTPS if `tls` is given.
    pub async fn bind(host: &str, port: u16, tls: Option<Arc<ServerTls>>) -> Result<Self, ListenError> {
        Self::bind_with(host, port, tls, Limits::default()).await
    }

    /// Opens a port like [`Self::bind`], with other limits.
    pub async fn bind_with(
        host: &str,
        port: u16,
        tls: Option<Arc<ServerTls>>,
        limits: Limits,
    ) -> Result<Self, ListenError> {
        let options = listen_options(host, port);
        Self::listen(Tcp.bind(options).await?, options, tls, limits)
    }

    /// Opens a port without TLS on 127.0.0.1, and on `::1` if the machine has that address.
    pub async fn bind_loopback(port: u16, limits: Limits) -> Result<Self, ListenError> {
        let options = listen_options("127.0.0.1", port);
        let (bound, taken) = bind_both_loopbacks(&Tcp, options).await?;
        if let Some(error) = taken {
            warn!("{error}; clients of localhost may reach that process, so give them 127.0.0.1");
        }
        Self::listen(bound, options, None, limits)
    }

    fn listen(
        bound: Box<dyn BoundPort>,
        ListenOptions { host, port, .. }: ListenOptions<'_>,
        tls: Option<Arc<ServerTls>>,
        limits: Limits,
    ) -> Result<Self, ListenError> {
        let address =
            bound.local_addr().map_err(|source| ListenError::Resolve { host: host.into(), port, source })?;
        let bodies = Arc::new(FairQueue::new(limits.bodies_bytes_max as usize));
        let usage = Usage { connections: Arc::default(), bodies };
        Ok(Self { acceptor: bound.listen()?, address, tls, limits, usage })
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the URL of the bound address, without a trailing slash.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }

    /// Returns a handle that follows the use of the limits.
    pub fn usage(&self) -> Usage {
        self.usage.clone()
    }

    /// Serves connections and reloads changed key stores. Never returns: dropping the future closes the port and all
    /// of its connections.
    pub async fn serve(self, handler: Handler) {
        tokio::join!(self.accept(handler), self.watch_stores());
    }

    async fn accept(&self, handler: Handler) {
        let (tls, limits) = (self.tls.clone(), self.limits);
        let bodies = Bodies::new(limits, Arc::clone(&self.usage.bodies));
        let connections = Arc::new(Connections { handler, tls, limits, bodies });
        let mut tasks = JoinSet::new();
        let mut warned: Option<Instant> = None;
        let mut report = |cause: String| {
            if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                warned = Some(Instant::now());
                warn!(listener = %self.address, "{cause}");
            }
        };
        loop {
            self.usage.connections.evictions_completed().await;
            let accepted = self.acceptor.accept().await;
            while let Some(ended) = tasks.try_join_next() {
                if let Ok(Err(evicted)) = ended {
                    report(format!(
                        "closed an HTTP connection from {evicted} to make room: its address has the most"
                    ));
                }
            }
            let (stream, peer) = match accepted {
                Ok((Stream::Tcp(stream), peer)) => (stream, peer),
                Ok((Stream::Pipe(_), _)) => unreachable!("the port is a TCP socket"),
                Err(error) => {
                    report(format!("cannot accept an HTTP connection: {error}"));
                    sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            let (all, holder) = (limits.connections_max, Holder::new(peer.ip()));
            let scopes = [(Some(peer.ip()), all.div_ceil(2), Evict), (None, all, Evict)];
            match self.usage.connections.admit(&holder, &scopes) {
                Ok(place) => {
                    place.set_evictable(Duration::ZERO);
                    let (connections, place) = (Arc::clone(&connections), Arc::new(place));
                    let peer = Peer { address: peer, is_https: self.tls.is_some() };
                    let client = Client { peer, holder, place };
                    tasks.spawn(async move {
                        let serve = pin!(connections.serve(stream, &client));
                        client.holder.unless_evicted(serve).await.ok_or(peer.address)
                    });
                }
                Err((scope, limit)) => {
                    let owner = if scope.is_some() { "its address" } else { "the listener" };
                    report(format!("closed an HTTP connection from {peer}: {owner} has {limit} already"));
                }
            }
        }
    }

    /// The outcome of a reload is logged by the TLS layer.
    async fn watch_stores(&self) {
        let Some(tls) = &self.tls else { return pending().await };
        loop {
            sleep(STORE_CHECK_INTERVAL).await;
            let tls = Arc::clone(tls);
            let _ = spawn_blocking(move || tls.reload_if_changed()).await;
        }
    }
}
