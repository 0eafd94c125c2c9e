//! The expiry of the certificates and the signing keys that are in use.

use ottla_http::metrics::{Labels, Page};

use crate::security::Security;

pub fn write(page: &mut Page, security: &Security) {
    let help = "When the first certificate of a listener's key store or trust store expires.";
    let mut gauge = page.gauge("ottla_certificate_expiry_timestamp_seconds", help);
    for (listener, expiries) in security.expiries() {
        for expiry in expiries {
            let labels = Labels::of("listener", &*listener)
                .and("store", expiry.store)
                .and("subject", &*expiry.subject);
            gauge.sample(&labels, expiry.time.as_secs());
        }
    }
    let mut gauge = page.gauge("ottla_jwks_usable", "Whether a listener has keys to verify OAuth tokens.");
    for (listener, is_usable) in security.usable_keys() {
        gauge.sample(&Labels::of("listener", &*listener), u64::from(is_usable));
    }
}
