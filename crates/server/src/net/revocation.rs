//! Closes the open connections whose user or delegation token has been deleted, or whose certificate has been revoked.
//!
//! A connection whose credentials can be withdrawn gets its own stop signal in place of the listener's, so the check
//! adds no cost to a request. A changed password closes no connection. The node's own user is exempt: without its
//! connections, the cluster could not create that user again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_runtime::loops;
use ottla_timers::Timer;
use ottla_tls::PeerPath;
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::{debug, info};

use super::sasl::Authenticated;
use super::stopping::Stopping;
use crate::api::ListenerContext;
use crate::security::ListenerSecurity;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The connections of one listener whose credentials can be withdrawn.
pub struct Revocations {
    listener: Arc<ListenerContext>,
    security: Arc<ListenerSecurity>,
    stopping: Arc<Stopping>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    next_id: u64,
    connections: BTreeMap<u64, Arc<Watched>>,
}

struct Watched {
    peer: SocketAddr,
    /// The last SASL login.
    login: Mutex<Option<Authenticated>>,
    path: Option<PeerPath>,
    stopping: Arc<Stopping>,
}

/// The entry of one connection, which is removed when this is dropped.
pub struct Registration {
    revocations: Arc<Revocations>,
    id: u64,
    watched: Arc<Watched>,
}

impl Revocations {
    /// Checks the registered connections until the listener is `stopping`, and then stops them all.
    pub fn start(
        listener: &Arc<ListenerContext>,
        security: &Arc<ListenerSecurity>,
        stopping: &Arc<Stopping>,
    ) -> Arc<Self> {
        let (listener, security, stopping) =
            (Arc::clone(listener), Arc::clone(security), Arc::clone(stopping));
        let revocations = Arc::new(Self { listener, security, stopping, table: Mutex::default() });
        tokio::spawn(Arc::clone(&revocations).run());
        revocations
    }

    /// Registers a connection, unless it has nothing that can be withdrawn.
    pub fn register(
        self: &Arc<Self>,
        peer: SocketAddr,
        login: Option<&Authenticated>,
        path: Option<PeerPath>,
    ) -> Option<Registration> {
        if login.is_none() && path.is_none() {
            return None;
        }
        let watched =
            Arc::new(Watched { peer, login: Mutex::new(login.cloned()), path, stopping: Arc::default() });
        let mut table = self.table.lock();
        let id = table.next_id;
        table.next_id += 1;
        table.connections.insert(id, Arc::clone(&watched));
        // If the listener is already stopping, the checking task may have signalled the connections before this one was
        // added.
        if self.stopping.has_begun() {
            watched.stopping.begin();
        }
        Some(Registration { revocations: Arc::clone(self), id, watched })
    }

    async fn run(self: Arc<Self>) {
        while timeout(Timer::CredentialCheck.or(CHECK_INTERVAL), self.stopping.begun()).await.is_err() {
            let (own, connections) = (Arc::clone(&self), self.open_connections());
            if !connections.is_empty() {
                let _ = loops::run_long(move || own.close_withdrawn(&connections)).await;
            }
        }
        self.open_connections().iter().for_each(|it| it.stopping.begin());
    }

    fn open_connections(&self) -> Vec<Arc<Watched>> {
        self.table.lock().connections.values().filter(|it| !it.stopping.has_begun()).cloned().collect()
    }

    fn close_withdrawn(&self, connections: &[Arc<Watched>]) {
        let mut counts = BTreeMap::<String, usize>::new();
        for connection in connections {
            let Some(cause) = self.withdrawal(connection) else { continue };
            debug!(peer = %connection.peer, "closing a connection, because {cause}");
            connection.stopping.begin();
            *counts.entry(cause).or_default() += 1;
        }
        for (cause, count) in counts {
            info!(listener = %self.listener.name, count, "closing open connections, because {cause}");
        }
    }

    /// Returns why a connection must be closed, if it must.
    fn withdrawal(&self, connection: &Watched) -> Option<String> {
        let ListenerSecurity { tls, sasl, .. } = &*self.security;
        if tls.as_ref().zip(connection.path.as_ref()).is_some_and(|(tls, path)| tls.is_revoked(path)) {
            return Some("their certificate has been revoked".to_owned());
        }
        let (node, login) = (&self.listener.node, connection.login.lock());
        let Authenticated { identity, mechanism, .. } = login.as_ref()?;
        // The image is read after the login, so it is not older than the one that has admitted the user.
        if !sasl.as_ref()?.has_deleted(mechanism, identity, &node.security().users(node.metadata().image())) {
            return None;
        }
        let user = ottla_auth::quote(&identity.user);
        match identity.token_id {
            Some(_) => Some(format!("a delegation token of user {user} has been removed")),
            None if node.security().is_own_user(&identity.user) => None,
            None => Some(format!("the {mechanism} credential of user {user} has been deleted")),
        }
    }
}

impl Registration {
    /// Returns the signal that the connection must close, because of its credentials or because its listener stops.
    pub fn stopping(&self) -> Arc<Stopping> {
        Arc::clone(&self.watched.stopping)
    }

    /// Records a re-authentication, which may have used another delegation token.
    pub fn renew(&self, login: &Authenticated) {
        *self.watched.login.lock() = Some(login.clone());
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.revocations.table.lock().connections.remove(&self.id);
    }
}
