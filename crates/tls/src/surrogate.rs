//! Lets webpki verify end-entity certificates that Java accepts and that webpki rejects for their form alone.
//!
//! These are certificates of version 1 or 2, those marked as a CA, and those that name their host only in the common
//! name. A surrogate is a version 3 certificate with the same issuer, validity, subject, key, signature and
//! restrictions. webpki builds and checks its path as usual, except that the issuer's signature is checked against the
//! bytes that the issuer really signed. A surrogate is never a CA, so it cannot be the issuer in a path.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use crate::ber::{self, Reader};
use crate::certificate::{ALT_NAMES, BASIC_CONSTRAINTS, Certificate, DNS_NAME, EXTENSIONS};

const VERSION_3: &[u8] = &[ber::CONTEXT_0, 3, ber::INTEGER, 1, 2];
const ALT_NAMES_OID: &[u8] = &[ber::OID, 3, 85, 29, 17];

#[derive(Debug)]
pub struct Surrogate<'a> {
    pub der: CertificateDer<'static>,
    /// The surrogate's TBSCertificate.
    rewritten: Vec<u8>,
    /// The original's TBSCertificate.
    signed: &'a [u8],
}

impl<'a> Surrogate<'a> {
    /// Rewrites a certificate for path validation.
    ///
    /// `host` is a host that matched the common name. It becomes an alternative name, so that the name constraints of
    /// the CAs apply to it.
    pub fn new(original: &Certificate<'a>, host: Option<&str>) -> Self {
        let alt_names = host.map(|host| {
            let existing = original.extension(ALT_NAMES).and_then(|value| Reader::of_sequence(value).ok());
            let added = ber::encode(DNS_NAME, &[host.as_bytes()]);
            let names = ber::encode(ber::SEQUENCE, &[existing.map_or(&[], |names| names.0), &added]);
            ber::encode(ber::SEQUENCE, &[ALT_NAMES_OID, &ber::encode(ber::OCTET_STRING, &[&names])])
        });
        let is_replaced = |oid: &str| oid == BASIC_CONSTRAINTS || oid == ALT_NAMES && host.is_some();
        let kept = original.extensions.iter().filter(|extension| !is_replaced(&extension.oid));
        let extensions: Vec<_> =
            kept.map(|extension| extension.encoded).chain(alt_names.as_deref()).collect();
        Self::with_extensions(original, &extensions)
    }

    /// Rewrites a certificate for checking a handshake signature, which needs only its key.
    pub fn of_key(original: &Certificate<'a>) -> Self {
        Self::with_extensions(original, &[])
    }

    fn with_extensions(original: &Certificate<'a>, extensions: &[&[u8]]) -> Self {
        let extensions = ber::encode(EXTENSIONS, &[&ber::encode(ber::SEQUENCE, extensions)]);
        let rewritten = ber::encode(ber::SEQUENCE, &[VERSION_3, original.core, &extensions]);
        let der = ber::encode(ber::SEQUENCE, &[&rewritten, original.signature]).into();
        Self { der, rewritten, signed: original.signed }
    }

    /// Wraps a signature algorithm so that it checks the original when it is given the surrogate.
    pub fn algorithm(&'a self, inner: &'a dyn SignatureVerificationAlgorithm) -> Algorithm<'a> {
        Algorithm { surrogate: self, inner }
    }
}

#[derive(Debug)]
pub struct Algorithm<'a> {
    surrogate: &'a Surrogate<'a>,
    inner: &'a dyn SignatureVerificationAlgorithm,
}

impl SignatureVerificationAlgorithm for Algorithm<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = if message == self.surrogate.rewritten { self.surrogate.signed } else { message };
        self.inner.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
