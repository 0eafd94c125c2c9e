//! One certificate revocation list (RFC 5280, section 5).
//!
//! webpki validates its extensions and entries, and verifies its signature. webpki's own revocation check is not used,
//! because it hashes the whole list in every handshake and rejects version 1, which `openssl ca` writes by default.
//! Errors are the rest of a sentence about the list.

use std::sync::OnceLock;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateRevocationListDer, SubjectPublicKeyInfoDer, UnixTime};
use webpki::{BorrowedCertRevocationList, RawPublicKeyEntity};

use super::subject::{Issuer, PointName, Subject, point_names};
use crate::algorithms::provider;
use crate::ber::{self, Malformed, Reader};
use crate::certificate::{self, date};
use crate::failure::unsupported_signature;
use crate::name;

const ISSUING_DISTRIBUTION_POINT: &str = "2.5.29.28";
const VERSION_2: &[u8] = &[ber::INTEGER, 1, 1];
/// A CRL number. webpki needs at least one extension.
const FILLER: &[u8] = &[ber::SEQUENCE, 10, ber::OID, 3, 85, 29, 20, ber::OCTET_STRING, 3, ber::INTEGER, 1, 0];
/// How far the CA's clock may be ahead, as in Java.
const CLOCK_SKEW_SECONDS_MAX: u64 = 15 * 60;

/// A parsed list. Its contents mean nothing until [`Self::verify`] has succeeded.
#[derive(Debug)]
pub struct List {
    /// The canonical name.
    issuer: Vec<u8>,
    pub this_update: UnixTime,
    next_update: UnixTime,
    scope: Scope,
    /// The revoked serial numbers without leading zeros, sorted.
    serials: Vec<Box<[u8]>>,
    /// The TBSCertList.
    signed: Vec<u8>,
    algorithm: Vec<u8>,
    signature: Vec<u8>,
    /// The public key with which the signature has been verified.
    signer: OnceLock<Vec<u8>>,
}

