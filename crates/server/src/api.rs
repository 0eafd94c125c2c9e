//! The Kafka APIs of a node: the request pipeline, the API table and the handlers.
//!
//! Every request passes the stages of [`pipeline`]. The table in `table.rs` has one row per API key, and ApiVersions
//! advertises exactly those rows.

mod access;
mod audit;
mod config_descriptions;
mod context;
mod denied;
pub(crate) mod envelope;
mod forwarding;
pub(crate) mod handlers;
mod hook;
mod implied;
pub mod limits;
mod listener;
pub(crate) mod long_poll;
mod mistakes;
mod mutation_quota;
mod offloaded;
pub mod pipeline;
mod response;
mod stages;
pub(crate) mod table;
pub(crate) mod throttle_time;

pub use access::Acl;
pub use context::{Principal, RequestContext, anonymous};
pub(crate) use handlers::cluster::api_versions;
pub use handlers::cluster::broker_heartbeat::broker_of as heartbeat_sender;
pub use handlers::records::produce::PendingProduce;
pub(crate) use handlers::shared::{log_offsets, time_lag};
pub use hook::{Intervention, RequestHook};
pub use listener::ListenerContext;
pub use response::{EncodedResponse, Rejected};
pub use table::{advertised, required_acl};
