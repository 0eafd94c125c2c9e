//! Constant descriptions of the message structs. `xtask schemas` compares them with Apache Kafka's schemas, and
//! printers and generators traverse them.

mod fields;

pub use fields::{DefaultValue, FieldSchema, StructSchema, Type};
