//! Verifies that a peer has the key of its certificate. Every handshake does that, even if it trusts any certificate.

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, Error};

use crate::certificate::Certificate;

/// Defines the methods that both verifier traits have.
macro_rules! handshake_signature_methods {
    () => {
        handshake_signature_methods!(verify_tls12_signature);
        handshake_signature_methods!(verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::algorithms::provider().signature_verification_algorithms.supported_schemes()
        }
    };
    ($verify:ident) => {
        fn $verify(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, Error> {
            let key = $crate::surrogate::Surrogate::of_key(&parse(der)?);
            let algorithms = $crate::algorithms::provider().signature_verification_algorithms;
            rustls::crypto::$verify(message, &key.der, signature, &algorithms)
        }
    };
}
pub(crate) use handshake_signature_methods;

pub fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<Certificate<'a>, CertificateError> {
    Certificate::parse(der).map_err(|_| CertificateError::BadEncoding)
}

/// The verifier of a client that accepts any well-formed certificate.
#[derive(Debug)]
pub struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        _others: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        parse(der)?;
        Ok(ServerCertVerified::assertion())
    }

    handshake_signature_methods!();
}
