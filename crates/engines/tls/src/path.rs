//! The rules of RFC 5280 for a certification path that webpki lacks, or applies differently from Java.
//!
//! webpki has checked the signatures, the validity periods, the basic constraints, and the name constraints on hosts.
//! As in Java, the extended key usage of a CA restricts nothing.

mod names;
mod policies;

pub use self::names::host_constraints;
use crate::certificate::{
    ALT_NAMES, BASIC_CONSTRAINTS, Certificate, DISTRIBUTION_POINTS, EXTENDED_KEY_USAGE, KEY_USAGE, quoted,
};

/// The extensions that may be critical.
const UNDERSTOOD: [&str; 10] = [
    ALT_NAMES,
    BASIC_CONSTRAINTS,
    DISTRIBUTION_POINTS,
    EXTENDED_KEY_USAGE,
    KEY_USAGE,
    names::CONSTRAINTS,
    policies::POLICIES,
    policies::MAPPINGS,
    policies::CONSTRAINTS,
    policies::INHIBIT_ANY,
];

/// Checks a path that starts with the peer's certificate and ends with a trusted CA. The error is the reason.
pub fn check(path: &[Certificate<'_>]) -> Result<(), String> {
    let issued = &path[..path.len() - 1];
    for certificate in issued {
        let mut critical = certificate.extensions.iter().filter(|extension| extension.is_critical);
        if let Some(unknown) = critical.find(|extension| !UNDERSTOOD.contains(&extension.oid.as_str())) {
            let (subject, oid) = (quoted(certificate.subject), &unknown.oid);
            return Err(format!("{subject} has the critical extension {oid}, which is not supported"));
        }
    }
    if !issued[1..].iter().all(Certificate::may_sign_certificates) {
        return Err(format!("an issuer in the chain of {} is not a CA", quoted(path[0].subject)));
    }
    names::check(path)?;
    policies::check(issued)
}
