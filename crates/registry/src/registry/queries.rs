//! The requests that only read the registry, and their responses.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_schemas::store::{
    Against, Catalog, Code, Deleted, Selector, StoreError, StoredSchema, Subject, Version,
};
use ottla_schemas::{Format, SchemaKey};
use serde_json::{Map, Value, json};

use super::registration;
use crate::call::{Call, Params, json_body};
use crate::error::ApiError;

/// The most bytes of a list.
const LIST_BYTES_MAX: usize = 32 << 20;

pub enum Query {
    Contexts,
    /// A context ends with its last version, so deleting it only checks that it has none.
    DeleteContext(String),
    Config(Subject),
    Mode(Subject),
    /// The subjects, or the versions of the subjects, with this prefix.
    Subjects(String),
    Schemas(String),
    /// A schema, and the subject of the record that names it.
    Schema(SchemaKey, Subject, SchemaView),
    Versions(Subject),
    Version(Subject, Selector, VersionView),
    WithMetadata(Subject),
    Find(Subject),
    Check(Subject, Against),
}

#[derive(Clone, Copy)]
pub enum SchemaView {
    Whole,
    Text,
    Versions,
    Subjects,
    Ids,
}

#[derive(Clone, Copy)]
pub enum VersionView {
    Whole,
    Text,
    Referrers,
}

/// The work of a query, which decides its thread.
#[derive(Clone, Copy)]
pub enum Cost {
    Small,
    /// It parses a schema, or scans the catalog.
    Large,
    Comparison,
}

impl Query {
    pub fn cost(&self, params: &Params) -> Cost {
        match self {
            Self::Check(..) => Cost::Comparison,
            Self::Config(_) | Self::Mode(_) => Cost::Small,
            Self::Schema(.., SchemaView::Whole | SchemaView::Text)
            | Self::Version(.., VersionView::Whole | VersionView::Text)
                if params.text("format").is_none_or(str::is_empty) =>
            {
                Cost::Small
            }
            _ => Cost::Large,
        }
    }

    /// Returns whether the query is cheap, and a successful response stays true until a permanent deletion.
    pub fn is_immutable(&self, params: &Params) -> bool {
        matches!((self, self.cost(params)), (Self::Schema(..), Cost::Small)) && !params.flag("fetchMaxId")
    }

