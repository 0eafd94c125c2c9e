//! Gives arbitrary bytes to a server as each message of each SASL mechanism, as a token's claims, and as a JWKS.
//!
//! Only the known credentials may log in, and the cause of a rejection must be one line.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ottla_auth::sasl::oauthbearer::{self, InvalidToken, JwtValidator, KeySet, UnsecuredValidator};
use ottla_auth::sasl::scram::{ClientFirst, Server};
use ottla_auth::sasl::{Rejection, gssapi, plain};
use ottla_auth::{Identity, KerberosNameMapper, LoginModule, ScramCredential, ScramMechanism};
use ottla_model::Millis;

const NOW: Millis = Millis(1_000_000);

pub fn check(input: &[u8]) {
    check_plain(input);
    check_scram(input);
    check_oauth(input);
    if gssapi::check_choice(input).is_ok() {
        assert!(input[0] & 1 == 1);
    }
    let rules = KerberosNameMapper::parse("RULE:[2:$1-$2]/L,DEFAULT").unwrap();
    if let Ok(user) = rules.map(&String::from_utf8_lossy(input), "R") {
        assert!(!user.contains(['/', '@']));
    }
}

fn accepted<T>(result: Result<T, Rejection>) -> Option<T> {
    result.inspect_err(|rejection| assert!(!rejection.cause.contains(char::is_control), "{rejection:?}")).ok()
}

fn valid(result: Result<Identity, InvalidToken>) -> Option<Identity> {
    accepted(result.map_err(|invalid| Rejection::new(invalid.cause)))
}

fn check_plain(input: &[u8]) {
    let mut users = plain::Users::default();
    users.add("user", "pencil");
    let is_known = input == b"\0user\0pencil" || input == b"user\0user\0pencil";
    assert_eq!(accepted(users.authenticate(input)), is_known.then(|| Identity::user("user")));
}

/// Uses the exchange of RFC 7677, section 3.
fn check_scram(input: &[u8]) {
    let [salt, stored_key, server_key] = [
        "W22ZaJ0SNY7soEsUEjb6gQ==",
        "WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=",
        "wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=",
    ]
    .map(|text| STANDARD.decode(text).unwrap());
    let credential = ScramCredential { salt, stored_key, server_key, iterations: 4096 };
    let start = |first: &[u8]| {
        let (first, nonce) = (accepted(ClientFirst::parse(first))?, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        Some(accepted(Server::start(ScramMechanism::Sha256, first, credential.clone(), nonce))?.0)
    };
    let known_first = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    let known_final =
        b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    assert_eq!(accepted(start(known_first).unwrap().finish(input)).is_some(), input == known_final);
    // The proof does not cover the header of the first message.
    if let Some(server) = start(input) {
        assert_eq!(
            accepted(server.finish(known_final)).is_some(),
            input.ends_with(&known_first[2..]) && is_bare(input)
        );
    }
}

/// Returns whether a first message has nothing but a header, a name and a nonce.
fn is_bare(first: &[u8]) -> bool {
    first.split(|byte| *byte == b',').count() == 4
}

fn check_oauth(input: &[u8]) {
    let unsecured = UnsecuredValidator::new(&LoginModule::default()).unwrap();
    let signed = JwtValidator {
        audiences: vec!["kafka".into()],
        issuer: Some("idp".into()),
        clock_skew_ms: 0,
        sub_claim: "sub".into(),
        scope_claim: "scope".into(),
        groups: None,
    };
    let keys =
        format!(r#"{{"keys": [{{"kty": "oct", "kid": "k", "k": "{}"}}]}}"#, URL_SAFE_NO_PAD.encode([0; 32]));
    let keys = KeySet::parse(&keys).unwrap();
    if let Some(first) = accepted(oauthbearer::ClientFirst::parse(input)) {
        let identities =
            [unsecured.validate(first.token, NOW), signed.validate(first.token, &keys, NOW)].map(valid);
        assert!(!matches!(identities, [Some(_), Some(_)]), "a token is either signed or not");
        assert!(identities[1].as_ref().is_none_or(|identity| identity.user == "user"));
        identities.into_iter().flatten().for_each(|identity| drop(accepted(first.authorize(identity))));
    }

    let token = |algorithm: &str, claims: &[u8], signature: &[u8]| {
        let header = format!(r#"{{"alg":"{algorithm}"}}"#);
        [header.as_bytes(), claims, signature].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".")
    };
    if let Some(identity) = valid(unsecured.validate(&token("none", input, b""), NOW)) {
        assert!(identity.expiry > Some(NOW) && !identity.user.trim().is_empty());
    }
    if let Ok(keys) = KeySet::parse(&String::from_utf8_lossy(input)) {
        for (algorithm, length) in
            [("RS256", 256), ("ES256", 64), ("ES512", 132), ("EdDSA", 64), ("HS256", 32)]
        {
            assert_eq!(valid(signed.validate(&token(algorithm, b"{}", &vec![1; length]), &keys, NOW)), None);
        }
    }
}
