//! Writes schemas and lists as the parameters `format`, `referenceFormat`, `offset` and `limit` request.

use std::sync::Arc;

use bytes::Bytes;
use ottla_schemas::store::{
    Catalog, Code, Definition, Reference, StoreError, StoredSchema, Subject, Version,
};
use ottla_schemas::{Budget, Format, JsonObject, OverBudget, SchemaError};
use serde::Serialize;

use crate::call::Params;
use crate::error::ApiError;

/// The most bytes of a list.
const LIST_BYTES_MAX: usize = 32 << 20;

pub struct Reply<'a> {
    pub catalog: &'a Catalog,
    pub params: &'a Params,
    pub budget: &'a Budget,
}

/// Returns the error for a parameter of Confluent's that would change the response.
pub fn unsupported(parameter: &str) -> ApiError {
    ApiError::new(422, format!("The parameter {parameter} is not supported"))
}

/// Returns whether the parameters request more than the stored form of a schema.
pub fn changes_schema(params: &Params) -> bool {
    ["format", "referenceFormat", "findTags"]
        .iter()
        .any(|name| params.text(name).is_some_and(|it| !it.is_empty()))
}

/// Returns the parameter `format` in lower case, unless it is one that would change a schema and is not supported.
pub fn format_name(params: &Params, format: Format) -> Result<String, ApiError> {
    let name = params.text("format").unwrap_or_default().trim().to_ascii_lowercase();
    match (format, &*name) {
        (_, "logical") | (Format::Protobuf, "ignore_extensions") => {
            Err(unsupported(&format!("format={name}")))
        }
        _ => Ok(name),
    }
}

impl Reply<'_> {
    /// Returns a schema in the requested form.
    pub fn definition(&self, schema: &Arc<StoredSchema>) -> Result<Definition, ApiError> {
        let (mut definition, params) = (schema.definition.clone(), self.params);
        if params.all("findTags").any(|it| !it.is_empty()) && definition.may_have_tags() {
            return Err(unsupported("findTags"));
        }
        let name = format_name(params, definition.format)?;
        if matches!(
            (definition.format, &*name),
            (Format::Protobuf, "serialized") | (Format::Avro, "resolved")
        ) {
            let print = || {
                Ok::<_, SchemaError>(self.catalog.parse(schema, self.budget)?.formatted(&name, self.budget)?)
            };
            let invalid = |cause| {
                StoreError::new(Code::InvalidSchema, format!("Invalid schema {}: {cause}", schema.id))
            };
            if let Some(text) = print().map_err(invalid)? {
                // The response escapes the text, and grows by doubling.
                self.budget.allocate(4 * text.len()).map_err(StoreError::from)?;
                definition.text = text.into();
            }
        }
        if params.text("referenceFormat").is_some_and(|it| it.eq_ignore_ascii_case("qualified")) {
            let qualified = |it: &Reference| Reference {
                subject: Subject::relative(&it.subject, &schema.context).to_string(),
                ..it.clone()
            };
            definition.references = definition.references.iter().map(qualified).collect();
        }
        Ok(definition)
    }

    pub fn text(&self, schema: &Arc<StoredSchema>) -> Result<Bytes, ApiError> {
        Ok(Bytes::copy_from_slice(self.definition(schema)?.text.as_bytes()))
    }

    pub fn version(&self, subject: &Subject, version: &Version) -> Result<JsonObject, ApiError> {
        Ok(version_json(subject, version, &self.definition(&version.schema)?))
    }

    /// Returns the response to a registration.
    pub fn registered(&self, Version { number, schema, .. }: &Version) -> Result<JsonObject, ApiError> {
        let head = JsonObject::default().with("id", schema.id).with("version", number);
        Ok(self.definition(schema)?.write(head.with("guid", schema.guid.to_string())))
    }

    /// Returns the part of a list that `offset` and `limit` select. A negative limit means none.
    pub fn list<T, W: Serialize>(
        &self,
        items: impl Iterator<Item = T>,
        write: impl Fn(T) -> W,
    ) -> Result<Bytes, ApiError> {
        let count =
            |name| self.params.number::<i64>(name).map(|it| it.and_then(|it| usize::try_from(it).ok()));
        let mut body = b"[".to_vec();
        for item in items.skip(count("offset")?.unwrap_or(0)).take(count("limit")?.unwrap_or(usize::MAX)) {
            let start = body.len();
            if start > LIST_BYTES_MAX {
                let message = format!(
                    "The list exceeds {LIST_BYTES_MAX} bytes. Request it in parts, with offset and limit"
                );
                return Err(StoreError::new(Code::TooLarge, message).into());
            } else if start > 1 {
                body.push(b',');
            }
            serde_json::to_writer(&mut body, &write(item)).expect("invariant: an item can be printed");
            self.budget.allocate(3 * (body.len() - start)).map_err(too_long)?;
        }
        body.push(b']');
        // A filter that has used up the budget has left out items.
        self.budget.spend(1).map_err(too_long)?;
        Ok(body.into())
    }
}

fn too_long(cause: OverBudget) -> StoreError {
    StoreError::new(Code::TooLarge, format!("Cannot build the list: {cause}. Request it in parts"))
}

pub fn version_json(subject: &Subject, version: &Version, definition: &Definition) -> JsonObject {
    let Version { number, schema, is_deleted } = version;
    let head =
        JsonObject::default().with("subject", subject.as_str()).with("version", number).with("id", schema.id);
    let object = definition.write(head.with("guid", schema.guid.to_string()));
    if *is_deleted { object.with("deleted", true) } else { object }
}
