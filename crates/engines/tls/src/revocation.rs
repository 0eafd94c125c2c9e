//! Checks a verified path against certificate revocation lists (CRLs), from a file and from distribution points.
//!
//! Each certificate below the trusted one needs a current CRL that its issuer has signed; an unknown status rejects.
//! Certificates are checked from the top, so a URL is requested only if a CA that is not revoked has signed it.

mod downloads;
mod file;
mod inspect;
mod list;
mod subject;

use std::sync::Arc;
use std::thread;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use tokio::time::{Instant, timeout_at};

use self::downloads::{DOWNLOADS, Need};
use self::file::ListFile;
pub use self::inspect::{PathReport, inspect_path};
use self::subject::Subject;
use crate::certificate::Certificate;
use crate::error::{Reload, TlsError};
use crate::failure::reject;
use crate::settings::RevocationConfig;
use crate::trust::Trust;

/// The sources of CRLs of a listener or a client.
#[derive(Debug)]
pub struct Revocation {
    pub config: RevocationConfig,
    file: Option<ListFile>,
}

/// The check of one peer's path.
#[derive(Debug)]
pub struct Check {
    revocation: Arc<Revocation>,
    /// The certificates whose status is open. The next one is last.
    subjects: Vec<Subject>,
    /// When the check of the next certificate began.
    began: Instant,
}

/// The certificates of a connected peer that a later CRL can revoke.
#[derive(Debug)]
pub struct PeerPath {
    /// The certificates of the path from the peer's own up to the trusted certificate, which is not included.
    issued: Vec<Subject>,
    /// The trusted certificate and its issuers. Only the configured CRL file can revoke them, not a downloaded list.
    trusted: Vec<Subject>,
}

impl PeerPath {
    /// Describes a path from [`Trust::verify`].
    pub(crate) fn new(path: &[Certificate<'_>], trust: &Trust) -> Self {
        let above = path.last().into_iter().flat_map(|trusted| trust.links_above(trusted));
        Self {
            issued: path.windows(2).map(|link| Subject::new(&link[0], &link[1])).collect(),
            trusted: above.map(|(issued, issuer)| Subject::new(&issued, &issuer)).collect(),
        }
    }
}

impl Revocation {
    /// Reads the file, if there is one.
    pub fn load(config: RevocationConfig) -> Result<Self, TlsError> {
        Ok(Self { file: config.file.clone().map(ListFile::load).transpose()?, config })
    }

    pub fn reload_if_changed(&self) -> Reload {
        self.file.as_ref().map_or(Reload::Unchanged, ListFile::reload_if_changed)
    }

