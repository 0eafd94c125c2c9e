//! Who a peer is, what it may do, and how fast: principals, JAAS, SASL mechanisms, ACL decisions and quota rates.
//!
//! This crate is pure. Callers supply the time, random bytes and the contents of files.

pub mod acl;
mod delegation_token;
mod jaas;
mod name_rules;
mod peer_text;
pub mod quota;
pub mod sasl;
mod secret;
mod security_protocol;

pub use delegation_token::{delegation_token_credential, delegation_token_hmac, is_delegation_token_hmac};
pub use jaas::{JaasError, JaasFile, LoginModule};
pub use name_rules::{JavaPattern, KerberosNameMapper, RuleError, SslPrincipalMapper};
pub use peer_text::quote;
pub use sasl::scram::{ScramCredential, ScramMechanism};
pub use sasl::{CredentialStore, Identity, TokenOwner};
pub use secret::Secret;
pub use security_protocol::SecurityProtocol;
