//! PLAIN (RFC 4616).

use std::collections::BTreeMap;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Digest, SHA256, digest};

use super::{Identity, Rejection};
use crate::{Secret, quote};

/// The users of a listener. Passwords are compared by their digests, so that the time does not reveal their length.
#[derive(Default)]
pub struct Users(BTreeMap<String, Digest>);

impl Users {
    /// Adds a user. The first password for a name is kept.
    pub fn add(&mut self, user: &str, password: &str) {
        self.0.entry(user.to_owned()).or_insert_with(|| digest(&SHA256, password.as_bytes()));
    }

    pub fn contains(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks the client's only message.
    pub fn authenticate(&self, message: &[u8]) -> Result<Identity, Rejection> {
        let plainly = |message: &str| Rejection::new(message).with_message(message);
        let fields: Vec<_> = message.split(|byte| *byte == 0).take(4).collect();
        let &[authorization_id, name, password] = fields.as_slice() else {
            return Err(plainly(&format!(
                "Invalid SASL/PLAIN response: expected 3 tokens, got {}",
                fields.len()
            )));
        };
        if name.is_empty() {
            return Err(plainly("Authentication failed: username not specified"));
        }
        if password.is_empty() {
            return Err(plainly("Authentication failed: password not specified"));
        }
        let user = String::from_utf8_lossy(name);
        let given = digest(&SHA256, password);
        let expected = self.0.get(&*user);
        let is_equal = verify_slices_are_equal(given.as_ref(), expected.unwrap_or(&given).as_ref()).is_ok();
        if expected.is_none() || !is_equal {
            let problem = if expected.is_none() { "unknown user" } else { "wrong password for user" };
            return Err(Rejection::new(format!("{problem} {}", quote(&user)))
                .with_message("Authentication failed: Invalid username or password"));
        }
        if !authorization_id.is_empty() && authorization_id != name {
            return Err(Rejection::other_authorization_id(&user));
        }
        Ok(Identity::user(user))
    }
}

/// Returns the client's only message.
pub fn message(user: &str, password: &Secret) -> Vec<u8> {
    ["", user, password.expose()].join("\0").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users() -> Users {
        let mut users = Users::default();
        users.add("tim", "tanstaaftanstaaf");
        users.add("tim", "second");
        users.add("empty", "");
        users
    }

    /// Uses the first example of RFC 4616, section 4.
    #[test]
    fn user_is_accepted_with_the_right_password() {
        let sent = message("tim", &"tanstaaftanstaaf".into());
        assert_eq!(sent, b"\0tim\0tanstaaftanstaaf");
        assert_eq!(users().authenticate(&sent), Ok(Identity::user("tim")));
        assert_eq!(users().authenticate(b"tim\0tim\0tanstaaftanstaaf"), Ok(Identity::user("tim")));
    }

    #[test]
    fn rejections_have_kafkas_message_and_an_exact_cause() {
        for (sent, message, cause) in [
            ("\0tim\0second", "Invalid username or password", "wrong password for user \"tim\""),
            ("\0t\nm\0second", "Invalid username or password", "unknown user \"t\\nm\""),
            ("root\0tim\0tanstaaftanstaaf", "different from username", "another authorization id"),
            ("\0\0second", "username not specified", "username"),
            ("\0empty\0", "password not specified", "password"),
            ("second", "expected 3 tokens, got 1", "got 1"),
            ("\0\0\0\0\0\0", "expected 3 tokens, got 4", "got 4"),
        ] {
            let rejection = users().authenticate(sent.as_bytes()).unwrap_err();
            assert!(rejection.message.as_ref().unwrap().ends_with(message), "{rejection:?}");
            assert!(rejection.cause.contains(cause) && !rejection.cause.contains("second"), "{rejection:?}");
        }
    }
}
