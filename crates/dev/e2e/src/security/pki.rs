//! A certificate authority, the certificates that it issues, and key stores made with the tools that users have.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use tempfile::TempDir;

use super::{Configs, configs};
use crate::artifacts;

/// The password of every JKS and PKCS12 key store.
pub const STORE_PASSWORD: &str = "store-secret";
/// The password of the key in a JKS key store, and of an encrypted PEM key.
pub const KEY_PASSWORD: &str = "key-secret";
/// The password of every JKS and PKCS12 trust store.
pub const TRUST_PASSWORD: &str = "trust-secret";

/// A format of key stores and trust stores.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StoreType {
    Jks,
    Pkcs12,
    Pem,
}

impl StoreType {
    /// Returns the value of `ssl.keystore.type`.
    pub fn name(self) -> &'static str {
        match self {
            StoreType::Jks => "JKS",
            StoreType::Pkcs12 => "PKCS12",
            StoreType::Pem => "PEM",
        }
    }
}

/// The contents of a certificate.
#[derive(Clone, Debug)]
pub struct Subject {
    /// The distinguished name is `CN=<common_name>,O=Ottla`.
    pub common_name: String,
    /// The subject alternative names: host names and IP addresses.
    pub hosts: Vec<String>,
    /// Whether the key is RSA 2048. Otherwise it is ECDSA P-256.
    pub is_rsa: bool,
    pub is_expired: bool,
}

impl Subject {
    pub fn client(name: &str) -> Subject {
        Subject { common_name: name.into(), hosts: Vec::new(), is_rsa: false, is_expired: false }
    }

    pub fn node(address: IpAddr) -> Subject {
        let hosts = vec![address.to_string(), "localhost".into()];
        Subject { hosts, is_rsa: true, ..Subject::client("node") }
    }
}

/// A certificate authority. Its directory also contains everything that it has issued, and is removed on drop.
#[derive(Debug)]
pub struct Authority {
    home: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub fn new(name: &str) -> Result<Authority> {
        let mut params = params(&Subject::client(name))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        let home = tempfile::Builder::new().prefix("ottla-e2e-pki-").tempdir()?;
        let authority = Authority { home, issuer: Issuer::new(params, key) };
        fs::write(authority.certificate(), certificate.pem()).context("write the CA certificate")?;
        Ok(authority)
    }

    /// Returns the PEM file with the authority's certificate.
    pub fn certificate(&self) -> PathBuf {
        self.home.path().join("ca.pem")
    }

    /// Returns the `ssl.truststore.*` configs of a store that trusts this authority, and creates it on first use.
    pub fn trust_configs(&self, store: StoreType) -> Result<Configs> {
        let mut result = configs([("ssl.truststore.type", store.name())]);
        let mut path = self.certificate();
        if store != StoreType::Pem {
            path.set_extension(store.name().to_lowercase());
            if !path.exists() {
                let mut keytool = keytool("-importcert -noprompt -alias ca");
                keytool.args(["-storetype", store.name(), "-storepass", TRUST_PASSWORD]);
                artifacts::run(keytool.arg("-file").arg(self.certificate()).arg("-keystore").arg(&path))?;
            }
            result.extend(configs([("ssl.truststore.password", TRUST_PASSWORD)]));
        }
        result.push(("ssl.truststore.location".into(), path.display().to_string()));
        Ok(result)
    }

    /// Generates a key and signs its certificate.
    pub fn issue(&self, subject: &Subject) -> Result<Identity> {
        let algorithm = if subject.is_rsa { &rcgen::PKCS_RSA_SHA256 } else { &rcgen::PKCS_ECDSA_P256_SHA256 };
        let key = KeyPair::generate_for(algorithm)?;
        let certificate = params(subject)?.signed_by(&key, &self.issuer)?;
        let dir = tempfile::tempdir_in(self.home.path())?.keep();
        let identity = Identity {
            key: dir.join("key.pem"),
            chain: dir.join("chain.pem"),
            certificate: certificate.der().to_vec(),
        };
        fs::write(&identity.key, key.serialize_pem()).context("write a key")?;
        let chain = certificate.pem() + &fs::read_to_string(self.certificate())?;
        fs::write(&identity.chain, chain).context("write a certificate chain")?;
        Ok(identity)
    }
}

