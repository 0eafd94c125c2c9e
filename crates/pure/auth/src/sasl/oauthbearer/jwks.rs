//! JSON Web Key Sets (RFC 7517), and the verification of a token's signature with them.

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;

use super::jwt::{BASE64, Jwt};
use super::{InvalidToken, InvalidTokenKind};
use crate::quote;

/// The size of the largest key set. A token without a key id is tried with every key.
const KEYS_MAX: usize = 1000;
/// The length of the shortest HMAC key, in bytes (RFC 7518, section 3.2).
const SECRET_BYTES_MIN: usize = 32;

/// The signature keys of an identity provider.
pub struct KeySet {
    keys: Vec<Key>,
    rules: KeyRules,
}

/// Which keys of a set may verify a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRules {
    /// Any key that is not marked for another use. A token without a key id is tried with all of them.
    Kafka,
    /// The RSA and EC keys with exactly the token's key id. They need `"use": "sig"`, unless that is ignored.
    Strimzi { ignores_use: bool },
}

/// A document that is not a usable key set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeySetError(String);

struct Key {
    id: Option<String>,
    /// The values of `alg` that fit the key's type. The token cannot choose another.
    algorithms: &'static [&'static str],
    key: DecodingKey,
}

impl KeySet {
    /// Parses a key set. Keys for encryption and keys of unknown types are skipped, so the result may be empty.
    pub fn parse(json: &str) -> Result<Self, KeySetError> {
        Self::parse_with(json, KeyRules::Kafka)
    }

    /// Parses a key set, and keeps the keys that `rules` admit.
    pub fn parse_with(json: &str, rules: KeyRules) -> Result<Self, KeySetError> {
        let document: Value =
            serde_json::from_str(json).map_err(|error| KeySetError(format!("invalid JSON: {error}")))?;
        match document["keys"].as_array() {
            Some(keys) if keys.len() <= KEYS_MAX => Ok(Self {
                keys: keys.iter().filter(|jwk| rules.admit(jwk)).filter_map(Key::parse).collect(),
                rules,
            }),
            Some(_) => Err(KeySetError(format!("the key set has more than {KEYS_MAX} keys"))),
            None => Err(KeySetError("the document is not a JWKS: it has no array \"keys\"".into())),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn verify(&self, jwt: &Jwt<'_>) -> Result<(), InvalidToken> {
        let algorithm = jwt.header.text("alg").unwrap_or("none");
        if algorithm == "none" {
            return Err(InvalidToken::new("the token is not signed"));
        }
        if jwt.header.get("crit").is_some() {
            return Err(InvalidToken::new(
                "the token's header has critical extensions, which are not supported",
            ));
        }
        let id = jwt.header.text("kid");
        let tries_all = id.is_none() && self.rules == KeyRules::Kafka;
        let fits = |key: &&Key| key.algorithms.contains(&algorithm) && (tries_all || key.id.as_deref() == id);
        let mut keys = self.keys.iter().filter(fits).peekable();
        if keys.peek().is_none() {
            let (id, algorithm) = (quote(id.unwrap_or_default()), quote(algorithm));
            let cause = format!("the JWKS has no key with the id {id} for the algorithm {algorithm}");
            return Err(InvalidToken { cause, kind: InvalidTokenKind::UnknownKey });
        }
        if keys.any(|key| key.verifies(jwt, algorithm) == Some(true)) {
            return Ok(());
        }
        // Without key ids, a wrong signature is the only sign of a new key.
        let kind = if id.is_none() { InvalidTokenKind::UnknownKey } else { InvalidTokenKind::Other };
        Err(InvalidToken { cause: "the token's signature is wrong".into(), kind })
    }
}

impl KeyRules {
    fn admit(self, jwk: &Value) -> bool {
        let usage = jwk["use"].as_str();
        match self {
            Self::Kafka => {
                usage.is_none_or(|usage| usage == "sig")
                    && jwk["key_ops"].as_array().is_none_or(|uses| uses.iter().any(|name| name == "verify"))
            }
            Self::Strimzi { ignores_use } => {
                (ignores_use || usage == Some("sig")) && matches!(jwk["kty"].as_str(), Some("RSA" | "EC"))
            }
        }
    }
}

impl Key {
    fn parse(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk[name].as_str();
        let bytes = |name: &str| BASE64.decode(text(name)?.replace('+', "-").replace('/', "_")).ok();
        // Providers written in Java often add a sign byte to a number, or drop its leading zeros.
        let number =
            |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
        let point = |size: usize| {
            let mut uncompressed = vec![4];
            for coordinate in [number("x")?, number("y")?] {
                uncompressed.resize(uncompressed.len() + size.checked_sub(coordinate.len())?, 0);
                uncompressed.extend(coordinate);
            }
            Some(DecodingKey::from_ec_der(&uncompressed))
        };
        let (algorithms, key): (&'static [&'static str], _) = match (text("kty")?, text("crv")) {
            ("RSA", _) => (
                &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
                DecodingKey::from_rsa_raw_components(&number("n")?, &number("e")?),
            ),
            ("EC", Some("P-256")) => (&["ES256"], point(32)?),
            ("EC", Some("P-384")) => (&["ES384"], point(48)?),
            ("EC", Some("P-521")) => (&["ES512"], point(66)?),
            ("OKP", Some("Ed25519")) => {
                (&["EdDSA"], DecodingKey::from_ed_der(&bytes("x").filter(|x| x.len() == 32)?))
            }
            ("oct", _) => {
                let secret = bytes("k").filter(|secret| secret.len() >= SECRET_BYTES_MIN)?;
                (&["HS256", "HS384", "HS512"], DecodingKey::from_secret(&secret).ok()?)
            }
            _ => return None,
        };
        Some(Self { id: text("kid").map(str::to_owned), algorithms, key })
    }

    fn verifies(&self, jwt: &Jwt<'_>, algorithm: &str) -> Option<bool> {
        let (signed, signature) = (jwt.signed.as_bytes(), jwt.signature.trim_end_matches('='));
        // jsonwebtoken does not implement this one.
        if algorithm == "ES512" {
            let key = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, self.key.try_get_as_bytes().ok()?);
            return Some(key.verify(signed, &BASE64.decode(signature).ok()?).is_ok());
        }
        jsonwebtoken::crypto::verify(signature, signed, &self.key, algorithm.parse::<Algorithm>().ok()?).ok()
    }
}
