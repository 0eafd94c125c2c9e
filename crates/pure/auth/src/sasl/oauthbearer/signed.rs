//! The validation of signed tokens, as by Kafka's `OAuthBearerValidatorCallbackHandler` (KIP-768).

use ottla_model::Millis;

use super::groups::GroupsClaim;
use super::jwt::Jwt;
use super::{InvalidToken, KeySet};
use crate::quote;
use crate::sasl::Identity;

/// The requirements for a signed token. `exp` and `iat` are always required.
#[derive(Clone, Debug)]
pub struct JwtValidator {
    /// The token must name one of these. If the list is empty, `aud` is not checked.
    pub audiences: Vec<String>,
    pub issuer: Option<String>,
    pub clock_skew_ms: i64,
    pub sub_claim: String,
    pub scope_claim: String,
    pub groups: Option<GroupsClaim>,
}

impl JwtValidator {
    pub fn validate(&self, token: &str, keys: &KeySet, now: Millis) -> Result<Identity, InvalidToken> {
        let jwt = Jwt::parse(token)?;
        keys.verify(&jwt)?;
        let claims = jwt.claims()?;

        let expiry = claims.expiry(now, self.clock_skew_ms)?;
        let issued = claims.time("iat")?.ok_or_else(|| InvalidToken::new("the token has no claim iat"))?;
        let start = claims.time("nbf")?.unwrap_or_default();
        if start - now > self.clock_skew_ms {
            return Err(InvalidToken::new(format!("the token becomes valid only in {} ms", start - now)));
        }
        if expiry < issued.max(start) {
            return Err(InvalidToken::new("the token's exp is before its iat or nbf"));
        }
        if self.issuer.is_some() && claims.text("iss") != self.issuer.as_deref() {
            let issuer = quote(claims.text("iss").unwrap_or_default());
            return Err(InvalidToken::new(format!(
                "the token's issuer {issuer} differs from sasl.oauthbearer.expected.issuer"
            )));
        }
        let audiences = claims.texts("aud");
        if !self.audiences.is_empty() && !self.audiences.iter().any(|name| audiences.contains(&name.as_str()))
        {
            let audiences = quote(&audiences.join(","));
            return Err(InvalidToken::new(format!(
                "the token's audience {audiences} is not in sasl.oauthbearer.expected.audience"
            )));
        }
        let mut scopes: Vec<_> = claims.texts(&self.scope_claim).into_iter().map(str::trim).collect();
        scopes.sort_unstable();
        if scopes.contains(&"") || scopes.windows(2).any(|pair| pair[0] == pair[1]) {
            let claim = &self.scope_claim;
            return Err(InvalidToken::new(format!(
                "the token's claim {claim} has a blank or repeated scope"
            )));
        }
        let user = claims.user(&self.sub_claim)?.trim_matches(|c| c <= ' ');
        let groups = self.groups.as_ref().map_or(Ok(Vec::new()), |claim| claim.read(&claims))?;
        Ok(Identity { expiry: Some(expiry), groups, ..Identity::user(user) })
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
    use aws_lc_rs::{hmac, rsa};
    use base64::Engine;
    use serde_json::{Value, json};

    use super::super::InvalidTokenKind;
    use super::super::jwt::BASE64;
    use super::*;

    const NOW: Millis = Millis(1_000_000);
    const SECRET: [u8; 32] = [7; 32];

    fn validator() -> JwtValidator {
        JwtValidator {
            audiences: vec!["other".into(), "kafka".into()],
            issuer: Some("idp".into()),
            clock_skew_ms: 30_000,
            sub_claim: "sub".into(),
            scope_claim: "scope".into(),
            groups: None,
        }
    }

    fn claims() -> Value {
        json!({"sub": "ann", "iss": "idp", "aud": ["web", "kafka"], "iat": 900, "exp": 2000, "scope": "a b"})
    }

    fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
        let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        format!("{signed}.{}", BASE64.encode(sign(signed.as_bytes())))
    }

    fn key_set(key: &Value) -> KeySet {
        KeySet::parse(&json!({"keys": [{"kty": "unknown"}, key]}).to_string()).unwrap()
    }

