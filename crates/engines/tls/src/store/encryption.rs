//! Password-based decryption: PBES1 and PBES2 (RFC 8018), the schemes of PKCS12, and OpenSSL's traditional format.
//!
//! The old ciphers are here only to read existing stores. They are never used on a connection.

use std::num::NonZeroU32;

use aws_lc_rs::cipher::{self, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey};
use aws_lc_rs::pbkdf2;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, InnerIvInit, KeyInit};
use md5::Md5;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use sha1::Sha1;
use sha2::digest::block_api::BlockSizeUser;
use sha2::digest::{Digest, FixedOutputReset};
use zeroize::Zeroizing;

use super::{Iterations, StoreError};
use crate::ber::{self, Malformed, Reader};

type Bytes = Zeroizing<Vec<u8>>;

/// A block cipher in CBC mode.
#[derive(Clone, Copy)]
enum Cipher {
    Aes128,
    Aes192,
    Aes256,
    Des,
    TripleDes,
    Rc2With40Bits,
    Rc2With128Bits,
}

/// Decrypts an ASN.1 SEQUENCE. `algorithm` is the OID and the parameters of the scheme.
pub fn decrypt(
    (scheme, mut parameters): (String, Reader<'_>),
    data: &[u8],
    password: &str,
    iterations: &mut Iterations,
) -> Result<Bytes, StoreError> {
    let cipher = match scheme.as_str() {
        "1.2.840.113549.1.5.13" => {
            return decrypt_pbes2(parameters.enter(ber::SEQUENCE)?, data, password, iterations);
        }
        "1.2.840.113549.1.5.3" => Cipher::Des,
        "1.2.840.113549.1.12.1.3" => Cipher::TripleDes,
        "1.2.840.113549.1.12.1.5" => Cipher::Rc2With128Bits,
        "1.2.840.113549.1.12.1.6" => Cipher::Rc2With40Bits,
        other => return Err(StoreError::Unsupported(format!("the encryption scheme {other}"))),
    };
    let mut parameters = parameters.enter(ber::SEQUENCE)?;
    let salt = parameters.octets()?;
    let count = iterations.take(parameters.number()?)?;
    if let Cipher::Des = cipher {
        // PBKDF1 with MD5.
        let first = Md5::new().chain_update(password).chain_update(&salt).finalize();
        let derived = (1..count).fold(first, |digest, _| Md5::digest(digest));
        return cipher.decrypt(&derived[..8], &derived[8..], data);
    }
    let key =
        derive_pkcs12::<Sha1>(password, &salt, count, Pkcs12KeyType::EncryptionKey, cipher.key_bytes())?;
    let iv = derive_pkcs12::<Sha1>(password, &salt, count, Pkcs12KeyType::Iv, 8)?;
    cipher.decrypt(&key, &iv, data)
}

fn decrypt_pbes2(
    mut scheme: Reader<'_>,
    data: &[u8],
    password: &str,
    iterations: &mut Iterations,
) -> Result<Bytes, StoreError> {
    let mut parameters = match scheme.algorithm()? {
        (function, mut parameters) if function == "1.2.840.113549.1.5.12" => {
            parameters.enter(ber::SEQUENCE)?
        }
        _ => return Err(StoreError::Unsupported("a key derivation other than PBKDF2".to_owned())),
    };
    let salt = parameters.octets()?;
    let count = NonZeroU32::new(iterations.take(parameters.number()?)?).ok_or(Malformed)?;
    let _key_length = parameters.optional(ber::INTEGER)?;
    let function = if parameters.is_empty() { None } else { Some(parameters.algorithm()?.0) };
    let function = match function.as_deref() {
        None | Some("1.2.840.113549.2.7") => pbkdf2::PBKDF2_HMAC_SHA1,
        Some("1.2.840.113549.2.9") => pbkdf2::PBKDF2_HMAC_SHA256,
        Some("1.2.840.113549.2.10") => pbkdf2::PBKDF2_HMAC_SHA384,
        Some("1.2.840.113549.2.11") => pbkdf2::PBKDF2_HMAC_SHA512,
        Some(other) => return Err(StoreError::Unsupported(format!("PBKDF2 with the function {other}"))),
    };
    let (cipher, mut iv) = scheme.algorithm()?;
    let cipher = match cipher.as_str() {
        "2.16.840.1.101.3.4.1.2" => Cipher::Aes128,
        "2.16.840.1.101.3.4.1.22" => Cipher::Aes192,
        "2.16.840.1.101.3.4.1.42" => Cipher::Aes256,
        "1.2.840.113549.3.7" => Cipher::TripleDes,
        other => return Err(StoreError::Unsupported(format!("the cipher {other}"))),
    };
    let mut key = Zeroizing::new(vec![0; cipher.key_bytes()]);
    pbkdf2::derive(function, count, &salt, password.as_bytes(), &mut key);
    cipher.decrypt(&key, &iv.octets()?, data)
}

/// Decrypts a key in OpenSSL's traditional format. `dek_info` is the cipher's name, a comma, and the IV in hex.
pub fn decrypt_traditional(dek_info: &str, data: &[u8], password: &str) -> Result<Bytes, StoreError> {
    let (cipher, hex) = dek_info.split_once(',').ok_or(Malformed)?;
    let cipher = match cipher {
        "AES-128-CBC" => Cipher::Aes128,
        "AES-192-CBC" => Cipher::Aes192,
        "AES-256-CBC" => Cipher::Aes256,
        "DES-CBC" => Cipher::Des,
        "DES-EDE3-CBC" => Cipher::TripleDes,
        other => return Err(StoreError::Unsupported(format!("the cipher {other:?}"))),
    };
    let byte = |start| u8::from_str_radix(hex.get(start..start + 2)?, 16).ok();
    let iv: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>().ok_or(Malformed)?;
    let salt = iv.get(..8).ok_or(Malformed)?;
    let first = Md5::new().chain_update(password).chain_update(salt).finalize();
    let second = Md5::new().chain_update(first).chain_update(password).chain_update(salt).finalize();
    let key = Zeroizing::new([&first[..], &second[..]].concat());
    cipher.decrypt(&key[..cipher.key_bytes()], &iv, data)
}

/// Derives `length` bytes with the function of RFC 7292, appendix B.
pub fn derive_pkcs12<D: Digest + FixedOutputReset + BlockSizeUser>(
    password: &str,
    salt: &[u8],
    count: u32,
    kind: Pkcs12KeyType,
    length: usize,
) -> Result<Bytes, Malformed> {
    let terminated = Zeroizing::new([&utf16(password)[..], &[0, 0]].concat());
    let count = count.try_into().map_err(|_| Malformed)?;
    derive_key::<D>(&terminated, salt, kind, count, length).map(Zeroizing::new).map_err(|_| Malformed)
}

/// Encodes a password as UTF-16BE.
pub fn utf16(password: &str) -> Bytes {
    let mut bytes = Zeroizing::new(Vec::with_capacity(2 * password.len()));
    bytes.extend(password.encode_utf16().flat_map(u16::to_be_bytes));
    bytes
}

impl Cipher {
    fn key_bytes(self) -> usize {
        match self {
            Self::Rc2With40Bits => 5,
            Self::Des => 8,
            Self::Aes128 | Self::Rc2With128Bits => 16,
            Self::Aes192 | Self::TripleDes => 24,
            Self::Aes256 => 32,
        }
    }

    /// Decrypts an ASN.1 SEQUENCE. Nothing but the padding and that structure shows that the key was right.
    fn decrypt(self, key: &[u8], iv: &[u8], data: &[u8]) -> Result<Bytes, StoreError> {
        if data.is_empty() || !data.len().is_multiple_of(iv.len()) {
            return Err(StoreError::Corrupt);
        }
        let mut buffer = Zeroizing::new(data.to_vec());
        let length = match self {
            Self::Aes128 => decrypt_aes(&cipher::AES_128, key, iv, &mut buffer),
            Self::Aes192 => decrypt_aes(&cipher::AES_192, key, iv, &mut buffer),
            Self::Aes256 => decrypt_aes(&cipher::AES_256, key, iv, &mut buffer),
            Self::Des => decrypt_legacy::<des::Des>(key, iv, &mut buffer),
            Self::TripleDes => decrypt_legacy::<des::TdesEde3>(key, iv, &mut buffer),
            Self::Rc2With40Bits | Self::Rc2With128Bits => decrypt_legacy::<rc2::Rc2>(key, iv, &mut buffer),
        };
        buffer.truncate(length.ok_or(StoreError::WrongPassword)?);
        Reader::of_sequence(&buffer).map_err(|_| StoreError::WrongPassword)?;
        Ok(buffer)
    }
}

/// Decrypts in place and returns the length without padding.
fn decrypt_aes(
    algorithm: &'static cipher::Algorithm,
    key: &[u8],
    iv: &[u8],
    buffer: &mut [u8],
) -> Option<usize> {
    let key = PaddedBlockDecryptingKey::cbc_pkcs7(UnboundCipherKey::new(algorithm, key).ok()?).ok()?;
    Some(key.decrypt(buffer, DecryptionContext::Iv128(iv.try_into().ok()?)).ok()?.len())
}

/// Decrypts in place and returns the length without padding.
fn decrypt_legacy<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    buffer: &mut [u8],
) -> Option<usize> {
    let decryptor = cbc::Decryptor::inner_iv_slice_init(C::new_from_slice(key).ok()?, iv).ok()?;
    Some(decryptor.decrypt_padded::<Pkcs7>(buffer).ok()?.len())
}