/// The certificates that a list is limited to.
#[derive(Debug, Default)]
struct Scope {
    points: Vec<PointName>,
    excludes_cas: bool,
    excludes_end_entities: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ListError {
    #[error("is not a complete CRL in DER or PEM format")]
    Malformed,
    #[error("is {0}, which is not supported")]
    Unsupported(&'static str),
}

impl From<Malformed> for ListError {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

impl From<webpki::Error> for ListError {
    fn from(error: webpki::Error) -> Self {
        match error {
            webpki::Error::UnsupportedDeltaCrl => Self::Unsupported("a delta CRL"),
            webpki::Error::UnsupportedIndirectCrl => Self::Unsupported("an indirect CRL"),
            webpki::Error::UnsupportedCriticalExtension => {
                Self::Unsupported("a CRL with an unknown critical extension")
            }
            _ => Self::Malformed,
        }
    }
}

impl List {
    /// Parses one or more lists in DER or PEM.
    pub fn parse_all(bytes: &[u8]) -> Result<Vec<Self>, ListError> {
        let lists: Result<Vec<_>, _> = match Reader(bytes).list(|all| all.read(ber::SEQUENCE)) {
            Ok(all) => all.iter().map(|list| Self::parse(list.encoded)).collect(),
            Err(Malformed) => {
                CertificateRevocationListDer::pem_slice_iter(ottla_model::text::decode(bytes).as_bytes())
                    .map(|der| Self::parse(&der.map_err(|_| Malformed)?))
                    .collect()
            }
        };
        Some(lists?).filter(|lists| !lists.is_empty()).ok_or(ListError::Malformed)
    }

    fn parse(der: &[u8]) -> Result<Self, ListError> {
        let mut outer = Reader::of_sequence(der)?;
        let signed = outer.read(ber::SEQUENCE)?;
        let mut fields = Reader(signed.content);
        let version = fields.optional(ber::INTEGER)?.map_or(VERSION_2, |version| version.encoded);
        let from_algorithm = fields.0;
        let algorithm = fields.read(ber::SEQUENCE)?.content.to_vec();
        let issuer = name::canonical(fields.read(ber::SEQUENCE)?.encoded);
        let this_update = certificate::time(&mut fields)?;
        let next_update =
            certificate::time(&mut fields).map_err(|_| ListError::Unsupported("a CRL without nextUpdate"))?;
        fields.optional(ber::SEQUENCE)?;
        let core = &from_algorithm[..from_algorithm.len() - fields.0.len()];
        let extensions = fields.optional(ber::CONTEXT_0)?.map(|list| certificate::extensions(list.content));
        fields.finish()?;
        let (mut scope, mut others) = (Scope::default(), vec![FILLER]);
        for extension in extensions.transpose()?.unwrap_or_default() {
            match extension.oid.as_str() {
                ISSUING_DISTRIBUTION_POINT => scope = Scope::parse(extension.value)?,
                _ => others.push(extension.encoded),
            }
        }

        let others = ber::encode(ber::CONTEXT_0, &[&ber::encode(ber::SEQUENCE, &others)]);
        let rewritten =
            ber::encode(ber::SEQUENCE, &[&ber::encode(ber::SEQUENCE, &[version, core, &others]), outer.0]);
        let mut serials: Vec<Box<[u8]>> = Vec::new();
        for entry in &BorrowedCertRevocationList::from_der(&rewritten)? {
            serials.push(without_leading_zeros(entry?.serial_number).into());
        }
        serials.sort_unstable();
        outer.read(ber::SEQUENCE)?;
        let signature = outer.read(ber::BIT_STRING)?.content.strip_prefix(&[0]).ok_or(Malformed)?.to_vec();
        let (signed, signer) = (signed.encoded.to_vec(), OnceLock::new());
        Ok(Self { issuer, this_update, next_update, scope, serials, signed, algorithm, signature, signer })
    }

    /// Returns the size of the encoded list, without its signature.
    pub fn bytes(&self) -> usize {
        self.signed.len()
    }

    /// Returns whether the list claims to be from `issuer`.
    pub fn names(&self, issuer: &Issuer) -> bool {
        self.issuer == issuer.name
    }

    /// Checks that `issuer` has signed the list. After a success, the list is never hashed again.
    pub fn verify(&self, issuer: &Issuer) -> Result<(), String> {
        if !self.names(issuer) {
            return Err("is from another CA".to_owned());
        }
        if !issuer.may_sign_lists {
            return Err("is invalid, because the CA's key usage lacks cRLSign".to_owned());
        }
        if self.signer.get().is_none() {
            let all = provider().signature_verification_algorithms.all;
            let mut algorithms =
                all.iter().filter(|it| it.signature_alg_id().as_ref() == self.algorithm).peekable();
            algorithms.peek().ok_or_else(|| unsupported_signature(&self.algorithm))?;
            if let Ok(key) =
                RawPublicKeyEntity::try_from(&SubjectPublicKeyInfoDer::from(&issuer.public_key[..]))
                && algorithms.any(|&it| key.verify_signature(it, &self.signed, &self.signature).is_ok())
            {
                self.signer.get_or_init(|| issuer.public_key.clone());
            }
        }
        match self.signer.get() == Some(&issuer.public_key) {
            true => Ok(()),
            false => Err("has an invalid signature".to_owned()),
        }
    }

    /// Checks that the list is valid at `now`.
    pub fn check_current(&self, now: UnixTime) -> Result<(), String> {
        if now > self.next_update {
            Err(format!("expired at {}", date(self.next_update)))
        } else if now.as_secs() + CLOCK_SKEW_SECONDS_MAX < self.this_update.as_secs() {
            Err(format!("is not valid before {}", date(self.this_update)))
        } else {
            Ok(())
        }
    }

    /// Checks that the list would have `subject` if that were revoked at `now`.
    pub fn check_covers(&self, subject: &Subject, now: UnixTime) -> Result<(), String> {
        self.check_current(now)?;
        let Scope { points, excludes_cas, excludes_end_entities } = &self.scope;
        let is_excluded = if subject.is_ca { excludes_cas } else { excludes_end_entities };
        let has_point = points.is_empty()
            || subject.points.is_empty()
            || points.iter().any(|it| subject.points.contains(it));
        if has_point && !is_excluded { Ok(()) } else { Err("covers only other certificates".to_owned()) }
    }

    pub fn revokes(&self, subject: &Subject) -> bool {
        self.serials.binary_search_by(|serial| (**serial).cmp(without_leading_zeros(&subject.serial))).is_ok()
    }
}

impl Scope {
    fn parse(issuing_distribution_point: &[u8]) -> Result<Self, ListError> {
        let mut fields = Reader::of_sequence(issuing_distribution_point)?;
        let mut scope = Self { points: point_names(&mut fields)?, ..Self::default() };
        for field in fields.list(Reader::any)? {
            match (field.tag, field.content) {
                (0x83, _) => return Err(ListError::Unsupported("a CRL for only some reasons")),
                (_, [0]) => {}
                (0x81, _) => scope.excludes_cas = true,
                (0x82, _) => scope.excludes_end_entities = true,
                _ => return Err(ListError::Unsupported("an indirect CRL or one for attribute certificates")),
            }
        }
        Ok(scope)
    }
}

fn without_leading_zeros(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|&&byte| byte == 0).count()..]
}
