//! Who a peer is, what it may do, and how fast: principals, JAAS, SASL mechanisms, ACL decisions and quota rates.
//!
//! This crate is pure. Callers supply the time, random bytes and the contents of files.

pub mod acl;
pub mod quota;
mod secret;
mod security_protocol;

pub use secret::Secret;
pub use security_protocol::SecurityProtocol;
