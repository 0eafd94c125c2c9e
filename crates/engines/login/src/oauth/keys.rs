//! A listener's JWKS, kept current. After a failed reload the previous keys stay in use.
//!
//! A URL is fetched on the configured interval, and when a token names an unknown key. A file is read for every login,
//! so that a removed key stops working at once, as in Apache Kafka.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use ottla_auth::sasl::oauthbearer::KeySet;
use ottla_auth::{LoginModule, Secret};

use super::endpoint::{Endpoint, Retries, read_file};
use crate::configs::Configs;
use crate::refresher::{Refresher, Trigger};
use crate::{ConfigError, LoginError};

pub const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// The shortest time between two fetches for unknown keys, which any unauthenticated client can cause.
const DEMAND_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The shortest refresh interval.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The time after which a failed refresh is repeated, unless the interval is shorter.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub struct Keys {
    keys: Arc<ArcSwap<KeySet>>,
    is_file: bool,
    refresher: Refresher,
}

impl Keys {
    /// Loads the keys, with retries, and starts their refresh.
    pub fn load(configs: &Configs<'_>, module: &LoginModule) -> Result<Self, ConfigError> {
        let endpoint = Endpoint::new(configs, JWKS_URL, module)?;
        let interval =
            configs.millis("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?.max(INTERVAL_MIN);
        let retries = Retries::new(configs, "sasl.oauthbearer.jwks.endpoint")?;
        let is_file = matches!(endpoint, Endpoint::File(_));
        let failed = |error: LoginError| ConfigError::new(JWKS_URL, error);

        let document =
            if is_file { fetch(&endpoint) } else { retries.run(|| fetch(&endpoint)) }.map_err(failed)?;
        let keys = Arc::new(ArcSwap::from_pointee(parse(&endpoint, &document).map_err(failed)?));
        let next = (!is_file).then(|| Instant::now() + interval);
        let mut job = Job {
            endpoint,
            keys: Arc::clone(&keys),
            document,
            interval,
            next,
            last_demand: None,
            last_error: None,
        };
        let refresher = Refresher::start("jwks", next, move |trigger| job.run(trigger)).map_err(|error| {
            ConfigError::new(JWKS_URL, format!("cannot start the refresh thread: {error}"))
        })?;
        Ok(Self { keys, is_file, refresher })
    }

    /// Returns the keys for a login.
    pub async fn current(&self) -> Arc<KeySet> {
        if self.is_file {
            self.refresher.demand().await;
        }
        self.keys.load_full()
    }

    /// Returns the keys after a login found its key missing from [`Self::current`].
    pub async fn reload(&self) -> Arc<KeySet> {
        if !self.is_file {
            self.refresher.demand().await;
        }
        self.keys.load_full()
    }
}

/// The state of the refresh thread.
struct Job {
    endpoint: Endpoint,
    keys: Arc<ArcSwap<KeySet>>,
    /// The text of the current keys.
    document: Secret,
    interval: Duration,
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
        if let Some(error) = error.as_ref().filter(|_| error != self.last_error) {
            tracing::warn!(%error, "cannot reload the JWKS; the previous keys stay in use");
        }
        let wait = if error.is_some() { self.interval.min(RETRY_INTERVAL) } else { self.interval };
        self.last_error = error;
        self.next = self.next.map(|_| Instant::now() + wait);
        self.next
    }

    fn reload(&mut self) -> Result<(), LoginError> {
        let document = fetch(&self.endpoint)?;
        if document != self.document {
            self.keys.store(Arc::new(parse(&self.endpoint, &document)?));
            self.document = document;
        }
        Ok(())
    }
}

fn fetch(endpoint: &Endpoint) -> Result<Secret, LoginError> {
    match endpoint {
        Endpoint::File(path) => read_file(path),
        Endpoint::Http(http) => http.get_keys(),
    }
}

fn parse(endpoint: &Endpoint, document: &Secret) -> Result<KeySet, LoginError> {
    let source = match endpoint {
        Endpoint::File(path) => path.display().to_string(),
        Endpoint::Http(http) => http.shown.clone(),
    };
    let keys =
        KeySet::parse(document.expose()).map_err(|error| LoginError::fatal(format!("{source}: {error}")))?;
    if keys.is_empty() {
        tracing::warn!(source, "the JWKS has no usable signature key, so every OAuth login will fail");
    }
    Ok(keys)
}
