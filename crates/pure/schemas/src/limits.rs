//! The limits on schemas and payloads. `docs/limits.md` summarises them.

use ottla_budget::Budget;
pub use ottla_budget::{REQUEST_BYTES_MAX, REQUEST_STEPS_MAX};

/// Returns the budget of a request if schemas may have this size. It grows with a size above the default of 1 MiB.
pub fn budget_for(schema_bytes_max: usize) -> Budget {
    let factor = schema_bytes_max.div_ceil(1 << 20).max(1);
    Budget::new(REQUEST_STEPS_MAX * factor as u64, REQUEST_BYTES_MAX.saturating_mul(factor))
}

/// The deepest nesting of a schema's text: objects and arrays in JSON, or braces in a `.proto` file.
pub const SCHEMA_DEPTH_MAX: usize = 100;
/// The most bytes of a name in a Protobuf schema, with its package and the messages around it.
pub const PROTOBUF_NAME_BYTES_MAX: usize = 1024;
/// The most parts of a Protobuf package's name.
pub const PROTOBUF_PACKAGE_PARTS_MAX: usize = 32;
/// The most ranges in one `extensions` statement that has options.
pub const PROTOBUF_RANGES_WITH_OPTIONS_MAX: usize = 8;
/// The work of validating one produced payload: about a second.
pub const PAYLOAD_STEPS_MAX: u64 = 50_000_000;
/// The deepest nesting of a payload.
pub const PAYLOAD_DEPTH_MAX: usize = 100;
/// The most values that a payload is decoded to. Each takes about 100 bytes of memory.
pub const DECODED_VALUES_MAX: usize = 1 << 20;
/// The most bytes of the strings and field names that an Avro payload is decoded to, and of an encoded one.
pub const DECODED_BYTES_MAX: usize = 64 << 20;
/// The fields and items that any Avro payload may have. Nulls and records take no bytes, so its size is no bound.
pub const AVRO_VALUES_BASE: u64 = 1024;
/// The further fields and items that an Avro payload may have for each of its bytes.
pub const AVRO_VALUES_PER_BYTE: u64 = 16;
/// The most bytes of the full name of an Avro type.
pub const AVRO_NAME_BYTES_MAX: usize = 1024;
/// The highest precision of an Avro decimal that is converted to and from digits. One above it is treated as bytes.
pub const AVRO_DECIMAL_DIGITS_MAX: usize = 1000;
/// The longest chain of references.
pub const REFERENCE_DEPTH_MAX: usize = 32;
/// The most schemas that one schema references, directly or through others.
pub const REFERENCES_MAX: usize = 1024;
/// The most bytes of the schemas that one schema references, directly or through others.
pub const REFERENCED_BYTES_MAX: usize = 8 << 20;
/// The memory of the parsed schemas that a registry or a broker keeps.
pub const PARSED_BYTES_MAX: usize = 96 << 20;
/// The most bytes of a subject.
pub const SUBJECT_BYTES_MAX: usize = 1024;
/// The most incompatibilities that one comparison reports.
pub const INCOMPATIBILITIES_MAX: usize = 20;

/// The most values of a JSON schema or a JSON payload. Each takes 12 bytes of memory, and so does each name.
pub const JSON_VALUES_MAX: usize = 1 << 20;
/// The most subschemas of a JSON schema, with those that it uses of its references.
pub const JSON_SUBSCHEMAS_MAX: usize = 100_000;
/// The longest chain of subschemas that a JSON schema applies to one value, through `$ref`, `allOf` and the like.
pub const JSON_CHAIN_MAX: usize = 100;
/// The most subschemas that validation may be inside at once: the sum of those chains along a path into the payload.
pub const JSON_VALIDATION_DEPTH_MAX: usize = 400;
/// The deepest nesting of subschemas, through references too, at which two JSON schemas may differ.
pub const JSON_COMPARISON_DEPTH_MAX: usize = 200;

/// The most scalars of a [`Shape`](crate::shape::Shape), each of which is a column of a table.
pub const SHAPE_SCALARS_MAX: usize = 2000;

/// The deepest nesting of structs, lists and maps in a shape. Each takes up to three levels of a table's JSON.
pub const SHAPE_DEPTH_MAX: usize = 32;

/// The most bytes of a field's name in a shape.
pub const SHAPE_NAME_BYTES_MAX: usize = 255;
