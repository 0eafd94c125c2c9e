//! The errors of the registry's API.

use ottla_budget::OverBudget;

use crate::format::SchemaError;

/// Confluent's `error_code`. Its first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each name says what the code means")]
pub enum Code {
    /// The change needs [`Authority::Registry`](super::Authority::Registry).
    NeedsAuthority = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoLevel = 40408,
    NoMode = 40409,
    Incompatible = 409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    IdMismatch = 42207,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRuleSet = 42210,
    ContextNotEmpty = 42211,
}

/// The reason why a request is rejected. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    /// The code.
    pub code: Code,
    /// The message. Clients match the beginning of some, which therefore have Confluent's wording.
    pub message: String,
}

impl StoreError {
    /// Returns an error.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Returns the error for a schema id or guid that no version has.
    pub fn schema_not_found(key: impl std::fmt::Display) -> Self {
        Self::new(Code::SchemaNotFound, format!("Schema {key} not found"))
    }

    /// Returns the error for a schema that no version of a subject has.
    pub fn no_match() -> Self {
        Self::new(Code::SchemaNotFound, "Schema not found")
    }

    /// Returns the error for a schema or a config above `schema.registry.max.schema.bytes`.
    pub(super) fn too_large(what: &str, bytes: usize, bytes_max: usize) -> Self {
        Self::new(
            Code::TooLarge,
            format!("{what} {bytes} bytes; schema.registry.max.schema.bytes is {bytes_max}"),
        )
    }

    pub(super) fn not_permitted(message: impl Into<String>) -> Self {
        Self::new(Code::NotPermitted, message)
    }

    pub(super) fn subject_not_found(subject: impl std::fmt::Display) -> Self {
        Self::new(Code::SubjectNotFound, format!("Subject '{subject}' not found."))
    }

    pub(super) fn version_not_found(version: i32) -> Self {
        Self::new(Code::VersionNotFound, format!("Version {version} not found."))
    }

    pub(super) fn invalid_schema(cause: impl std::fmt::Display) -> Self {
        Self::new(Code::InvalidSchema, format!("Invalid schema: {cause}"))
    }

    pub(super) fn invalid_version(version: impl std::fmt::Display) -> Self {
        let allowed = "Allowed values are between [1, 2^31-1] and the string \"latest\"";
        let message = format!("The specified version '{version}' is not a valid version id. {allowed}");
        Self::new(Code::InvalidVersion, message)
    }

    /// Returns whether a record that this instance has not read yet could change the result.
    pub fn may_be_stale(&self) -> bool {
        self.code as i32 / 100 == 404
    }
}

impl From<SchemaError> for StoreError {
    fn from(error: SchemaError) -> Self {
        Self::invalid_schema(error)
    }
}

impl From<OverBudget> for StoreError {
    fn from(cause: OverBudget) -> Self {
        SchemaError::from(cause).into()
    }
}
