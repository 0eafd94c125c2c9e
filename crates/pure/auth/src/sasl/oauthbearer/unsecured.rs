//! Unsigned tokens, which Kafka uses when no callback handler is configured. Any client can claim any name with them.

use base64::Engine;
use ottla_model::Millis;
use serde_json::{Map, Value, json};

use super::jwt::{BASE64, Jwt};
use super::{InvalidToken, InvalidTokenKind};
use crate::sasl::Identity;
use crate::{LoginModule, Secret};

/// An invalid JAAS option.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the JAAS option {0}")]
pub struct OptionError(String);

/// The requirements for an unsigned token, from the `unsecuredValidator*` options.
#[derive(Clone, Debug)]
pub struct UnsecuredValidator {
    principal_claim: String,
    scope_claim: String,
    required_scopes: Vec<String>,
    clock_skew_ms: i64,
}

impl UnsecuredValidator {
    pub fn new(module: &LoginModule) -> Result<Self, OptionError> {
        let required_scopes = text(module, "unsecuredValidatorRequiredScope", "").split_whitespace();
        Ok(Self {
            principal_claim: text(module, "unsecuredValidatorPrincipalClaimName", "sub").to_owned(),
            scope_claim: text(module, "unsecuredValidatorScopeClaimName", "scope").to_owned(),
            required_scopes: required_scopes.map(str::to_owned).collect(),
            clock_skew_ms: number(module, "unsecuredValidatorAllowableClockSkewMs", "0")?,
        })
    }

    pub fn validate(&self, token: &str, now: Millis) -> Result<Identity, InvalidToken> {
        let jwt = Jwt::parse(token)?;
        if jwt.header.text("alg") != Some("none") || !jwt.signature.is_empty() {
            return Err(InvalidToken::new(
                "the token is signed, but the listener has no sasl.server.callback.handler.class to verify it",
            ));
        }
        let claims = jwt.claims()?;
        let user = claims.user(&self.principal_claim)?;
        let expiry = claims.expiry(now, self.clock_skew_ms)?;
        if claims.time("iat")?.is_some_and(|issued| issued - now > self.clock_skew_ms || issued >= expiry) {
            return Err(InvalidToken::new("the token's iat is in the future or not before its exp"));
        }
        let scopes = claims.texts(&self.scope_claim);
        let is_missing = |required: &&String| !scopes.iter().any(|scope| scope.trim() == required.as_str());
        if let Some(missing) = self.required_scopes.iter().find(is_missing) {
            let kind = InvalidTokenKind::InsufficientScope(self.required_scopes.clone());
            return Err(InvalidToken { cause: format!("the token lacks the scope {missing}"), kind });
        }
        Ok(Identity { expiry: Some(expiry), ..Identity::user(user) })
    }
}

/// The claims of a client's unsigned tokens, from the `unsecuredLogin*` options.
#[derive(Clone, Debug)]
pub struct UnsecuredLogin {
    claims: Map<String, Value>,
    lifetime_ms: i64,
}

impl UnsecuredLogin {
    pub fn new(module: &LoginModule) -> Result<Self, OptionError> {
        let mut claims = Map::new();
        for (option, value) in module.options_with_prefix("unsecuredLogin") {
            let invalid = |problem: &str| OptionError(format!("unsecuredLogin{option} {problem}"));
            let (name, claim) = match option.split_once('_') {
                Some(("StringClaim", name)) => (name, json!(value)),
                Some(("NumberClaim", name)) => {
                    (name, json!(value.trim().parse::<f64>().map_err(|_| invalid("must be a number"))?))
                }
                // The first character is the separator.
                Some(("ListClaim", name)) => {
                    match value.chars().next().filter(|c| c.len_utf8() < value.len()) {
                        Some(separator) => (name, value.split(separator).skip(1).collect()),
                        None => (name, json!([])),
                    }
                }
                _ => continue,
            };
            if name == "iat" || name == "exp" {
                return Err(invalid("sets a reserved claim"));
            }
            claims.insert(name.to_owned(), claim);
        }
        let principal_claim = text(module, "unsecuredLoginPrincipalClaimName", "sub");
        if claims.get(principal_claim).and_then(Value::as_str).is_none_or(|user| user.trim().is_empty()) {
            return Err(OptionError(format!("unsecuredLoginStringClaim_{principal_claim} is not set")));
        }
        Ok(Self { claims, lifetime_ms: number(module, "unsecuredLoginLifetimeSeconds", "3600")? * 1000 })
    }

