//! The parts and claims of a JSON Web Token (RFC 7519) in compact serialization.

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use ottla_model::Millis;
use serde_json::{Map, Value};

use super::InvalidToken;

/// The size of the largest encoded header. Headers are parsed before the signature is verified.
const HEADER_BYTES_MAX: usize = 32 << 10;

/// base64url. Some identity providers add padding.
pub const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A token that has been split but not verified.
pub struct Jwt<'a> {
    pub header: Members,
    /// The encoded header and claims, which the signature covers.
    pub signed: &'a str,
    pub signature: &'a str,
    claims: &'a str,
}

/// The members of a header or a claims set.
pub struct Members(Map<String, Value>);

impl<'a> Jwt<'a> {
    pub fn parse(token: &'a str) -> Result<Self, InvalidToken> {
        let parse = || {
            let (signed, signature) = token.rsplit_once('.')?;
            let (header, claims) =
                signed.split_once('.').filter(|(header, _)| header.len() <= HEADER_BYTES_MAX)?;
            Some(Self { header: Members::decode(header)?, signed, signature, claims })
        };
        parse().ok_or_else(|| InvalidToken::new("the token is not a JWT"))
    }

    pub fn claims(&self) -> Result<Members, InvalidToken> {
        Members::decode(self.claims)
            .ok_or_else(|| InvalidToken::new("the token's claims are not a JSON object"))
    }
}

impl Members {
    fn decode(part: &str) -> Option<Self> {
        serde_json::from_slice(&BASE64.decode(part).ok()?).ok().map(Self)
    }

    #[cfg(test)]
    pub fn of(object: Value) -> Self {
        Self(serde_json::from_value(object).unwrap())
    }

    /// Returns a member, also if it is null.
    pub fn nullable(&self, name: &str) -> Option<&Value> {
        self.0.get(name)
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    /// Returns the strings of a claim that is a string or a list.
    pub fn texts(&self, name: &str) -> Vec<&str> {
        match self.get(name) {
            Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).collect(),
            value => value.and_then(Value::as_str).into_iter().collect(),
        }
    }

    /// Returns the claim that names the user. It is not blank.
    pub fn user(&self, name: &str) -> Result<&str, InvalidToken> {
        let user = self.text(name).filter(|user| !user.trim().is_empty());
        user.ok_or_else(|| InvalidToken::new(format!("the token has no user name in the claim {name}")))
    }

    /// Returns a claim that counts seconds since the epoch, possibly with a fraction.
    pub fn time(&self, name: &str) -> Result<Option<Millis>, InvalidToken> {
        let Some(value) = self.get(name) else { return Ok(None) };
        match value.as_f64() {
            Some(seconds) if seconds >= 0.0 => Ok(Some(Millis((seconds * 1000.0).round() as i64))),
            _ => Err(InvalidToken::new(format!("the token's claim {name} is not a time"))),
        }
    }

    /// Returns `exp`, which must be in the future, give or take the clock skew.
    pub fn expiry(&self, now: Millis, clock_skew_ms: i64) -> Result<Millis, InvalidToken> {
        let expiry = self.time("exp")?.ok_or_else(|| InvalidToken::new("the token has no claim exp"))?;
        if now - expiry >= clock_skew_ms {
            return Err(InvalidToken::new(format!("the token expired {} ms ago", now - expiry)));
        }
        Ok(expiry)
    }
}

/// Returns the `exp` of a JWT without verifying the token. A client uses it to plan the refresh.
pub fn unverified_expiry(token: &str) -> Option<Millis> {
    Jwt::parse(token).ok()?.claims().ok()?.time("exp").ok()?
}
