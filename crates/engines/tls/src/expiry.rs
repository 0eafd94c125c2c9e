//! When the certificates of a node's stores expire.

use rustls::pki_types::UnixTime;

use crate::certificate::{Certificate, date};
use crate::credentials::Credentials;

/// The remaining validity below which a certificate is reported.
const WARNING_SECONDS: u64 = 30 * 24 * 3600;
/// The most warnings about one store at a time. A bundle of public CAs may have many that have expired.
const WARNINGS_MAX: usize = 8;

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
    by_store(credentials).into_iter().filter_map(|store| store.into_iter().next()).collect()
}

/// Warns about the certificates that expire soon or have expired.
pub fn log_warnings(credentials: &Credentials) {
    let limit = UnixTime::now().as_secs() + WARNING_SECONDS;
    for expiries in by_store(credentials) {
        // The latest come first, so that CAs that expired long ago do not hide one that is in use.
        for expiry in expiries.iter().rev().filter(|it| it.time.as_secs() < limit).take(WARNINGS_MAX) {
            tracing::warn!(
                store = expiry.store,
                "certificate {} expires at {}",
                expiry.subject,
                date(expiry.time)
            );
        }
    }
}

/// Returns the expiries of the key store's chains and of the trust store, each with the earliest first.
fn by_store(credentials: &Credentials) -> [Vec<Expiry>; 2] {
    let sorted = |store, mut certificates: Vec<Certificate<'_>>| {
        certificates.sort_by_key(|certificate| certificate.not_after);
        certificates
            .iter()
            .map(|it| Expiry { store, subject: it.info().subject, time: it.not_after })
            .collect()
    };
    let trust = credentials.settings.trust_store.as_ref().and_then(|_| credentials.trust().ok());
    [
        sorted("key", credentials.keys.iter().flat_map(|keys| keys.chains()).collect()),
        sorted("trust", trust.iter().flat_map(|trust| trust.certificates()).collect()),
    ]
}
