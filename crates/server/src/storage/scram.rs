//! `--add-scram`: SCRAM credentials for the bootstrap metadata.

use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine, alphabet};
use bytes::Bytes;
use ottla_auth::{ScramCredential, ScramMechanism};
use ottla_protocol::Str;
use ottla_protocol::records::metadata::UserScramCredentialRecord;

use super::format::FormatError;

/// Reads `SCRAM-SHA-256=[name=alice,password=secret]`; `salt` (base64) and `iterations` may be given too. `new_salt`
/// draws a salt otherwise. Errors quote nothing of `text`, because any part of it may belong to the password.
pub fn parse(
    text: &str,
    new_salt: impl FnOnce() -> Vec<u8>,
) -> Result<UserScramCredentialRecord, FormatError> {
    let wrong = |why: &str| FormatError::Usage(format!("--add-scram: {why}"));
    let (mechanism, rest) =
        text.split_once('=').ok_or_else(|| wrong("expected MECHANISM=[name=…,password=…]"))?;
    let mechanism = ScramMechanism::from_name(mechanism)
        .ok_or_else(|| wrong("the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512"))?;
    let inner = rest.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let inner = inner.ok_or_else(|| wrong("the arguments must be enclosed in [ ]"))?;
    let allowed = ScramMechanism::ITERATIONS_MIN..=ScramMechanism::ITERATIONS_MAX;
    let (mut name, mut password, mut salt, mut iterations) = (None, None, None, *allowed.start());
    for argument in inner.split(',') {
        let (key, value) = argument.split_once('=').ok_or_else(|| wrong("expected key=value"))?;
        let value = value.trim_matches('"');
        match key.trim() {
            "name" => name = Some(value),
            "password" => password = Some(value),
            "salt" => salt = Some(base64(value).ok_or_else(|| wrong("the salt is not base64"))?),
            "iterations" => {
                let parsed = value.parse().ok().filter(|count| allowed.contains(count));
                iterations = parsed.ok_or_else(|| wrong("iterations must be between 4096 and 16384"))?;
            }
            _ => return Err(wrong("unknown argument; expected name, password, salt or iterations")),
        }
    }
    let name = name.filter(|name| !name.is_empty()).ok_or_else(|| wrong("name is missing"))?;
    let password = password.ok_or_else(|| wrong("password is missing"))?;
    Ok(record(mechanism, name, password, salt.unwrap_or_else(new_salt), iterations))
}

/// Returns the metadata record that gives a user this password.
pub fn record(
    mechanism: ScramMechanism,
    name: &str,
    password: &str,
    salt: Vec<u8>,
    iterations: i32,
) -> UserScramCredentialRecord {
    let credential = ScramCredential::from_password(mechanism, password.as_bytes(), &salt, iterations);
    UserScramCredentialRecord {
        name: Str::from(name),
        mechanism: mechanism.id(),
        salt: Bytes::from(salt),
        stored_key: Bytes::from(credential.stored_key),
        server_key: Bytes::from(credential.server_key),
        iterations,
    }
}

/// Decodes standard base64. Any amount of padding is accepted, and bits that do not fill a byte are dropped.
pub fn base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
    let symbols = text.trim_end_matches('=');
    if symbols.len() % 4 != 1 {
        return LENIENT.decode(symbols).ok();
    }
    // The decoder rejects a last group of one symbol: complete it to a byte, and drop that byte.
    let mut bytes = LENIENT.decode(format!("{symbols}A")).ok()?;
    bytes.pop();
    Some(bytes)
}
