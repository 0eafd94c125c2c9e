//! Turns a TLS error into one message that names the cause and the config to check.

use std::io;
use std::sync::Arc;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, OtherError, PeerIncompatible};

use crate::ber::Reader;
use crate::certificate::date;

/// The side of the connection that this process is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Server,
}

/// The reason why a TLS connection failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// One line, in which text from the peer is escaped.
    pub message: String,
    /// Whether the configs or certificates of the two sides do not fit, so that another attempt would fail too.
    pub is_authentication: bool,
}

/// A reason for rejecting a certificate that rustls has no variant for.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Rejection(String);

pub(crate) fn reject(reason: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Rejection(reason))))
}

/// Returns the rest of a sentence about a signed object. `algorithm` is the content of its AlgorithmIdentifier.
pub(crate) fn unsupported_signature(algorithm: &[u8]) -> String {
    let oid = Reader(algorithm).oid().unwrap_or_default();
    let name = match oid.as_str() {
        "1.2.840.113549.1.1.4" => "MD5",
        "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" => "SHA-1",
        "1.2.840.113549.1.1.14" | "1.2.840.10045.4.3.1" => "SHA-224",
        "1.2.840.113549.1.1.15" | "1.2.840.113549.1.1.16" => "a truncated SHA-512",
        "1.2.840.113549.1.1.10" => {
            "RSASSA-PSS with parameters other than SHA-256, SHA-384 or SHA-512 and a salt as long as the hash"
        }
        "1.2.840.10040.4.3" => "DSA",
        "1.3.101.113" => "Ed448",
        oid => match oid.strip_prefix("2.16.840.1.101.3.4.3.").and_then(|last| last.parse().ok()) {
            Some(1..=8) => "DSA",
            Some(9..=16) => "SHA-3",
            _ => oid,
        },
    };
    format!("is signed with {name}, which is not supported; reissue it with RSA or ECDSA and SHA-256")
}

const NO_COMMON_VERSION: &str =
    "have no TLS version in common; check ssl.enabled.protocols (Ottla supports TLSv1.2 and TLSv1.3)";

/// Explains an I/O error if it wraps a TLS error.
pub fn explain_io(error: &io::Error, side: Side) -> Option<Failure> {
    error.get_ref()?.downcast_ref().map(|error| explain(error, side))
}

/// Explains an error of a handshake or of an established connection.
///
/// In TLS 1.3 a client learns that its certificate was rejected only when it first reads.
pub fn explain(error: &Error, side: Side) -> Failure {
    let (us, peer) = match side {
        Side::Client => ("client", "server"),
        Side::Server => ("server", "client"),
    };
    let cause = match error {
        Error::InvalidCertificate(error) => Some(certificate_error(error, peer)),
        Error::AlertReceived(alert) => alert_cause(*alert, side, us, peer),
        Error::NoCertificatesPresented if side == Side::Server => Some(
            "the client sent no certificate, but ssl.client.auth is required; it needs a key store with a certificate \
             from a CA in this listener's trust store"
                .to_owned(),
        ),
        Error::NoCertificatesPresented => Some("the server sent no certificate".to_owned()),
        Error::PeerIncompatible(reason) => Some(format!("the client and the server {}", incompatibility(reason))),
        Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => Some(format!(
            "the {peer} does not speak TLS; check that the client's security.protocol is that of the listener"
        )),
        _ => None,
    };
    let is_authentication = cause.is_some();
    let message = cause.unwrap_or_else(|| format!("the TLS connection to the {peer} failed: {error}"));
    Failure { message, is_authentication }
}

/// Returns the rest of a sentence about a certificate, if the error is about its validity period.
pub(crate) fn validity_problem(error: &CertificateError) -> Option<String> {
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            Some(format!("expired at {}", date(*not_after)))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            Some(format!("is not valid before {}", date(*not_before)))
        }
        _ => None,
    }
}