    pub fn run(&self, catalog: &Catalog, call: &Call, schema_bytes_max: usize) -> Result<Bytes, ApiError> {
        let params = &call.params;
        // The second spelling is that of Confluent's Python client.
        let is_only_deleted = params.flag("deletedOnly") || params.flag("deleted_only");
        let deleted =
            if params.flag("deleted") || is_only_deleted { Deleted::Included } else { Deleted::Hidden };
        let reply = Reply { catalog, params };
        let value = match self {
            Self::Contexts => {
                let prefix = params.text("contextPrefix").unwrap_or_default();
                return reply
                    .list(catalog.contexts().into_iter().filter(|it| it.starts_with(prefix)), |it| {
                        json!(it)
                    });
            }
            Self::DeleteContext(name) if catalog.contexts().contains(&name.as_str()) => {
                let message = format!("The context '{name}' is not empty. Delete its subjects permanently.");
                return Err(StoreError::new(Code::ContextNotEmpty, message).into());
            }
            Self::DeleteContext(_) => json!({}),
            Self::Config(scope) if params.flag("defaultToGlobal") => {
                catalog.config(scope).fields().clone().into()
            }
            Self::Config(scope) => catalog.own_config(scope)?.fields().clone().into(),
            Self::Mode(scope) if params.flag("defaultToGlobal") => {
                json!({ "mode": catalog.mode(scope).name() })
            }
            Self::Mode(scope) => json!({ "mode": catalog.own_mode(scope)?.name() }),
            Self::Subjects(prefix) => {
                let is_listed = |versions: &[Version]| match is_only_deleted {
                    true => versions.iter().all(|it| it.is_deleted),
                    false => versions.iter().any(|it| deleted.admits(it)),
                };
                let subjects =
                    catalog.subjects().filter(|(it, versions)| it.has_prefix(prefix) && is_listed(versions));
                return reply.list(subjects, |(subject, _)| json!(subject.as_str()));
            }
            Self::Schemas(prefix) => {
                let subjects = catalog.subjects().filter(|(subject, _)| subject.has_prefix(prefix));
                let versions = subjects.flat_map(|(subject, versions)| {
                    let latest = versions
                        .iter()
                        .rposition(|it| deleted.admits(it))
                        .filter(|_| params.flag("latestOnly"));
                    versions[latest.unwrap_or(0)..]
                        .iter()
                        .filter(|it| deleted.admits(it))
                        .map(move |it| (subject, it))
                });
                return reply.list(versions, |(subject, version)| version_json(subject, version).into());
            }
            Self::Schema(key, subject, view) => {
                return reply.schema(*key, &catalog.resolve_alias(subject), *view, deleted);
            }
            Self::Versions(subject) => {
                let versions = catalog.visible_versions(&catalog.resolve_alias(subject), deleted)?;
                return reply.list(versions.iter().filter(|it| it.is_deleted || !is_only_deleted), |it| {
                    json!(it.number)
                });
            }
            Self::Version(subject, selector, view) => {
                let subject = catalog.resolve_alias(subject);
                let version = catalog.version(&subject, *selector, deleted)?;
                match view {
                    VersionView::Whole => reply.version(&subject, version)?,
                    VersionView::Text => return reply.text(&version.schema),
                    VersionView::Referrers => {
                        let referrers = catalog.referrers(&subject, |number| number == version.number);
                        let ids = referrers.filter(|(_, it)| deleted.admits(it)).map(|(_, it)| it.schema.id);
                        return reply.list(BTreeSet::from_iter(ids).into_iter(), Value::from);
                    }
                }
            }
            Self::WithMetadata(subject) => {
                let subject = catalog.resolve_alias(subject);
                let wanted = || params.all("key").zip(params.all("value"));
                let has_all = |it: &&Version| {
                    wanted().all(|(key, value)| it.schema.definition.property(key) == Some(value))
                };
                let found = catalog.visible_versions(&subject, deleted)?.into_iter().rfind(has_all);
                reply.version(
                    &subject,
                    found.ok_or_else(|| StoreError::new(Code::SchemaNotFound, "Schema not found"))?,
                )?
            }
            Self::Find(subject) => {
                let subject = catalog.resolve_alias(subject);
                reply.version(
                    &subject,
                    catalog.find(&subject, &registration(call, schema_bytes_max)?, deleted)?,
                )?
            }
            Self::Check(subject, against) => {
                let (request, is_verbose) = (registration(call, schema_bytes_max)?, params.flag("verbose"));
                let messages =
                    match catalog.check_compatibility(&catalog.resolve_alias(subject), &request, *against) {
                        Err(error) if is_verbose && error.code == Code::InvalidSchema => vec![error.message],
                        checked => checked?,
                    };
                match is_verbose || !messages.is_empty() {
                    true => json!({ "is_compatible": messages.is_empty(), "messages": messages }),
                    false => json!({ "is_compatible": true }),
                }
            }
        };
        Ok(json_body(&value))
    }
}

/// Writes responses as the parameters `format`, `offset` and `limit` request.
struct Reply<'a> {
    catalog: &'a Catalog,
    params: &'a Params,
}

