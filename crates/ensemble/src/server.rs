//! The order in which a server starts and stops.

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::{Disk, RealDisk};
use ottla_http::metrics::CONTENT_TYPE;
use ottla_http::{Handler, HttpListener, StatusCode, response, text};
use ottla_runtime::{clock, loops, watch};
use ottla_tls::{ClientTls, ListenerUse, ServerTls, TlsError};
use ottla_transport::{ListenError, ListenOptions, Network, Tcp};
use ottla_zk_protocol::PASSWORD_BYTES;
use rustix::process::{Resource, getrlimit};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{error, info};

use crate::clients::NewPassword;
use crate::config::EnsembleConfig;
use crate::member::{Fault, Member};
use crate::net::{Listener, Pool, Shared};
use crate::storage::{self, OpenError};
use crate::words;

const BACKLOG: i32 = 1024;
/// The file descriptors that clients cannot take: for the log, other members and metrics.
const DESCRIPTORS_RESERVED: u64 = 384;
/// How long a leader that stops waits for a successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
const STORE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The disk, network and randomness of a server, which the simulator replaces. The default is the real ones.
#[derive(Clone, Debug)]
pub struct Environment {
    pub disk: Arc<dyn Disk>,
    pub network: Arc<dyn Network>,
    /// Returns the password of a new session, which must be unpredictable.
    pub new_password: NewPassword,
}

impl Default for Environment {
    fn default() -> Self {
        let new_password = || {
            let mut password = [0; PASSWORD_BYTES];
            aws_lc_rs::rand::fill(&mut password).expect("the system's random number generator works");
            password
        };
        Self { disk: Arc::new(RealDisk), network: Arc::new(Tcp), new_password }
    }
}

/// The reason why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// A running server. Dropping it stops it without a handover.
pub struct Server {
    shared: Arc<Shared>,
    fault: watch::Receiver<Option<String>>,
    tasks: JoinSet<()>,
}