fn certificate_error(error: &CertificateError, peer: &str) -> String {
    let problem = match error {
        CertificateError::UnknownIssuer => {
            "is not issued by a trusted CA; add its CA to the trust store (ssl.truststore.location), or the \
             intermediate certificates to its chain"
                .to_owned()
        }
        CertificateError::BadSignature => {
            "has an invalid signature; the trust store (ssl.truststore.location) may have another CA of the same name"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "is not valid for the host {}: it names {}; add the host to its subject alternative names, or set \
             ssl.endpoint.identification.algorithm to an empty value to skip this check",
            expected.to_str(),
            if presented.is_empty() { "no host".to_owned() } else { presented.join(", ") }
        ),
        CertificateError::InvalidPurpose => format!("has an extended key usage without {peer}Auth"),
        CertificateError::Revoked => "or one of its issuers is revoked".to_owned(),
        CertificateError::BadEncoding => "is malformed".to_owned(),
        CertificateError::Other(reason) => format!("is rejected: {reason}"),
        other => match validity_problem(other) {
            Some(problem) => format!("or one of its issuers {problem}"),
            None => format!("is rejected: {other}"),
        },
    };
    format!("the {peer}'s certificate {problem}")
}

fn incompatibility(reason: &PeerIncompatible) -> String {
    match reason {
        PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
        | PeerIncompatible::SupportedVersionsExtensionRequired
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled
        // Versions before TLS 1.2 do not have this extension, and rustls looks for it first.
        | PeerIncompatible::SignatureAlgorithmsExtensionRequired => NO_COMMON_VERSION.to_owned(),
        PeerIncompatible::NoCipherSuitesInCommon => {
            "have no cipher suite in common for the server's key; check ssl.cipher.suites (Ottla supports AES-GCM and \
             ChaCha20 with ECDHE, but no CBC suites)"
                .to_owned()
        }
        PeerIncompatible::NoKxGroupsInCommon => {
            "have no key exchange in common; check ssl.cipher.suites (Ottla supports ECDHE with X25519, P-256 and P-384)"
                .to_owned()
        }
        PeerIncompatible::NoSignatureSchemesInCommon => {
            "have no signature scheme in common for the server's key; check the key's type and ssl.cipher.suites".to_owned()
        }
        other => format!("are incompatible: {other:?}"),
    }
}

/// Explains an alert that the peer sends when it rejects a handshake. Java uses few of them, for many causes.
fn alert_cause(alert: AlertDescription, side: Side, us: &str, peer: &str) -> Option<String> {
    let rejected = |reason: &str| format!("the {peer} rejected this {us}'s certificate: {reason}");
    let cause = match (alert, side) {
        (AlertDescription::UnknownCA, _) => rejected(&format!("its CA is not in the {peer}'s trust store")),
        (AlertDescription::CertificateExpired, _) => rejected("it has expired or is not yet valid"),
        (AlertDescription::CertificateRevoked, _) => rejected("it is revoked"),
        (AlertDescription::UnsupportedCertificate, _) => {
            rejected(&format!("its extended key usage may lack {us}Auth"))
        }
        (AlertDescription::DecryptError, _) => {
            rejected(&format!("a signature is invalid; the {peer} may trust another CA of the same name"))
        }
        (AlertDescription::BadCertificate | AlertDescription::CertificateUnknown, Side::Server) => rejected(
            "check that it names the host that the client connects to, has not expired, and is from a CA in the \
             client's trust store",
        ),
        (AlertDescription::BadCertificate | AlertDescription::CertificateUnknown, Side::Client) => rejected(
            "check that the client has one (ssl.keystore.location), that it has not expired, and that it is from a CA \
             in the server's trust store",
        ),
        (AlertDescription::CertificateRequired, _) => {
            "the server requires a client certificate; set ssl.keystore.location or ssl.keystore.key"
                .to_owned()
        }
        (AlertDescription::ProtocolVersion, _) => format!("the client and the server {NO_COMMON_VERSION}"),
        (AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity, _) => format!(
            "the {peer} rejected the handshake; check ssl.cipher.suites and ssl.enabled.protocols on both sides, and \
             whether the server requires a client certificate"
        ),
        (AlertDescription::AccessDenied | AlertDescription::UnrecognisedName, _) => {
            format!("the {peer} rejected the handshake")
        }
        _ => return None,
    };
    Some(format!("{cause} (TLS alert {alert:?})"))
}
