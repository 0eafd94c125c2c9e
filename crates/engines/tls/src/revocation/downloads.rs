//! The CRLs of distribution points, which all listeners and clients of a process share.
//!
//! Only handshakes cause downloads. Each runs on a thread of its own, and the handshakes that need it share it. A list
//! is replaced only by a current one that the same CA has signed and that is not older, so the server of a distribution
//! point needs no trust.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use rustls::{ClientConfig, ClientConnection};
use tokio::sync::Notify;
use tokio::time::Instant;
use ureq::Proxy;

use super::list::List;
use super::subject::Issuer;
use crate::algorithms::provider;
use crate::connector;
use crate::host::server_name;
use crate::key_proof::AnyServer;
use crate::settings::Proxies;

/// The age from which a list is downloaded again, as in Java.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// How long handshakes wait for a refresh before they continue with the previous list.
const REFRESH_WAIT: Duration = Duration::from_secs(1);
/// The pause between downloads while the status of a certificate is unknown.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time for a download, including its redirects.
const TIMEOUT: Duration = Duration::from_secs(10);
const REDIRECTS_MAX: u32 = 5;
const LIST_BYTES_MAX: u64 = 16 << 20;
const IN_FLIGHT_MAX: usize = 8;
/// The number and the total size of the cached lists, beyond which the oldest are forgotten.
const ENTRIES_MAX: usize = 1024;
const TOTAL_BYTES_MAX: usize = 48 << 20;

pub static DOWNLOADS: Mutex<Downloads> = Mutex::new(Downloads(BTreeMap::new()));
/// Notified after each download.
pub static ENDED: Notify = Notify::const_new();

/// A URL, and the CA whose list it should have.
type Key = (String, Issuer);

pub struct Downloads(BTreeMap<Key, Entry>);

struct Entry {
    /// The newest verified list.
    list: Option<List>,
    /// Why the last download failed, as the rest of a sentence about the list.
    problem: Option<String>,
    is_in_flight: bool,
    /// The start of the download in flight, or else the end of the last one.
    since: Instant,
}

/// The reason why a handshake requests a list.
#[derive(Clone, Copy)]
pub enum Need {
    /// No list covers the certificate.
    Status,
    Refresh,
}

impl Downloads {
    /// Returns the verified list of a URL and the problem of its last download. There is at least one of them.
    pub fn outcomes(&self, url: &str, issuer: &Issuer) -> impl Iterator<Item = Result<&List, String>> {
        let entry = self.0.get(&(url.to_owned(), issuer.clone()));
        let list = entry.and_then(|entry| entry.list.as_ref());
        let late = || list.is_none().then(|| format!("was not downloaded within {} s", TIMEOUT.as_secs()));
        let problem = entry.and_then(|entry| entry.problem.clone()).or_else(late);
        list.map(Ok).into_iter().chain(problem.map(Err))
    }

    /// Starts a download if one was due at `began`. Returns the time until which the caller should wait for [`ENDED`],
    /// and then call again with the same `began`.
    pub fn request(
        &mut self,
        url: &str,
        issuer: &Issuer,
        proxies: &Proxies,
        need: Need,
        began: Instant,
    ) -> Option<Instant> {
        let (interval, wait) = match need {
            Need::Status => (RETRY_INTERVAL, TIMEOUT),
            Need::Refresh => (REFRESH_INTERVAL, REFRESH_WAIT),
        };
        let key = (url.to_owned(), issuer.clone());
        match self.0.get(&key) {
            Some(entry) if entry.is_in_flight => return Some(entry.since.min(began) + wait),
            Some(entry) if began < entry.since + interval => return None,
            _ => {}
        }
        if self.0.values().filter(|entry| entry.is_in_flight).count() < IN_FLIGHT_MAX {
            let proxy = if url.starts_with("https:") { &proxies.https } else { &proxies.http };
            self.start(key, proxy.clone());
        }
        Some(began + wait)
    }

    fn start(&mut self, key: Key, proxy: Option<Proxy>) {
        let since = Instant::now();
        let entry = self.0.entry(key.clone()).or_insert(Entry {
            list: None,
            problem: None,
            is_in_flight: true,
            since,
        });
        (entry.is_in_flight, entry.since) = (true, since);
        let own = key.clone();
        let spawned = thread::Builder::new().name("crl-download".to_owned()).spawn(move || {
            let began = Instant::now();
            let outcome = download(&own, proxy);
            DOWNLOADS.lock().end(&own, outcome, began.elapsed());
        });
        if let Err(error) = spawned {
            self.end(&key, Err(format!("cannot be downloaded: {error}")), Duration::ZERO);
        }
    }

    fn end(&mut self, key: &Key, outcome: Result<List, String>, duration: Duration) {
        let entry = self.0.get_mut(key).expect("invariant: an entry stays while its download is in flight");
        let problem = match outcome {
            Ok(new) if entry.list.as_ref().is_some_and(|old| new.this_update < old.this_update) => {
                Some("is older than the previous one".to_owned())
            }
            outcome => outcome.map(|new| entry.list = Some(new)).err(),
        };
        if let Some(problem) = problem.as_ref().filter(|_| problem != entry.problem) {
            tracing::warn!("the CRL of {} in {} {problem}", key.1.shown, key.0);
        }
        (entry.problem, entry.is_in_flight, entry.since) = (problem, false, entry.since + duration);
        self.evict();
        ENDED.notify_waiters();
    }

    fn evict(&mut self) {
        while (self.0.len() > ENTRIES_MAX
            || self.0.values().flat_map(|entry| &entry.list).map(List::bytes).sum::<usize>()
                > TOTAL_BYTES_MAX)
            && let Some((oldest, _)) =
                self.0.iter().filter(|(_, it)| !it.is_in_flight).min_by_key(|(_, it)| it.since)
        {
            self.0.remove(&oldest.clone());
        }
    }
}

/// Returns the newest list of the CA at the URL, if it is valid.
fn download((url, issuer): &Key, proxy: Option<Proxy>) -> Result<List, String> {
    let config = connector::config_builder()
        .http_status_as_error(true)
        .proxy(proxy)
        .max_idle_connections(0)
        .max_redirects(REDIRECTS_MAX)
        .timeout_global(Some(TIMEOUT));
    let response = connector::agent(config.build(), Some(Box::new(handshake))).get(url).call();
    let bytes = response.and_then(|it| it.into_body().into_with_config().limit(LIST_BYTES_MAX).read_to_vec());
    let bytes = bytes.map_err(|error| match error {
        ureq::Error::BodyExceedsLimit(_) => format!("is larger than {} MiB", LIST_BYTES_MAX >> 20),
        error => format!("cannot be downloaded: {}", error.to_string().escape_debug()),
    })?;
    let lists = List::parse_all(&bytes).map_err(|error| error.to_string())?;
    let list =
        lists.into_iter().max_by_key(|list| (list.names(issuer), list.this_update)).ok_or("is empty")?;
    list.verify(issuer)?;
    list.check_current(UnixTime::now())?;
    Ok(list)
}

/// Starts a handshake that accepts any server. The list is signed, and verifying its server could need this same list.
fn handshake(host: &str) -> io::Result<ClientConnection> {
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(io::Error::other)?.dangerous();
    let config = builder.with_custom_certificate_verifier(Arc::new(AnyServer)).with_no_client_auth();
    ClientConnection::new(Arc::new(config), server_name(host).map_err(io::Error::other)?)
        .map_err(io::Error::other)
}
