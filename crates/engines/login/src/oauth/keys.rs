//! A listener's JWKS, kept current. After a failed reload the previous keys stay in use, unless they have a lifetime.
//!
//! A URL is fetched on the configured interval, and when a token names an unknown key. A file is read for every login,
//! so that a removed key stops working at once, as in Apache Kafka.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use ottla_auth::sasl::oauthbearer::{InvalidToken, InvalidTokenKind, KeyRules, KeySet};
use ottla_auth::{Identity, LoginModule, Secret};
use tokio::time::timeout;

use super::endpoint::{Endpoint, Retries, read_file};
use crate::configs::Configs;
use crate::refresher::{Refresher, Trigger};
use crate::{ConfigError, LoginError};

pub const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// The shortest time between two fetches for unknown keys, which any unauthenticated client can cause.
const DEMAND_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// How long a login with an unknown key waits for the fetch.
const DEMAND_WAIT_MAX: Duration = Duration::from_secs(2);
/// The shortest refresh interval.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The time after which a failed refresh is repeated, unless the interval is shorter.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub struct Keys {
    latest: Arc<ArcSwapOption<Loaded>>,
    /// The file or the URL, without secrets.
    pub source: String,
    is_file: bool,
    refresher: Refresher,
}

/// Where a listener's keys come from, and for how long they are used.
pub struct KeySettings {
    /// The config or option with the URL, for errors.
    pub config: &'static str,
    pub endpoint: Endpoint,
    pub authorization: Option<Secret>,
    pub rules: KeyRules,
    pub interval: Duration,
    /// The time after the last successful fetch at which the keys expire.
    pub lifetime: Option<Duration>,
    /// The retries of the first fetch.
    pub retries: Retries,
    /// Whether a failure of the first fetch is an error.
    pub is_required: bool,
}

/// The result of the last successful fetch.
struct Loaded {
    keys: Arc<KeySet>,
    document: Secret,
    expiry: Option<Instant>,
}

impl Keys {
    /// Loads the keys that Kafka's configs name, with retries, and starts their refresh.
    pub fn load(configs: &Configs<'_>, module: &LoginModule) -> Result<Self, ConfigError> {
        Self::start(KeySettings {
            config: JWKS_URL,
            endpoint: Endpoint::new(configs, JWKS_URL, module)?,
            authorization: None,
            rules: KeyRules::Kafka,
            interval: configs
                .millis("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?
                .max(INTERVAL_MIN),
            lifetime: None,
            retries: Retries::new(configs, "sasl.oauthbearer.jwks.endpoint")?,
            is_required: true,
        })
    }

    /// Loads the keys, and starts their refresh.
    pub fn start(settings: KeySettings) -> Result<Self, ConfigError> {
        let KeySettings { config, retries, is_required, .. } = settings;
        let (is_file, latest) = (matches!(settings.endpoint, Endpoint::File(_)), Arc::default());
        let (next, source) = ((!is_file).then(Instant::now), source(&settings.endpoint));
        let mut job =
            Job { settings, latest: Arc::clone(&latest), next, last_demand: None, last_error: None };
        let next = match if is_file { job.reload() } else { retries.run(|| job.reload()) } {
            Err(error) if is_required => return Err(ConfigError::new(config, error)),
            first => job.schedule(first.err()),
        };
        let refresher = Refresher::start("jwks", next, move |trigger| job.run(trigger))
            .map_err(|error| ConfigError::new(config, format!("cannot start the refresh thread: {error}")))?;
        Ok(Self { latest, source, is_file, refresher })
    }

    /// Validates a token with the current keys, and again after a reload if its key is missing.
    pub async fn validate(
        &self,
        validate: impl Fn(&KeySet) -> Result<Identity, InvalidToken>,
    ) -> Result<Identity, InvalidToken> {
        if !self.is_file {
            match self.current().and_then(|keys| validate(&keys)) {
                Err(invalid) if invalid.kind == InvalidTokenKind::UnknownKey => {}
                result => return result,
            }
        }
        // An old copy of a file must not serve, but a provider that hangs must not delay the verdict.
        let _ = timeout(if self.is_file { Duration::MAX } else { DEMAND_WAIT_MAX }, self.refresher.demand())
            .await;
        validate(&*self.current()?)
    }

    /// Returns whether the keys have been loaded, have not expired, and include one for signatures.
    pub fn are_usable(&self) -> bool {
        self.current().is_ok_and(|keys| !keys.is_empty())
    }

    fn current(&self) -> Result<Arc<KeySet>, InvalidToken> {
        let cause = match self.latest.load().as_deref() {
            Some(it) if it.expiry.is_none_or(|expiry| Instant::now() < expiry) => {
                return Ok(Arc::clone(&it.keys));
            }
            Some(_) => {
                "the JWKS has expired, because no refresh has succeeded within oauth.jwks.expiry.seconds"
            }
            None => "the JWKS has not been loaded yet",
        };
        Err(InvalidToken { cause: cause.to_owned(), kind: InvalidTokenKind::UnknownKey })
    }
}

/// The state of the refresh thread.
struct Job {
    settings: KeySettings,
    latest: Arc<ArcSwapOption<Loaded>>,
    /// The next scheduled fetch. A file has none.
    next: Option<Instant>,
    last_demand: Option<Instant>,
    /// The last error that was logged, until a reload succeeds.
    last_error: Option<LoginError>,
}

impl Job {
    fn run(&mut self, trigger: Trigger) -> Option<Instant> {
        let is_limited = trigger == Trigger::Demand && self.next.is_some();
        if is_limited && self.last_demand.is_some_and(|last| last.elapsed() < DEMAND_INTERVAL_MIN) {
            return self.next;
        }
        let error = self.reload().err();
        if is_limited {
            self.last_demand = Some(Instant::now());
        }
        self.schedule(error)
    }

