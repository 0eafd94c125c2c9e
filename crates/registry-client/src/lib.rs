//! A blocking client for any schema registry with Confluent's API: Ottla's, Confluent's, Karapace or Redpanda.
//!
//! | module | job |
//! |---|---|
//! | `transport`, `http`, `access` | how a request reaches a registry; its URLs, credentials and TLS |
//! | `client` | the calls of the API |
//! | `cache` | the parsed schemas that records name, and the limits on looking them up |
//! | `encoder` | JSON values to keys and values |
//! | `export`, `import` | the whole content of a registry |
//! | `text` | schema files |
//!
//! No error or `Debug` output contains a credential.

mod access;
mod cache;
mod client;
mod encoder;
mod error;
mod export;
mod http;
mod import;
pub mod text;
mod transport;

pub use access::{URL_CONFIG, has_credentials, inherits_login};
pub use cache::{Lookup, SchemaCache};
pub use client::{RegistryClient, SubjectVersion};
pub use encoder::Encoder;
pub use error::RegistryError;
pub use export::{Export, ExportedVersion};
pub use import::{ImportReport, import};
pub use transport::{Method, Response, Transport};
