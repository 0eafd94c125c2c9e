//! PKCS12 files (RFC 7292) that are protected by a password.

use std::borrow::Cow;

use aws_lc_rs::hmac;
use pkcs12::kdf::Pkcs12KeyType;
use rustls::pki_types::CertificateDer;
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512};
use zeroize::Zeroizing;

use super::encryption::{self, derive_pkcs12};
use super::{Iterations, KEYS_MAX, Key, Store, StoreError, StoredKey, certificate};
use crate::ber::{CONTEXT_0, Malformed, Reader, SEQUENCE, SET};
use crate::name;

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const SHROUDED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
const FRIENDLY_NAME: &str = "1.2.840.113549.1.9.20";
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// The attribute with which Java marks a trusted certificate.
const TRUSTED_KEY_USAGE: &str = "2.16.840.1.113894.746875.1.1";

#[derive(Default)]
struct Attributes {
    alias: Option<String>,
    /// Pairs a key with its certificate.
    key_id: Option<Vec<u8>>,
    is_trusted: bool,
}

#[derive(Default)]
struct Bags {
    keys: Vec<(Key, Attributes)>,
    certificates: Vec<(CertificateDer<'static>, Attributes)>,
}

pub fn parse(bytes: &[u8], password: Option<&str>, iterations: &mut Iterations) -> Result<Store, StoreError> {
    let mut file = Reader(bytes).enter(SEQUENCE)?;
    if file.number() != Ok(3) {
        return Err(StoreError::UnknownFormat);
    }
    let content = match content_info(&mut file)? {
        (kind, mut content) if kind == DATA => content.octets()?,
        (kind, _) => return Err(StoreError::Unsupported(format!("the PKCS12 content type {kind}"))),
    };
    if let Some(password) = password
        && !file.is_empty()
    {
        check_mac(file.enter(SEQUENCE)?, &content, password, iterations)?;
    }

    let (mut bags, mut is_locked) = (Bags::default(), false);
    let mut safes = Reader::of_sequence(&content)?;
    while !safes.is_empty() {
        let (kind, mut safe) = content_info(&mut safes)?;
        match kind.as_str() {
            DATA => bags.read(&safe.octets()?)?,
            ENCRYPTED_DATA => match decrypt_safe(safe, password.unwrap_or_default(), iterations) {
                Err(StoreError::WrongPassword) if password.is_none() => is_locked = true,
                decrypted => bags.read(&decrypted?)?,
            },
            _ => return Err(StoreError::Unsupported(format!("the PKCS12 content type {kind}"))),
        }
    }
    Ok(Store { is_locked, ..bags.into_store() })
}

fn content_info<'a>(reader: &mut Reader<'a>) -> Result<(String, Reader<'a>), Malformed> {
    let mut fields = reader.enter(SEQUENCE)?;
    Ok((fields.oid()?, fields.enter(CONTEXT_0)?))
}

fn check_mac(
    mut mac: Reader<'_>,
    content: &[u8],
    password: &str,
    iterations: &mut Iterations,
) -> Result<(), StoreError> {
    let mut digest_info = mac.enter(SEQUENCE)?;
    let (digest, _) = digest_info.algorithm()?;
    let expected = digest_info.octets()?;
    let salt = mac.octets()?;
    let count = iterations.take(if mac.is_empty() { 1 } else { mac.number()? })?;
    let (algorithm, derive): (_, fn(_, _, _, _, _) -> _) = match digest.as_str() {
        "1.3.14.3.2.26" => (hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, derive_pkcs12::<Sha1>),
        "2.16.840.1.101.3.4.2.4" => (hmac::HMAC_SHA224, derive_pkcs12::<Sha224>),
        "2.16.840.1.101.3.4.2.1" => (hmac::HMAC_SHA256, derive_pkcs12::<Sha256>),
        "2.16.840.1.101.3.4.2.2" => (hmac::HMAC_SHA384, derive_pkcs12::<Sha384>),
        "2.16.840.1.101.3.4.2.3" => (hmac::HMAC_SHA512, derive_pkcs12::<Sha512>),
        "1.2.840.113549.1.5.14" => {
            return Err(StoreError::Unsupported("a PBMAC1 integrity check".to_owned()));
        }
        other => return Err(StoreError::Unsupported(format!("the MAC algorithm {other}"))),
    };
    let key = derive(password, &salt, count, Pkcs12KeyType::Mac, algorithm.tag_len())?;
    hmac::verify(&hmac::Key::new(algorithm, &key), content, &expected).map_err(|_| StoreError::WrongPassword)
}

