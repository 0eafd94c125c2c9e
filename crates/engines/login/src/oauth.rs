//! The I/O of OAUTHBEARER: a server's keys and a client's tokens, from files or an identity provider.

mod endpoint;
mod https;
mod keys;
mod retriever;
mod strimzi;
pub mod tokens;

use std::time::{SystemTime, UNIX_EPOCH};

use ottla_model::Millis;

pub use keys::{JWKS_URL, Keys};
pub use retriever::{TOKEN_URL, retriever};
pub use strimzi::{STRIMZI_CHECKS, StrimziOptions};
pub use tokens::{OAuthToken, Source, TokenProvider, Tokens};

/// Returns the system's wall-clock time, by which an identity provider's tokens expire.
pub fn now() -> Millis {
    millis(SystemTime::now())
}

fn millis(time: SystemTime) -> Millis {
    Millis(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis().try_into().unwrap_or(i64::MAX))
}
