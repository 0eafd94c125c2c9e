//! The clients that act for callers: one for each login, and also for each address while ACLs name hosts.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_admin::login::Origin;
use ottla_client::{Client, ClientConfig, Error};
use ottla_http::{FairQueue, Party};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::logins::{HeaderDigest, Login, Route};
use super::producers::Producers;
use super::table::{self, Entry};

/// The most clients that are kept. Each has a thread.
const SESSIONS_MAX: usize = 64;
/// The time without a request after which a client is closed.
const SESSION_IDLE: Duration = Duration::from_secs(60);
/// The most idle producers of all sessions that keep their connections.
const IDLE_PRODUCERS_MAX: usize = 32;

/// The login, unless the caller is anonymous, and the address that the client presents.
type Key = (Option<HeaderDigest>, Option<IpAddr>);
type Table = Mutex<HashMap<Key, Entry<Arc<Session>>>>;

pub struct Sessions {
    client: ClientConfig,
    table: Arc<Table>,
    idle_producers: Arc<FairQueue>,
}

/// The client of one user. It closes when its last request has finished.
pub struct Session {
    pub client: Client,
    pub producers: Producers,
    started: Instant,
    /// The route by which the login last succeeded. It can change, for example when the user's credential for that
    /// mechanism is deleted.
    route: Option<Route>,
}

impl Sessions {
    pub fn new(client: ClientConfig) -> Self {
        Self { client, table: Arc::default(), idle_producers: Arc::new(FairQueue::new(IDLE_PRODUCERS_MAX)) }
    }

    /// Returns the client of a login, or that of the anonymous callers.
    pub fn get(&self, login: Option<&Login>, origin: &Origin, owner: Party) -> Result<Arc<Session>, Error> {
        let (key, now) = ((login.map(Login::digest), origin.address()), Instant::now());
        let mut sessions = self.table.lock();
        let route = login.map(Login::route);
        let is_current = |it: &Session| {
            it.started.elapsed() < Login::LIFETIME
                && it.route.as_ref().map(Arc::as_ptr) == route.map(Arc::as_ptr)
        };
        if let Some(entry) = sessions.get_mut(&key).filter(|it| is_current(&it.value)) {
            entry.at = now;
            return Ok(entry.value.clone());
        }
        let config = login.map_or_else(|| Ok(self.client.clone()), Login::client_config)?;
        let client = Client::new(&origin.client_config(&config))?;
        let producers = Producers::new(client.clone(), self.idle_producers.clone());
        let session = Arc::new(Session { client, producers, started: now, route: route.cloned() });
        if sessions.is_empty() {
            tokio::spawn(close_idle(Arc::downgrade(&self.table)));
        }
        table::insert(&mut sessions, SESSIONS_MAX, key, Entry { value: session.clone(), owner, at: now });
        Ok(session)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.client.close();
    }
}

/// Removes idle sessions until none is left.
async fn close_idle(sessions: Weak<Table>) {
    loop {
        sleep(SESSION_IDLE / 4).await;
        let Some(sessions) = sessions.upgrade() else { return };
        let mut sessions = sessions.lock();
        sessions.retain(|_, entry| entry.at.elapsed() < SESSION_IDLE);
        if sessions.is_empty() {
            return;
        }
    }
}
