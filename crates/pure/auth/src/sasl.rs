//! The messages and checks of the SASL mechanisms, for both sides. `ottla-login` runs them as exchanges.
//!
//! Messages contain passwords, proofs and tokens, so an error never quotes one.

pub mod gssapi;
pub mod msk_iam;
pub mod oauthbearer;
pub mod plain;
pub mod scram;

use ottla_model::Millis;

use scram::{ScramCredential, ScramMechanism};

/// The result of a successful login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The name in the principal `User:<name>`.
    pub user: String,
    /// The names in the principals `Group:<name>` whose ACLs apply too. Only a signed OAuth token has any.
    pub groups: Vec<String>,
    /// The id of the delegation token with which the client has logged in, if it has used one.
    pub token_id: Option<String>,
    /// The wall-clock time at which the credential expires. The session must not last longer.
    pub expiry: Option<Millis>,
}

impl Identity {
    /// Returns the identity of a user whose credential does not expire.
    pub fn user(user: impl Into<String>) -> Self {
        Self { user: user.into(), groups: Vec::new(), token_id: None, expiry: None }
    }
}

/// The credentials in the cluster's metadata.
pub trait CredentialStore: Sync {
    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential>;

    fn delegation_token(&self, token_id: &str) -> Option<TokenOwner>;
}

/// The user that a delegation token stands for, and until when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenOwner {
    /// The owner's name, without `User:`.
    pub user: String,
    pub expiry: Millis,
}

/// A server's reason to fail a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The message for the client, where Apache Kafka has a specific one.
    pub message: Option<String>,
    /// The cause for the server's log. Text from the client is escaped.
    pub cause: String,
}

impl Rejection {
    /// Returns a rejection that the client sees as invalid credentials.
    pub fn new(cause: impl Into<String>) -> Self {
        Self { message: None, cause: cause.into() }
    }

    pub fn with_message(self, message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), ..self }
    }

    fn other_authorization_id(user: &str) -> Self {
        Self::new(format!("user {} requested another authorization id", crate::quote(user))).with_message(
            "Authentication failed: Client requested an authorization id that is different from username",
        )
    }
}

/// A client's reason to give up a login: an unusable credential, or an invalid message from the server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ExchangeError(String);

/// Splits off the GS2 header of RFC 5801, and returns its authorization id. Channel binding is not supported.
fn split_gs2_header(message: &str) -> Option<(Option<String>, &str)> {
    match message.strip_prefix("n,")?.split_once(',')? {
        ("", rest) => Some((None, rest)),
        (id, rest) => Some((Some(decode_name(id.strip_prefix("a=")?)?), rest)),
    }
}

/// Decodes a `saslname`, in which `=2C` is a comma and `=3D` an equals sign.
fn decode_name(encoded: &str) -> Option<String> {
    let mut pieces = encoded.split('=');
    let mut name = pieces.next()?.to_owned();
    for piece in pieces {
        let (code, rest) = piece.split_at_checked(2)?;
        name.push(match code {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        name.push_str(rest);
    }
    (!name.is_empty() && !name.contains('\0')).then_some(name)
}