    /// Returns a new token and its expiry.
    pub fn token(&self, now: Millis) -> (Secret, Millis) {
        let expiry = now + self.lifetime_ms;
        let mut claims = self.claims.clone();
        claims.insert("iat".into(), json!(now.0 / 1000));
        claims.insert("exp".into(), json!(expiry.0 as f64 / 1000.0));
        let [header, claims] =
            [json!({"alg": "none"}), claims.into()].map(|part| BASE64.encode(part.to_string()));
        (format!("{header}.{claims}.").into(), expiry)
    }
}

fn text<'a>(module: &'a LoginModule, option: &str, default: &'a str) -> &'a str {
    module.option(option).map(str::trim).filter(|value| !value.is_empty()).unwrap_or(default)
}

fn number(module: &LoginModule, option: &str, default: &str) -> Result<i64, OptionError> {
    let number = text(module, option, default).parse::<u32>();
    number.map(i64::from).map_err(|_| OptionError(format!("{option} must be a whole number, 0 or more")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = Millis(1_000_250);

    fn module(options: &str) -> LoginModule {
        LoginModule::parse(&format!("Module required {options};")).unwrap()
    }

    fn log_in(client: &str, server: &str, at: Millis) -> Result<Identity, InvalidToken> {
        let (token, _) = UnsecuredLogin::new(&module(client)).unwrap().token(NOW);
        UnsecuredValidator::new(&module(server)).unwrap().validate(token.expose(), at)
    }

    #[test]
    fn token_is_valid_for_its_lifetime_and_the_clock_skew() {
        let client = "unsecuredLoginStringClaim_sub=ann unsecuredLoginLifetimeSeconds='10'";
        let identity = log_in(client, "", NOW + 9999).unwrap();
        assert_eq!((&*identity.user, identity.expiry), ("ann", Some(NOW + 10_000)));
        for at in [NOW + 10_000, NOW + -1000] {
            assert!(log_in(client, "", at).is_err());
            assert!(log_in(client, "unsecuredValidatorAllowableClockSkewMs='1000'", at).is_ok());
        }
    }

    #[test]
    fn required_scopes_and_claim_names_are_honoured() {
        let client = "unsecuredLoginPrincipalClaimName=who unsecuredLoginStringClaim_who=ann \
                      unsecuredLoginListClaim_roles='|a|b' unsecuredLoginNumberClaim_level='1'";
        let server = |scopes: &str| {
            format!(
                "unsecuredValidatorPrincipalClaimName=who unsecuredValidatorScopeClaimName=roles \
                 unsecuredValidatorRequiredScope='{scopes}'"
            )
        };
        assert_eq!(log_in(client, &server("b a"), NOW).unwrap().user, "ann");
        let error = log_in(client, &server("a c"), NOW).unwrap_err();
        assert_eq!(error.response(), r#"{"status":"insufficient_scope", "scope":"[a, c]"}"#);
        assert!(log_in(client, "", NOW).unwrap_err().cause.contains("claim sub"));
    }

    /// Uses the unsecured token of RFC 7519, section 6.1.
    #[test]
    fn token_of_the_rfc_is_accepted_only_without_a_signature() {
        let token = "eyJhbGciOiJub25lIn0.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9p\
                     c19yb290Ijp0cnVlfQ.";
        let validator = UnsecuredValidator::new(&module("unsecuredValidatorPrincipalClaimName=iss")).unwrap();
        assert_eq!(validator.validate(token, NOW).unwrap().expiry, Some(Millis(1_300_819_380_000)));
        assert!(validator.validate(&format!("{token}c2ln"), NOW).unwrap_err().cause.contains("is signed"));
    }

    #[test]
    fn invalid_options_are_named() {
        for (options, expected) in [
            ("", "unsecuredLoginStringClaim_sub is not set"),
            ("unsecuredLoginNumberClaim_exp='1'", "unsecuredLoginNumberClaim_exp sets a reserved claim"),
            ("unsecuredLoginNumberClaim_n=x", "unsecuredLoginNumberClaim_n must be a number"),
            (
                "unsecuredLoginStringClaim_sub=a unsecuredLoginLifetimeSeconds=x",
                "unsecuredLoginLifetimeSeconds",
            ),
        ] {
            let error = UnsecuredLogin::new(&module(options)).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
