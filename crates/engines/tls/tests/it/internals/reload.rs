//! The retries of a reload.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use ottla_tls::internals::{Credentials, RETRY_INTERVAL, Reloadable};
use ottla_tls::{Reload, TlsError, TlsSettings};

#[test]
fn failed_reload_is_retried_after_the_interval_and_reported_once() {
    static FAILS: AtomicBool = AtomicBool::new(false);
    fn error() -> TlsError {
        TlsError { config: "ssl.ca.location", message: "too many open files".into() }
    }
    let build = |_: &Credentials, _| match FAILS.load(Ordering::Relaxed) {
        true => Err(error()),
        false => Ok(()),
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    let ca = include_str!("../../../testdata/ca.pem");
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