/// A private key with its certificate.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The PEM file with the unencrypted key.
    pub key: PathBuf,
    /// The PEM file with the certificate, followed by the authority's.
    pub chain: PathBuf,
    /// The certificate in DER.
    pub certificate: Vec<u8>,
}

impl Identity {
    /// Returns the path of a key store with this identity, and creates it on first use.
    pub fn store(&self, store: StoreType) -> Result<PathBuf> {
        let path = self.key.with_file_name(format!("keystore.{}", store.name().to_lowercase()));
        if path.exists() {
            return Ok(path);
        }
        if store == StoreType::Pem {
            fs::write(&path, [fs::read(&self.key)?, fs::read(&self.chain)?].concat())?;
            return Ok(path);
        }
        // keytool cannot import a bare key.
        let exported = self.key.with_file_name("exported.p12");
        let mut openssl = openssl("pkcs12 -export -name node -passout", STORE_PASSWORD, &exported);
        artifacts::run(openssl.arg("-inkey").arg(&self.key).arg("-in").arg(&self.chain))?;
        let mut keytool = keytool("-importkeystore -noprompt -srcalias node");
        keytool.arg("-srckeystore").arg(exported).args(["-srcstorepass", STORE_PASSWORD]);
        keytool.args(["-deststoretype", store.name(), "-deststorepass", STORE_PASSWORD]);
        if store == StoreType::Jks {
            keytool.args(["-destkeypass", KEY_PASSWORD]);
        }
        artifacts::run(keytool.arg("-destkeystore").arg(&path))?;
        Ok(path)
    }

    /// Returns the configs that select [`Identity::store`] as the key store.
    pub fn store_configs(&self, store: StoreType) -> Result<Configs> {
        let path = self.store(store)?.display().to_string();
        let mut result = configs([("ssl.keystore.type", store.name()), ("ssl.keystore.location", &path)]);
        if store != StoreType::Pem {
            result.extend(configs([("ssl.keystore.password", STORE_PASSWORD)]));
        }
        if store == StoreType::Jks {
            result.extend(configs([("ssl.key.password", KEY_PASSWORD)]));
        }
        Ok(result)
    }

    /// Returns the key in PEM, encrypted with [`KEY_PASSWORD`] by the algorithm that Apache Kafka's documentation uses.
    pub fn encrypted_key(&self) -> Result<String> {
        let path = self.key.with_file_name("encrypted.pem");
        let mut openssl = openssl("pkcs8 -topk8 -v1 PBE-SHA1-3DES -passout", KEY_PASSWORD, &path);
        artifacts::run(openssl.arg("-in").arg(&self.key))?;
        Ok(fs::read_to_string(path)?)
    }
}

fn params(subject: &Subject) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(subject.hosts.clone())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Ottla");
    params.distinguished_name.push(DnType::CommonName, subject.common_name.as_str());
    params.use_authority_key_identifier_extension = true;
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(if subject.is_expired { 2021 } else { 2120 }, 1, 1);
    Ok(params)
}

fn keytool(words: &str) -> Command {
    let mut keytool = Command::new("keytool");
    keytool.args(["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC"]).args(words.split(' '));
    keytool
}

/// Returns a call of openssl whose `words` end with the option that takes the password.
fn openssl(words: &str, password: &str, output: &Path) -> Command {
    let mut openssl = Command::new("openssl");
    openssl.args(words.split(' ')).arg(format!("pass:{password}")).arg("-out").arg(output);
    openssl
}
