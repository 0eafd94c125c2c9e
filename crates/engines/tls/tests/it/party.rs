//! Generated certificates with any extensions.

use std::sync::Arc;

use ottla_tls::provider;
use ottla_tls::rustls::ServerConfig;
use ottla_tls::rustls::pki_types::pem::PemObject;
use ottla_tls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use ottla_tls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use crate::peers::*;

pub const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

/// A generated certificate, which can also issue others whether or not it is entitled to.
pub struct Party {
    pub issuer: Issuer<'static, KeyPair>,
    pub certificate: String,
    /// The key and the chain in PEM.
    pub store: String,
    pub chain: String,
}

impl Party {
    pub fn new(name: &str, issuer: Option<&Party>, edit: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        edit(&mut params);
        let key = KeyPair::generate().unwrap();
        let signed = issuer.map_or_else(|| params.self_signed(&key), |by| params.signed_by(&key, &by.issuer));
        let certificate = signed.unwrap().pem();
        let chain = certificate.clone() + issuer.map_or("", |issuer| &issuer.chain);
        Self { store: key.serialize_pem() + &chain, issuer: Issuer::new(params, key), certificate, chain }
    }

    pub fn root() -> Self {
        Self::new("root", None, |params| params.is_ca = CA)
    }

    pub fn key(&self) -> [(&str, &str); 2] {
        [("ssl.keystore.key", &self.store), ("ssl.keystore.certificate.chain", &self.chain)]
    }

    pub fn trust(&self) -> [(&str, &str); 1] {
        [("ssl.truststore.certificates", &self.certificate)]
    }

    pub fn serve(&self, trusted: &Party) -> Result<Established, Rejected> {
        connect(&client(&[&trusted.trust()]), &server(&[&self.key()]))
    }

    pub fn log_in(&self, trusted: &Party) -> Result<Established, Rejected> {
        connect(&client(&[TRUST_CA, &self.key()]), &server(&[SERVER_KEY, REQUIRED, &trusted.trust()]))
    }
}

pub fn alt_names(names: &[&str]) -> impl FnOnce(&mut CertificateParams) {
    let names: Vec<_> = names.iter().map(|&name| name.to_owned()).collect();
    |params| params.subject_alt_names = CertificateParams::new(names).unwrap().subject_alt_names
}

pub fn chain(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect()
}

/// Returns a resolver that presents exactly this chain, without the checks and the sorting of a key store.
pub fn unchecked(chain: Vec<CertificateDer<'static>>, key: &str) -> Arc<SingleCertAndKey> {
    let key =
        provider().key_provider.load_private_key(PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap());
    Arc::new(CertifiedKey::new(chain, key.unwrap()).into())
}

pub fn unchecked_server(chain: Vec<CertificateDer<'static>>, key: &str) -> Arc<ServerConfig> {
    let mut config = ServerConfig::clone(&server(&[SERVER_KEY]));
    config.cert_resolver = unchecked(chain, key);
    Arc::new(config)
}

/// Encodes a DER element of less than 256 bytes.
pub fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = u8::try_from(content.len()).unwrap();
    [&[tag][..], if length < 0x80 { &[] } else { &[0x81] }, &[length], content].concat()
}
