//! Generates a CA and certificates for development and tests.
//!
//! Keys are ECDSA on P-256. Certificates are valid from 1975 to 4096, so that the clock of a test does not matter.

use ottla_auth::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

/// A self-signed CA whose key exists only in memory.
#[derive(Debug)]
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    certificate_pem: String,
}

/// A certificate and its key.
#[derive(Clone, Debug)]
pub struct Identity {
    pub certificate_pem: String,
    /// Unencrypted PKCS#8.
    pub key_pem: Secret,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot generate a certificate: {0}")]
pub struct GenerateError(#[from] rcgen::Error);

impl CertificateAuthority {
    pub fn generate(common_name: &str) -> Result<Self, GenerateError> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let certificate_pem = params.self_signed(&key)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), certificate_pem })
    }

    /// Returns the CA's certificate, which is a trust store of type PEM.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Issues a certificate for server and client authentication, with the subject `CN=common_name`.
    ///
    /// `hosts` are the DNS names and IP addresses of a server. A client needs none.
    pub fn issue(&self, common_name: &str, hosts: &[&str]) -> Result<Identity, GenerateError> {
        let mut params =
            CertificateParams::new(hosts.iter().map(|&host| host.to_owned()).collect::<Vec<_>>())?;
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // Python's strict verification requires it.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let certificate_pem = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Identity { certificate_pem, key_pem: key.serialize_pem().into() })
    }
}

impl Identity {
    /// Returns the key followed by the certificate, which is a key store of type PEM.
    pub fn key_store_pem(&self) -> Secret {
        [self.key_pem.expose(), &self.certificate_pem].concat().into()
    }
}
