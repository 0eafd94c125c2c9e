//! Constant descriptions of the message structs. `xtask schemas` compares them with Apache Kafka's schemas, and
//! printers and generators traverse them.

pub use crate::fields::{DefaultValue, FieldSchema, StructSchema, Type};
pub use crate::message::{MessageKind, MessageSchema};
