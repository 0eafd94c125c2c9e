//! The terms and errors that the three formats share.

use std::fmt;

use ottla_budget::OverBudget;

/// The language of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    /// Apache Avro.
    #[default]
    Avro,
    /// Protocol Buffers, in proto2, proto3 or an edition.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Format {
    /// Every format.
    pub const ALL: [Self; 3] = [Self::Json, Self::Protobuf, Self::Avro];

    /// Returns the value of `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    /// Parses a value of `schemaType`, in any case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Where the text of a schema comes from, which decides how strictly it is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A caller wants to register it.
    New,
    /// A registry has accepted it, possibly under older rules. Invalid defaults and names are tolerated.
    Stored,
}

/// A schema that another one references, directly or through others. In a list, a schema follows its own references.
#[derive(Clone, Copy, Debug)]
pub struct Import<'a> {
    /// The import path, the Avro full name or the `$ref`.
    pub name: &'a str,
    /// The stored text.
    pub text: &'a str,
}

/// The value of `compatibilityPolicy`, which only JSON Schema uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// The reader must accept every value that the writer accepts.
    #[default]
    Strict,
    /// Optional properties may also be added to an open object and removed from a closed one, and an open object may
    /// be closed.
    Lenient,
}

/// The reason why a text is not a valid schema, with the place where that is known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SchemaError(pub String);

/// The reason why a payload or a JSON value does not fit a schema, with the field where that is known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PayloadError(pub String);

impl From<OverBudget> for SchemaError {
    fn from(cause: OverBudget) -> Self {
        Self(format!("the schema is too large or too complex: {cause}"))
    }
}

impl From<OverBudget> for PayloadError {
    fn from(cause: OverBudget) -> Self {
        Self(format!("the payload is too large to validate: {cause}"))
    }
}

/// One reason why a reader's schema cannot read the records of a writer's schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The rule that is broken, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub rule: &'static str,
    /// The field or type, such as `Order.items.price`.
    pub path: String,
    /// What is wrong, in terms of "the reader" and "the writer".
    pub description: String,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}: {}", self.rule, self.path, self.description)
    }
}

/// Returns the text of a file without its byte order mark.
pub(crate) fn without_bom(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}
