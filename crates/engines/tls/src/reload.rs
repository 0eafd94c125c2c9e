//! A rustls config that is replaced as a whole when its settings or its files change.
//!
//! A failed replacement changes nothing: the previous config stays in use. Open connections keep the config that they
//! started with.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::credentials::Credentials;
use crate::error::{Reload, TlsError};
use crate::expiry;
use crate::failure::Side;
use crate::settings::{ClientAuth, TlsSettings};
use crate::source::{FileVersion, Source};
use crate::update::{self, ListenerUse};
use crate::verifier::RevocationMode;

/// How long files that failed to load are left alone if they do not change. The cause may be elsewhere, such as a lack
/// of file descriptors or a certificate that is not yet valid.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// The interval between the warnings about certificates that expire soon.
const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

type Build<C> = fn(&Credentials, RevocationMode) -> Result<C, TlsError>;

#[derive(Debug)]
pub struct Reloadable<C> {
    current: ArcSwap<Loaded<C>>,
    build: Build<C>,
    /// Set on a node, where Kafka's checks apply to an update.
    usage: Option<ListenerUse>,
    /// Locked while `current` is replaced.
    state: Mutex<State>,
}

#[derive(Debug)]
struct Loaded<C> {
    credentials: Arc<Credentials>,
    config: Arc<C>,
}

#[derive(Debug)]
struct State {
    /// The inputs as they were just before they were last read, so that a write during the read counts as a change.
    inputs: Inputs,
    /// When reading these inputs last failed.
    failed_at: Option<Instant>,
    /// When the expiry of the certificates was last checked.
    warned_at: Instant,
}

/// Settings, and the version of each file of their stores.
#[derive(Clone, Debug, PartialEq)]
struct Inputs {
    settings: TlsSettings,
    versions: Vec<Option<FileVersion>>,
}

impl Inputs {
    fn of(settings: TlsSettings) -> Self {
        Self { versions: settings.sources().map(Source::version).collect(), settings }
    }
}

impl<C> Reloadable<C> {
    pub fn load(
        settings: TlsSettings,
        usage: Option<ListenerUse>,
        build: Build<C>,
    ) -> Result<Self, TlsError> {
        let inputs = Inputs::of(settings.clone());
        let credentials = Arc::new(Credentials::load(settings, None)?);
        let config = Arc::new(build(&credentials, RevocationMode::Blocking)?);
        if let Some(usage) = usage {
            update::check_initial(&credentials, usage)?;
        }
        credentials.log_warnings();
        let state = Mutex::new(State { inputs, failed_at: None, warned_at: Instant::now() });
        let loaded =
            Self { current: ArcSwap::from_pointee(Loaded { credentials, config }), build, usage, state };
        loaded.warn_of_expiry();
        Ok(loaded)
    }

    pub fn config(&self) -> Arc<C> {
        self.current.load().config.clone()
    }

    pub fn credentials(&self) -> Arc<Credentials> {
        self.current.load().credentials.clone()
    }

    /// Calls `run` with the config for one handshake of `side`, and then waits for the CRLs that the peer needs.
    pub async fn handshake<T, E: From<rustls::Error>, F: Future<Output = Result<T, E>>>(
        &self,
        side: Side,
        run: impl FnOnce(Arc<C>) -> F,
    ) -> Result<T, E> {
        let credentials = self.credentials();
        let verifies_peer = side == Side::Client || credentials.settings.client_auth != ClientAuth::None;
        let slot = (verifies_peer && credentials.downloads_lists()).then(Arc::default);
        let config = match &slot {
            Some(slot) => {
                (self.build)(&credentials, RevocationMode::Deferred(Arc::clone(slot))).map(Arc::new)
            }
            None => Ok(self.config()),
        };
        let config = config.map_err(|error| rustls::Error::General(error.to_string()))?;
        let established = run(config).await?;
        if let Some(check) = slot.and_then(|slot| slot.lock().take()) {
            Box::pin(check.finish()).await.map_err(rustls::Error::from)?;
        }
        Ok(established)
    }

    pub fn validate_update(&self, settings: TlsSettings) -> Result<(), TlsError> {
        self.prepare(self.updated(settings)).map(drop)
    }

    pub fn update(&self, settings: TlsSettings) -> Result<(), TlsError> {
        self.replace(&mut self.state.lock(), Inputs::of(self.updated(settings)))
    }

    /// Returns the settings after an update. On a node, only the stores change.
    fn updated(&self, update: TlsSettings) -> TlsSettings {
        if self.usage.is_some() { self.credentials().settings.with_stores_of(update) } else { update }
    }

    pub fn reload_if_changed(&self, now: Instant) -> Reload {
        let lists =
            self.credentials().revocation.as_ref().map_or(Reload::Unchanged, |it| it.reload_if_changed());
        let mut state = self.state.lock();
        let stores = self.reload_stores(&mut state, now);
        if now >= state.warned_at + WARNING_INTERVAL {
            state.warned_at = now;
            self.warn_of_expiry();
        }
        if stores == Reload::Unchanged { lists } else { stores }
    }

    fn reload_stores(&self, state: &mut State, now: Instant) -> Reload {
        let inputs = Inputs::of(self.credentials().settings.refreshed());
        let has_changed = inputs != state.inputs;
        if !has_changed && state.failed_at.is_none_or(|failed_at| now < failed_at + RETRY_INTERVAL) {
            return Reload::Unchanged;
        }
        let Err(error) = self.replace(state, inputs.clone()) else {
            let files: Vec<_> = inputs.settings.sources().map(Source::name).collect();
            tracing::info!(files = files.join(", "), "reloaded the TLS stores");
            return Reload::Reloaded;
        };
        (state.inputs, state.failed_at) = (inputs, Some(now));
        if !has_changed {
            return Reload::Unchanged;
        }
        tracing::warn!("cannot reload the TLS stores, so the previous ones stay in use: {error}");
        Reload::Failed(error)
    }

    fn prepare(&self, settings: TlsSettings) -> Result<Loaded<C>, TlsError> {
        let old = self.credentials();
        let credentials = Arc::new(Credentials::load(settings, Some(&old))?);
        if let Some(usage) = self.usage {
            update::check_update(&old, &credentials, usage)?;
        }
        Ok(Loaded { config: Arc::new((self.build)(&credentials, RevocationMode::Blocking)?), credentials })
    }

    fn replace(&self, state: &mut State, inputs: Inputs) -> Result<(), TlsError> {
        let loaded = self.prepare(inputs.settings.clone())?;
        loaded.credentials.log_warnings();
        self.current.store(Arc::new(loaded));
        *state = State { inputs, failed_at: None, warned_at: Instant::now() };
        self.warn_of_expiry();
        Ok(())
    }

    fn warn_of_expiry(&self) {
        if self.usage.is_some() {
            expiry::log_warnings(&self.credentials());
        }
    }
}
