//! Verifies the credentials in `Authorization` headers, and keeps the clients that act for their users.
//!
//! Every request carries its credentials, so a successful login is remembered briefly. Only a digest of the header is
//! stored for that.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin::login::{CREDENTIAL_BYTES_MAX, Credentials, LoginFailure, with_defaults};
use ottla_client::{Client, ClientConfig, Error, Producer};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::error::{ApiError, UNAUTHENTICATED, UNAVAILABLE};

/// The time for which credentials count as verified. A changed password or an expired token works for this long.
const VERIFIED_FOR: Duration = Duration::from_secs(30);
/// The most credentials that are remembered. Others are verified for every request.
const VERIFIED_MAX: usize = 10_000;
/// The most first logins in progress. Others wait.
const LOGINS_MAX: usize = 4;
/// The most clients that are kept. Each has a thread. A further one replaces the least recently used.
const SESSIONS_MAX: usize = 64;
/// The time without a request after which a client is closed.
const SESSION_IDLE: Duration = Duration::from_secs(60);
/// The time after which a client is replaced even if it is in use.
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);

type HeaderDigest = [u8; 32];
/// The sessions with the time of their last use. The anonymous one has no digest.
type Sessions = Mutex<HashMap<Option<HeaderDigest>, (Arc<Session>, Instant)>>;

pub struct Logins {
    client: ClientConfig,
    /// The mechanism that has accepted each header, and when it last did.
    verified: Mutex<HashMap<HeaderDigest, (&'static str, Instant)>>,
    /// Known credentials have their own places, so that wrong ones cannot delay them.
    first_logins: Semaphore,
    repeated_logins: Semaphore,
    sessions: Arc<Sessions>,
}

/// Credentials, with the mechanism that has accepted them.
pub struct Login {
    digest: HeaderDigest,
    mechanism: &'static str,
    credentials: Credentials,
}

/// The client of one user. It closes when its last request has finished.
pub struct Session {
    pub client: Client,
    /// Shared by the user's requests, so that each does not need a producer id of its own.
    pub producer: Mutex<Option<Arc<Producer>>>,
    started: Instant,
}

impl Login {
    pub fn user(&self) -> &str {
        self.credentials.user()
    }

    fn parse(header: &str) -> Option<Self> {
        let (scheme, encoded) = header.split_once(' ').filter(|_| header.len() <= CREDENTIAL_BYTES_MAX)?;
        let credentials = if scheme.eq_ignore_ascii_case("bearer") {
            Credentials::token(encoded)
        } else {
            let decoded =
                STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
            let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
            Credentials::password(user, password)
        };
        Some(Self { digest: Sha256::digest(header).into(), mechanism: "", credentials: credentials.ok()? })
    }
}

impl Logins {
    pub fn new(client: &ClientConfig) -> Self {
        let client = with_defaults(client, "ottla-http");
        let [first_logins, repeated_logins] = [LOGINS_MAX; 2].map(Semaphore::new);
        Self { client, verified: Mutex::default(), first_logins, repeated_logins, sessions: Arc::default() }
    }

    /// Verifies an `Authorization` header. A password is tried with each of the `offered` mechanisms that takes one.
    pub async fn verify(&self, header: &str, offered: &[&'static str]) -> Result<Login, ApiError> {
        let missing =
            || ApiError::new(UNAUTHENTICATED, "Log in with your Kafka credentials, by HTTP Basic or Bearer");
        let mut login = Login::parse(header).ok_or_else(missing)?;
        let remembered = |digest| self.verified.lock().get(&digest).copied();
        let is_fresh = |(_, at): &(&str, Instant)| at.elapsed() < VERIFIED_FOR;
        let known = remembered(login.digest);
        let places = if known.is_some() { &self.repeated_logins } else { &self.first_logins };
        let _permit = if known.filter(is_fresh).is_none() { Some(places.acquire().await) } else { None };
        if let Some((mechanism, _)) = remembered(login.digest).filter(is_fresh) {
            return Ok(Login { mechanism, ..login });
        }
        let mut mechanisms: Vec<_> =
            offered.iter().copied().filter(|it| login.credentials.suits(it)).collect();
        mechanisms.sort_by_key(|it| Some(*it) != known.map(|(mechanism, _)| mechanism));
        let mut last_error = None;
        for mechanism in mechanisms {
            login.mechanism = mechanism;
            match async { self.connect(Some(&login))?.updated_metadata().await }.await {
                Ok(_) => return Ok(self.remember(login)),
                Err(error) => last_error = Some(error),
            }
            if last_error.as_ref().is_some_and(|error| !error.is_authentication()) {
                break;
            }
        }
        if last_error.is_some_and(|error| login.credentials.failure("HTTP", &error) != LoginFailure::Rejected)
        {
            let message = "The cluster does not verify logins now. The server's log has the cause";
            return Err(ApiError::new(UNAVAILABLE, message));
        }
        self.verified.lock().remove(&login.digest);
        Err(ApiError::new(UNAUTHENTICATED, "The login failed. Check the credentials"))
    }

    fn remember(&self, login: Login) -> Login {
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.retain(|_, (_, at)| at.elapsed() < VERIFIED_FOR);
        }
        if verified.len() < VERIFIED_MAX {
            verified.insert(login.digest, (login.mechanism, Instant::now()));
        }
        login
    }

    fn connect(&self, login: Option<&Login>) -> Result<Client, Error> {
        let Some(Login { mechanism, credentials, .. }) = login else { return Client::new(&self.client) };
        Client::new(&credentials.client_config(&self.client, mechanism, SESSION_LIFETIME * 2)?)
    }

    /// Returns the client of a login, or that of all anonymous callers.
    pub fn session(&self, login: Option<&Login>) -> Result<Arc<Session>, Error> {
        let (key, now, mut sessions) = (login.map(|it| it.digest), Instant::now(), self.sessions.lock());
        if let Some((session, used)) =
            sessions.get_mut(&key).filter(|it| it.0.started.elapsed() < SESSION_LIFETIME)
        {
            *used = now;
            return Ok(session.clone());
        }
        let session =
            Arc::new(Session { client: self.connect(login)?, producer: Mutex::default(), started: now });
        if sessions.is_empty() {
            tokio::spawn(close_idle(Arc::downgrade(&self.sessions)));
        } else if sessions.len() >= SESSIONS_MAX {
            let oldest = sessions.iter().min_by_key(|(_, (_, used))| *used).map(|(key, _)| *key);
            sessions.retain(|key, _| Some(*key) != oldest);
        }
        sessions.insert(key, (session.clone(), now));
        Ok(session)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.client.close();
    }
}

/// Removes idle sessions until none is left.
async fn close_idle(sessions: Weak<Sessions>) {
    loop {
        sleep(SESSION_IDLE / 4).await;
        let Some(sessions) = sessions.upgrade() else { return };
        let mut sessions = sessions.lock();
        sessions.retain(|_, (_, used)| used.elapsed() < SESSION_IDLE);
        if sessions.is_empty() {
            return;
        }
    }
}
