//! A rustls config that is replaced as a whole when its settings or its files change.
//!
//! A failed replacement changes nothing: the previous config stays in use. Open connections keep the config that they
//! started with.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::credentials::Credentials;
use crate::error::TlsError;
use crate::settings::TlsSettings;
use crate::update::{self, ListenerUse};

/// How long files that failed to load are left alone if they do not change. The cause may be elsewhere, such as a lack
/// of file descriptors or a certificate that is not yet valid.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The result of checking the files. Everything but `Unchanged` has been logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reload {
    /// Nothing is new. That includes files that are still as unusable as at the previous check.
    Unchanged,
    Reloaded,
    Failed(TlsError),
}

/// The identity, size and times of each file, after following symbolic links. `None` is a missing file.
type Versions = Vec<Option<([u64; 3], [i64; 4])>>;

#[derive(Debug)]
pub struct Reloadable<C> {
    config: ArcSwap<C>,
    build: fn(&Credentials) -> Result<C, TlsError>,
    /// Set on a node, where Kafka's checks apply to an update.
    usage: Option<ListenerUse>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    credentials: Arc<Credentials>,
    /// The files as they were just before they were last read, so that a write during the read counts as a change.
    versions: Versions,
    /// When reading these versions last failed.
    failed_at: Option<Instant>,
}

impl<C> Reloadable<C> {
    pub fn load(
        settings: TlsSettings,
        usage: Option<ListenerUse>,
        build: fn(&Credentials) -> Result<C, TlsError>,
    ) -> Result<Self, TlsError> {
        let versions = versions(&settings);
        let credentials = Arc::new(Credentials::load(settings)?);
        let config = ArcSwap::from_pointee(build(&credentials)?);
        if let Some(usage) = usage {
            update::check_initial(&credentials, usage)?;
        }
        credentials.log_warnings();
        Ok(Self { config, build, usage, state: Mutex::new(State { credentials, versions, failed_at: None }) })
    }

    pub fn config(&self) -> Arc<C> {
        self.config.load_full()
    }

    pub fn credentials(&self) -> Arc<Credentials> {
        self.state.lock().credentials.clone()
    }

    pub fn validate_update(&self, settings: TlsSettings) -> Result<(), TlsError> {
        self.prepare(&self.credentials(), settings).map(drop)
    }

    pub fn update(&self, settings: TlsSettings) -> Result<(), TlsError> {
        self.replace(&mut self.state.lock(), settings)
    }

    pub fn reload_if_changed(&self, now: Instant) -> Reload {
        let mut state = self.state.lock();
        let versions = versions(&state.credentials.settings);
        let has_changed = versions != state.versions;
        if !has_changed && state.failed_at.is_none_or(|failed_at| now < failed_at + RETRY_INTERVAL) {
            return Reload::Unchanged;
        }
        let settings = state.credentials.settings.clone();
        let Err(error) = self.replace(&mut state, settings) else {
            let files: Vec<_> =
                state.credentials.settings.files().map(|file| file.to_string_lossy()).collect();
            tracing::info!(files = files.join(", "), "reloaded the TLS stores");
            return Reload::Reloaded;
        };
        (state.versions, state.failed_at) = (versions, Some(now));
        if !has_changed {
            return Reload::Unchanged;
        }
        tracing::warn!("cannot reload the TLS stores, so the previous ones stay in use: {error}");
        Reload::Failed(error)
    }

    fn prepare(&self, old: &Credentials, settings: TlsSettings) -> Result<(Credentials, C), TlsError> {
        let new = Credentials::load(if self.usage.is_some() {
            old.settings.with_stores_of(settings)
        } else {
            settings
        })?;
        if let Some(usage) = self.usage {
            update::check_update(old, &new, usage)?;
        }
        let config = (self.build)(&new)?;
        Ok((new, config))
    }

    fn replace(&self, state: &mut State, settings: TlsSettings) -> Result<(), TlsError> {
        let versions = versions(&settings);
        let (credentials, config) = self.prepare(&state.credentials, settings)?;
        credentials.log_warnings();
        self.config.store(Arc::new(config));
        *state = State { credentials: Arc::new(credentials), versions, failed_at: None };
        Ok(())
    }
}

fn versions(settings: &TlsSettings) -> Versions {
    let version = |file: fs::Metadata| {
        (
            [file.dev(), file.ino(), file.len()],
            [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()],
        )
    };
    settings.files().map(|path| fs::metadata(path).ok().map(version)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn failed_reload_is_retried_after_the_interval_and_reported_once() {
        static FAILS: AtomicBool = AtomicBool::new(false);
        let error = || TlsError::new("ssl.ca.location", "too many open files");
        let build = |_: &Credentials| match FAILS.load(Ordering::Relaxed) {
            true => Err(TlsError::new("ssl.ca.location", "too many open files")),
            false => Ok(()),
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        let ca = include_str!("../testdata/ca.pem");
        fs::write(&file, ca).unwrap();
        let lookup = |name: &str| (name == "ssl.ca.location").then(|| file.path().display().to_string());
        let handle = Reloadable::load(TlsSettings::parse(&lookup).unwrap(), None, build).unwrap();

        fs::write(&file, ca.repeat(2)).unwrap();
        FAILS.store(true, Ordering::Relaxed);
        let start = Instant::now();
        assert_eq!(handle.reload_if_changed(start), Reload::Failed(error()));
        assert_eq!(handle.reload_if_changed(start + RETRY_INTERVAL), Reload::Unchanged);
        FAILS.store(false, Ordering::Relaxed);
        assert_eq!(handle.reload_if_changed(start + RETRY_INTERVAL), Reload::Unchanged);
        assert_eq!(handle.reload_if_changed(start + 2 * RETRY_INTERVAL), Reload::Reloaded);
    }
}
