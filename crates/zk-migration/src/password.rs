//! Decrypts the dynamic broker configs that Kafka stores with `password.encoder.secret`.
//!
//! A value is a list of `name:value` pairs: the parameters of PBKDF2 and AES, the cipher text, and the password's
//! length.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use aws_lc_rs::cipher::{self, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey};
use aws_lc_rs::pbkdf2;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_auth::Secret;
use zeroize::Zeroizing;

const CIPHER: &str = "AES/CBC/PKCS5Padding";
/// Bounds the time that a damaged value can take. Kafka's default is 4,096.
const ITERATIONS_MAX: u32 = 10_000_000;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PasswordError {
    #[error("password.encoder.secret is not set in the config")]
    NoSecret,
    #[error("password.encoder.secret is not the secret that encrypted it")]
    WrongSecret,
    #[error("its {0} is missing or not supported")]
    Parameter(&'static str),
}

/// Returns whether a config's value has the form of an encrypted password.
pub(crate) fn is_encrypted(value: &str) -> bool {
    value.split(',').any(|pair| pair.starts_with("encryptedPassword:"))
}

/// Decrypts a value with the first of `secrets` that fits.
pub(crate) fn decrypt(value: &str, secrets: &[Secret]) -> Result<Secret, PasswordError> {
    use PasswordError::Parameter;
    let pairs: BTreeMap<&str, &str> = value.split(',').filter_map(|pair| pair.split_once(':')).collect();
    let text = |name| pairs.get(name).copied().ok_or(Parameter(name));
    let bytes = |name| STANDARD.decode(text(name)?).map_err(|_| Parameter(name));
    let number = |name| text(name)?.parse::<u32>().map_err(|_| Parameter(name));

    let encrypted = bytes("encryptedPassword")?;
    if !text("cipherAlgorithm")?.eq_ignore_ascii_case(CIPHER) {
        return Err(Parameter("cipherAlgorithm"));
    }
    let derivation = match text("keyFactoryAlgorithm")?.to_ascii_uppercase().as_str() {
        "PBKDF2WITHHMACSHA1" => pbkdf2::PBKDF2_HMAC_SHA1,
        "PBKDF2WITHHMACSHA256" => pbkdf2::PBKDF2_HMAC_SHA256,
        "PBKDF2WITHHMACSHA384" => pbkdf2::PBKDF2_HMAC_SHA384,
        "PBKDF2WITHHMACSHA512" => pbkdf2::PBKDF2_HMAC_SHA512,
        _ => return Err(Parameter("keyFactoryAlgorithm")),
    };
    let (aes, key_bytes) = match number("keyLength")? {
        128 => (&cipher::AES_128, 16),
        192 => (&cipher::AES_192, 24),
        256 => (&cipher::AES_256, 32),
        _ => return Err(Parameter("keyLength")),
    };
    let iterations = NonZeroU32::new(number("iterations")?).filter(|count| count.get() <= ITERATIONS_MAX);
    let iterations = iterations.ok_or(Parameter("iterations"))?;
    let (salt, iv, length) = (bytes("salt")?, bytes("initializationVector")?, number("passwordLength")?);

    let decrypt_with = |secret: &Secret| {
        let (mut key, mut buffer) = (Zeroizing::new(vec![0; key_bytes]), Zeroizing::new(encrypted.clone()));
        pbkdf2::derive(derivation, iterations, &salt, secret.expose().as_bytes(), &mut key);
        let key = PaddedBlockDecryptingKey::cbc_pkcs7(UnboundCipherKey::new(aes, &key).ok()?).ok()?;
        let context = DecryptionContext::Iv128(iv.as_slice().try_into().ok()?);
        let password = str::from_utf8(key.decrypt(&mut buffer, context).ok()?).ok()?;
        // One wrong key in 256 yields valid padding. Java counts the length in UTF-16 units.
        (password.encode_utf16().count() == length as usize).then(|| Secret::from(password))
    };
    let failure = if secrets.is_empty() { PasswordError::NoSecret } else { PasswordError::WrongSecret };
    secrets.iter().find_map(decrypt_with).ok_or(failure)
}
