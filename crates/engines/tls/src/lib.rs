//! TLS settings from Kafka's `ssl.*` configs.
//!
//! [`TlsSettings`] parses the configs without I/O. [`ServerTls`] and [`ClientTls`] read the stores that they name, hold
//! the current rustls config, and replace it when the configs or the files change. Certificates are verified by the
//! rules of Java's PKIX trust manager, because the certificates of existing clusters were made for it, and against
//! revocation lists if the settings ask for that. [`explain`] turns a failed handshake into a message for the operator.

mod algorithms;
mod ber;
mod certificate;
mod client;
mod connector;
mod credentials;
mod error;
mod expiry;
mod failure;
mod generate;
mod host;
pub mod https;
mod key_exchange;
mod key_proof;
mod keys;
mod name;
mod path;
mod proxy;
mod reload;
mod revocation;
mod server;
mod settings;
mod source;
mod store;
mod surrogate;
mod trust;
mod update;
mod verifier;

pub use algorithms::provider;
pub use certificate::{CertificateInfo, subject_name};
pub use client::ClientTls;
pub use error::Reload;
pub use error::TlsError;
pub use expiry::Expiry;
pub use failure::{Failure, Side, explain, explain_io};
pub use generate::{CertificateAuthority, GenerateError, Identity};
pub use host::{is_valid_for_host, server_name};
pub use revocation::{PathReport, PeerPath, inspect_path};
pub use rustls;
pub use server::{ServerTls, TrustSource};
pub use settings::{ClientAuth, KAFKA_CONFIGS, LIBRDKAFKA_CONFIGS, RECONFIGURABLE_CONFIGS, TlsSettings};
pub use store::{StoreContents, inspect_store};
pub use update::ListenerUse;

/// The private items that this crate's tests use.
#[doc(hidden)]
pub mod internals {
    pub use crate::ber::{Malformed, OCTET_STRING, Reader, SEQUENCE, encode};
    pub use crate::credentials::Credentials;
    pub use crate::host::matches;
    pub use crate::name::format;
    pub use crate::reload::{RETRY_INTERVAL, Reloadable};
    pub use crate::update::check_update;
}
