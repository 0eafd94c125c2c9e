//! The client's side of SCRAM. The caller salts the password, so that it can cache the result or use another thread.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac::Tag;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Account, Attributes, ScramCredential, ScramMechanism, as_text, xor};
use crate::quote;
use crate::sasl::ExchangeError;

/// The highest iteration count that a server may request. It costs the client about a second.
const ITERATIONS_MAX: i32 = 1_000_000;

/// A client that waits for the server's first message.
pub struct Client {
    mechanism: ScramMechanism,
    nonce: String,
    /// The first message without its GS2 header.
    bare: String,
}

/// The server's first message.
pub struct Challenge {
    pub salt: Vec<u8>,
    pub iterations: i32,
    mechanism: ScramMechanism,
    without_proof: String,
    /// The `AuthMessage` of RFC 5802.
    signed: String,
}

/// The signature that the server's final message must contain.
pub struct ServerSignature(Tag);

impl Client {
    /// Returns the client and its first message. `nonce` must be unpredictable.
    pub fn start(mechanism: ScramMechanism, name: &str, account: Account, nonce: &str) -> (Self, Vec<u8>) {
        let extension = if account == Account::DelegationToken { ",tokenauth=true" } else { "" };
        let bare = format!("n={},r={nonce}{extension}", name.replace('=', "=3D").replace(',', "=2C"));
        let message = format!("n,,{bare}").into_bytes();
        (Self { mechanism, nonce: nonce.to_owned(), bare }, message)
    }

    /// Parses and checks the server's first message.
    pub fn read_challenge(self, message: &[u8]) -> Result<Challenge, ExchangeError> {
        let parse = || {
            let text = as_text(message)?;
            let mut attributes = Attributes::new(text);
            Some((text, attributes.nonce()?, attributes.bytes('s')?, attributes.text('i')?.parse().ok()?))
        };
        let Some((text, nonce, salt, iterations)) = parse() else {
            return Err(ExchangeError("the server's first SCRAM message is malformed".into()));
        };
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(ExchangeError("the server's SCRAM nonce does not extend the client's".into()));
        }
        let allowed = ScramMechanism::ITERATIONS_MIN..=ITERATIONS_MAX;
        if !allowed.contains(&iterations) {
            let (min, max) = allowed.into_inner();
            return Err(ExchangeError(format!(
                "the server requested {iterations} SCRAM iterations; the allowed range is {min} to {max}"
            )));
        }
        let without_proof = format!("c=biws,r={nonce}");
        let signed = [&self.bare, text, &without_proof].join(",");
        Ok(Challenge { salt, iterations, mechanism: self.mechanism, without_proof, signed })
    }
}

impl Challenge {
    /// Returns the expected signature and the client's final message.
    pub fn respond(self, salted_password: &[u8]) -> (ServerSignature, Vec<u8>) {
        let mechanism = self.mechanism;
        let keys =
            ScramCredential::from_salted_password(mechanism, salted_password, &self.salt, self.iterations);
        let signature = mechanism.sign(&keys.stored_key, self.signed.as_bytes());
        let proof = xor(mechanism.client_key(salted_password).as_ref(), signature.as_ref());
        let message = format!("{},p={}", self.without_proof, STANDARD.encode(proof));
        (ServerSignature(mechanism.sign(&keys.server_key, self.signed.as_bytes())), message.into_bytes())
    }
}

impl ServerSignature {
    /// Checks that the server's final message proves its knowledge of the credential.
    pub fn verify(&self, message: &[u8]) -> Result<(), ExchangeError> {
        let text = as_text(message).unwrap_or_default();
        if let Some(error) = Attributes::new(text).text('e') {
            return Err(ExchangeError(format!("the server rejected the SCRAM login: {}", quote(error))));
        }
        let signature = Attributes::new(text).bytes('v').unwrap_or_default();
        verify_slices_are_equal(&signature, self.0.as_ref()).map_err(|_| {
            ExchangeError(
                "the server's SCRAM signature is wrong: the server does not have the credential".into(),
            )
        })
    }
}