impl Server {
    /// Loads the data and opens the ports. A standalone server serves clients on return, and a member of an ensemble
    /// once there is a leader. The runtime needs only one worker thread.
    pub async fn start(config: EnsembleConfig, environment: Environment) -> Result<Self, StartError> {
        let (config, Environment { disk, network, new_password }) = (Arc::new(config), environment);
        let load = |settings: &_| ServerTls::load(Clone::clone(settings), ListenerUse::Clients).map(Arc::new);
        let link_tls = config.quorum_tls.clone().map(ClientTls::load).transpose()?.map(Arc::new);
        let mut ports = Vec::new();
        if let Some(address) = &config.client_listener {
            ports.push((address.clone(), None, false));
        }
        if let Some((address, settings)) = &config.secure_listener {
            ports.push((address.clone(), Some(load(settings)?), false));
        }
        if let Some(own) = config.members.get(&config.id).filter(|own| !own.is_observer) {
            let mut address = own.quorum.clone();
            if config.quorum_listens_on_all {
                address.host = "0.0.0.0".into();
            }
            ports.push((address, config.quorum_tls.as_ref().map(load).transpose()?, true));
        }
        // The ports come before the import, which must not read the files of a ZooKeeper that still runs.
        let mut bound = Vec::new();
        for (address, ..) in &ports {
            let (host, port) = (&*address.host, address.port);
            let options = ListenOptions {
                host,
                port,
                backlog: BACKLOG,
                send_buffer_bytes: None,
                receive_buffer_bytes: None,
            };
            bound.push(network.bind(options).await?);
        }
        let http = match &config.metrics_listener {
            Some(address) => Some(HttpListener::bind(&address.host, address.port, None).await?),
            None => None,
        };

        let member = loops::run_long_here(|| {
            let opened = storage::open(&config, &disk, clock::read())?;
            let mut member = Member::start(Arc::clone(&config), opened, new_password, clock::read())?;
            if let Some(job) = member.begin_sync(clock::read())? {
                member.complete_sync(clock::read(), job.run())?;
            }
            Ok::<_, StartError>(member)
        })?;
        let (fault_sender, fault) = watch::channel(None);
        let shared = Shared::new(Arc::clone(&config), member, fault_sender);
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&shared).run_syncs());
        tasks.spawn(Arc::clone(&shared).run_snapshots());
        tasks.spawn(Arc::clone(&shared).run_timers());

        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let descriptors = descriptors.saturating_sub(DESCRIPTORS_RESERVED).max(descriptors / 2);
        let (clients, members) = (Pool::for_clients(&config, descriptors as usize), Pool::for_members());
        for (voter, _) in
            config.members.iter().filter(|(id, member)| **id != config.id && !member.is_observer)
        {
            tasks.spawn(Arc::clone(&shared).run_link(
                *voter,
                Arc::clone(&network),
                link_tls.clone(),
                Arc::clone(&members),
            ));
        }
        let mut stores = Vec::new();
        for ((address, tls, is_for_members), port) in ports.into_iter().zip(bound) {
            let (pool, peers) =
                if is_for_members { (&members, "other servers") } else { (&clients, "clients") };
            stores.extend(tls.clone());
            let listener = Listener { acceptor: port.listen()?, tls, is_for_members };
            info!(%address, tls = listener.tls.is_some(), "listening for {peers}");
            tasks.spawn(Arc::clone(&shared).run_listener(listener, Arc::clone(pool)));
        }
        if !stores.is_empty() || link_tls.is_some() {
            tasks.spawn(reload_stores(stores, link_tls));
        }
        if let Some(http) = http {
            info!("serving metrics at {}/metrics", http.url());
            tasks.spawn(http.serve(http_handler(Arc::clone(&shared))));
        }
        Ok(Self { shared, fault, tasks })
    }

    /// Waits for an error that has stopped the server, such as a failed sync, and returns it.
    pub async fn failed(&self) -> String {
        let mut fault = self.fault.clone();
        // The sender lives as long as this server.
        let _ = fault.wait_for(Option::is_some).await;
        fault.borrow().clone().unwrap_or_default()
    }

    /// Hands over the leadership, and closes the connections and the log.
    pub async fn stop(mut self) {
        self.shared.with(Member::shut_down);
        let handover = async {
            while self.shared.with(|member, _| Ok(member.driver.raft().may_stop())) == Some(false) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let _ = timeout(HANDOVER_TIMEOUT, handover).await;
        self.tasks.shutdown().await;
        if let Some(mut member) = self.shared.take()
            && let Err(error) = loops::run_long_here(|| member.driver.close(clock::read()))
        {
            error!(%error, "cannot close the log");
        }
    }
}

/// Reads key and trust stores again when their files change. The TLS layer logs the outcome.
async fn reload_stores(listeners: Vec<Arc<ServerTls>>, link: Option<Arc<ClientTls>>) {
    loop {
        sleep(STORE_CHECK_INTERVAL).await;
        let (listeners, link) = (listeners.clone(), link.clone());
        let reload = move || {
            listeners.iter().for_each(|tls| _ = tls.reload_if_changed());
            link.iter().for_each(|tls| _ = tls.reload_if_changed());
        };
        let _ = loops::run_long(reload).await;
    }
}

fn http_handler(shared: Arc<Shared>) -> Handler {
    Handler::new(move |request| {
        let response = shared.with(|member, now| {
            Ok(match request.uri().path() {
                "/metrics" => response(
                    StatusCode::OK,
                    CONTENT_TYPE,
                    words::metrics(&member.status(now)).finish().into(),
                ),
                "/health/ready" if !member.is_serving() => text(StatusCode::SERVICE_UNAVAILABLE, "no leader"),
                "/health/live" | "/health/ready" => text(StatusCode::OK, "ok"),
                _ => text(StatusCode::NOT_FOUND, "not found"),
            })
        });
        std::future::ready(response.unwrap_or_else(|| text(StatusCode::SERVICE_UNAVAILABLE, "stopped")))
    })
}
