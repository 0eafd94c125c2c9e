//! Logins between a `ClientLogin` and a `ServerLogin`, with real files and an identity provider on loopback.

mod aws;
mod configs;
mod exchange;
mod internals;
mod jwks;
mod passwords;
mod provider;
mod strimzi;
mod tokens;
