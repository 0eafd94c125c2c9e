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
fn base64(text: &str) -> Option<Vec<u8>> {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the credential of RFC 7677, section 3. Its keys were computed with Python's `hashlib` and `hmac`.
    #[test]
    fn keys_are_those_of_the_rfc() {
        let text = "SCRAM-SHA-256=[name=user,password=pencil,salt=W22ZaJ0SNY7soEsUEjb6gQ==,iterations=4096]";
        let record = parse(text, || unreachable!()).unwrap();
        assert_eq!((record.mechanism, record.iterations, &*record.name), (1, 4096, "user"));
        assert_eq!(record.stored_key, base64("WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=").unwrap());
        assert_eq!(record.server_key, base64("wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=").unwrap());
    }

    /// The expected keys were computed with Python's `hashlib` and `hmac`.
    #[test]
    fn sha_512_keys_match_an_independent_implementation() {
        let text = "SCRAM-SHA-512=[name=user,password=pencil,iterations=4097]";
        let record = parse(text, || b"salt".to_vec()).unwrap();
        let stored =
            "eUhIekQDb+W+yo6SmJXqHnzd9Lv45Zrml7Q9cex4YmeN3cn1J9fZLUGUcQBPENZgcZgGxTCzvuvyZlb7K7PQ8w==";
        let server =
            "dITbv9OFWF2hohgtChj4b5c6bg3LhsF5sIupTon6Q6M+GD8tRsmMOoGNO5eWHQ1RPYTJpNiIw07iWJMB4dGAtg==";
        assert_eq!(record.stored_key, base64(stored).unwrap());
        assert_eq!(record.server_key, base64(server).unwrap());
    }

    #[test]
    fn salt_is_decoded_with_any_padding_and_trailing_bits() {
        for text in ["c2FsdA==", "c2FsdA", "c2FsdA=", "c2FsdA===", "c2FsdB"] {
            assert_eq!(base64(text).unwrap(), b"salt", "{text}");
        }
        assert_eq!(base64("c2Fsd").unwrap(), b"sal");
        for text in ["c2Fs-", "c2=Fs", "c2 F"] {
            assert_eq!(base64(text), None, "{text}");
        }
    }

    #[test]
    fn errors_name_the_cause_but_not_the_password() {
        for (text, why) in [
            ("hunter2", "expected MECHANISM"),
            ("SCRAM-MD5=[name=a,password=hunter2]", "mechanism"),
            ("SCRAM-SHA-256=name=a,password=hunter2", "[ ]"),
            ("SCRAM-SHA-256=[password=hunter2]", "name is missing"),
            ("SCRAM-SHA-256=[name=a]", "password is missing"),
            ("SCRAM-SHA-512=[name=a,password=hunter2,iterations=10]", "iterations"),
            ("SCRAM-SHA-512=[name=a,password=b,hunter2=10]", "unknown argument"),
        ] {
            let error = parse(text, Vec::new).unwrap_err().to_string();
            assert!(error.contains(why) && !error.contains("hunter2"), "{error}");
        }
    }
}
