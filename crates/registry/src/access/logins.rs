//! Verifies the credentials in `Authorization` headers.
//!
//! Every request carries its credentials, so a successful login is remembered briefly. Only a digest of the header is
//! stored for that.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin::login::{Credentials, FailureLog, InvalidCredentials, LoginFailure};
use ottla_client::{Client, ClientConfig, Error};
use ottla_http::{FairQueue, LoginQueue, Party};
use ottla_timers::Timer;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::table::{self, Entry};
use crate::error::{ApiError, UNAUTHENTICATED, UNAVAILABLE};

/// The time for which credentials count as verified. A changed password works for this long.
pub const VERIFIED_FOR: Duration = Duration::from_secs(30);
/// The same for a registry that cannot read its topic. It then changes nothing, and the brokers may verify no login.
pub const VERIFIED_IN_OUTAGE_FOR: Duration = Duration::from_secs(3600);
/// The most credentials that are remembered.
const VERIFIED_MAX: usize = 10_000;
/// The most first logins in progress, and the most repeated ones. Others wait.
const LOGINS_MAX: usize = 8;

pub type HeaderDigest = [u8; 32];

pub type Route = Arc<ottla_admin::login::Route>;

pub struct Logins {
    /// In the order in which they are tried.
    routes: Vec<Route>,
    /// The route that has accepted each header, and when it last did.
    verified: Mutex<HashMap<HeaderDigest, Entry<Route>>>,
    /// Known credentials have their own places, so that wrong ones cannot delay them.
    first_logins: LoginQueue,
    repeated_logins: FairQueue,
    failures: FailureLog,
}

/// Credentials, with the route that has accepted them.
pub struct Login {
    digest: HeaderDigest,
    route: Route,
    credentials: Credentials,
}

impl Login {
    /// The time after which a client is replaced even if it is in use.
    pub const LIFETIME: Duration = Duration::from_secs(12 * 3600);

    pub fn user(&self) -> &str {
        self.credentials.user()
    }

    pub fn party(&self) -> Party {
        Party::User(self.user().into())
    }

    pub fn digest(&self) -> HeaderDigest {
        self.digest
    }

    pub fn route(&self) -> &Route {
        &self.route
    }

    /// Returns the config of a client with these credentials.
    pub fn client_config(&self) -> Result<ClientConfig, Error> {
        client_config(&self.credentials, &self.route)
    }
}

fn client_config(credentials: &Credentials, route: &Route) -> Result<ClientConfig, Error> {
    credentials.client_config(&route.client, route.mechanism, Login::LIFETIME * 2)
}

fn parse(header: &str) -> Result<Credentials, InvalidCredentials> {
    let (scheme, encoded) = header.split_once(' ').ok_or(InvalidCredentials::Incomplete)?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Credentials::token(encoded);
    }
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"));
    let parts = decoded.as_deref().and_then(|it| str::from_utf8(it).ok()?.split_once(':'));
    parts
        .map_or(Err(InvalidCredentials::Incomplete), |(user, password)| Credentials::password(user, password))
}

impl Logins {
    /// Returns the logins of a service, whose name is for the log.
    pub fn new(routes: Vec<Route>, service: &'static str) -> Self {
        Self {
            routes,
            verified: Mutex::default(),
            first_logins: LoginQueue::new(LOGINS_MAX),
            repeated_logins: FairQueue::new(LOGINS_MAX),
            failures: FailureLog::new(service),
        }
    }

    /// Verifies an `Authorization` header. The credentials are tried with each route that takes their kind.
    pub async fn verify(
        &self,
        header: &str,
        address: IpAddr,
        verified_for: Duration,
    ) -> Result<Login, ApiError> {
        let credentials = parse(header).map_err(|invalid| {
            let message = match invalid {
                InvalidCredentials::Incomplete => {
                    "Log in with your Kafka credentials, by HTTP Basic or Bearer"
                }
                InvalidCredentials::TooLong => "A password may have 16 KiB, and a token 120 KiB",
            };
            ApiError::new(UNAUTHENTICATED, message)
        })?;
        if credentials.has_expired() && verified_for <= VERIFIED_FOR {
            return Err(ApiError::new(UNAUTHENTICATED, "The token has expired"));
        }
        let (digest, party) = (Sha256::digest(header).into(), Party::User(credentials.user().into()));
        let remembered = || self.verified.lock().get(&digest).map(|it| (it.value.clone(), it.at));
        let is_fresh = |(_, at): &(Route, Instant)| at.elapsed() < Timer::HttpLogin.or(verified_for);
        let known = remembered();
        let _place = match &known {
            None => (Some(self.first_logins.acquire(address, credentials.user()).await), None),
            Some(known) if is_fresh(known) => (None, None),
            Some(_) => (None, Some(self.repeated_logins.acquire(&party).await)),
        };
        if let Some((route, _)) = remembered().filter(is_fresh) {
            return Ok(Login { digest, route, credentials });
        }
        let mut routes = Vec::from_iter(self.routes.iter().filter(|it| credentials.may_use(it)));
        routes.sort_by_key(|it| !known.as_ref().is_some_and(|(route, _)| Arc::ptr_eq(route, it)));
        let mut last_error = None;
        for route in routes {
            match log_in(&credentials, route).await {
                Ok(()) => return Ok(self.remember(Login { digest, route: route.clone(), credentials })),
                Err(error) => last_error = Some(error),
            }
            if last_error.as_ref().is_some_and(|error| LoginFailure::of(error) != LoginFailure::Rejected) {
                break;
            }
        }
        let failure = last_error.map(|error| self.failures.record(&credentials, address, &error));
        if failure.is_some_and(|failure| failure != LoginFailure::Rejected) {
            let message = "The cluster does not verify logins now. The server's log has the cause";
            return Err(ApiError::new(UNAVAILABLE, message));
        }
        self.verified.lock().remove(&digest);
        Err(rejection())
    }

    fn remember(&self, login: Login) -> Login {
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.retain(|_, entry| entry.at.elapsed() < VERIFIED_FOR);
        }
        let entry = Entry { value: login.route.clone(), owner: login.party(), at: Instant::now() };
        table::insert(&mut verified, VERIFIED_MAX, login.digest, entry);
        login
    }
}

/// Returns the error for credentials that the brokers have rejected.
pub fn rejection() -> ApiError {
    ApiError::new(UNAUTHENTICATED, "The login failed. Check the credentials")
}

async fn log_in(credentials: &Credentials, route: &Route) -> Result<(), Error> {
    let client = Client::new(&client_config(credentials, route)?.for_caller(None))?;
    client.updated_metadata().await.map(drop)
}
