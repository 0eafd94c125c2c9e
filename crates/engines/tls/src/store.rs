//! Parses key stores and trust stores from bytes. The format is detected from the content.
//!
//! No input causes a panic, an allocation out of proportion, or more hashing than [`Iterations`] permits.

mod encryption;
mod jks;
mod pem;
mod pkcs12;

use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use crate::ber::{self, Malformed};
use crate::certificate::{Certificate, CertificateInfo};

/// The most private keys in a store.
const KEYS_MAX: usize = 64;
/// The most certificates that may belong to the keys of a store.
const CHAIN_CERTIFICATES_MAX: usize = 1024;

/// The contents of a store. Its keys are still encrypted.
#[derive(Default)]
pub struct Store {
    pub keys: Vec<StoredKey>,
    /// The certificates that Java trusts if this is a trust store. They all parse.
    pub trusted: Vec<CertificateDer<'static>>,
    /// The certificates from which the chain of a key without its own is built. They all parse.
    pub shared: Vec<CertificateDer<'static>>,
    /// Whether some entries were skipped because no password was given.
    pub is_locked: bool,
    /// Whether the format is JKS or PKCS12.
    pub is_java_store: bool,
}

pub struct StoredKey {
    pub alias: Option<String>,
    pub key: Key,
    /// The certificates that the store assigns to this key. They all parse.
    pub chain: Vec<CertificateDer<'static>>,
}

pub enum Key {
    /// PKCS#8, PKCS#1 or SEC1.
    Plain(Zeroizing<Vec<u8>>),
    /// An EncryptedPrivateKeyInfo of PKCS#8.
    Encrypted(Vec<u8>),
    /// OpenSSL's traditional format, with the value of its `DEK-Info` header.
    Traditional { dek_info: String, data: Vec<u8> },
}

/// The reason why a store cannot be read. The text continues a sentence that starts with the store's name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("is empty")]
    Empty,
    #[error("is not in JKS, PKCS12 or PEM format")]
    UnknownFormat,
    #[error("is truncated or corrupt")]
    Corrupt,
    #[error("has another password")]
    WrongPassword,
    #[error("uses {0}, which is not supported; convert it to PKCS12 or PEM with keytool or openssl")]
    Unsupported(String),
    #[error("has more than {0} {1}")]
    TooMany(usize, &'static str),
}

impl From<Malformed> for StoreError {
    fn from(_: Malformed) -> Self {
        Self::Corrupt
    }
}

/// The rounds of password hashing that reading one store may take.
pub struct Iterations {
    max: u32,
    used: u32,
}

impl Default for Iterations {
    /// Permits Java's maximum of five million for each of the MAC, the certificates and a key.
    fn default() -> Self {
        Self { max: 15_000_000, used: 0 }
    }
}

impl Iterations {
    /// Charges a store's iteration count, and returns it.
    fn take(&mut self, count: u32) -> Result<u32, StoreError> {
        self.used = self.used.saturating_add(count);
        match count {
            0 => Err(StoreError::Corrupt),
            _ if self.used > self.max => {
                Err(StoreError::TooMany(self.max as usize, "iterations of password hashing"))
            }
            _ => Ok(count),
        }
    }
}

/// Parses a store. Without a password its integrity is not checked, as in Java.
pub fn parse(bytes: &[u8], password: Option<&str>, iterations: &mut Iterations) -> Result<Store, StoreError> {
    let store = match bytes {
        [] => return Err(StoreError::Empty),
        [0xfe, 0xed, 0xfe, 0xed, ..] => Store { is_java_store: true, ..jks::parse(bytes, password)? },
        [0xce, 0xce, 0xce, 0xce, ..] => return Err(StoreError::Unsupported("the JCEKS format".to_owned())),
        [ber::SEQUENCE, 0x80..=0x84, ..] if Certificate::parse(bytes).is_ok() => Store {
            trusted: vec![bytes.to_vec().into()],
            shared: vec![bytes.to_vec().into()],
            ..Store::default()
        },
        // Text may start with "0" too.
        [ber::SEQUENCE, 0x80..=0x84, ..] | [ber::SEQUENCE, _, ber::INTEGER, ..] => {
            Store { is_java_store: true, ..pkcs12::parse(bytes, password, iterations)? }
        }
        _ => pem::parse(bytes)?,
    };
    let own: usize = store.keys.iter().map(|key| key.chain.len()).sum();
    if store.keys.len() > KEYS_MAX {
        Err(StoreError::TooMany(KEYS_MAX, "private keys"))
    } else if !store.keys.is_empty() && own + store.shared.len() > CHAIN_CERTIFICATES_MAX {
        Err(StoreError::TooMany(CHAIN_CERTIFICATES_MAX, "certificates beside its keys"))
    } else {
        Ok(store)
    }
}

/// Returns a certificate of a store, if it parses.
fn certificate(der: &[u8]) -> Result<CertificateDer<'static>, Malformed> {
    Certificate::parse(der).map(|_| der.to_vec().into())
}

impl Key {
    /// Returns the key as unencrypted DER.
    pub fn decrypt(
        &self,
        password: &str,
        iterations: &mut Iterations,
    ) -> Result<Zeroizing<Vec<u8>>, StoreError> {
        match self {
            Self::Plain(der) => Ok(der.clone()),
            Self::Encrypted(info) => {
                let mut fields = ber::Reader::of_sequence(info)?;
                let algorithm = fields.algorithm()?;
                let data = fields.octets()?;
                if algorithm.0 == jks::KEY_PROTECTOR {
                    jks::decrypt_key(&data, password)
                } else {
                    encryption::decrypt(algorithm, &data, password, iterations)
                }
            }
            Self::Traditional { dek_info, data } => encryption::decrypt_traditional(dek_info, data, password),
        }
    }
}

/// The result of [`inspect_store`].
#[derive(Debug, PartialEq, Eq)]
pub struct StoreContents {
    /// The number of private keys, all of which were decrypted.
    pub keys: usize,
    /// The certificates that would be trusted if this were a trust store.
    pub trusted: Vec<CertificateInfo>,
}

/// Parses a store in any format and decrypts its keys, with at most `iterations_max` rounds of password hashing.
///
/// This is the entry point for fuzzing. An error is the rest of a sentence about the store.
pub fn inspect_store(
    bytes: &[u8],
    store_password: Option<&str>,
    key_password: &str,
    iterations_max: u32,
) -> Result<StoreContents, String> {
    let mut iterations = Iterations { max: iterations_max, used: 0 };
    let store = parse(bytes, store_password, &mut iterations).map_err(|error| error.to_string())?;
    for stored in &store.keys {
        stored.key.decrypt(key_password, &mut iterations).map_err(|error| error.to_string())?;
    }
    let trusted = store.trusted.iter().filter_map(|der| Certificate::parse(der).ok());
    Ok(StoreContents {
        keys: store.keys.len(),
        trusted: trusted.map(|certificate| certificate.info()).collect(),
    })
}
