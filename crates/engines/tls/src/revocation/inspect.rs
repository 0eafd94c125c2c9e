//! The entry point for fuzzing the checks of certificate paths and CRLs.

use super::list::List;
use super::subject::Subject;
use crate::ber::{self, Reader};
use crate::certificate::Certificate;
use crate::path;

/// The result of [`inspect_path`].
#[derive(Debug, Default)]
pub struct PathReport {
    /// The reasons to reject the path or a CRL.
    pub reasons: Vec<String>,
    /// The URLs of the distribution points.
    pub urls: Vec<String>,
}

/// Evaluates DER certificates, from the peer's to the CA's, and the CRLs that follow them.
///
/// It verifies no signature and downloads nothing, so the result says nothing about trust.
pub fn inspect_path(mut bytes: &[u8]) -> PathReport {
    let (mut certificates, mut report) = (Vec::new(), PathReport::default());
    let mut reader = Reader(bytes);
    while let Ok(certificate) = reader.read(ber::SEQUENCE).and_then(|it| Certificate::parse(it.encoded)) {
        certificates.push(certificate);
        bytes = reader.0;
    }
    if certificates.len() > 1 {
        report.reasons.extend(path::check(&certificates).err());
    }
    let lists =
        List::parse_all(bytes).map_err(|error| report.reasons.push(error.to_string())).unwrap_or_default();
    for pair in certificates.windows(2) {
        let subject = Subject::new(&pair[0], &pair[1]);
        report.urls.extend(subject.urls());
        for list in lists.iter().filter(|list| list.names(&subject.issuer)) {
            report.reasons.extend(list.check_covers(&subject, list.this_update).err());
            report.reasons.extend(list.revokes(&subject).then(|| format!("{} is revoked", subject.shown)));
        }
    }
    report
}
