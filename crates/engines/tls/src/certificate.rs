//! The fields of an X.509 certificate of any version. Parsing verifies nothing.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use der::DateTime;
use rustls::CertificateError;
use rustls::pki_types::UnixTime;

use crate::ber::{self, Malformed, Reader};
use crate::name;

pub const ALT_NAMES: &str = "2.5.29.17";
pub const BASIC_CONSTRAINTS: &str = "2.5.29.19";
pub const DISTRIBUTION_POINTS: &str = "2.5.29.31";
pub const KEY_USAGE: &str = "2.5.29.15";
pub const EXTENDED_KEY_USAGE: &str = "2.5.29.37";
const ANY_USAGE: &str = "2.5.29.37.0";

/// The tag of a certificate's extensions.
pub const EXTENSIONS: u8 = 0xa3;
/// The tags of three forms of alternative names.
pub const DNS_NAME: u8 = 0x82;
pub const URI: u8 = 0x86;
pub const IP_ADDRESS: u8 = 0x87;

/// Bits in the first byte of the key usage extension.
const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_CERT_SIGN: u8 = 0x04;
const CRL_SIGN: u8 = 0x02;

/// A view of an encoded certificate. Each slice includes its tag and length.
#[derive(Clone)]
pub struct Certificate<'a> {
    /// The TBSCertificate, which the issuer signed.
    pub signed: &'a [u8],
    /// The signature algorithm and the signature.
    pub signature: &'a [u8],
    /// The signature algorithm as the TBSCertificate names it.
    pub algorithm: &'a [u8],
    /// The content of the serial number, without tag and length.
    pub serial: &'a [u8],
    pub validity: &'a [u8],
    /// 1, 2 or 3.
    pub version: u32,
    pub issuer: &'a [u8],
    pub subject: &'a [u8],
    /// The SubjectPublicKeyInfo.
    pub public_key: &'a [u8],
    pub not_before: UnixTime,
    pub not_after: UnixTime,
    pub extensions: Vec<Extension<'a>>,
    pub alt_names: Vec<AltName<'a>>,
}

#[derive(Clone)]
pub struct Extension<'a> {
    pub oid: String,
    pub is_critical: bool,
    pub value: &'a [u8],
    pub encoded: &'a [u8],
}

/// A subject alternative name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AltName<'a> {
    Dns(&'a [u8]),
    Ip(IpAddr),
    /// A name that no host can match, with its tag.
    Other(u8, &'a [u8]),
}

/// The side of a handshake that a certificate identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Server,
    Client,
}

/// A certificate as it is shown in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The subject in RFC 2253 format.
    pub subject: String,
    pub alt_names: Vec<String>,
    /// The end of the validity period in RFC 3339 format.
    pub not_after: String,
}

/// Returns the subject of a DER certificate as Java's `X500Principal.getName()` does, or `None` if it is malformed.
pub fn subject_name(certificate_der: &[u8]) -> Option<String> {
    name::format(Certificate::parse(certificate_der).ok()?.subject).ok()
}

impl<'a> Certificate<'a> {
    pub fn parse(der: &'a [u8]) -> Result<Self, Malformed> {
        let mut outer = Reader::of_sequence(der)?;
        let signed = outer.read(ber::SEQUENCE)?;
        let mut fields = Reader(signed.content);
        let version =
            fields.optional(ber::CONTEXT_0)?.map_or(Ok(0), |field| Reader(field.content).number())?;
        let serial = fields.read(ber::INTEGER)?.content;
        let algorithm = fields.read(ber::SEQUENCE)?.encoded;
        let issuer = fields.read(ber::SEQUENCE)?.encoded;
        let validity = fields.read(ber::SEQUENCE)?;
        let mut times = Reader(validity.content);
        let subject = fields.read(ber::SEQUENCE)?.encoded;
        let public_key = fields.read(ber::SEQUENCE)?.encoded;
        // The unique identifiers of the issuer and the subject.
        fields.optional(0x81)?;
        fields.optional(0x82)?;
        let extensions =
            fields.optional(EXTENSIONS)?.map_or(Ok(Vec::new()), |list| extensions(list.content))?;
        fields.finish()?;
        if version > 2 || version < 2 && !extensions.is_empty() {
            return Err(Malformed);
        }
        let names = extensions.iter().find(|extension| extension.oid == ALT_NAMES);
        Ok(Self {
            signed: signed.encoded,
            signature: outer.0,
            algorithm,
            serial,
            validity: validity.encoded,
            version: version + 1,
            issuer,
            subject,
            public_key,
            not_before: time(&mut times)?,
            not_after: time(&mut times)?,
            alt_names: names.map_or(Ok(Vec::new()), |names| alt_names(names.value))?,
            extensions,
        })
    }

