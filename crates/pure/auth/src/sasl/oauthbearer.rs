//! OAUTHBEARER (RFC 7628, KIP-255, KIP-342): its messages, and the validation of signed and unsecured tokens.
//!
//! A server responds to a valid token with an empty message. For an invalid one it sends a JSON error, the client
//! acknowledges that with [`ERROR_ACKNOWLEDGEMENT`], and then the login fails.

mod claim_check;
mod claim_path;
mod groups;
mod jwks;
mod jwt;
mod signed;
mod strimzi;
mod unsecured;

pub use claim_check::ClaimCheck;
pub use claim_path::ClaimPath;
pub use groups::{GROUP_BYTES_MAX, GROUPS_MAX, GroupsClaim};
pub use jwks::{KeyRules, KeySet, KeySetError};
pub use jwt::unverified_expiry;
pub use signed::JwtValidator;
pub use strimzi::StrimziValidator;
pub use unsecured::{OptionError, UnsecuredLogin, UnsecuredValidator};

use super::{ExchangeError, Identity, Rejection, split_gs2_header};
use crate::quote;

/// The client's response to an error.
pub const ERROR_ACKNOWLEDGEMENT: &[u8] = b"\x01";

/// The client's first message. Its extensions are checked and dropped, as by Kafka's own validators.
pub struct ClientFirst<'a> {
    pub token: &'a str,
    authorization_id: Option<String>,
}

impl<'a> ClientFirst<'a> {
    pub fn parse(message: &'a [u8]) -> Result<Self, Rejection> {
        let parse = || {
            let (authorization_id, rest) = split_gs2_header(str::from_utf8(message).ok()?)?;
            let mut auth = None;
            for pair in rest.strip_prefix('\x01')?.strip_suffix("\x01\x01")?.split('\x01') {
                let (name, value) = pair.split_once('=').filter(|(name, value)| is_pair(name, value))?;
                if name == "auth" {
                    auth = Some(value);
                }
            }
            let (scheme, token) = auth?.split_once(' ')?;
            let token = token.trim_start_matches(' ');
            (scheme.eq_ignore_ascii_case("bearer") && is_token(token))
                .then_some(Self { token, authorization_id })
        };
        parse().ok_or_else(|| Rejection::new("the client's first OAUTHBEARER message is malformed"))
    }

    /// Checks that the client did not ask to act as another user than the token's.
    pub fn authorize(&self, identity: Identity) -> Result<Identity, Rejection> {
        let Some(id) = self.authorization_id.as_ref().filter(|id| **id != identity.user) else {
            return Ok(identity);
        };
        // The message must fit into a protocol string.
        let [id, user] = [id, &identity.user].map(|name| &name[..name.floor_char_boundary(1000)]);
        Err(Rejection::other_authorization_id(user).with_message(format!(
            "Authentication failed: Client requested an authorization id ({id}) that is different from the \
             token's principal name ({user})"
        )))
    }
}

/// Returns the client's first message.
pub fn message(token: &str, extensions: &[(String, String)]) -> Result<Vec<u8>, ExchangeError> {
    if !is_token(token) {
        return Err(ExchangeError("the OAuth token is empty or has characters that RFC 6750 forbids".into()));
    }
    check_extensions(extensions)?;
    let extensions: String = extensions.iter().flat_map(|(name, value)| [name, "=", value, "\x01"]).collect();
    Ok(format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01").into_bytes())
}

/// Checks that extensions can be sent.
pub fn check_extensions(extensions: &[(String, String)]) -> Result<(), ExchangeError> {
    match extensions.iter().find(|(name, value)| name == "auth" || !is_pair(name, value)) {
        Some((name, _)) => Err(ExchangeError(format!(
            "invalid SASL extension {}: the name must consist of letters and not be \"auth\", and the value must be \
             printable ASCII",
            quote(name)
        ))),
        None => Ok(()),
    }
}

fn is_pair(name: &str, value: &str) -> bool {
    !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphabetic())
        && !value.is_empty()
        && value.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t' | b'\r' | b'\n'))
}

fn is_token(token: &str) -> bool {
    let symbols = token.trim_end_matches('=');
    !symbols.is_empty()
        && symbols.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~+/".contains(&byte))
}

/// A validator's reason to reject a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidToken {
    /// The cause for the server's log. Text from the token is escaped.
    pub cause: String,
    pub kind: InvalidTokenKind,
}

/// The rejections that a server treats differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidTokenKind {
    /// The key set has no key for the token. A newer one may.
    UnknownKey,
    /// The token lacks one of these required scopes.
    InsufficientScope(Vec<String>),
    Other,
}

impl InvalidToken {
    fn new(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), kind: InvalidTokenKind::Other }
    }

    /// Returns the JSON error for the client, formatted as by Apache Kafka.
    pub fn response(&self) -> String {
        match &self.kind {
            InvalidTokenKind::InsufficientScope(required) => {
                format!(r#"{{"status":"insufficient_scope", "scope":"[{}]"}}"#, required.join(", "))
            }
            _ => r#"{"status":"invalid_token"}"#.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the example of RFC 7628, section 4.1.
    #[test]
    fn message_of_the_rfc_is_parsed() {
        let first = ClientFirst::parse(
            b"n,a=user@example.com,\x01host=server.example.com\x01port=143\x01\
              auth=Bearer vF9dft4qmTc2Nvb3RlckBhbHRhdmlzdGEuY29tCg==\x01\x01",
        )
        .unwrap();
        assert_eq!(first.token, "vF9dft4qmTc2Nvb3RlckBhbHRhdmlzdGEuY29tCg==");
        assert!(first.authorize(Identity::user("user@example.com")).is_ok());
        let message = first.authorize(Identity::user("ann")).unwrap_err().message.unwrap();
        assert!(
            message
                .ends_with("id (user@example.com) that is different from the token's principal name (ann)")
        );
    }

    #[test]
    fn client_message_carries_valid_extensions_only() {
        let extension = |name: &str, value: &str| [(name.to_owned(), value.to_owned())];
        assert_eq!(message("a.b.", &[]).unwrap(), b"n,,\x01auth=Bearer a.b.\x01\x01");
        assert_eq!(
            message("t", &extension("pool", "a=b")).unwrap(),
            b"n,,\x01auth=Bearer t\x01pool=a=b\x01\x01"
        );
        for (name, value) in [("auth", "x"), ("a1", "x"), ("", "x"), ("a", ""), ("a", "x\x01b=y")] {
            assert!(message("t", &extension(name, value)).is_err(), "{name}={value}");
        }
        assert!(message("t\x01a=b", &[]).is_err());
    }

    #[test]
    fn malformed_first_message_is_rejected() {
        for text in [
            "",
            "\x01",
            "n,,\x01\x01",
            "n,,\x01auth=Bearer t\x01",
            "n,,\x01auth=Basic t\x01\x01",
            "n,,\x01auth=Bearer \x01\x01",
            "n,,\x01auth=Bearer t\x01a_b=c\x01\x01",
            "y,,\x01auth=Bearer t\x01\x01",
        ] {
            assert!(ClientFirst::parse(text.as_bytes()).is_err(), "{text:?}");
        }
    }
}
