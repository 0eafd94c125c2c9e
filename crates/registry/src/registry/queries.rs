//! The requests that only read the registry, and their responses.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_schemas::store::{Against, Catalog, Code, Deleted, Selector, StoreError, Subject, Version};
use ottla_schemas::{Budget, CompactJson, JsonObject, SchemaKey};
use serde_json::json;

use super::changes::registration;
use super::reply::{Reply, changes_schema, unsupported, version_json};
use crate::call::{Call, Params};
use crate::error::ApiError;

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

impl Query {
    /// Returns whether the query neither parses a schema nor scans the catalog, and so needs no other thread.
    pub fn is_small(&self, params: &Params) -> bool {
        match self {
            Self::Config(_) | Self::Mode(_) => true,
            Self::Schema(.., SchemaView::Whole | SchemaView::Text)
            | Self::Version(.., VersionView::Whole | VersionView::Text) => !changes_schema(params),
            _ => false,
        }
    }

    /// Returns whether the query is small, and a successful response stays true until a permanent deletion.
    pub fn is_immutable(&self, params: &Params) -> bool {
        matches!(self, Self::Schema(..)) && self.is_small(params) && !params.flag("fetchMaxId")
    }

    pub fn run(
        &self,
        catalog: &Catalog,
        call: &Call,
        schema_bytes_max: usize,
        budget: &Budget,
    ) -> Result<Bytes, ApiError> {
        let params = &call.params;
        // The second spelling is that of Confluent's Python client.
        let is_only_deleted = params.flag("deletedOnly") || params.flag("deleted_only");
        let deleted =
            if params.flag("deleted") || is_only_deleted { Deleted::Included } else { Deleted::Hidden };
        let reply = Reply { catalog, params, budget };
        let object = match self {
            Self::Contexts => {
                let prefix = params.text("contextPrefix").unwrap_or_default();
                return reply
                    .list(catalog.contexts().into_iter().filter(|it| it.starts_with(prefix)), |it| it);
            }
            Self::DeleteContext(name) if catalog.contexts().contains(&name.as_str()) => {
                let message = format!("The context '{name}' is not empty. Delete its subjects permanently.");
                return Err(StoreError::new(Code::ContextNotEmpty, message).into());
            }
            Self::DeleteContext(_) => JsonObject::default(),
            Self::Config(scope) if params.flag("defaultToGlobal") => catalog.config(scope).to_json(),
            Self::Config(scope) => catalog.own_config(scope)?.to_json(),
            Self::Mode(scope) if params.flag("defaultToGlobal") => {
                JsonObject::default().with("mode", catalog.mode(scope).name())
            }
            Self::Mode(scope) => JsonObject::default().with("mode", catalog.own_mode(scope)?.name()),
            Self::Subjects(prefix) => {
                let is_listed = |versions: &[Version]| match is_only_deleted {
                    true => versions.iter().all(|it| it.is_deleted),
                    false => versions.iter().any(|it| deleted.admits(it)),
                };
                let subjects =
                    catalog.subjects().filter(|(it, versions)| it.has_prefix(prefix) && is_listed(versions));
                return reply.list(subjects, |(subject, _)| subject.as_str());
            }
            Self::Schemas(prefix) => return schemas(&reply, prefix, deleted),
            Self::Schema(key, subject, view) => {
                return schema(&reply, *key, &catalog.resolve_alias(subject), *view, deleted);
            }
            Self::Versions(subject) => {
                let subject = catalog.resolve_alias(subject);
                let versions = catalog.visible_versions(&subject, deleted)?;
                if params.flag("deletedAsNegative") {
                    let all = catalog.versions(subject.as_str()).iter();
                    return reply.list(all, |it| if it.is_deleted { -it.number } else { it.number });
                }
                return reply
                    .list(versions.iter().filter(|it| it.is_deleted || !is_only_deleted), |it| it.number);
            }
            Self::Version(subject, selector, VersionView::Referrers) => {
                let subject = catalog.resolve_alias(subject);
                let version = catalog.version(&subject, *selector, deleted)?;
                let referrers = catalog.referrers(&subject, |number| number == version.number);
                let ids = referrers.filter(|(_, it)| deleted.admits(it)).map(|(_, it)| it.schema.id);
                return reply.list(BTreeSet::from_iter(ids).into_iter(), |id| id);
            }
            Self::Version(subject, selector, view) => {
                let find = |subject: &Subject| catalog.version(subject, *selector, deleted);
                let (subject, version) = catalog.in_any_context(&catalog.resolve_alias(subject), find)?;
                if matches!(view, VersionView::Text) {
                    return reply.text(&version.schema);
                }
                reply.version(&subject, version)?
            }
            Self::WithMetadata(subject) => {
                let subject = catalog.resolve_alias(subject);
                reply
                    .version(&subject, with_metadata(&reply, catalog.visible_versions(&subject, deleted)?)?)?
            }
            Self::Find(subject) => {
                let request = registration(call, schema_bytes_max, budget)?;
                let find = |subject: &Subject| catalog.find(subject, &request, deleted, budget);
                let found = catalog.in_any_context(&catalog.resolve_alias(subject), find);
                // The errors of other contexts are dropped, but that of the budget must not become "not found".
                let (subject, version) =
                    found.map_err(|error| budget.failure().map_or(error, StoreError::from))?;
                reply.version(&subject, version)?
            }
            Self::Check(subject, against) => {
                let (request, is_verbose) =
                    (registration(call, schema_bytes_max, budget)?, params.flag("verbose"));
                let messages = match catalog.check_compatibility(
                    &catalog.resolve_alias(subject),
                    &request,
                    *against,
                    budget,
                ) {
                    Err(error)
                        if is_verbose && error.code == Code::InvalidSchema && budget.failure().is_none() =>
                    {
                        vec![error.message]
                    }
                    checked => checked?,
                };
                let verdict = JsonObject::default().with("is_compatible", messages.is_empty());
                if is_verbose || !messages.is_empty() { verdict.with("messages", messages) } else { verdict }
            }
        };
        Ok(object.into_bytes().into())
    }
}