    /// Returns the value of an extension.
    pub fn extension(&self, oid: &str) -> Option<&'a [u8]> {
        self.extensions.iter().find(|extension| extension.oid == oid).map(|extension| extension.value)
    }

    /// Returns whether the basic constraints say that this is a CA.
    pub fn is_ca(&self) -> bool {
        let flag = |value| Reader::of_sequence(value).ok()?.read(ber::BOOLEAN).ok();
        self.extension(BASIC_CONSTRAINTS).and_then(flag).is_some_and(|flag| matches!(flag.content, [1..=255]))
    }

    /// Returns whether the issuer has the name of the subject.
    pub fn is_self_issued(&self) -> bool {
        name::canonical(self.issuer) == name::canonical(self.subject)
    }

    /// Returns whether the key usage, if any, permits signing certificates.
    pub fn may_sign_certificates(&self) -> bool {
        self.key_usage_permits(KEY_CERT_SIGN)
    }

    /// Returns whether the key usage, if any, permits signing a handshake.
    pub fn may_sign_handshakes(&self) -> bool {
        self.key_usage_permits(DIGITAL_SIGNATURE)
    }

    /// Returns whether the key usage, if any, permits signing CRLs.
    pub fn may_sign_revocation_lists(&self) -> bool {
        self.key_usage_permits(CRL_SIGN)
    }

    fn key_usage_permits(&self, bit: u8) -> bool {
        self.extension(KEY_USAGE).is_none_or(|value| {
            let bits = Reader(value).read(ber::BIT_STRING);
            bits.is_ok_and(|bits| bits.content.get(1).is_some_and(|first| first & bit != 0))
        })
    }

    /// Returns whether the extended key usage, if any, includes the purpose.
    pub fn is_for(&self, purpose: Purpose) -> bool {
        let wanted: &[&str] = match purpose {
            // Java also accepts the two usages for server-gated cryptography.
            Purpose::Server => {
                &["1.3.6.1.5.5.7.3.1", ANY_USAGE, "1.3.6.1.4.1.311.10.3.3", "2.16.840.1.113730.4.1"]
            }
            Purpose::Client => &["1.3.6.1.5.5.7.3.2", ANY_USAGE],
        };
        self.extension(EXTENDED_KEY_USAGE).is_none_or(|value| {
            let oids = Reader::of_sequence(value);
            oids.is_ok_and(|mut oids| {
                std::iter::from_fn(|| oids.oid().ok()).any(|oid| wanted.contains(&oid.as_str()))
            })
        })
    }

    pub fn check_validity(&self, time: UnixTime) -> Result<(), CertificateError> {
        if time < self.not_before {
            Err(CertificateError::NotValidYetContext { time, not_before: self.not_before })
        } else if time > self.not_after {
            Err(CertificateError::ExpiredContext { time, not_after: self.not_after })
        } else {
            Ok(())
        }
    }

    /// Describes the public key if it is of a kind that rustls cannot use.
    pub fn unsupported_key(&self) -> Option<String> {
        let describe = || -> Result<Option<String>, Malformed> {
            let mut fields = Reader::of_sequence(self.public_key)?;
            let (algorithm, mut parameters) = fields.algorithm()?;
            Ok(match algorithm.as_str() {
                "1.2.840.113549.1.1.1" => {
                    let key = fields.read(ber::BIT_STRING)?.content.get(1..).ok_or(Malformed)?;
                    let modulus = Reader::of_sequence(key)?.read(ber::INTEGER)?.content;
                    let bits = 8 * modulus.len() - modulus.first().ok_or(Malformed)?.leading_zeros() as usize;
                    (!(2048..=8192).contains(&bits)).then(|| format!("a {bits}-bit RSA key"))
                }
                "1.2.840.10045.2.1" => match parameters.oid().as_deref() {
                    Ok("1.2.840.10045.3.1.7" | "1.3.132.0.34" | "1.3.132.0.35") => None,
                    Ok(curve) => Some(format!("an EC key on the curve {curve}")),
                    Err(_) => Some("an EC key with explicit curve parameters".to_owned()),
                },
                "1.2.840.10040.4.1" => Some("a DSA key".to_owned()),
                "1.2.840.113549.1.1.10" => Some("an RSASSA-PSS key".to_owned()),
                "1.3.101.113" => Some("an Ed448 key".to_owned()),
                _ => None,
            })
        };
        let key = describe().unwrap_or_else(|_| Some("a malformed key".to_owned()))?;
        Some(format!(
            "the certificate {} has {key}, which is not supported; use RSA with 2048 to 8192 bits, EC on P-256, P-384 \
             or P-521, or Ed25519",
            quoted(self.subject)
        ))
    }

    pub fn info(&self) -> CertificateInfo {
        CertificateInfo {
            subject: name::format(self.subject).unwrap_or_default(),
            alt_names: self.alt_names.iter().map(AltName::to_string).collect(),
            not_after: date(self.not_after),
        }
    }
}

