//! The error of this crate, and the access to JSON that reports it.

use ottla_schemas::{PayloadError, SchemaError};
use serde_json::Value;

/// The reason why a record, a config or a table's file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub String);

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl From<PayloadError> for Error {
    fn from(error: PayloadError) -> Self {
        Self(error.0)
    }
}

impl From<SchemaError> for Error {
    fn from(error: SchemaError) -> Self {
        Self(error.0)
    }
}

/// Returns a member that an object must have.
pub(crate) fn member<'a, T>(
    object: &'a Value,
    name: &str,
    read: impl Fn(&'a Value) -> Option<T>,
) -> Result<T> {
    read(&object[name]).ok_or_else(|| Error(format!("the field {name} is missing or invalid")))
}

/// Reads a non-negative 32-bit id. It is returned as `i64`, so that counting up from it cannot overflow.
pub(crate) fn as_id(value: &Value) -> Option<i64> {
    value.as_i64().filter(|id| (0..=i32::MAX.into()).contains(id))
}

/// Returns the items of an array, or none for any other value.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
