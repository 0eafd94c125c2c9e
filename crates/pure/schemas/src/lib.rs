//! Avro, Protobuf and JSON Schema: their compatibility, their records, and the state of a schema registry.
