//! The trusted certificates, and the verification of a peer's chain against them.
//!
//! As in Java, a trusted certificate may issue others only if it is a CA or has version 1, and a peer whose own
//! certificate is trusted needs no issuer. Unlike in Java, that certificate must not have expired.

use std::cell::Cell;
use std::collections::BTreeSet;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use crate::algorithms::provider;
use crate::certificate::{Certificate, Purpose, quoted};
use crate::error::TlsError;
use crate::failure::{reject, unsupported_signature};
use crate::settings::{TRUST_STORE_LOCATION, TrustStore};
use crate::source::Source;
use crate::store::{self, Iterations, StoreError};
use crate::surrogate::{Algorithm, Surrogate};
use crate::{ber, name, path};

/// The most bytes of CA names in a certificate request. Java rejects handshake messages above 32 KiB.
const HINT_BYTES_MAX: usize = 24 << 10;

/// A non-empty set of trusted certificates.
#[derive(Debug)]
pub struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    anchors: Vec<TrustAnchor<'static>>,
    /// The index in `certificates` of each anchor.
    anchor_indexes: Vec<usize>,
    /// The subjects that a server sends to help a client choose its certificate. Empty if they are too many.
    pub hints: Vec<DistinguishedName>,
}

impl Trust {
    /// Reads a trust store.
    ///
    /// The inner error is that of a readable store without certificates. Kafka starts with one, so it matters only if
    /// a certificate has to be verified.
    pub(crate) fn load(config: &TrustStore) -> Result<Result<Self, TlsError>, TlsError> {
        let source = &config.source;
        let empty = || source.error("contains no trusted certificate");
        if let Source::File { path, .. } = source
            && path.is_dir()
        {
            return Ok(Self::new(rustls_native_certs::load_certs_from_paths(None, Some(path)).certs)
                .ok_or_else(empty));
        }
        let explain = |error| source.explain(error, &config.password);
        let store = store::parse(&source.read()?, config.password.get(), &mut Iterations::default())
            .map_err(explain)?;
        if store.is_locked {
            return Ok(Err(explain(StoreError::WrongPassword)));
        }
        Ok(Self::new(store.trusted).ok_or_else(empty))
    }

    /// Reads the CAs of the operating system, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
    pub fn system() -> Result<Self, TlsError> {
        Self::new(rustls_native_certs::load_native_certs().certs).ok_or_else(|| {
            TlsError::new(TRUST_STORE_LOCATION, "is not set, and the operating system has no CA certificates")
        })
    }

    fn new(certificates: Vec<CertificateDer<'static>>) -> Option<Self> {
        let (mut anchors, mut anchor_indexes, mut hints) = (Vec::new(), Vec::new(), Vec::new());
        for (index, der) in certificates.iter().enumerate() {
            let Ok(certificate) = Certificate::parse(der) else { continue };
            hints.push(DistinguishedName::from(certificate.subject.to_vec()));
            if (certificate.version == 1 || certificate.is_ca() && certificate.may_sign_certificates())
                && let Ok(anchor) =
                    webpki::anchor_from_trusted_cert(&Surrogate::of_issuer(&certificate, 0).der)
            {
                anchors.push(anchor.to_owned());
                anchor_indexes.push(index);
            }
        }
        if hints.iter().map(|hint| hint.as_ref().len() + 2).sum::<usize>() > HINT_BYTES_MAX {
            hints.clear();
        }
        (!certificates.is_empty()).then_some(Self { certificates, anchors, anchor_indexes, hints })
    }

