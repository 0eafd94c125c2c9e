//! Verifies the credentials in `Authorization` headers.
//!
//! Every request carries its credentials, so a successful login is remembered briefly. Only a digest of the header is
//! stored for that.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin::login::{CREDENTIAL_BYTES_MAX, Credentials, FailureLog, LoginFailure};
use ottla_client::{Client, ClientConfig, Error};
use ottla_http::{FairQueue, LoginQueue, Party};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::table::{self, Entry};
use crate::error::{ApiError, UNAUTHENTICATED, UNAVAILABLE};

/// The time for which credentials count as verified. A changed password or an expired token works for this long.
pub const VERIFIED_FOR: Duration = Duration::from_secs(30);
/// The same for a registry that cannot read its topic. It then changes nothing, and the brokers may verify no login.
pub const VERIFIED_IN_OUTAGE_FOR: Duration = Duration::from_secs(3600);
/// The most credentials that are remembered.
const VERIFIED_MAX: usize = 10_000;
/// The most first logins in progress, and the most repeated ones. Others wait.
const LOGINS_MAX: usize = 8;

pub type HeaderDigest = [u8; 32];

pub struct Logins {
    client: ClientConfig,
    /// The mechanism that has accepted each header, and when it last did.
    verified: Mutex<HashMap<HeaderDigest, Entry<&'static str>>>,
    /// Known credentials have their own places, so that wrong ones cannot delay them.
    first_logins: LoginQueue,
    repeated_logins: FairQueue,
    failures: FailureLog,
}

/// Credentials, with the mechanism that has accepted them.
pub struct Login {
    digest: HeaderDigest,
    mechanism: &'static str,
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

    /// Returns a service's client config with these credentials.
    pub fn client_config(&self, service: &ClientConfig) -> Result<ClientConfig, Error> {
        self.credentials.client_config(service, self.mechanism, Self::LIFETIME * 2)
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
    /// Returns the logins of a service, whose name is for the log.
    pub fn new(client: ClientConfig, service: &'static str) -> Self {
        Self {
            client,
            verified: Mutex::default(),
            first_logins: LoginQueue::new(LOGINS_MAX),
            repeated_logins: FairQueue::new(LOGINS_MAX),
            failures: FailureLog::new(service),
        }
    }

    /// Verifies an `Authorization` header. A password is tried with each of the `offered` mechanisms that takes one.
    pub async fn verify(
        &self,
        header: &str,
        address: IpAddr,
        offered: &[&'static str],
        verified_for: Duration,
    ) -> Result<Login, ApiError> {
        let missing =
            || ApiError::new(UNAUTHENTICATED, "Log in with your Kafka credentials, by HTTP Basic or Bearer");
        let mut login = Login::parse(header).ok_or_else(missing)?;
        let remembered = |digest| self.verified.lock().get(&digest).map(|it| (it.value, it.at));
        let is_fresh = |(_, at): &(&str, Instant)| at.elapsed() < verified_for;
        let known = remembered(login.digest);
        let _place = match known {
            None => (Some(self.first_logins.acquire(address, login.user()).await), None),
            Some(known) if is_fresh(&known) => return Ok(Login { mechanism: known.0, ..login }),
            Some(_) => (None, Some(self.repeated_logins.acquire(&login.party()).await)),
        };
        if let Some((mechanism, _)) = remembered(login.digest).filter(is_fresh) {
            return Ok(Login { mechanism, ..login });
        }
        let mut mechanisms: Vec<_> =
            offered.iter().copied().filter(|it| login.credentials.suits(it)).collect();
        mechanisms.sort_by_key(|it| Some(*it) != known.map(|(mechanism, _)| mechanism));
        let mut last_error = None;
        for mechanism in mechanisms {
            login.mechanism = mechanism;
            match self.log_in(&login).await {
                Ok(()) => return Ok(self.remember(login)),
                Err(error) => last_error = Some(error),
            }
            if last_error.as_ref().is_some_and(|error| !error.is_authentication()) {
                break;
            }
        }
        let failure = last_error.map(|error| self.failures.record(&login.credentials, address, &error));
        if failure.is_some_and(|failure| failure != LoginFailure::Rejected) {
            let message = "The cluster does not verify logins now. The server's log has the cause";
            return Err(ApiError::new(UNAVAILABLE, message));
        }
        self.verified.lock().remove(&login.digest);
        Err(ApiError::new(UNAUTHENTICATED, "The login failed. Check the credentials"))
    }

    async fn log_in(&self, login: &Login) -> Result<(), Error> {
        let client = Client::new(&login.client_config(&self.client)?.for_caller(None))?;
        client.updated_metadata().await.map(drop)
    }

    fn remember(&self, login: Login) -> Login {
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.retain(|_, entry| entry.at.elapsed() < VERIFIED_FOR);
        }
        let entry = Entry { value: login.mechanism, owner: login.party(), at: Instant::now() };
        table::insert(&mut verified, VERIFIED_MAX, login.digest, entry);
        login
    }
}
