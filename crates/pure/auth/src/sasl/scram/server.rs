//! The server's side of SCRAM. The caller looks up the credential between the first message and its response.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Account, Attributes, ScramCredential, ScramMechanism, as_text, xor};
use crate::quote;
use crate::sasl::{Rejection, decode_name, split_gs2_header};

/// The client's first message.
pub struct ClientFirst {
    /// A user name or a token id.
    pub name: String,
    pub account: Account,
    authorization_id: Option<String>,
    nonce: String,
    /// The message without its GS2 header.
    bare: String,
}

impl ClientFirst {
    /// Parses the message. Extensions other than `tokenauth` are ignored.
    pub fn parse(message: &[u8]) -> Result<Self, Rejection> {
        let parse = || {
            let (authorization_id, bare) = split_gs2_header(as_text(message)?)?;
            let mut attributes = Attributes::new(bare);
            let name = decode_name(attributes.text('n')?)?;
            let nonce = attributes.nonce()?.to_owned();
            let is_token =
                |(name, value): &(&str, &str)| *name == "tokenauth" && value.eq_ignore_ascii_case("true");
            let account = if attributes.extensions()?.iter().any(is_token) {
                Account::DelegationToken
            } else {
                Account::User
            };
            Some(Self { name, account, authorization_id, nonce, bare: bare.to_owned() })
        };
        parse().ok_or_else(|| Rejection::new("the client's first SCRAM message is malformed"))
    }

    /// Returns the user or token, for a log line.
    pub fn describe(&self) -> String {
        match self.account {
            Account::User => format!("user {}", quote(&self.name)),
            Account::DelegationToken => format!("delegation token {}", quote(&self.name)),
        }
    }
}

/// A server that waits for the client's final message.
pub struct Server {
    mechanism: ScramMechanism,
    first: ClientFirst,
    credential: ScramCredential,
    /// The client's nonce followed by the server's.
    nonce: String,
    challenge: String,
}

impl Server {
    /// Returns the server and its first message. `server_nonce` must be unpredictable.
    pub fn start(
        mechanism: ScramMechanism,
        first: ClientFirst,
        credential: ScramCredential,
        server_nonce: &str,
    ) -> Result<(Self, Vec<u8>), Rejection> {
        if first.authorization_id.as_ref().is_some_and(|id| *id != first.name) {
            return Err(Rejection::other_authorization_id(&first.name));
        }
        if credential.iterations < ScramMechanism::ITERATIONS_MIN {
            return Err(Rejection::new(format!(
                "the credential of {} has too few iterations",
                first.describe()
            )));
        }
        let nonce = format!("{}{server_nonce}", first.nonce);
        let challenge =
            format!("r={nonce},s={},i={}", STANDARD.encode(&credential.salt), credential.iterations);
        let message = challenge.clone().into_bytes();
        Ok((Self { mechanism, first, credential, nonce, challenge }, message))
    }

    /// Verifies the client's final message, and returns the server's.
    pub fn finish(self, message: &[u8]) -> Result<Vec<u8>, Rejection> {
        let Self { mechanism, first, credential, .. } = &self;
        let parse = || {
            let (without_proof, proof) = as_text(message)?.rsplit_once(',')?;
            let mut attributes = Attributes::new(without_proof);
            attributes.bytes('c')?;
            Some((without_proof, attributes.nonce()?, Attributes::new(proof).bytes('p')?))
        };
        let Some((without_proof, nonce, proof)) = parse() else {
            return Err(Rejection::new(format!(
                "the final SCRAM message of {} is malformed",
                first.describe()
            )));
        };
        if nonce != self.nonce {
            return Err(Rejection::new(format!(
                "the final SCRAM message of {} has a different nonce; librdkafka before 2.6.1 has this bug",
                first.describe()
            )));
        }
        let signed = [&first.bare, &self.challenge, without_proof].join(",");
        let signature = mechanism.sign(&credential.stored_key, signed.as_bytes());
        let stored_key = mechanism.hash(&xor(&proof, signature.as_ref()));
        if proof.len() != signature.as_ref().len()
            || verify_slices_are_equal(stored_key.as_ref(), &credential.stored_key).is_err()
        {
            return Err(Rejection::new(format!("wrong password for {}", first.describe())));
        }
        Ok(format!("v={}", STANDARD.encode(mechanism.sign(&credential.server_key, signed.as_bytes())))
            .into_bytes())
    }
}