impl Reply<'_> {
    fn schema(
        &self,
        key: SchemaKey,
        subject: &Subject,
        view: SchemaView,
        deleted: Deleted,
    ) -> Result<Bytes, ApiError> {
        let catalog = self.catalog;
        let schemas = match key {
            SchemaKey::Id(id) => catalog.schema_for(subject, id).map_or(&[][..], std::slice::from_ref),
            SchemaKey::Guid(guid) => catalog.schemas_with_guid(guid),
        };
        let schema = schemas.first().ok_or_else(|| StoreError::schema_not_found(key))?;
        let versions = || {
            let visible = catalog.versions_of(schema).filter(|(_, version)| deleted.admits(version));
            BTreeSet::from_iter(visible.map(|(subject, version)| (subject.as_str(), version.number)))
                .into_iter()
        };
        match view {
            SchemaView::Whole => {
                let mut object = Map::new();
                schema.definition.write_json(&mut object);
                if self.params.flag("fetchMaxId") {
                    object.insert("maxId".into(), catalog.highest_id(&schema.context).into());
                }
                Ok(json_body(&self.formatted(object, schema)?))
            }
            SchemaView::Text => self.text(schema),
            SchemaView::Versions => {
                self.list(versions(), |(name, number)| json!({ "subject": name, "version": number }))
            }
            SchemaView::Subjects => {
                self.list(BTreeSet::from_iter(versions().map(|it| it.0)).into_iter(), Value::from)
            }
            SchemaView::Ids => {
                self.list(schemas.iter(), |it| json!({ "context": &*it.context, "id": it.id }))
            }
        }
    }

    fn version(&self, subject: &Subject, version: &Version) -> Result<Value, ApiError> {
        self.formatted(version_json(subject, version), &version.schema)
    }

    fn formatted(
        &self,
        mut object: Map<String, Value>,
        schema: &Arc<StoredSchema>,
    ) -> Result<Value, ApiError> {
        object.extend(self.other_text(schema)?.map(|text| ("schema".to_owned(), text.into())));
        Ok(object.into())
    }

    fn text(&self, schema: &Arc<StoredSchema>) -> Result<Bytes, ApiError> {
        Ok(self.other_text(schema)?.unwrap_or_else(|| schema.definition.text.clone()).into())
    }

    /// Returns the schema in the requested format, unless that is the stored text.
    fn other_text(&self, schema: &Arc<StoredSchema>) -> Result<Option<String>, ApiError> {
        let name = self.params.text("format").unwrap_or_default().to_ascii_lowercase();
        if !matches!(
            (schema.definition.format, &*name),
            (Format::Protobuf, "serialized") | (Format::Avro, "resolved")
        ) {
            return Ok(None);
        }
        let invalid =
            |cause| StoreError::new(Code::InvalidSchema, format!("Invalid schema {}: {cause}", schema.id));
        Ok(self.catalog.parse(schema).map_err(invalid)?.formatted(&name))
    }

    /// Returns the part of a list that `offset` and `limit` select. A negative limit means none.
    fn list<T>(&self, items: impl Iterator<Item = T>, write: impl Fn(T) -> Value) -> Result<Bytes, ApiError> {
        let count =
            |name| self.params.number::<i64>(name).map(|it| it.and_then(|it| usize::try_from(it).ok()));
        let mut body = b"[".to_vec();
        for item in items.skip(count("offset")?.unwrap_or(0)).take(count("limit")?.unwrap_or(usize::MAX)) {
            if body.len() > LIST_BYTES_MAX {
                let message = format!(
                    "The list exceeds {LIST_BYTES_MAX} bytes. Request it in parts, with offset and limit"
                );
                return Err(StoreError::new(Code::TooLarge, message).into());
            } else if body.len() > 1 {
                body.push(b',');
            }
            body.extend_from_slice(&json_body(&write(item)));
        }
        body.push(b']');
        Ok(body.into())
    }
}

fn version_json(subject: &Subject, Version { number, schema, is_deleted }: &Version) -> Map<String, Value> {
    let fields = [
        ("subject", json!(subject.as_str())),
        ("version", json!(number)),
        ("id", json!(schema.id)),
        ("guid", json!(schema.guid.to_string())),
    ];
    let mut object = Map::from_iter(fields.map(|(name, value)| (name.to_owned(), value)));
    schema.definition.write_json(&mut object);
    object.extend(is_deleted.then(|| ("deleted".to_owned(), true.into())));
    object
}
