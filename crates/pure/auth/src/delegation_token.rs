//! The secrets of a delegation token (KIP-48). They are derived from its id and never stored.

use aws_lc_rs::{digest, hmac};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::{ScramCredential, ScramMechanism, Secret};

fn key(secret_key: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA512, secret_key.expose().as_bytes())
}

/// Returns the HMAC of a token under `delegation.token.secret.key`. Its base64 is the token's SCRAM password.
pub fn delegation_token_hmac(secret_key: &Secret, token_id: &str) -> [u8; 64] {
    let mut bytes = [0; 64];
    bytes.copy_from_slice(hmac::sign(&key(secret_key), token_id.as_bytes()).as_ref());
    bytes
}

/// Returns whether `hmac` belongs to the token. The comparison takes constant time.
pub fn is_delegation_token_hmac(secret_key: &Secret, token_id: &str, hmac: &[u8]) -> bool {
    hmac::verify(&key(secret_key), token_id.as_bytes(), hmac).is_ok()
}

/// Derives the SCRAM credential of a token, which takes a PBKDF2.
///
/// The salt depends on the id alone, so that a client's salted password is valid on every node. A random salt would
/// add nothing, because the password has 512 bits.
pub fn delegation_token_credential(
    secret_key: &Secret,
    token_id: &str,
    mechanism: ScramMechanism,
) -> ScramCredential {
    let password = Secret::from(STANDARD.encode(delegation_token_hmac(secret_key, token_id)));
    let salt = digest::digest(&digest::SHA256, token_id.as_bytes());
    let password = password.expose().as_bytes();
    ScramCredential::from_password(mechanism, password, salt.as_ref(), ScramMechanism::ITERATIONS_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses test case 2 of RFC 4231.
    #[test]
    fn hmac_is_hmac_sha_512_of_the_token_id() {
        let (secret_key, id) = (Secret::from("Jefe"), "what do ya want for nothing?");
        let hmac = delegation_token_hmac(&secret_key, id);
        assert_eq!(
            hmac.map(|byte| format!("{byte:02x}")).concat(),
            "164b7a7bfcf819e2e395fbe73b56e0a387bd64222e831fd610270cd7ea250554\
             9758bf75c05a994a6d034f65f8f0e6fdcaeab1a34d4a6b4b636e070a38bce737"
        );
        assert!(is_delegation_token_hmac(&secret_key, id, &hmac));
        assert!(!is_delegation_token_hmac(&secret_key, "other", &hmac));
        assert!(!is_delegation_token_hmac(&secret_key, id, &hmac[..63]));
    }
}
