//! The trusted certificates, and the verification of a peer's chain against them.
//!
//! As in Java, a trusted certificate may issue others only if it is a CA or has version 1, and a peer whose own
//! certificate is trusted needs no issuer. Unlike in Java, that certificate must not have expired.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName, OtherError};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use crate::algorithms::provider;
use crate::ber::Reader;
use crate::certificate::{Certificate, Purpose, quoted};
use crate::error::TlsError;
use crate::settings::{TRUST_STORE_LOCATION, TrustStore};
use crate::source::Source;
use crate::store::{self, Iterations, StoreError};
use crate::surrogate::Surrogate;

/// The most bytes of CA names in a certificate request. Java rejects handshake messages above 32 KiB.
const HINT_BYTES_MAX: usize = 24 << 10;

/// A reason for rejecting a certificate that rustls has no variant for.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Rejection(String);

/// A non-empty set of trusted certificates.
#[derive(Debug)]
pub struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    anchors: Vec<TrustAnchor<'static>>,
    /// The subjects that a server sends to help a client choose its certificate. Empty if they are too many.
    pub hints: Vec<DistinguishedName>,
}

impl Trust {
    /// Reads a trust store.
    ///
    /// The inner error is that of a readable store without certificates. Kafka starts with one, so it matters only if
    /// a certificate has to be verified.
    pub fn load(config: &TrustStore) -> Result<Result<Self, TlsError>, TlsError> {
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
        let (mut anchors, mut hints) = (Vec::new(), Vec::new());
        for der in &certificates {
            let Ok(certificate) = Certificate::parse(der) else { continue };
            hints.push(DistinguishedName::from(certificate.subject.to_vec()));
            if certificate.version == 1 || certificate.is_ca() && certificate.may_sign_certificates() {
                anchors.extend(webpki::anchor_from_trusted_cert(der).map(|anchor| anchor.to_owned()));
            }
        }
        if hints.iter().map(|hint| hint.as_ref().len() + 2).sum::<usize>() > HINT_BYTES_MAX {
            hints.clear();
        }
        (!certificates.is_empty()).then_some(Self { certificates, anchors, hints })
    }

    /// Verifies a peer's certificate. `others` may be in any order and include the root.
    ///
    /// `common_name_host` is the host if it matched only the common name.
    pub fn verify(
        &self,
        (der, leaf): (&CertificateDer<'_>, &Certificate<'_>),
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        common_name_host: Option<&str>,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        if let Some(problem) = leaf.unsupported_key() {
            return Err(reject(problem));
        }
        if self.certificates.iter().any(|trusted| trusted.as_ref() == der.as_ref()) {
            return leaf.check_validity(now);
        }
        // A version 1 root in the chain would turn "unknown CA" into "unsupported version".
        let is_version_3 =
            |der: &&CertificateDer<'_>| Certificate::parse(der).is_ok_and(|other| other.version == 3);
        let issuers: Vec<_> =
            others.iter().filter(is_version_3).map(|der| CertificateDer::from(der.as_ref())).collect();
        self.verify_path(&Surrogate::new(leaf, common_name_host), &issuers, purpose, now).map_err(
            |error| {
                tracing::debug!(
                    subject = %quoted(leaf.subject), issuer = %quoted(leaf.issuer), %error,
                    "rejected a certificate"
                );
                self.translate(error, leaf, &issuers)
            },
        )?;
        if !leaf.may_sign_handshakes() {
            return Err(reject(format!("the key usage of {} lacks digitalSignature", quoted(leaf.subject))));
        }
        Ok(())
    }

    fn verify_path(
        &self,
        leaf: &Surrogate<'_>,
        issuers: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let supported = provider().signature_verification_algorithms.all;
        let wrapped: Vec<_> = supported.iter().map(|&algorithm| leaf.algorithm(algorithm)).collect();
        let algorithms: Vec<_> =
            wrapped.iter().map(|algorithm| algorithm as &dyn SignatureVerificationAlgorithm).collect();
        let usage = match purpose {
            Purpose::Server => KeyUsage::server_auth(),
            Purpose::Client => KeyUsage::client_auth(),
        };
        // webpki ignores the key usage of issuers, and Java does not.
        let check_key_usage = |path: &VerifiedPath<'_>| {
            let may_sign =
                |der: CertificateDer<'_>| Certificate::parse(&der).is_ok_and(|ca| ca.may_sign_certificates());
            let is_valid = path.intermediate_certificates().all(|issuer| may_sign(issuer.der()));
            if is_valid { Ok(()) } else { Err(webpki::Error::EndEntityUsedAsCa) }
        };
        let leaf = EndEntityCert::try_from(&leaf.der)?;
        leaf.verify_for_usage(&algorithms, &self.anchors, issuers, now, usage, None, Some(&check_key_usage))
            .map(drop)
    }

    /// Converts webpki's error to the variant that makes rustls send the most telling alert.
    fn translate(
        &self,
        error: webpki::Error,
        leaf: &Certificate<'_>,
        issuers: &[CertificateDer<'_>],
    ) -> CertificateError {
        use webpki::Error;
        let subject = quoted(leaf.subject);
        match error {
            Error::UnknownIssuer => CertificateError::UnknownIssuer,
            Error::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
            Error::CertNotValidYet { time, not_before } => {
                CertificateError::NotValidYetContext { time, not_before }
            }
            Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
            Error::BadDer | Error::BadDerTime | Error::TrailingData(_) => CertificateError::BadEncoding,
            Error::InvalidSignatureForPublicKey
            | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
                self.unsupported_issuer_key(leaf, issuers).map_or(CertificateError::BadSignature, reject)
            }
            Error::UnsupportedSignatureAlgorithmContext(context) => {
                let oid = Reader(&context.signature_algorithm_id).oid().unwrap_or_default();
                let algorithm = match oid.as_str() {
                    "1.2.840.113549.1.1.4" => "MD5",
                    "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" => "SHA-1",
                    "1.2.840.10040.4.3" | "2.16.840.1.101.3.4.3.2" => "DSA",
                    oid => oid,
                };
                reject(format!(
                    "a certificate in the chain of {subject} is signed with {algorithm}, which is not supported; \
                     reissue it with RSA or ECDSA and SHA-256"
                ))
            }
            Error::EndEntityUsedAsCa => reject(format!("an issuer in the chain of {subject} is not a CA")),
            Error::NameConstraintViolation => {
                reject(format!("the name constraints of its CA exclude {subject}"))
            }
            other => reject(format!("the chain of {subject} is invalid: {other}")),
        }
    }

    /// Describes an issuer in the chain, or a trusted one, whose key cannot be used.
    fn unsupported_issuer_key(
        &self,
        leaf: &Certificate<'_>,
        issuers: &[CertificateDer<'_>],
    ) -> Option<String> {
        let sent: Vec<_> = issuers.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
        let trusted: Vec<_> =
            self.certificates.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
        let is_issuer =
            |ca: &&Certificate<'_>| sent.iter().chain([leaf]).any(|issued| issued.issuer == ca.subject);
        sent.iter().chain(&trusted).filter(is_issuer).find_map(Certificate::unsupported_key)
    }
}

fn reject(reason: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Rejection(reason))))
}
