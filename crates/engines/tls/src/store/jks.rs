//! Java's JKS format.
//!
//! A file is a magic number, a version, a count of entries, the entries, and a SHA-1 digest that is keyed with the
//! store's password. Each private key is encrypted with its own password. Numbers are big-endian.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use rustls::pki_types::CertificateDer;
use sha1::{Digest, Sha1};
use zeroize::Zeroizing;

use super::encryption::utf16;
use super::{Key, Store, StoreError, StoredKey, certificate};
use crate::ber::Malformed;

/// The OID of the encryption of a key.
pub const KEY_PROTECTOR: &str = "1.3.6.1.4.1.42.2.17.1.1";

const DIGEST_BYTES: usize = 20;
/// The constant between the password and the content in the digest of a file.
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";

const PRIVATE_KEY_ENTRY: usize = 1;
const TRUSTED_CERTIFICATE_ENTRY: usize = 2;

pub fn parse(bytes: &[u8], password: Option<&str>) -> Result<Store, StoreError> {
    let mut input = Input(bytes);
    input.take(4)?;
    let version = input.number(4)?;
    if version != 2 {
        return Err(StoreError::Unsupported(format!("version {version} of the JKS format")));
    }
    let mut store = Store::default();
    for _ in 0..input.number(4)? {
        let kind = input.number(4)?;
        let alias = String::from_utf8_lossy(input.sized(2)?).into_owned();
        let _creation_time = input.take(8)?;
        match kind {
            PRIVATE_KEY_ENTRY => {
                let key = Key::Encrypted(input.sized(4)?.to_vec());
                let chain: Vec<_> =
                    (0..input.number(4)?).map(|_| input.certificate()).collect::<Result<_, _>>()?;
                store.trusted.extend(chain.first().cloned());
                store.keys.push(StoredKey { alias: Some(alias), key, chain });
            }
            TRUSTED_CERTIFICATE_ENTRY => store.trusted.push(input.certificate()?),
            _ => return Err(StoreError::Corrupt),
        }
    }
    // The digest is checked last, so that a truncated file is not blamed on the password.
    let content = &bytes[..bytes.len() - input.0.len()];
    let expected = input.take(DIGEST_BYTES)?;
    if let Some(password) = password {
        check_digest(&[&utf16(password), DIGEST_SALT, content], expected)?;
    }
    Ok(store)
}

/// Decrypts a key: a salt, the key XORed with a chain of digests, and a digest of the key.
pub fn decrypt_key(data: &[u8], password: &str) -> Result<Zeroizing<Vec<u8>>, StoreError> {
    let (salt, rest) = data.split_first_chunk::<DIGEST_BYTES>().ok_or(Malformed)?;
    let (encrypted, expected) = rest.split_last_chunk::<DIGEST_BYTES>().ok_or(Malformed)?;
    let password = utf16(password);
    let mut key = Zeroizing::new(encrypted.to_vec());
    let mut mask = Zeroizing::new(*salt);
    for block in key.chunks_mut(DIGEST_BYTES) {
        *mask = digest(&[&password, &*mask]);
        block.iter_mut().zip(*mask).for_each(|(byte, mask)| *byte ^= mask);
    }
    check_digest(&[&password, &key], expected)?;
    Ok(key)
}

fn digest(parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    parts.iter().fold(Sha1::new(), Sha1::chain_update).finalize().into()
}

fn check_digest(parts: &[&[u8]], expected: &[u8]) -> Result<(), StoreError> {
    verify_slices_are_equal(&digest(parts), expected).map_err(|_| StoreError::WrongPassword)
}

struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..length).ok_or(Malformed)
    }

    fn number(&mut self, width: usize) -> Result<usize, Malformed> {
        Ok(self.take(width)?.iter().fold(0, |number, &byte| number << 8 | usize::from(byte)))
    }

    /// Reads bytes that follow their length, a number of `width` bytes.
    fn sized(&mut self, width: usize) -> Result<&'a [u8], Malformed> {
        let length = self.number(width)?;
        self.take(length)
    }

    fn certificate(&mut self) -> Result<CertificateDer<'static>, Malformed> {
        let _certificate_type = self.sized(2)?;
        certificate(self.sized(4)?)
    }
}
