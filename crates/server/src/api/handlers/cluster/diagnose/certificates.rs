//! The expiry times of the node's certificates.

use ottla_protocol::api::diagnose::CertificateExpiry;

use crate::roles::Node;

/// Returns the earliest expiry in each store of each listener.
pub fn expiries(node: &Node) -> Vec<CertificateExpiry> {
    let mut all = Vec::new();
    for (listener, expiries) in node.security().expiries() {
        all.extend(expiries.into_iter().map(|expiry| CertificateExpiry {
            listener: listener.as_str().into(),
            store: expiry.store.into(),
            subject: expiry.subject.into(),
            expiry_time_ms: (expiry.time.as_secs() as i64).saturating_mul(1000),
        }));
    }
    all
}
