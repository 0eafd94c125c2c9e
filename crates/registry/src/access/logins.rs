//! Verifies the credentials in `Authorization` headers, and keeps the clients that act for their users.
//!
//! Every request carries its credentials, so a successful login is remembered briefly. Only a digest of the header is
//! stored for that.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin::login::{CREDENTIAL_BYTES_MAX, OAUTHBEARER, client_config, is_complete, token_subject};
use ottla_auth::Secret;
use ottla_client::{Client, ClientConfig, Error, Producer};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tracing::info;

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

/// The client configs that differ from the defaults, unless the operator has set them.
const DEFAULTS: [(&str, &str); 4] = [
    ("client.id", "ottla-http"),
    ("default.api.timeout.ms", "10000"),
    ("request.timeout.ms", "10000"),
    ("retry.backoff.ms", "20"),
];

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
    user: String,
    secret: Secret,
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
        &self.user
    }

    fn parse(header: &str) -> Option<Self> {
        let (scheme, credentials) =
            header.split_once(' ').filter(|_| header.len() <= CREDENTIAL_BYTES_MAX)?;
        let (mechanism, user, secret) = if scheme.eq_ignore_ascii_case("bearer") {
            (OAUTHBEARER, token_subject(credentials), credentials.to_owned())
        } else {
            let decoded =
                STANDARD.decode(credentials.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
            let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
            ("", user.to_owned(), password.to_owned())
        };
        let digest = Sha256::digest(header).into();
        is_complete(mechanism, &user, &secret).then(|| Self {
            digest,
            mechanism,
            user,
            secret: Secret::from(&*secret),
        })
    }
}

impl Logins {
    pub fn new(mut client: ClientConfig) -> Self {
        for (name, value) in DEFAULTS {
            if !client.is_set(name) {
                client.set(name, value).expect("invariant: the defaults are valid");
            }
        }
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
        let is_token = login.mechanism == OAUTHBEARER;
        let mut mechanisms: Vec<_> =
            offered.iter().copied().filter(|it| (*it == OAUTHBEARER) == is_token).collect();
        mechanisms.sort_by_key(|it| Some(*it) != known.map(|(mechanism, _)| mechanism));
        for mechanism in mechanisms {
            login.mechanism = mechanism;
            match async { self.connect(Some(&login))?.updated_metadata().await }.await {
                Ok(_) => return Ok(self.remember(login)),
                Err(error) if error.is_authentication() => {}
                // The cause may name brokers and files, which a caller without a login must not learn.
                Err(error) => {
                    info!("cannot verify the HTTP login of {}: {error}", ottla_auth::quote(&login.user));
                    let message = "The cluster does not verify logins now. The server's log has the cause";
                    return Err(ApiError::new(UNAVAILABLE, message));
                }
            }
        }
        info!("the HTTP login of {} failed", ottla_auth::quote(&login.user));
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
        let Some(Login { mechanism, user, secret, .. }) = login else { return Client::new(&self.client) };
        Client::new(&client_config(&self.client, mechanism, (user, secret.expose()), SESSION_LIFETIME * 2)?)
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
