//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), with Kafka's `tokenauth` extension.
//!
//! As in Apache Kafka, names and passwords are not normalized. Each state of an exchange is a type.

mod client;
mod credential;
mod server;

pub use client::{Challenge, Client, ServerSignature};
pub use credential::{ScramCredential, ScramMechanism};
pub use server::{ClientFirst, Server};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

/// The size of the longest message. A server keeps the client's first message until the login ends.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// What the name in a login refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Account {
    User,
    DelegationToken,
}

/// Turns random bytes into a nonce.
pub fn nonce(random: [u8; 24]) -> String {
    URL_SAFE_NO_PAD.encode(random)
}

/// The comma-separated `name=value` attributes of a message.
struct Attributes<'a>(std::str::Split<'a, char>);

impl<'a> Attributes<'a> {
    fn new(text: &'a str) -> Self {
        Self(text.split(','))
    }

    /// Returns the value of the next attribute, if it has this name.
    fn text(&mut self, name: char) -> Option<&'a str> {
        self.0.next()?.strip_prefix(name)?.strip_prefix('=')
    }

    fn bytes(&mut self, name: char) -> Option<Vec<u8>> {
        STANDARD.decode(self.text(name)?).ok()
    }

    fn nonce(&mut self) -> Option<&'a str> {
        self.text('r').filter(|nonce| !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic()))
    }

    /// Returns the remaining attributes.
    fn extensions(self) -> Option<Vec<(&'a str, &'a str)>> {
        self.0.map(|attribute| attribute.split_once('=')).collect()
    }
}

fn as_text(message: &[u8]) -> Option<&str> {
    str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX)
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(a, b)| a ^ b).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::Rejection;

    // The exchange of RFC 7677, section 3.
    const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
    const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const CLIENT_FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const SERVER_FIRST: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    const CLIENT_FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                                p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    const SERVER_FINAL: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
    const SHA_256: ScramMechanism = ScramMechanism::Sha256;

    fn salt() -> Vec<u8> {
        STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap()
    }

    fn server(first: &str) -> Result<(Server, Vec<u8>), Rejection> {
        let credential = ScramCredential::from_password(SHA_256, b"pencil", &salt(), 4096);
        Server::start(SHA_256, ClientFirst::parse(first.as_bytes())?, credential, SERVER_NONCE)
    }

    fn client() -> Client {
        Client::start(SHA_256, "user", Account::User, CLIENT_NONCE).0
    }

    #[test]
    fn server_sends_the_messages_of_the_rfc() {
        let (server, challenge) = server(CLIENT_FIRST).unwrap();
        assert_eq!(challenge, SERVER_FIRST.as_bytes());
        assert_eq!(server.finish(CLIENT_FINAL.as_bytes()).unwrap(), SERVER_FINAL.as_bytes());
    }

    #[test]
    fn client_sends_the_messages_of_the_rfc_and_verifies_the_server() {
        let (client, first) = Client::start(SHA_256, "user", Account::User, CLIENT_NONCE);
        assert_eq!(first, CLIENT_FIRST.as_bytes());
        let challenge = client.read_challenge(SERVER_FIRST.as_bytes()).unwrap();
        let salted = SHA_256.salted_password(b"pencil", &challenge.salt, challenge.iterations);
        let (signature, last) = challenge.respond(&salted);
        assert_eq!(last, CLIENT_FINAL.as_bytes());
        assert_eq!(signature.verify(SERVER_FINAL.as_bytes()), Ok(()));
        for forged in [&SERVER_FINAL.replace("6rri", "7rri"), "v=", "", "e=invalid-proof"] {
            assert!(signature.verify(forged.as_bytes()).is_err(), "{forged}");
        }
    }

    /// The proof is valid for the nonce that the client sent, so only the comparison of nonces can reject it.
    #[test]
    fn final_message_with_another_nonce_is_rejected() {
        let salted = SHA_256.salted_password(b"pencil", &salt(), 4096);
        let client_key = SHA_256.client_key(&salted);
        let stored_key = SHA_256.hash(client_key.as_ref());
        let finish = |nonce: &str| {
            let signed = format!("{},{SERVER_FIRST},c=biws,r={nonce}", &CLIENT_FIRST[3..]);
            let proof =
                xor(client_key.as_ref(), SHA_256.sign(stored_key.as_ref(), signed.as_bytes()).as_ref());
            let last = format!("c=biws,r={nonce},p={}", STANDARD.encode(proof));
            server(CLIENT_FIRST).unwrap().0.finish(last.as_bytes())
        };
        assert!(finish(&format!("{CLIENT_NONCE}{SERVER_NONCE}")).is_ok());
        for nonce in [&format!("{CLIENT_NONCE}{CLIENT_NONCE}{SERVER_NONCE}"), CLIENT_NONCE, "other"] {
            assert!(finish(nonce).unwrap_err().cause.contains("nonce"), "{nonce}");
        }
    }

    #[test]
    fn wrong_short_or_long_proof_is_rejected() {
        let (start, proof) = CLIENT_FINAL.split_once("p=").unwrap();
        let proof = STANDARD.decode(proof).unwrap();
        for proof in [&[0; 32], &proof[..31], &[&proof[..], &[0]].concat(), &[]] {
            let last = format!("{start}p={}", STANDARD.encode(proof));
            let rejection = server(CLIENT_FIRST).unwrap().0.finish(last.as_bytes()).unwrap_err();
            assert_eq!(rejection, Rejection::new("wrong password for user \"user\""));
        }
    }

    #[test]
    fn commas_and_equals_signs_in_names_are_encoded() {
        let (_, first) = Client::start(SHA_256, "CN=ä,=2C", Account::DelegationToken, "x");
        assert_eq!(first, "n,,n=CN=3Dä=2C=3D2C,r=x,tokenauth=true".as_bytes());
        let first = ClientFirst::parse(&first).unwrap();
        assert_eq!((&*first.name, first.account), ("CN=ä,=2C", Account::DelegationToken));
        assert_eq!(ClientFirst::parse(b"n,,n=a,r=x,other=1,tokenauth=no").unwrap().account, Account::User);
    }

    #[test]
    fn malformed_first_message_is_rejected() {
        let long = format!("n,,n=a,r={}", "x".repeat(MESSAGE_BYTES_MAX));
        for first in [
            "",
            "n,,",
            "p=tls-unique,,n=a,r=x",
            "n,,n=,r=x",
            "n,,n=a=b,r=x",
            "n,,n=a,r=",
            "n,,n=a,r=x,",
            &long,
        ] {
            assert!(ClientFirst::parse(first.as_bytes()).is_err(), "{first}");
        }
    }

    #[test]
    fn authorization_id_must_equal_the_user() {
        assert!(server("n,a=user,n=user,r=x").is_ok());
        let rejection = server("n,a=root,n=user,r=x").err().unwrap();
        assert!(rejection.message.unwrap().ends_with("different from username"));
    }

    #[test]
    fn client_rejects_a_foreign_nonce_and_unsafe_iteration_counts() {
        for (from, to) in
            [("r=r", "r=x"), (SERVER_NONCE, ""), ("4096", "4095"), ("4096", "2000000000"), ("s=", "t=")]
        {
            assert!(
                client().read_challenge(SERVER_FIRST.replace(from, to).as_bytes()).is_err(),
                "{from} {to}"
            );
        }
    }
}
