//! Gives arbitrary bytes to a client as each message from a server, and as its own user name and token.
//!
//! The client must accept no server that lacks the credential, and a server must read from the client's messages what
//! was put into them.

use ottla_auth::ScramMechanism;
use ottla_auth::sasl::scram::{Account, Client, ClientFirst};
use ottla_auth::sasl::{ExchangeError, gssapi, oauthbearer};

/// The client's nonce in RFC 7677, section 3.
const NONCE: &str = "rOprNGfwEbeRWgbNEkqO";

pub fn check(input: &[u8]) {
    let start = |name: &str| Client::start(ScramMechanism::Sha256, name, Account::User, NONCE);
    if let Some(challenge) = accepted(start("user").0.read_challenge(input)) {
        assert!(
            challenge.iterations >= ScramMechanism::ITERATIONS_MIN
                && input[2..].starts_with(NONCE.as_bytes())
        );
        challenge.respond(&[0; 32]);
    }
    // No seed has the signature for this salted password.
    let challenge = start("user").0.read_challenge(format!("r={NONCE}x,s=,i=4096").as_bytes()).unwrap();
    assert_eq!(accepted(challenge.respond(&[0; 32]).0.verify(input)), None);

    if let Some(choice) = accepted(gssapi::choose(input)) {
        assert_eq!(gssapi::check_choice(&choice), Ok(()));
    }

    let text = String::from_utf8_lossy(input);
    if let Ok(first) = ClientFirst::parse(&start(&text).1) {
        assert_eq!((&*first.name, first.account), (&*text, Account::User));
    }
    oauthbearer::unverified_expiry(&text);
    for (token, value) in [(&*text, "value"), ("token", &*text)] {
        if let Some(message) = accepted(oauthbearer::message(token, &[("name".into(), value.into())])) {
            assert_eq!(oauthbearer::ClientFirst::parse(&message).ok().map(|first| first.token), Some(token));
        }
    }
}

fn accepted<T>(result: Result<T, ExchangeError>) -> Option<T> {
    result.inspect_err(|error| assert!(!error.to_string().contains(char::is_control), "{error:?}")).ok()
}