    /// Checks a path from [`Trust::verify`] without blocking. Returns the rest of the check if it needs a download.
    pub fn check(
        self: &Arc<Self>,
        path: &[Certificate<'_>],
        trust: &Trust,
    ) -> Result<Option<Check>, CertificateError> {
        let PeerPath { issued, trusted } = PeerPath::new(path, trust);
        // A trusted certificate needs no CRL. But trust stores often include intermediate CAs, and the operator who
        // lists one in the file means to reject it.
        if let Some(subject) = trusted.iter().find(|it| self.file_revokes(it)) {
            return Err(revoked(subject));
        }
        let mut check = Check { revocation: Arc::clone(self), subjects: issued, began: Instant::now() };
        Ok(check.advance()?.map(|_| check))
    }

    /// Returns whether a certificate is known to be revoked, and starts the downloads that are due.
    pub fn revokes(&self, path: &PeerPath) -> bool {
        let is_revoked = |it| matches!(self.status(it, Instant::now()), Err(CertificateError::Revoked));
        path.trusted.iter().any(|it| self.file_revokes(it)) || path.issued.iter().any(is_revoked)
    }

    fn file_revokes(&self, subject: &Subject) -> bool {
        let revokes = |list: &list::List| list.revokes(subject) && list.verify(&subject.issuer).is_ok();
        self.file.as_ref().is_some_and(|file| file.lists().iter().any(revokes))
    }

    /// Returns `None` if the certificate is not revoked, or the time until which to wait for a download.
    fn status(&self, subject: &Subject, began: Instant) -> Result<Option<Instant>, CertificateError> {
        let (now, mut problems, mut is_covered, mut is_revoked) = (UnixTime::now(), Vec::new(), false, false);
        let mut consult = |origin: &str, list: Result<&list::List, String>| match list
            .and_then(|list| list.check_covers(subject, now).map(|()| list.revokes(subject)))
        {
            Ok(is_listed) => (is_covered, is_revoked) = (true, is_revoked || is_listed),
            Err(problem) => {
                problems.push(format!("the CRL of {} in {origin} {problem}", subject.issuer.shown))
            }
        };
        if let Some(file) = &self.file {
            let (lists, origin) = (file.lists(), file.name());
            let mut own = lists.iter().filter(|list| list.names(&subject.issuer)).peekable();
            if own.peek().is_none() {
                consult(&origin, Err("is missing".to_owned()));
            }
            own.for_each(|list| consult(&origin, list.verify(&subject.issuer).map(|()| list)));
        }
        let mut deadline = None;
        if let Some(proxies) = &self.config.downloads {
            let (mut downloads, urls) = (DOWNLOADS.lock(), subject.urls());
            for url in &urls {
                downloads.outcomes(url, &subject.issuer).for_each(|list| consult(url, list));
            }
            let need = if is_covered { Need::Refresh } else { Need::Status };
            deadline = urls
                .iter()
                .filter_map(|url| downloads.request(url, &subject.issuer, proxies, need, began))
                .max();
            if urls.is_empty() {
                problems.push(
                    "it has no CRL distribution point with an HTTP URL; others are not supported".to_owned(),
                );
            }
        } else if self.file.is_none() {
            problems
                .push("neither ssl.crl.location nor -Dcom.sun.security.enableCRLDP=true is set".to_owned());
        }
        match deadline.filter(|&deadline| Instant::now() < deadline) {
            _ if is_revoked => Err(revoked(subject)),
            None if !is_covered => Err(reject(format!(
                "the revocation status of {} is unknown: {}",
                subject.shown,
                problems.join("; ")
            ))),
            deadline => Ok(deadline),
        }
    }
}

fn revoked(subject: &Subject) -> CertificateError {
    tracing::debug!(subject = %subject.shown, issuer = %subject.issuer.shown, "rejected a revoked certificate");
    CertificateError::Revoked
}

impl Check {
    /// Checks certificates until one needs a download, and returns the deadline for that.
    fn advance(&mut self) -> Result<Option<Instant>, CertificateError> {
        while let Some(subject) = self.subjects.last() {
            if let Some(deadline) = self.revocation.status(subject, self.began)? {
                return Ok(Some(deadline));
            }
            self.subjects.pop();
            self.began = Instant::now();
        }
        Ok(None)
    }

    /// Waits for the downloads, and completes the check.
    pub async fn finish(mut self) -> Result<(), CertificateError> {
        loop {
            // Created first, so that it sees a download that ends during the check.
            let ended = downloads::ENDED.notified();
            let Some(deadline) = self.advance()? else { return Ok(()) };
            let _ = timeout_at(deadline, ended).await;
        }
    }

    /// Blocks on [`Self::finish`]. That runs on another thread, because this one may belong to a runtime.
    pub fn finish_blocking(self) -> Result<(), CertificateError> {
        let failed = |error| reject(format!("cannot wait for a CRL: {error}"));
        let wait = move || {
            tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
                .map_err(failed)?
                .block_on(self.finish())
        };
        let waiter = thread::Builder::new().name("crl-wait".to_owned()).spawn(wait).map_err(failed)?;
        waiter.join().unwrap_or(Err(CertificateError::UnknownRevocationStatus))
    }
}
