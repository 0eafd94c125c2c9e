//! Kafka's wire and record formats as Rust structs: every request, response and internal record of Apache Kafka 4.4,
//! in all its versions.
//!
//! The struct is the schema: `#[derive(Message)]` generates the codec from the fields and their attributes (described
//! in `ottla-protocol-derive`), and `cargo xtask schemas` compares all structs with the schemas in Apache Kafka's
//! published jars. This crate handles bytes and versions only; it does not interpret messages. It also has the
//! [APIs that only Ottla serves](PrivateKey).
//!
//! Invariants:
//! - decoding never panics, allocates only in proportion to the frame size, and copies no payload: strings, bytes and
//!   records are slices of the frame;
//! - encoding a decoded message gives the same bytes, except that unknown tagged fields are dropped;
//! - encoding never silently drops a value that the version lacks, unless Kafka marks the field as ignorable.

// Derived code refers to this crate by name, also inside the crate.
extern crate self as ottla_protocol;

pub mod api;
mod api_key;
pub mod error_response;
mod fetch_encoder;
mod fields;
mod frame;
mod header;
mod message;
mod produce_encoder;
pub mod records;
mod records_field;
mod request_key;
pub mod schema;
mod str;
pub mod tree;
mod versions;
pub mod wire;

#[doc(hidden)]
pub mod internals;

// Only a test and a benchmark use these, but a development dependency cannot be optional.
#[cfg(feature = "other-codecs")]
use {kafka_protocol as _, kafka_wire as _, kafka_wire_core as _};

pub use api_key::{ApiKey, Listener, Request};
pub use fetch_encoder::{FetchEncoder, FetchedRecords};
pub use frame::{
    decode_any_response, decode_private_response, decode_response, encode_any_request,
    encode_private_request, encode_request, encode_response,
};
pub use header::{RequestHeader, ResponseHeader};
pub use message::any::AnyMessage;
pub use message::{Message, MessageKind, MessageSchema};
/// Derives [`Message`](trait@Message) and its parts.
pub use ottla_protocol_derive::Message;
pub use produce_encoder::{Acknowledgement, encode_acknowledgements};
pub use records_field::Records;
pub use request_key::{PrivateKey, PrivateRequest, RequestKey};
pub use str::Str;
pub use tree::Tree;
pub use versions::Versions;
pub use wire::decoder::{DecodeError, DecodeErrorKind, Decoder};
pub use wire::encoder::{EncodeError, EncodeErrorKind, Encoder, Segment};

/// Returns the schemas of all of Apache Kafka's messages: requests, responses, headers and records.
pub fn schemas() -> impl Iterator<Item = &'static MessageSchema> {
    let apis = ApiKey::ALL.iter().flat_map(|key| [key.request_schema(), key.response_schema()]);
    apis.chain([RequestHeader::SCHEMA, ResponseHeader::SCHEMA]).chain(records::schemas())
}
