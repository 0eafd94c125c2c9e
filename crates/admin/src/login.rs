//! The Kafka logins of the HTTP services. The brokers verify a person's credentials, through a client of that person.

use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_auth::ScramMechanism;
use ottla_client::config::{COMMON, OAuthToken};
use ottla_client::{ClientConfig, Error};
use serde_json::Value;

/// The mechanism whose credential is a token.
pub const OAUTHBEARER: &str = "OAUTHBEARER";
/// The SASL mechanisms with which a person can log in, the preferred one first.
pub const MECHANISMS: [&str; 4] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN", OAUTHBEARER];
/// The most bytes of a user name, password or token.
pub const CREDENTIAL_BYTES_MAX: usize = 16 << 10;

/// The principal as which a service sends its users' requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// Each person logs in with one of these [`MECHANISMS`]. The SASL configs of the service's client are not used.
    Login(Vec<&'static str>),
    /// All users share one client, which has the service's client config.
    Shared,
}

/// Returns whether credentials are complete. With a blank name and password, a client would fall back to the JAAS file
/// of this process.
pub fn is_complete(mechanism: &str, user: &str, secret: &str) -> bool {
    let has_name = mechanism == OAUTHBEARER || !(user.trim().is_empty() || user.contains(char::is_control));
    has_name && !secret.is_empty()
}

/// Returns a service's client config with a person's credentials in the place of all its SASL configs. The client uses
/// a token for at most `lifetime`; the brokers check its real expiry.
pub fn client_config(
    service: &ClientConfig,
    mechanism: &str,
    (user, secret): (&str, &str),
    lifetime: Duration,
) -> Result<ClientConfig, Error> {
    if !service.security_protocol().is_sasl() {
        return Err(Error::invalid("a login needs security.protocol SASL_SSL or SASL_PLAINTEXT"));
    }
    let kept =
        COMMON.iter().map(|row| row.name).filter(|name| service.is_set(name) && !name.contains("sasl."));
    let builder = kept.fold(ClientConfig::builder(""), |builder, name| builder.set(name, service.text(name)));
    let builder = match ScramMechanism::from_name(mechanism) {
        Some(scram) => builder.sasl_scram(scram, user, secret),
        None if mechanism == OAUTHBEARER => {
            let token = OAuthToken::new(secret.trim(), SystemTime::now() + lifetime);
            builder.token_provider(move || Ok(token.clone()))
        }
        None => builder.sasl_plain(user, secret),
    };
    Ok(builder.build()?)
}

/// Returns the subject of a JWT, for display. It is used only if the brokers then accept the token.
pub fn token_subject(token: &str) -> String {
    let claims = token.trim().split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    let claims = claims.and_then(|claims| serde_json::from_slice::<Value>(&claims).ok()).unwrap_or_default();
    claims["sub"].as_str().unwrap_or("token holder").to_owned()
}
