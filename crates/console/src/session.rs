//! The session table. A session is one Kafka client: that of a person who has logged in, or a shared one.
//! While ACLs name hosts, a client serves only one address.
//!
//! A browser has a random id in a cookie. Its HMAC is the CSRF token and the key in this table, so a visitor who has
//! not logged in occupies no memory. Ending a session closes its client, which also ends its streams and its sampling.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_admin::internal_topics::InternalTopics;
use ottla_admin::login::{Origin, with_defaults};
use ottla_auth::Secret;
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, ClientConfig};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::config::Limits;
use crate::failure::Failure;
use crate::health::{Checked, HealthChecks};
use crate::history::History;
use crate::load::Load;

/// The time for which a changed password or a deleted user can still read.
const VERIFIED_FOR: Duration = Duration::from_secs(30);
/// The number of a session's latest submissions whose repetition is detected.
const SUBMISSIONS_MAX: usize = 1000;

type Table = Mutex<HashMap<String, Arc<Session>>>;

pub struct Session {
    /// The name of the person who has logged in.
    pub user: Option<String>,
    pub admin: Admin,
    pub history: watch::Sender<History>,
    pub load: Load,
    pub is_sampling: AtomicBool,
    /// The address that `admin` presents.
    pub address: Option<IpAddr>,
    config: ClientConfig,
    checks: HealthChecks,
    internal_topics: OnceCell<InternalTopics>,
    started: Instant,
    used: Mutex<Instant>,
    verified: Mutex<Instant>,
    submissions: Mutex<VecDeque<u64>>,
}

impl Session {
    /// Creates the client of a session, without connecting.
    pub fn new(
        user: Option<String>,
        config: &ClientConfig,
        origin: &Origin,
    ) -> Result<Self, ottla_client::Error> {
        let config = origin.client_config(&with_defaults(config, "ottla-console"));
        let (admin, now) = (Admin::new(&config)?, Instant::now());
        let history = watch::Sender::new(History::default());
        Ok(Self {
            user,
            admin,
            history,
            load: Load::default(),
            is_sampling: AtomicBool::new(false),
            config,
            address: origin.address(),
            checks: HealthChecks::default(),
            internal_topics: OnceCell::new(),
            started: now,
            used: Mutex::new(now),
            verified: Mutex::new(now),
            submissions: Mutex::default(),
        })
    }

    /// Records the submission of the form with this random id, and returns whether it is the first.
    pub fn record_submission(&self, id: u64) -> bool {
        let mut submissions = self.submissions.lock();
        let is_first = !submissions.contains(&id);
        if is_first {
            submissions.truncate(SUBMISSIONS_MAX - 1);
            submissions.push_front(id);
        }
        is_first
    }

    /// Returns how long to wait for figures that a page can do without.
    pub fn detail_timeout(&self) -> Duration {
        self.admin.client().api_timeout() * 3 / 10
    }

    /// Logs in again on a new connection, because open connections outlive a changed password. Fails only if the
    /// brokers reject the login.
    pub async fn verify(&self) -> Result<(), Failure> {
        *self.verified.lock() = Instant::now();
        match timeout(self.detail_timeout(), Admin::new(&self.config)?.client().updated_metadata()).await {
            Ok(Err(error)) if error.is_authentication() => Err(error.into()),
            _ => Ok(()),
        }
    }

    pub fn is_verification_due(&self) -> bool {
        self.verified.lock().elapsed() >= VERIFIED_FOR
    }

    pub async fn check_health(&self) -> Checked {
        self.checks.check(&self.admin, self.detail_timeout()).await
    }

    /// Returns the internal topics, which are fetched once. Until a broker responds, it returns the usual ones.
    pub async fn internal_topics(&self, metadata: &Metadata) -> InternalTopics {
        let fetch = self.internal_topics.get_or_try_init(|| InternalTopics::fetch(&self.admin, metadata));
        timeout(self.detail_timeout(), fetch).await.ok().and_then(Result::ok).cloned().unwrap_or_default()
    }

    pub fn has_ended(&self) -> bool {
        self.admin.client().is_closed()
    }

    fn expiry(&self, limits: &Limits) -> Instant {
        let idle = *self.used.lock() + limits.session_idle;
        if self.user.is_some() { idle.min(self.started + limits.session_lifetime) } else { idle }
    }
}

