//! Turns JSON values into keys or values with the latest schema of a subject.

use ottla_schemas::limits::budget_for;
use ottla_schemas::store::{Deleted, Selector, Subject};
use ottla_schemas::{Json, Schema};
use serde_json::Value;

use crate::client::RegistryClient;
use crate::error::RegistryError;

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

    /// Returns the subject that has the schema. A registry may have found it in another context than the requested one.
    pub fn subject(&self) -> &Subject {
        &self.subject
    }

    /// Returns the schema id and the payload for one JSON value. The error names the field that does not fit.
    pub fn encode_text(&self, text: &str) -> Result<Vec<u8>, String> {
        Json::parse(text.as_bytes()).map_err(|error| format!("is not one JSON value: {error}"))?;
        let misfit = |error| format!("does not fit version {} of {}: {error}", self.version, self.subject);
        self.schema.encode(self.id, text, &budget_for(text.len())).map_err(misfit)
    }

    /// As [`Self::encode_text`], but a word that is not JSON is taken as a string.
    pub fn encode_key(&self, text: &str) -> Result<Vec<u8>, String> {
        let is_word = !text.trim_start().starts_with(['{', '[', '"']) && text.parse::<Value>().is_err();
        if is_word { self.encode_text(&Value::from(text).to_string()) } else { self.encode_text(text) }
    }
}
