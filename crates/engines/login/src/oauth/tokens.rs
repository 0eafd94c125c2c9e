//! A client's current OAuth token. The first login fetches it, and a thread replaces it before it expires.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use ottla_auth::Secret;
use ottla_auth::sasl::oauthbearer;
use ottla_model::Millis;
use parking_lot::Mutex;

use super::now;
use crate::configs::Configs;
use crate::refresher::{Refresher, Trigger};
use crate::{ConfigError, LoginError, random_bytes};

/// The shortest time between two fetches, so that a client that reconnects in a loop spares the identity provider.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The longest time until a failed refresh is repeated, in milliseconds.
const RETRY_MS_MAX: i64 = 10_000;
/// The longest time until a refresh, in milliseconds.
const REFRESH_MS_MAX: i64 = 24 * 3_600_000;

/// A bearer token, its expiry, and the SASL extensions (KIP-342) to send with it. `Debug` hides the token.
#[derive(Clone, Debug)]
pub struct OAuthToken {
    value: Secret,
    pub(crate) expiry: Millis,
    extensions: Vec<(String, String)>,
}

impl OAuthToken {
    /// Returns a token. A new one is requested before `expires_at`.
    pub fn new(value: impl Into<String>, expires_at: SystemTime) -> Self {
        Self::expiring_at(value.into().into(), super::millis(expires_at))
    }

    /// Adds a SASL extension. Its name must consist of letters.
    #[must_use]
    pub fn with_extension(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.extensions.push((name.into(), value.into()));
        self
    }

    pub(crate) fn expiring_at(value: Secret, expiry: Millis) -> Self {
        Self { value, expiry, extensions: Vec::new() }
    }

    /// Returns the first message of a login.
    pub(crate) fn message(&self) -> Result<Vec<u8>, LoginError> {
        Ok(oauthbearer::message(self.value.expose(), &self.extensions)?)
    }
}

/// A program's own source of OAuth tokens. Closures implement it.
pub trait TokenProvider: Send + Sync + 'static {
    /// Returns a new token. It is called on a background thread and may block: for the first login, before each token
    /// expires, and after a broker has rejected one. After an error it is called again.
    fn token(&self) -> Result<OAuthToken, Box<dyn Error + Send + Sync>>;
}

impl<F> TokenProvider for F
where
    F: Fn() -> Result<OAuthToken, Box<dyn Error + Send + Sync>> + Send + Sync + 'static,
{
    fn token(&self) -> Result<OAuthToken, Box<dyn Error + Send + Sync>> {
        self()
    }
}

/// A function that fetches a new token. It may block.
pub type Source = Box<dyn Fn() -> Result<OAuthToken, LoginError> + Send>;

pub struct Tokens {
    cache: Arc<Mutex<Cache>>,
    refresher: Refresher,
}

struct Cache {
    latest: Result<OAuthToken, LoginError>,
    /// Whether a server has rejected the latest token.
    is_rejected: bool,
}

impl Cache {
    fn usable(&self) -> Option<&OAuthToken> {
        self.latest.as_ref().ok().filter(|token| !self.is_rejected && now() < token.expiry)
    }
}

impl Tokens {
    /// Starts the thread, which fetches nothing before the first login. `extensions` are added to every token.
    pub fn start(
        configs: &Configs<'_>,
        source: Source,
        extensions: Vec<(String, String)>,
    ) -> Result<Self, ConfigError> {
        let window = Window::new(configs)?;
        let interval = configs.millis("sasl.login.retry.backoff.max.ms", 10_000)?.min(FETCH_INTERVAL_MIN);
        let latest = Err(LoginError::retriable("no OAuth token has been fetched yet"));
        let cache = Arc::new(Mutex::new(Cache { latest, is_rejected: false }));
        let mut job =
            Job { source, extensions, window, interval, cache: Arc::clone(&cache), last: None, next: None };
        let refresher =
            Refresher::start("oauth-token", None, move |trigger| job.run(trigger)).map_err(|error| {
                ConfigError::new("sasl.mechanism", format!("cannot start the token thread: {error}"))
            })?;
        Ok(Self { cache, refresher })
    }

