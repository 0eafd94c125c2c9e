//! The schema registry and the HTTP proxy, with Confluent's APIs, for Ottla and Apache Kafka alike.
//!
//! Both are ordinary clients of the cluster. Each returns a handler, and the caller serves it. Neither opens a
//! connection or starts a thread before its first request.
//!
//! | module | job |
//! |---|---|
//! | `error`, `call` | the errors, requests and responses of both APIs |
//! | `describe` | the topics and rights that the cluster reports |
//! | `access` | who may call: the host check, Kafka logins, and the rights that a change needs |
//! | `topic` | follows the registry's topic, and appends to it as its only writer of the moment |
//! | `registry` | the registry's routes |
//! | `proxy` | the proxy's routes |

#![warn(missing_docs)]

mod access;
mod call;
mod describe;
mod error;
mod proxy;
mod registry;
mod topic;

pub use access::{AccessConfig, LocalRights};
pub use error::ApiError;
pub use proxy::proxy;
pub use registry::Registry;
pub use topic::{SchemaTopic, TopicConfig};

/// The private items that this crate's tests use.
#[doc(hidden)]
pub mod internals {
    pub use crate::access::table::{Entry, insert};
    pub use crate::proxy::append::{Allowance, Verdict, verdict};
    pub use crate::proxy::records::compact;
    pub use crate::registry::work::{QUICK_STEPS_MAX, Work};
}