    fn sign_with(secret: &[u8]) -> impl Fn(&[u8]) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        move |bytes| hmac::sign(&key, bytes).as_ref().to_vec()
    }

    fn validate(validator: &JwtValidator, header: &Value, claims: &Value) -> Result<Identity, InvalidToken> {
        let keys = key_set(&json!({"kty": "oct", "kid": "k", "k": BASE64.encode(SECRET)}));
        validator.validate(&token(header, claims, sign_with(&SECRET)), &keys, NOW)
    }

    fn with_claim(name: &str, value: Value) -> Result<Identity, InvalidToken> {
        let mut claims = claims();
        claims[name] = value;
        validate(&validator(), &json!({"alg": "HS256", "kid": "k"}), &claims)
    }

    /// Checks that the key accepts its own signature, and not a changed one.
    fn check_algorithm(algorithm: &str, jwk: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) {
        let header = json!({"alg": algorithm});
        let validate = |token: String| validator().validate(&token, &key_set(jwk), NOW).map(|id| id.user);
        assert_eq!(validate(token(&header, &claims(), &sign)).as_deref(), Ok("ann"), "{algorithm}");
        let error = validate(token(&header, &claims(), |_| sign(b"other"))).unwrap_err();
        assert_eq!(error.cause, "the token's signature is wrong", "{algorithm}");
    }

    #[test]
    fn elliptic_curve_signatures_are_verified() {
        for (algorithm, curve, signing) in [
            ("ES256", "P-256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
            ("ES384", "P-384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
            ("ES512", "P-521", &signature::ECDSA_P521_SHA512_FIXED_SIGNING),
        ] {
            let pair = EcdsaKeyPair::generate(signing).unwrap();
            let point = &pair.public_key().as_ref()[1..];
            let (x, y) = point.split_at(point.len() / 2);
            let jwk = json!({"kty": "EC", "crv": curve, "x": BASE64.encode(x), "y": BASE64.encode(y)});
            check_algorithm(algorithm, &jwk, |bytes| {
                pair.sign(&SystemRandom::new(), bytes).unwrap().as_ref().to_vec()
            });
        }
        let pair = Ed25519KeyPair::generate().unwrap();
        let jwk = json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(pair.public_key())});
        check_algorithm("EdDSA", &jwk, |bytes| pair.sign(bytes).as_ref().to_vec());
    }

    #[test]
    fn rsa_key_verifies_rsa_signatures_and_is_no_hmac_secret() {
        let pair = RsaKeyPair::generate(rsa::KeySize::Rsa2048).unwrap();
        let modulus = pair.public_key().modulus().big_endian_without_leading_zero().to_vec();
        let jwk = json!({"kty": "RSA", "use": "sig", "n": BASE64.encode([&[0], &modulus[..]].concat()), "e": "AQAB"});
        for (algorithm, padding) in
            [("RS256", &signature::RSA_PKCS1_SHA256), ("PS512", &signature::RSA_PSS_SHA512)]
        {
            check_algorithm(algorithm, &jwk, |bytes| {
                let mut signature = vec![0; modulus.len()];
                pair.sign(padding, &SystemRandom::new(), bytes, &mut signature).unwrap();
                signature
            });
        }
        let forged = token(&json!({"alg": "HS256"}), &claims(), sign_with(&modulus));
        let error = validator().validate(&forged, &key_set(&jwk), NOW).unwrap_err();
        assert!(error.cause.starts_with("the JWKS has no key"), "{error:?}");
    }

    /// Uses the key and token of RFC 7515, appendix A.1.
    #[test]
    fn signature_of_the_rfc_is_verified() {
        let secret = "AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow";
        let token = "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6\
                     Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        assert_eq!(key_set(&json!({"kty": "oct", "k": secret})).verify(&Jwt::parse(token).unwrap()), Ok(()));
    }

    #[test]
    fn unsigned_token_and_unknown_key_are_rejected() {
        for (header, cause) in [
            (json!({"alg": "none"}), "not signed"),
            (json!({}), "not signed"),
            (json!({"alg": "NONE"}), "no key"),
            (json!({"alg": "HS256", "crit": ["b64"]}), "critical"),
        ] {
            let error = validate(&validator(), &header, &claims()).unwrap_err();
            assert!(error.cause.contains(cause), "{error:?}");
            assert_eq!(error.response(), r#"{"status":"invalid_token"}"#);
        }
        let error = validate(&validator(), &json!({"alg": "HS256", "kid": "new"}), &claims()).unwrap_err();
        assert_eq!(error.kind, InvalidTokenKind::UnknownKey);
    }

    #[test]
    fn encryption_keys_and_short_secrets_are_skipped() {
        let k = BASE64.encode(SECRET);
        assert!(!key_set(&json!({"kty": "oct", "k": k, "key_ops": ["verify"]})).is_empty());
        assert!(key_set(&json!({"kty": "oct", "k": k, "key_ops": ["encrypt"]})).is_empty());
        assert!(key_set(&json!({"kty": "oct", "k": k, "use": "enc"})).is_empty());
        assert!(key_set(&json!({"kty": "oct", "k": "c2hvcnQ"})).is_empty());
    }

    #[test]
    fn valid_claims_give_the_user_and_the_expiry() {
        let expected = Identity { expiry: Some(Millis(2_000_000)), ..Identity::user("ann") };
        for (name, value) in
            [("aud", json!("kafka")), ("nbf", json!(1030)), ("sub", json!(" ann ")), ("scope", Value::Null)]
        {
            assert_eq!(with_claim(name, value), Ok(expected.clone()), "{name}");
        }
        assert_eq!(with_claim("exp", json!(970.5)).unwrap().expiry, Some(Millis(970_500)));
    }

    #[test]
    fn invalid_claims_are_rejected_with_their_cause() {
        for (name, value, cause) in [
            ("exp", json!(970), "expired 30000 ms ago"),
            ("exp", Value::Null, "no claim exp"),
            ("exp", json!("2000"), "not a time"),
            ("iat", Value::Null, "no claim iat"),
            ("iat", json!(2001), "before its iat"),
            ("nbf", json!(1031), "valid only in 31000 ms"),
            ("iss", json!("idp/"), "issuer \"idp/\""),
            ("iss", Value::Null, "issuer"),
            ("aud", json!(["web"]), "audience \"web\""),
            ("aud", Value::Null, "audience"),
            ("sub", json!(" "), "no user name"),
            ("sub", json!(1), "no user name"),
            ("scope", json!(["a", "b", "a"]), "repeated scope"),
        ] {
            let error = with_claim(name, value).unwrap_err();
            assert!(error.cause.contains(cause), "{name}: {error:?}");
        }
    }

    #[test]
    fn claim_names_and_checks_follow_the_configs() {
        let validator =
            JwtValidator { audiences: Vec::new(), issuer: None, sub_claim: "azp".into(), ..validator() };
        let claims = json!({"sub": "1234", "azp": "billing", "aud": "any", "iat": 900, "exp": 2000});
        assert_eq!(validate(&validator, &json!({"alg": "HS256"}), &claims).unwrap().user, "billing");
    }
}
