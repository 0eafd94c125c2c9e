//! The expiry times of the node's certificates.

use ottla_protocol::api::diagnose::CertificateExpiry;

use crate::roles::Node;

pub fn expiries(_node: &Node) -> Vec<CertificateExpiry> {
    Vec::new()
}
