//! Lets webpki build the path of certificates that Java accepts and that webpki would reject.
//!
//! A surrogate is a version 3 certificate with the validity, key and signature of its original, and with canonical
//! names. It has only the extensions that webpki evaluates as Java does; [`crate::path`] checks the others in the
//! originals. webpki builds and checks a path of surrogates as usual, except that each signature is checked against the
//! bytes that the issuer really signed. The surrogate of a peer's own certificate is never a CA.
//!
//! The serial number of a surrogate is its position in the chain. Two certificates that differ only in an omitted
//! extension thus have different surrogates, and the signature of one cannot vouch for the other.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use crate::ber::{self, Reader};
use crate::certificate::{ALT_NAMES, BASIC_CONSTRAINTS, Certificate, DNS_NAME, EXTENSIONS};
use crate::name;
use crate::path::host_constraints;

const VERSION_3: &[u8] = &[ber::CONTEXT_0, 3, ber::INTEGER, 1, 2];
const ALT_NAMES_OID: &[u8] = &[ber::OID, 3, 85, 29, 17];
const BASIC_CONSTRAINTS_OID: &[u8] = &[ber::OID, 3, 85, 29, 19];
const NAME_CONSTRAINTS_OID: &[u8] = &[ber::OID, 3, 85, 29, 30];

#[derive(Debug)]
pub struct Surrogate<'a> {
    pub der: CertificateDer<'static>,
    /// The surrogate's TBSCertificate.
    rewritten: Vec<u8>,
    /// The original's TBSCertificate.
    signed: &'a [u8],
}

impl<'a> Surrogate<'a> {
    /// Rewrites a peer's own certificate, which has position 0.
    ///
    /// `host` is a host that matched the common name. It becomes an alternative name, so that the name constraints of
    /// the CAs apply to it.
    pub fn of_leaf(original: &Certificate<'a>, host: Option<&str>) -> Self {
        let existing = original.extension(ALT_NAMES);
        let extended = host.map(|host| {
            let names = existing.and_then(|value| Reader::of_sequence(value).ok());
            let added = ber::encode(DNS_NAME, &[host.as_bytes()]);
            ber::encode(ber::SEQUENCE, &[names.map_or(&[], |names| names.0), &added])
        });
        Self::new(original, 0, &[(ALT_NAMES_OID, extended.as_deref().or(existing))])
    }

    /// Rewrites the certificate of a CA.
    pub fn of_issuer(original: &Certificate<'a>, position: usize) -> Self {
        let constraints = host_constraints(original);
        let extensions = [
            (BASIC_CONSTRAINTS_OID, original.extension(BASIC_CONSTRAINTS)),
            (ALT_NAMES_OID, original.extension(ALT_NAMES)),
            (NAME_CONSTRAINTS_OID, constraints.as_deref()),
        ];
        Self::new(original, position, &extensions)
    }

    /// Rewrites a certificate for checking a handshake signature, which needs only its key.
    pub fn of_key(original: &Certificate<'a>) -> Self {
        Self::new(original, 0, &[])
    }

    /// `extensions` has the encoded OID of each extension, and its value if it is present.
    fn new(original: &Certificate<'a>, position: usize, extensions: &[(&[u8], Option<&[u8]>)]) -> Self {
        let present = extensions.iter().filter_map(|&(oid, value)| {
            Some(ber::encode(ber::SEQUENCE, &[oid, &ber::encode(ber::OCTET_STRING, &[value?])]))
        });
        let extensions = ber::encode(ber::SEQUENCE, &[&present.collect::<Vec<_>>().concat()]);
        let fields = [
            VERSION_3,
            &ber::encode(ber::INTEGER, &[&[1], &position.to_be_bytes()]),
            original.algorithm,
            &name::canonical(original.issuer),
            original.validity,
            &name::canonical(original.subject),
            original.public_key,
            &ber::encode(EXTENSIONS, &[&extensions]),
        ];
        let rewritten = ber::encode(ber::SEQUENCE, &fields);
        let der = ber::encode(ber::SEQUENCE, &[&rewritten, original.signature]).into();
        Self { der, rewritten, signed: original.signed }
    }
}

/// A signature algorithm that checks the original when it is given one of the surrogates.
#[derive(Debug)]
pub struct Algorithm<'a> {
    pub surrogates: &'a [Surrogate<'a>],
    pub inner: &'a dyn SignatureVerificationAlgorithm,
}

impl SignatureVerificationAlgorithm for Algorithm<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let surrogate = self.surrogates.iter().find(|it| it.rewritten == message).ok_or(InvalidSignature)?;
        self.inner.verify_signature(public_key, surrogate.signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
