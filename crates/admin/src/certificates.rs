//! The certificates of nodes that have expired or expire soon.

use std::fmt;

use ottla_model::NodeId;
use ottla_protocol::api::diagnose::CertificateExpiry;

use crate::utc::Timestamp;

/// The remaining validity below which a certificate is reported, as in the node's log.
const WARNING_MS: i64 = 30 * 24 * 3600 * 1000;

/// The certificate that expires first in a listener's key store or trust store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiringCertificate {
    /// The broker or controller.
    pub node: NodeId,
    /// The listener's name, in capitals.
    pub listener: String,
    /// The subject, such as `CN=node`.
    pub subject: String,
    /// The end of the validity.
    pub expiry_time: Timestamp,
    /// Whether that time had passed at the check.
    pub has_expired: bool,
}

impl ExpiringCertificate {
    /// Returns those of a node's certificates that have less than 30 days left, each once.
    pub fn select(node: NodeId, reported: Vec<CertificateExpiry>, now: Timestamp) -> Vec<Self> {
        let expiring = reported.into_iter().filter(|it| it.expiry_time_ms < now.0 + WARNING_MS);
        let mut selected: Vec<_> = expiring
            .map(|it| Self {
                node,
                listener: it.listener.into(),
                subject: it.subject.into(),
                expiry_time: Timestamp(it.expiry_time_ms),
                has_expired: it.expiry_time_ms < now.0,
            })
            .collect();
        // A self-signed certificate is in both stores.
        selected.dedup();
        selected
    }
}

impl fmt::Display for ExpiringCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, listener, subject, expiry_time, has_expired } = self;
        let [subject, listener] = [subject, listener].map(|text| text.replace(char::is_control, "?"));
        let (verb, time) = (if *has_expired { "expired" } else { "expires" }, expiry_time.to_seconds());
        write!(f, "certificate {subject} of listener {listener} on node {node} {verb} at {time}")
    }
}