    /// Returns the cached token, or waits for a new one. A new token is returned even if it seems expired, because
    /// the server's clock decides.
    pub async fn current(&self) -> Result<OAuthToken, LoginError> {
        if let Some(token) = self.cache.lock().usable() {
            return Ok(token.clone());
        }
        self.refresher.demand().await;
        self.cache.lock().latest.clone()
    }

    /// Makes the next login fetch a new token.
    pub fn mark_rejected(&self) {
        self.cache.lock().is_rejected = true;
    }
}

/// The state of the refresh thread.
struct Job {
    source: Source,
    extensions: Vec<(String, String)>,
    window: Window,
    /// The shortest time between the end of a fetch and a fetch on demand.
    interval: Duration,
    cache: Arc<Mutex<Cache>>,
    last: Option<Instant>,
    next: Option<Instant>,
}

impl Job {
    fn run(&mut self, trigger: Trigger) -> Option<Instant> {
        let is_recent = self.last.is_some_and(|last| last.elapsed() < self.interval);
        if trigger == Trigger::Demand && (is_recent || self.cache.lock().usable().is_some()) {
            return self.next;
        }
        let fetched = (self.source)().map(|mut token| {
            token.extensions.extend_from_slice(&self.extensions);
            token
        });
        let mut cache = self.cache.lock();
        let wait_ms = match (fetched, cache.usable()) {
            (Err(error), Some(old)) => {
                tracing::warn!(%error, "cannot refresh the OAuth token; the current one stays in use until it expires");
                Some(((old.expiry - now()) / 2).min(RETRY_MS_MAX))
            }
            (latest, _) => {
                *cache = Cache { latest, is_rejected: false };
                let jitter = f64::from(u8::from_le_bytes(random_bytes())) / 256.0;
                cache.usable().map(|token| self.window.refresh_after_ms(token.expiry - now(), jitter))
            }
        };
        let finished = Instant::now();
        let wait = wait_ms.map(|ms| Duration::from_millis(ms.clamp(0, REFRESH_MS_MAX).unsigned_abs()));
        self.last = Some(finished);
        self.next = wait.map(|wait| finished + wait.max(self.interval).max(Duration::from_millis(10)));
        self.next
    }
}

/// The `sasl.login.refresh.*` configs.
pub struct Window {
    pub factor: f64,
    pub jitter: f64,
    pub min_period_ms: i64,
    pub buffer_ms: i64,
}

impl Window {
    fn new(configs: &Configs<'_>) -> Result<Self, ConfigError> {
        let fraction = |name: &str, default: f64, min: f64, max: f64| {
            let value = Some(configs.number(name, default)?).filter(|value| (min..=max).contains(value));
            value.ok_or_else(|| ConfigError::new(name, format!("must be between {min} and {max}")))
        };
        let seconds =
            |name: &str, default: u16| Ok::<_, ConfigError>(i64::from(configs.number(name, default)?) * 1000);
        Ok(Self {
            factor: fraction("sasl.login.refresh.window.factor", 0.8, 0.5, 1.0)?,
            jitter: fraction("sasl.login.refresh.window.jitter", 0.05, 0.0, 0.25)?,
            min_period_ms: seconds("sasl.login.refresh.min.period.seconds", 60)?,
            buffer_ms: seconds("sasl.login.refresh.buffer.seconds", 300)?,
        })
    }

    /// Returns when to refresh a token with this remaining lifetime. `random` is between 0 and 1.
    pub fn refresh_after_ms(&self, lifetime_ms: i64, random: f64) -> i64 {
        let proposed = (lifetime_ms as f64 * (self.factor + self.jitter * random).min(1.0)) as i64;
        if lifetime_ms < self.min_period_ms + self.buffer_ms {
            return proposed;
        }
        proposed.clamp(self.min_period_ms, lifetime_ms - self.buffer_ms)
    }
}