    pub fn certificates(&self) -> impl Iterator<Item = Certificate<'_>> {
        self.certificates.iter().filter_map(|der| Certificate::parse(der).ok())
    }

    /// Verifies a peer's certificate, and returns the path from it to a trusted one, including both. `others` may be in
    /// any order and include the root.
    ///
    /// `common_name_host` is the host if it matched only the common name.
    pub fn verify<'a>(
        &'a self,
        (der, leaf): (&CertificateDer<'_>, &Certificate<'a>),
        others: &'a [CertificateDer<'_>],
        purpose: Purpose,
        common_name_host: Option<&str>,
        now: UnixTime,
    ) -> Result<Vec<Certificate<'a>>, CertificateError> {
        if let Some(problem) = leaf.unsupported_key() {
            return Err(reject(problem));
        }
        let mut sent = vec![leaf.clone()];
        if self.certificates.iter().any(|trusted| trusted.as_ref() == der.as_ref()) {
            return leaf.check_validity(now).map(|()| sent);
        }
        // A version 1 root in the chain would turn "unknown CA" into "not a CA".
        sent.extend(
            others.iter().filter_map(|der| Certificate::parse(der).ok()).filter(|it| it.version == 3),
        );
        let path = self.find_path(&sent, common_name_host, now).inspect_err(|error| {
            tracing::debug!(
                subject = %quoted(leaf.subject), issuer = %quoted(leaf.issuer), %error,
                "rejected a certificate"
            );
        })?;
        if !leaf.is_for(purpose) {
            return Err(CertificateError::InvalidPurpose);
        }
        if !leaf.may_sign_handshakes() {
            return Err(reject(format!("the key usage of {} lacks digitalSignature", quoted(leaf.subject))));
        }
        Ok(path)
    }

    /// Returns a valid path for the first certificate of `sent`.
    fn find_path<'a>(
        &'a self,
        sent: &[Certificate<'a>],
        common_name_host: Option<&str>,
        now: UnixTime,
    ) -> Result<Vec<Certificate<'a>>, CertificateError> {
        let mut surrogates = vec![Surrogate::of_leaf(&sent[0], common_name_host)];
        surrogates.extend((1..sent.len()).map(|position| Surrogate::of_issuer(&sent[position], position)));
        let issuers: Vec<_> =
            surrogates[1..].iter().map(|it| CertificateDer::from(it.der.as_ref())).collect();
        let supported = provider().signature_verification_algorithms.all;
        let wrapped: Vec<_> =
            supported.iter().map(|&inner| Algorithm { surrogates: &surrogates, inner }).collect();
        let algorithms: Vec<_> =
            wrapped.iter().map(|algorithm| algorithm as &dyn SignatureVerificationAlgorithm).collect();
        let originals = |found: &VerifiedPath<'_>| {
            let mut path = vec![sent[0].clone()];
            for issuer in found.intermediate_certificates() {
                path.push(sent[surrogates.iter().position(|it| it.der == issuer.der())?].clone());
            }
            // Two anchors may be equal although their originals have different constraints.
            let anchor = self.anchors.iter().position(|anchor| std::ptr::eq(anchor, found.anchor()))?;
            path.push(self.anchor(anchor)?);
            Some(path)
        };
        // The outcome for the last path that webpki proposed. After an error, webpki continues with other paths.
        let checked = Cell::new(None);
        let check = |found: &VerifiedPath<'_>| {
            let path = originals(found).ok_or(webpki::Error::UnknownIssuer)?;
            let outcome = path::check(&path);
            checked.set(Some(outcome.clone().map(|()| path)));
            outcome.map_err(|_| webpki::Error::UnknownIssuer)
        };
        let built = EndEntityCert::try_from(&surrogates[0].der).and_then(|leaf| {
            // Surrogates have no extended key usage, so either usage passes.
            let usage = KeyUsage::server_auth();
            leaf.verify_for_usage(&algorithms, &self.anchors, &issuers, now, usage, None, Some(&check))
                .map(drop)
        });
        match (built, checked.take()) {
            (_, Some(Err(reason))) => Err(reject(reason)),
            (Err(error), _) => Err(self.translate(error, sent)),
            (Ok(()), Some(Ok(path))) => Ok(path),
            (Ok(()), None) => Err(CertificateError::UnknownIssuer),
        }
    }

    /// Returns `trusted` and each trusted CA above it, paired with each trusted CA that has its issuer's name.
    pub fn links_above<'a>(&'a self, trusted: &Certificate<'a>) -> Vec<(Certificate<'a>, Certificate<'a>)> {
        let (mut links, mut open, mut visited) = (Vec::new(), vec![trusted.clone()], BTreeSet::new());
        while let Some(issued) = open.pop() {
            let name = name::canonical(issued.issuer);
            let is_issuer =
                |&index: &usize| ber::encode(ber::SEQUENCE, &[&self.anchors[index].subject]) == name;
            for index in (0..self.anchors.len()).filter(is_issuer) {
                let Some(issuer) = self.anchor(index).filter(|it| it.signed != issued.signed) else {
                    continue;
                };
                open.extend(visited.insert(index).then(|| issuer.clone()));
                links.push((issued.clone(), issuer));
            }
        }
        links
    }

    /// Returns the original of an anchor.
    fn anchor(&self, index: usize) -> Option<Certificate<'_>> {
        Certificate::parse(&self.certificates[self.anchor_indexes[index]]).ok()
    }

    /// Converts webpki's error to the variant that makes rustls send the most telling alert.
    fn translate(&self, error: webpki::Error, sent: &[Certificate<'_>]) -> CertificateError {
        use webpki::Error;
        let subject = quoted(sent[0].subject);
        match error {
            Error::UnknownIssuer => CertificateError::UnknownIssuer,
            Error::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
            Error::CertNotValidYet { time, not_before } => {
                CertificateError::NotValidYetContext { time, not_before }
            }
            Error::BadDer | Error::BadDerTime | Error::TrailingData(_) => CertificateError::BadEncoding,
            Error::InvalidSignatureForPublicKey
            | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
                self.unsupported_issuer_key(sent).map_or(CertificateError::BadSignature, reject)
            }
            Error::UnsupportedSignatureAlgorithmContext(context) => {
                let problem = unsupported_signature(&context.signature_algorithm_id);
                reject(
                    self.unsupported_issuer_key(sent)
                        .unwrap_or(format!("a certificate in the chain of {subject} {problem}")),
                )
            }
            Error::PathLenConstraintViolated => reject(format!(
                "the chain of {subject} has more CAs than the path length of one of them permits"
            )),
            Error::EndEntityUsedAsCa => reject(format!("an issuer in the chain of {subject} is not a CA")),
            Error::NameConstraintViolation => {
                reject(format!("the name constraints of its CA exclude {subject}"))
            }
            other => reject(format!("the chain of {subject} is invalid: {other}")),
        }
    }

    /// Describes an issuer in the chain, or a trusted one, whose key cannot be used.
    fn unsupported_issuer_key(&self, sent: &[Certificate<'_>]) -> Option<String> {
        let trusted: Vec<_> = self.certificates().collect();
        let is_issuer = |ca: &&Certificate<'_>| sent.iter().any(|issued| issued.issuer == ca.subject);
        sent.iter().chain(&trusted).filter(is_issuer).find_map(Certificate::unsupported_key)
    }
}
