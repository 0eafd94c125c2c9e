//! The validation of signed tokens, as by Strimzi's `JaasServerOauthValidatorCallbackHandler`.

use ottla_model::Millis;
use serde_json::Value;

use super::InvalidToken;
use super::claim_check::ClaimCheck;
use super::claim_path::ClaimPath;
use super::groups::GroupsClaim;
use super::jwks::KeySet;
use super::jwt::{Jwt, Members};
use crate::quote;
use crate::sasl::Identity;

/// The requirements for a signed token. Of its times only `exp` counts, without a clock skew.
#[derive(Clone, Debug)]
pub struct StrimziValidator {
    pub issuer: Option<String>,
    pub audience: Option<String>,
    /// Whether the claim `typ`, or else `token_type`, must be `Bearer`.
    pub checks_type: bool,
    pub check: ClaimCheck,
    /// The claims that may name the user, each with its prefix. The first one with a value applies.
    pub user_claims: Vec<(ClaimPath, String)>,
    pub groups: Option<GroupsClaim>,
}

impl StrimziValidator {
    pub fn validate(&self, token: &str, keys: &KeySet, now: Millis) -> Result<Identity, InvalidToken> {
        let jwt = Jwt::parse(token)?;
        keys.verify(&jwt)?;
        let claims = jwt.claims()?;
        let expiry = claims.expiry(now, 0)?;
        self.check_claims(&claims).map_err(InvalidToken::new)?;
        let user =
            self.user_claims.iter().find_map(|(path, prefix)| Some(prefix.clone() + &user(path, &claims)?));
        let user = user.ok_or_else(|| {
            InvalidToken::new("the token has no user name in the claim that oauth.username.claim selects")
        })?;
        let groups = self.groups.as_ref().map_or(Ok(Vec::new()), |claim| claim.read(&claims))?;
        Ok(Identity { expiry: Some(expiry), groups, ..Identity::user(user) })
    }

    fn check_claims(&self, claims: &Members) -> Result<(), String> {
        if self.issuer.is_some() && claims.text("iss") != self.issuer.as_deref() {
            let issuer = quote(claims.text("iss").unwrap_or_default());
            return Err(format!("the token's issuer {issuer} differs from oauth.valid.issuer.uri"));
        }
        let kind = claims.nullable("typ").or(claims.get("token_type")).and_then(Value::as_str);
        if self.checks_type && kind != Some("Bearer") {
            let kind = quote(kind.unwrap_or_default());
            return Err(format!(
                "the token's claim typ is {kind}, but oauth.check.access.token.type requires Bearer"
            ));
        }
        let audiences =
            claims.text("aud").map_or_else(|| claims.texts("aud"), |all| all.split(' ').collect());
        if self.audience.as_deref().is_some_and(|audience| !audiences.contains(&audience)) {
            return Err(format!(
                "the token's audience {} lacks oauth.client.id",
                quote(&audiences.join(","))
            ));
        }
        match self.check.failed_claim(claims) {
            Some(claim) => Err(format!("the token's claim {claim} fails oauth.custom.claim.check")),
            None => Ok(()),
        }
    }
}

/// Returns the user name in a claim. Strimzi trims only the result of a path.
fn user(path: &ClaimPath, claims: &Members) -> Option<String> {
    let name = match path.find(claims).ok()?? {
        Value::String(name) if path.has_brackets => name.trim_matches(|c| c <= ' ').to_owned(),
        Value::String(name) => name.clone(),
        value @ (Value::Number(_) | Value::Bool(_)) => value.to_string(),
        _ => return None,
    };
    (!name.is_empty()).then_some(name)
}