    /// Logs a fetch's error, and returns the time of the next fetch.
    fn schedule(&mut self, error: Option<LoginError>) -> Option<Instant> {
        let KeySettings { interval, lifetime, .. } = self.settings;
        if let Some(error) = error.as_ref().filter(|_| error != self.last_error) {
            match (self.latest.load().is_some(), lifetime) {
                (false, _) => {
                    tracing::warn!(%error, "cannot load the JWKS; OAuth logins fail until it is loaded")
                }
                (true, None) => {
                    tracing::warn!(%error, "cannot reload the JWKS; the previous keys stay in use")
                }
                (true, Some(_)) => {
                    tracing::warn!(%error, "cannot reload the JWKS; the previous keys will expire")
                }
            }
        }
        let wait = if error.is_some() { interval.min(RETRY_INTERVAL) } else { interval };
        self.last_error = error;
        self.next = self.next.map(|_| Instant::now() + wait);
        self.next
    }

    fn reload(&self) -> Result<(), LoginError> {
        let KeySettings { endpoint, authorization, rules, lifetime, .. } = &self.settings;
        let document = match endpoint {
            Endpoint::File(path) => read_file(path),
            Endpoint::Http(http) => http.get_keys(authorization.as_ref()),
        }?;
        let keys = match self.latest.load_full() {
            Some(previous) if previous.document == document => Arc::clone(&previous.keys),
            _ => Arc::new(parse(endpoint, &document, *rules)?),
        };
        let expiry = lifetime.map(|lifetime| Instant::now() + lifetime);
        self.latest.store(Some(Arc::new(Loaded { keys, document, expiry })));
        Ok(())
    }
}

fn source(endpoint: &Endpoint) -> String {
    match endpoint {
        Endpoint::File(path) => path.display().to_string(),
        Endpoint::Http(http) => http.shown.clone(),
    }
}

fn parse(endpoint: &Endpoint, document: &Secret, rules: KeyRules) -> Result<KeySet, LoginError> {
    let source = source(endpoint);
    let keys = KeySet::parse_with(document.expose(), rules)
        .map_err(|error| LoginError::fatal(format!("{source}: {error}")))?;
    if keys.is_empty() {
        tracing::warn!(source, "the JWKS has no usable signature key, so every OAuth login will fail");
    }
    Ok(keys)
}
