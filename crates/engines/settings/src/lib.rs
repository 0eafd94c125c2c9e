//! What all sources of configuration share: a protection that the operator configured is applied, or stops the start.
//!
//! A protection is a setting that restricts access or chooses where data is stored. Nodes, ZooKeeper servers and logins
//! each list their own. They find the name that a setting was meant to have with [`spelling`], clean its value with
//! [`value`], and report one that they cannot apply as [`Unapplied`]. [`SystemProperties`] collects the `-D` options
//! from every place where Java would find them, and applies those that restrict TLS.

#![warn(missing_docs)]

mod java_security;
mod script;
mod setting;
pub mod spelling;
mod system_properties;
mod tls_policy;
mod unapplied;
pub mod value;
mod words;

pub use setting::{ReadFile, Setting, read_text};
pub use system_properties::{Program, SystemProperties};
pub use unapplied::Unapplied;
