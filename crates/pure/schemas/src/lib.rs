//! Avro, Protobuf and JSON Schema, and the state of a schema registry.
//!
//! | module | job |
//! |---|---|
//! | `format`, `limits` | the terms, errors and limits that the three formats share |
//! | [`json_tokens`], `json_text` | JSON that is kept as text: its tokens and layout, and access to its values |
//! | `cache` | the most recently used parsed schemas |
//! | [`shape`] | the types of any format as one kind of tree, and the visitor of a payload |
//! | `avro`, `protobuf`, `json` | one format each: parsing, printing, compatibility, and its payloads |
//! | `frame` | the schema id in front of a payload, or in a header |
//! | `schema` | a parsed schema of any format |
//! | [`store`] | the registry's topic: records in, and a request to its records and its response |
//! | [`validation`] | whether a produced record has a schema of its topic, and fits it |
//!
//! Schemas and payloads come from the network. Neither causes a panic or unbounded recursion, all work on them is
//! charged to the request's [`Budget`], and no schema makes this crate read a file or a URL.

#![warn(missing_docs)]

mod avro;
mod cache;
mod format;
mod frame;
mod json;
mod json_text;
pub mod json_tokens;
pub mod limits;
mod protobuf;
mod schema;
pub mod shape;
pub mod store;
pub mod validation;

pub use avro::container;
pub use cache::Cache;
pub use format::{Format, Import, Incompatibility, Origin, PayloadError, Policy, SchemaError};
pub use frame::{Framed, Guid, Part, SchemaKey};
pub use json_text::{CompactJson, Json, JsonObject};
pub use ottla_budget::{Budget, OverBudget};
pub use schema::{Payload, Schema};
