//! The limits on schemas and payloads. `docs/limits.md` lists them.

/// The deepest nesting of a schema's text: objects and arrays in JSON, or braces in a `.proto` file.
pub const SCHEMA_DEPTH_MAX: usize = 100;
/// The most bytes of a name in a Protobuf schema, with its package and the messages around it.
pub const PROTOBUF_NAME_BYTES_MAX: usize = 1024;
/// The most parts of a Protobuf package's name.
pub const PROTOBUF_PACKAGE_PARTS_MAX: usize = 32;
/// The size of a Protobuf schema with its imports, if each declaration, use of a type and value of an option counts as
/// 64 bytes and its full name.
pub const PROTOBUF_EXPANDED_BYTES_MAX: usize = 32 << 20;
/// The most ranges in one `extensions` statement that has options.
pub const PROTOBUF_RANGES_WITH_OPTIONS_MAX: usize = 8;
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
pub const REFERENCES_MAX: usize = 256;
/// The most bytes of the schemas that one schema references, directly or through others.
pub const REFERENCED_BYTES_MAX: usize = 8 << 20;
/// The most bytes of a subject.
pub const SUBJECT_BYTES_MAX: usize = 1024;
/// The most incompatibilities that one comparison reports.
pub const INCOMPATIBILITIES_MAX: usize = 20;
/// The work that the comparisons of one request may do. A step is about 20 ns, so this is about two seconds.
pub const COMPARISON_STEPS_MAX: u64 = 100_000_000;

/// The most subschemas of a JSON schema, with those that it uses of its references.
pub const JSON_SUBSCHEMAS_MAX: usize = 100_000;
/// The longest chain of subschemas that a JSON schema applies to one value, through `$ref`, `allOf` and the like.
pub const JSON_CHAIN_MAX: usize = 100;
/// The most subschemas that such chains apply to one value, each counted once for every path to it.
pub const JSON_FAN_OUT_MAX: u64 = 100_000;
/// The most subschemas that validation may be inside at once: the sum of those chains along a path into the payload.
pub const JSON_VALIDATION_DEPTH_MAX: usize = 400;
/// The work that validating one JSON payload may take, in steps of about 20 ns.
pub const JSON_VALIDATION_STEPS_MAX: u64 = 50_000_000;
/// The deepest nesting of subschemas, through references too, at which two JSON schemas may differ.
pub const JSON_COMPARISON_DEPTH_MAX: usize = 200;
/// The most bytes of a regular expression in a JSON schema.
pub const PATTERN_BYTES_MAX: usize = 8 << 10;
/// The most bytes that a regular expression is compiled to.
pub const PATTERN_COMPILED_BYTES_MAX: usize = 4 << 20;
/// The most bytes that all regular expressions of a schema are compiled to. Each counts for at least 8 KiB.
pub const PATTERNS_COMPILED_BYTES_MAX: usize = 32 << 20;
/// The most times that a match with look-around or back-references backtracks. Beyond it, the record is invalid.
pub const PATTERN_BACKTRACKS_MAX: usize = 10_000;

/// The work that is left to the comparisons of a request. Counting steps bounds their time without a clock.
#[derive(Debug)]
pub struct Budget {
    steps: u64,
}

/// A comparison needs more work than [`COMPARISON_STEPS_MAX`], or deeper recursion than its format allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the schemas are too large or too complex to compare within the limit of about two seconds")]
pub struct OverBudget;

impl Default for Budget {
    fn default() -> Self {
        Self { steps: COMPARISON_STEPS_MAX }
    }
}

impl Budget {
    /// Charges work before it is done.
    pub fn spend(&mut self, steps: u64) -> Result<(), OverBudget> {
        self.steps = self.steps.checked_sub(steps).ok_or(OverBudget)?;
        Ok(())
    }
}
