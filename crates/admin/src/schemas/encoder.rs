//! Turns JSON values into keys or values with the latest schema of a subject.

use ottla_schemas::store::{Deleted, Selector, Subject};
use ottla_schemas::{Format, Schema};
use serde_json::Value;

use super::client::RegistryClient;
use super::error::RegistryError;

/// The length of the magic byte and the schema id.
const PREFIX_BYTES: usize = 5;

/// One version of a subject, ready to encode.
#[derive(Debug)]
pub struct Encoder {
    subject: Subject,
    version: i32,
    id: i32,
    schema: Schema,
}

impl Encoder {
    /// Fetches the latest version of a subject, with its references.
    pub fn latest(client: &RegistryClient, subject: &Subject) -> Result<Self, RegistryError> {
        let found = client.version(subject, Selector::Latest, Deleted::Hidden)?;
        let (schema, _) = client.parse(&found.definition, found.subject.context())?;
        Ok(Self { subject: found.subject, version: found.version, id: found.id, schema })
    }

    /// Returns the schema id and the payload for a value. The error names the field that does not fit.
    pub fn encode(&self, value: &Value) -> Result<Vec<u8>, String> {
        let misfit = |error| format!("does not fit version {} of {}: {error}", self.version, self.subject);
        self.schema.encode(self.id, value).map_err(misfit)
    }

    /// As [`Self::encode`], for the text of one JSON value.
    pub fn encode_text(&self, text: &str) -> Result<Vec<u8>, String> {
        let value = serde_json::from_str(text).map_err(|error| format!("is not one JSON value: {error}"))?;
        let mut bytes = self.encode(&value)?;
        if self.schema.format() == Format::Json {
            // Printing the parsed value would round long numbers.
            bytes.splice(PREFIX_BYTES.., text.trim().bytes());
        }
        Ok(bytes)
    }

    /// As [`Self::encode_text`], but a word that is not JSON is taken as a string.
    pub fn encode_key(&self, text: &str) -> Result<Vec<u8>, String> {
        let is_word = !text.trim_start().starts_with(['{', '[', '"']) && text.parse::<Value>().is_err();
        if is_word { self.encode(&text.into()) } else { self.encode_text(text) }
    }
}
