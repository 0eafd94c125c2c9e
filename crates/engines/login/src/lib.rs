//! SASL settings from Kafka's `sasl.*` configs, and the I/O that the mechanisms need.
//!
//! A [`ServerLogin`] or [`ClientLogin`] is built once from configs, and starts one exchange for each login. Exchanges
//! know nothing of Kafka's framing. Their steps never block: PBKDF2, HTTP, files and Kerberos use other threads.

mod aws;
mod client;
mod configs;
mod error;
mod jaas;
mod kerberos;
mod mechanism;
mod oauth;
mod refresher;
mod server;
mod step;

pub use aws::{AwsLogin, AwsRoles, aws_tokens, check_aws_protocol, is_aws_login, set_aws_roles};
pub use client::{ClientExchange, ClientLogin};
pub use configs::{CLIENT_CONFIGS, Lookup, Origin, SECRET_CONFIGS};
pub use error::{ConfigError, LoginError};
pub use kerberos::restart_if_kerberos_requires;
pub use oauth::{OAuthToken, STRIMZI_CHECKS, TokenProvider};
pub use ottla_auth::{CredentialStore, Identity, TokenOwner};
pub use ottla_settings::SystemProperties;
pub use server::{Phase, ServerExchange, ServerLogin, TokenRules};
pub use step::{ClientStep, ServerStep};

/// Returns unpredictable bytes, for salts and nonces.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system's random number generator works");
    bytes
}

/// The private items that this crate's tests use.
#[doc(hidden)]
pub mod internals {

    pub use crate::oauth::now;
    pub use crate::oauth::tokens::Window;

    pub fn expiry_of(token: &crate::OAuthToken) -> ottla_model::Millis {
        token.expiry
    }
}
