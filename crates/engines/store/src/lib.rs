//! Object stores, behind one small trait.
//!
//! Owns the [`Store`] trait, its implementations for S3, Google Cloud Storage, Azure, a directory and memory, and the
//! configs that select one ([`StoreConfig`]). It also lends the keys of an [`AwsRole`]. Must not know what the objects
//! contain.
//!
//! Invariants: a call that makes no progress ends; an object is visible completely or not at all; only a store that
//! works reports an object as missing; no error and no `Debug` output contains a secret.

mod bucket;
mod call;
mod cause;
mod cloud;
mod config;
mod directory;
mod location;
mod memory;
mod store;

pub use bucket::aws_role::{AwsRole, AwsRoleKeys};
pub use bucket::signer::AwsSigner;
pub use config::StoreConfig;
pub use memory::{Fault, MemoryStore, Outcome};
pub use store::{BoxFuture, PART_BYTES, Parts, Store, StoreError, StoreErrorKind};
