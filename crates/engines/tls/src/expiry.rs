//! When the certificates of a node's stores expire.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::pki_types::UnixTime;

use crate::certificate::{Certificate, date};
use crate::credentials::Credentials;

/// The remaining validity below which a certificate is reported.
const WARNING_SECONDS: u64 = 30 * 24 * 3600;
/// The most warnings about one store at a time. A bundle of public CAs may have many that have expired.
const WARNINGS_MAX: usize = 8;
/// The time for which a warning is not repeated. It is shorter than the day between the checks of a store.
const SILENCE: Duration = Duration::from_secs(23 * 3600);

/// When each certificate, by its signature, was last reported. Listeners and outbound connections share certificates.
static WARNED: Mutex<BTreeMap<Vec<u8>, Instant>> = Mutex::new(BTreeMap::new());

/// The end of the validity of a certificate in a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// `key` or `trust`.
    pub store: &'static str,
    /// The subject in RFC 2253 format.
    pub subject: String,
    pub time: UnixTime,
}

/// Returns the earliest expiry of each configured store.
pub fn earliest(credentials: &Credentials) -> Vec<Expiry> {
    by_store(credentials).into_iter().filter_map(|store| Some(store.into_iter().next()?.0)).collect()
}

/// Warns about the certificates that expire soon or have expired, once a day for each.
pub fn log_warnings(credentials: &Credentials) {
    let (limit, mut warned) = (UnixTime::now().as_secs() + WARNING_SECONDS, WARNED.lock());
    warned.retain(|_, at| at.elapsed() < SILENCE);
    for expiries in by_store(credentials) {
        // The latest come first, so that CAs that expired long ago do not hide one that is in use.
        let expiring = expiries.into_iter().rev().filter(|(it, _)| it.time.as_secs() < limit);
        for (Expiry { store, subject, time }, signature) in expiring.take(WARNINGS_MAX) {
            warned.entry(signature).or_insert_with(|| {
                tracing::warn!(store, "certificate {subject} expires at {}", date(time));
                Instant::now()
            });
        }
    }
}

/// Returns the expiries and signatures of the key store's chains and of the trust store, each with the earliest first.
fn by_store(credentials: &Credentials) -> [Vec<(Expiry, Vec<u8>)>; 2] {
    let sorted = |store, mut certificates: Vec<Certificate<'_>>| {
        certificates.sort_by_key(|certificate| certificate.not_after);
        certificates
            .iter()
            .map(|it| {
                (Expiry { store, subject: it.info().subject, time: it.not_after }, it.signature.to_vec())
            })
            .collect()
    };
    let trust = credentials.settings.trust_store.as_ref().and_then(|_| credentials.trust().ok());
    [
        sorted("key", credentials.keys.iter().flat_map(|keys| keys.chains()).collect()),
        sorted("trust", trust.iter().flat_map(|trust| trust.certificates()).collect()),
    ]
}