/// Lists the versions of the subjects with a prefix, or of those for which an alias with it stands.
fn schemas(reply: &Reply<'_>, prefix: &str, deleted: Deleted) -> Result<Bytes, ApiError> {
    let Reply { catalog, params, budget } = *reply;
    if let Some(name) =
        ["resourceType", "associationType", "lifecycle"].into_iter().find(|it| params.text(it).is_some())
    {
        return Err(unsupported(name));
    }
    let mut aliases = BTreeMap::<_, Vec<_>>::new();
    for (alias, target) in
        catalog.aliases().take_while(|_| params.flag("aliases")).filter(|it| it.0.has_prefix(prefix))
    {
        aliases.entry(target).or_default().push(alias.as_str());
    }
    let (rule_type, is_only_latest) =
        (params.text("ruleType").unwrap_or_default(), params.flag("latestOnly"));
    let has_rule = |Version { schema, .. }: &Version| {
        rule_type.is_empty()
            || (budget.spend(schema.definition.attachment_bytes() as u64 / 4).is_ok()
                && schema.definition.has_rule_of_type(rule_type))
    };
    let subjects = catalog
        .subjects()
        .filter(|(subject, _)| subject.has_prefix(prefix) || aliases.contains_key(*subject));
    let versions = subjects.flat_map(|(subject, versions)| {
        let latest = versions.iter().rposition(|it| deleted.admits(it)).filter(|_| is_only_latest);
        versions[latest.unwrap_or(0)..]
            .iter()
            .filter(|it| deleted.admits(it) && has_rule(it))
            .map(move |it| (subject, it))
    });
    reply.list(versions, |(subject, version)| {
        let object = version_json(subject, version, &version.schema.definition);
        CompactJson::from(
            aliases.get(subject).into_iter().fold(object, |object, names| object.with("aliases", names)),
        )
    })
}

fn schema(
    reply: &Reply<'_>,
    key: SchemaKey,
    subject: &Subject,
    view: SchemaView,
    deleted: Deleted,
) -> Result<Bytes, ApiError> {
    let catalog = reply.catalog;
    let schemas = match key {
        SchemaKey::Id(id) => catalog.schema_for(subject, id).map_or(&[][..], std::slice::from_ref),
        SchemaKey::Guid(guid) => catalog.schemas_with_guid(guid),
    };
    let schema = schemas.first().ok_or_else(|| StoreError::schema_not_found(key))?;
    let versions = || {
        let visible = catalog.versions_of(schema).filter(|(_, version)| deleted.admits(version));
        BTreeSet::from_iter(visible.map(|(subject, version)| (subject.as_str(), version.number))).into_iter()
    };
    match view {
        SchemaView::Whole => {
            let mut object = reply.definition(schema)?.write(JsonObject::default());
            if reply.params.flag("fetchMaxId") {
                object.put("maxId", catalog.highest_id(&schema.context));
            }
            Ok(object.into_bytes().into())
        }
        SchemaView::Text => reply.text(schema),
        SchemaView::Versions => {
            reply.list(versions(), |(name, number)| json!({ "subject": name, "version": number }))
        }
        SchemaView::Subjects => {
            reply.list(BTreeSet::from_iter(versions().map(|it| it.0)).into_iter(), |it| it)
        }
        SchemaView::Ids => reply.list(schemas.iter(), |it| json!({ "context": &*it.context, "id": it.id })),
    }
}

/// Returns the last version that has the properties which the parameters `key` and `value` list.
fn with_metadata<'a>(reply: &Reply<'_>, versions: Vec<&'a Version>) -> Result<&'a Version, StoreError> {
    let wanted = reply.params.all("key").zip(reply.params.all("value"));
    let wanted: BTreeSet<(Cow<'_, str>, Cow<'_, str>)> =
        wanted.map(|(key, value)| (key.into(), value.into())).collect();
    for version in versions.into_iter().rev() {
        let definition = &version.schema.definition;
        reply.budget.spend(1 + definition.attachment_bytes() as u64)?;
        let found: BTreeSet<_> = definition.properties().filter(|it| wanted.contains(it)).collect();
        if found.len() == wanted.len() {
            return Ok(version);
        }
    }
    Err(StoreError::no_match())
}