pub struct Sessions {
    key: hmac::Key,
    table: Arc<Table>,
    limits: Limits,
}

impl Sessions {
    pub fn new(limits: Limits) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &ottla_login::random_bytes::<32>());
        Self { key, table: Arc::default(), limits }
    }

    /// Returns the token of the browser with this id.
    pub fn token(&self, id: &Secret) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, id.expose().as_bytes()))
    }

    /// Returns a session that has not expired, and marks it as used.
    pub fn find(&self, token: &str) -> Option<Arc<Session>> {
        let (table, now) = (self.table.lock(), Instant::now());
        let session = table.get(token).filter(|session| now < session.expiry(&self.limits))?;
        *session.used.lock() = now;
        Some(session.clone())
    }

    /// Returns the shared session of an origin, which is created on demand and ends when it is idle.
    pub fn shared(&self, config: &ClientConfig, origin: &Origin) -> Result<Arc<Session>, Failure> {
        // No token contains a space.
        let key = format!("shared {:?}", origin.address());
        match self.find(&key) {
            Some(session) => Ok(session),
            None => self.add(&key, Session::new(None, config, origin)?),
        }
    }

    /// Returns a person's session with a client for `origin`, which replaces one for another origin. Returns `None` if
    /// the session has ended meanwhile.
    pub fn at_origin(
        &self,
        token: &str,
        session: Arc<Session>,
        origin: &Origin,
    ) -> Result<Option<Arc<Session>>, Failure> {
        if session.address == origin.address() {
            return Ok(Some(session));
        }
        let moved = Session::new(session.user.clone(), &session.config, origin)?;
        let (moved, mut table) = (Arc::new(Session { started: session.started, ..moved }), self.table.lock());
        let Some(current) = table.get_mut(token) else { return Ok(None) };
        if current.address == origin.address() {
            return Ok(Some(current.clone()));
        }
        let replaced = std::mem::replace(current, moved.clone());
        drop(table);
        close(Some(replaced));
        self.watch(token, &moved);
        Ok(Some(moved))
    }

    /// Adds a session, unless the table is full. If two requests race to create a shared one, the first stays.
    pub fn add(&self, token: &str, session: Session) -> Result<Arc<Session>, Failure> {
        let (session, mut table) = (Arc::new(session), self.table.lock());
        if let Some(first) = table.get(token).filter(|first| Instant::now() < first.expiry(&self.limits)) {
            return Ok(first.clone());
        }
        let Limits { sessions_max, user_sessions_max, .. } = self.limits;
        let own_max = if session.user.is_some() { user_sessions_max } else { sessions_max };
        let own = || table.iter().filter(|(_, other)| other.user == session.user);
        let oldest = own().min_by_key(|(_, other)| *other.used.lock()).map(|(token, _)| token.clone());
        let oldest = oldest.filter(|_| own().count() >= own_max);
        let replaced = table.remove(oldest.as_deref().unwrap_or(token));
        if table.len() >= sessions_max {
            return Err(Failure::busy(sessions_max, "sessions"));
        }
        table.insert(token.to_owned(), session.clone());
        drop(table);
        close(replaced);
        self.watch(token, &session);
        Ok(session)
    }

    /// Starts the task that ends a session when it expires.
    fn watch(&self, token: &str, session: &Arc<Session>) {
        let (table, watched) = (Arc::downgrade(&self.table), Arc::downgrade(session));
        tokio::spawn(expire(table, token.to_owned(), watched, self.limits.clone()));
    }

    pub fn end(&self, token: &str) {
        let session = self.table.lock().remove(token);
        close(session);
    }
}

fn close(session: Option<Arc<Session>>) {
    if let Some(session) = session {
        session.admin.client().close();
        // Wakes the session's streams.
        session.history.send_modify(|_| {});
    }
}

/// Ends a session when it expires.
async fn expire(table: Weak<Table>, token: String, watched: Weak<Session>, limits: Limits) {
    while let Some((table, session)) = table.upgrade().zip(watched.upgrade()) {
        let expiry = session.expiry(&limits);
        if expiry <= Instant::now() {
            table.lock().retain(|key, other| *key != token || !Arc::ptr_eq(other, &session));
            return close(Some(session));
        }
        drop((table, session));
        // Waking every minute ends this task soon after a logout.
        sleep_until(expiry.min(Instant::now() + Duration::from_secs(60))).await;
    }
}
