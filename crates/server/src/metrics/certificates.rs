//! The expiry of the certificates that are in use.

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
}
