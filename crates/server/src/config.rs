//! A node's static configuration: reads Apache Kafka's `server.properties`, validates it and converts it to types.
//!
//! Owns parsing, the rules that span several configs, and their diagnostics. An invalid value or a broken rule is an
//! error that names the file, line, config, value and allowed values; all errors are reported together. An unknown
//! config is a warning. An unsupported config is handled as its `Support` in the config table says. One of the
//! `protections` that would not take effect is an error, so that a secured cluster never runs unprotected. Must not
//! know how other modules use the configs.

pub(crate) mod authorizer;
mod container_node;
mod directories;
pub mod dynamic;
mod encoding;
mod error;
pub(crate) mod fragments;
mod http;
mod ignored;
mod listeners;
mod loading;
mod misplaced;
mod node;
mod other_images;
mod properties;
pub(crate) mod protections;
pub(crate) mod providers;
pub(crate) mod resources;
mod rules;
pub mod security;
mod spelling;
mod support;
pub(crate) mod telemetry;
mod tiering;
mod unread;
mod values;
pub(crate) mod variables;

pub use authorizer::AuthorizerConfig;
pub use container_node::{default_node_directory_id, protect_from_default_node};
pub use error::ServerConfigError;
pub use http::{
    HTTP_LISTENER, HttpConfig, NodeConsoleConfig, PROXY_LISTENER, REGISTRY_LISTENER, RegistryConfig,
};
pub use ignored::{ignored_dynamic_configs, is_ignored_on_broker};
pub use listeners::{Endpoint, SecurityProtocol};
pub use loading::{DEFAULT_PROPERTIES, Review, load, load_parsed, parse_file, read_unchecked, unchecked};
pub use node::{
    BrokerLifecycleConfig, FetchConfig, FirstElection, GroupCoordinatorConfig, LogManagerConfig,
    MetadataLogConfig, NetworkConfig, OffsetsConfig, QuorumConfig, QuorumVoter, ReplicationConfig, Roles,
    ServerConfig, ShareCoordinatorConfig, TopicDefaults, TransactionConfig,
};
pub use properties::{Properties, Property};
pub use protections::is_protection;
pub use resources::{MemoryBudgets, ResourceConfig};
pub use telemetry::TelemetryConfig;
pub use tiering::TieringConfig;
pub use unread::check_system_properties;
pub use variables::{DEFAULT_CLUSTER_ID, Variables};