impl fmt::Display for AltName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dns(name) | Self::Other(_, name) => write!(f, "{}", name.escape_ascii()),
            Self::Ip(address) => write!(f, "{address}"),
        }
    }
}

/// Formats an encoded Name for a message, in quotes and with control characters escaped.
pub fn quoted(name: &[u8]) -> String {
    format!("{:?}", name::format(name).unwrap_or_default())
}

/// Formats a time as in RFC 3339.
pub fn date(time: UnixTime) -> String {
    let date = DateTime::from_unix_duration(Duration::from_secs(time.as_secs()));
    date.map_or_else(|_| format!("{} s after 1970", time.as_secs()), |date| date.to_string())
}

/// Parses a SEQUENCE of extensions.
pub fn extensions(list: &[u8]) -> Result<Vec<Extension<'_>>, Malformed> {
    /// More extensions than any real certificate has. It bounds the search for duplicates.
    const EXTENSIONS_MAX: usize = 64;
    let mut list = Reader::of_sequence(list)?;
    let mut extensions: Vec<Extension<'_>> = Vec::new();
    while !list.is_empty() {
        let extension = list.read(ber::SEQUENCE)?;
        let mut fields = Reader(extension.content);
        let oid = fields.oid()?;
        let is_critical = fields.optional(ber::BOOLEAN)?.is_some_and(|flag| flag.content != [0]);
        if extensions.len() == EXTENSIONS_MAX || extensions.iter().any(|earlier| earlier.oid == oid) {
            return Err(Malformed);
        }
        extensions.push(Extension {
            oid,
            is_critical,
            value: fields.read(ber::OCTET_STRING)?.content,
            encoded: extension.encoded,
        });
    }
    Ok(extensions)
}

fn alt_names(value: &[u8]) -> Result<Vec<AltName<'_>>, Malformed> {
    let mut list = Reader::of_sequence(value)?;
    let mut names = Vec::new();
    while !list.is_empty() {
        let name = list.any()?;
        names.push(match (name.tag, <[u8; 4]>::try_from(name.content), <[u8; 16]>::try_from(name.content)) {
            (DNS_NAME, ..) => AltName::Dns(name.content),
            (IP_ADDRESS, Ok(v4), _) => AltName::Ip(v4.into()),
            (IP_ADDRESS, _, Ok(v6)) => AltName::Ip(v6.into()),
            (tag, ..) => AltName::Other(tag, name.content),
        });
    }
    Ok(names)
}

/// Reads a UTCTime or a GeneralizedTime. A time before 1970 becomes the epoch.
pub fn time(validity: &mut Reader<'_>) -> Result<UnixTime, Malformed> {
    let element = validity.any()?;
    let digits = element.content.strip_suffix(b"Z").filter(|digits| digits.iter().all(u8::is_ascii_digit));
    let (pairs, []) = digits.ok_or(Malformed)?.as_chunks::<2>() else { return Err(Malformed) };
    let numbers: Vec<u8> = pairs.iter().map(|[tens, ones]| (tens - b'0') * 10 + (ones - b'0')).collect();
    let (century, rest) = match (element.tag, &numbers[..]) {
        (0x17, [..50, ..]) => (20, &numbers[..]),
        (0x17, _) => (19, &numbers[..]),
        (0x18, [century, rest @ ..]) => (u16::from(*century), rest),
        _ => return Err(Malformed),
    };
    let &[year, month, day, hour, minute, second] = rest else { return Err(Malformed) };
    let since_epoch = match 100 * century + u16::from(year) {
        ..1970 => Duration::ZERO,
        year => DateTime::new(year, month, day, hour, minute, second).map_err(|_| Malformed)?.unix_duration(),
    };
    Ok(UnixTime::since_unix_epoch(since_epoch))
}