fn decrypt_safe(
    mut safe: Reader<'_>,
    password: &str,
    iterations: &mut Iterations,
) -> Result<Zeroizing<Vec<u8>>, StoreError> {
    let mut encrypted_data = safe.enter(SEQUENCE)?;
    let _version = encrypted_data.number()?;
    let mut info = encrypted_data.enter(SEQUENCE)?;
    let _content_type = info.oid()?;
    let algorithm = info.algorithm()?;
    encryption::decrypt(algorithm, &info.tagged_octets(0x80)?, password, iterations)
}

impl Bags {
    /// Adds the keys and certificates of a SafeContents. Secret keys and revocation lists are ignored.
    fn read(&mut self, safe: &[u8]) -> Result<(), StoreError> {
        let mut bags = Reader::of_sequence(safe)?;
        while !bags.is_empty() {
            let mut bag = bags.enter(SEQUENCE)?;
            let kind = bag.oid()?;
            let mut value = bag.enter(CONTEXT_0)?;
            let attributes = attributes(bag)?;
            match kind.as_str() {
                KEY_BAG => self.keys.push((Key::Plain(value.0.to_vec().into()), attributes)),
                SHROUDED_KEY_BAG => self.keys.push((Key::Encrypted(value.0.to_vec()), attributes)),
                CERTIFICATE_BAG => {
                    self.certificates
                        .push((certificate(&content_info(&mut value)?.1.octets()?)?, attributes));
                }
                _ => {}
            }
            if self.keys.len() > KEYS_MAX {
                return Err(StoreError::TooMany(KEYS_MAX, "private keys"));
            }
        }
        Ok(())
    }

    fn into_store(self) -> Store {
        let mut store = Store::default();
        // OpenSSL marks nothing as trusted. A file with only unmarked certificates can only be a trust store.
        let trusts_all = self.keys.is_empty() && !self.certificates.iter().any(|(_, marks)| marks.is_trusted);
        let key_ids: Vec<_> = self.keys.iter().map(|(_, marks)| marks.key_id.clone()).collect();
        store.keys.extend(self.keys.into_iter().map(|(key, marks)| StoredKey {
            alias: marks.alias,
            key,
            chain: Vec::new(),
        }));
        for (der, marks) in self.certificates {
            let owner = key_ids.iter().position(|id| id.is_some() && *id == marks.key_id);
            // As in Java, the CAs in a key's chain are not trusted unless they are also entries of their own.
            if trusts_all || marks.is_trusted || owner.is_some() {
                store.trusted.push(der.clone());
            }
            owner.map_or(&mut store.shared, |index| &mut store.keys[index].chain).push(der);
        }
        store
    }
}

/// Reads the optional attributes at the end of a bag.
fn attributes(mut bag: Reader<'_>) -> Result<Attributes, Malformed> {
    let mut attributes = Attributes::default();
    let mut set = Reader(bag.optional(SET)?.map_or(&[], |set| set.content));
    while !set.is_empty() {
        let mut attribute = set.enter(SEQUENCE)?;
        let kind = attribute.oid()?;
        let mut values = attribute.enter(SET)?;
        match kind.as_str() {
            FRIENDLY_NAME => attributes.alias = Some(name::utf16(values.any()?.content)),
            LOCAL_KEY_ID => attributes.key_id = Some(values.octets().map(Cow::into_owned)?),
            TRUSTED_KEY_USAGE => attributes.is_trusted = true,
            _ => {}
        }
    }
    Ok(attributes)
}
