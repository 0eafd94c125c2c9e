//! The calls of Confluent's API, in the forms that the other registries have too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use ottla_client::ClientConfig;
use ottla_schemas::limits::budget_for;
use ottla_schemas::store::{Definition, Deleted, Deletion, Force, Imports, Normalize, Selector, Subject};
use ottla_schemas::{CompactJson, Json, JsonObject, Origin, Schema, SchemaKey};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json};

use crate::access::URL_CONFIG;
use crate::error::{RegistryError, optional};
use crate::http::Http;
use crate::transport::{Method, Response, Transport};

type Result<T> = std::result::Result<T, RegistryError>;

/// The entries of a list that one request fetches.
const PAGE_ENTRIES: usize = 1000;
/// The most entries of a list.
const LIST_ENTRIES_MAX: usize = 1_000_000;
/// The most characters of a registry's error message.
const MESSAGE_CHARS_MAX: usize = 8 << 10;
/// The prefix that selects the subjects of all contexts, encoded.
const ALL_CONTEXTS: &str = "subjectPrefix=%3A%2A%3A";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
const LEVEL: &str = "compatibilityLevel";

/// A client of a schema registry. Every call blocks the thread. Clones share their connections.
#[derive(Clone)]
pub struct RegistryClient(Arc<dyn Transport>);

/// A version of a subject.
#[derive(Clone, Debug, PartialEq)]
pub struct SubjectVersion {
    /// The subject.
    pub subject: Subject,
    /// The version.
    pub version: i32,
    /// The id of its schema.
    pub id: i32,
    /// The schema.
    pub definition: Definition,
}

impl SubjectVersion {
    /// Parses a version as the API writes it.
    pub(crate) fn read(object: Json<'_>) -> std::result::Result<Self, String> {
        let [subject, version, id] = object.fields(["subject", "version", "id"]);
        let subject = Subject::new(&subject.as_str().ok_or("the field subject is missing")?);
        Ok(Self {
            subject,
            version: number(version, "version")?,
            id: number(id, "id")?,
            definition: definition(object)?,
        })
    }

    /// Adds the fields besides the subject to an object, as the API writes them.
    pub(crate) fn write(&self, object: JsonObject) -> JsonObject {
        self.definition.write(object.with("version", self.version).with("id", self.id))
    }
}

fn number(value: Json<'_>, name: &str) -> std::result::Result<i32, String> {
    value
        .as_scalar()
        .filter(|it| *it >= 0)
        .ok_or_else(|| format!("the {name} is not a number from 0 to 2^31-1"))
}

fn definition(object: Json<'_>) -> std::result::Result<Definition, String> {
    object.field("schema").as_str().ok_or("the field schema is missing")?;
    Definition::read(object).map_err(|error| error.message)
}

fn body(definition: &Definition) -> CompactJson {
    definition.write(JsonObject::default()).into()
}

fn encoded(subject: &Subject) -> impl fmt::Display {
    utf8_percent_encode(subject.as_str(), ESCAPED)
}

/// Returns the path of a config or a mode.
fn scoped(kind: &str, scope: &Subject) -> String {
    if scope.is_global() { format!("/{kind}") } else { format!("/{kind}/{}", encoded(scope)) }
}

fn version_path(subject: &Subject, selector: Selector) -> String {
    match selector {
        Selector::Latest => format!("/subjects/{}/versions/latest", encoded(subject)),
        Selector::Number(number) => format!("/subjects/{}/versions/{number}", encoded(subject)),
    }
}

fn deleted_flag(deleted: Deleted) -> &'static str {
    if deleted == Deleted::Hidden { "deleted=false" } else { "deleted=true" }
}

impl RegistryClient {
    /// Returns a client for the registry of a client config, or `None` if that names none. It does not connect.
    /// `request.timeout.ms` bounds each request.
    pub fn from_config(config: &ClientConfig) -> Result<Option<Self>> {
        (!config.list(URL_CONFIG).is_empty()).then(|| Http::new(config).map(Self::new)).transpose()
    }

    /// Returns a client that uses this transport.
    pub fn new(transport: impl Transport + 'static) -> Self {
        Self(Arc::new(transport))
    }

    fn call(&self, method: Method, path: &str, body: Option<&CompactJson>) -> Result<CompactJson> {
        let body = body.map(CompactJson::text).unwrap_or_default();
        let Response { status, body } = self.0.send(method, path, body.as_bytes())?;
        let json = Json::parse(&body).ok();
        // Only the API's own field is shown, because an error page may repeat the request with its credentials.
        let field = |name: &str| json.unwrap_or(Json::NULL).field(name);
        let message =
            field("message").as_str().map(|it| it.chars().take(MESSAGE_CHARS_MAX).collect::<String>());
        let foreign = |what: String| Err(RegistryError::Unreachable(format!("{self}: {what}")));
        match (status, message) {
            (200..=299, _) => {
                json.map_or_else(|| foreign("the response is not JSON".into()), |it| Ok(it.into()))
            }
            (300..=399, _) => {
                foreign(format!("it redirects (status {status}); configure the target instead"))
            }
            (401, message) => Err(RegistryError::Authentication(format!(
                "{self}: {}; check basic.auth.user.info or bearer.auth.token",
                message.as_deref().unwrap_or("status 401").trim_end_matches('.')
            ))),
            (503, Some(message)) => foreign(message),
            (_, None) if json.is_none() && status != 403 => {
                foreign(format!("the response has HTTP status {status}, and is not a registry's"))
            }
            (_, message) => Err(RegistryError::Rejected {
                status,
                code: field("error_code").as_scalar().unwrap_or(status.into()),
                message: message.unwrap_or_else(|| "the registry has rejected the request".into()),
            }),
        }
    }

    fn get(&self, path: &str) -> Result<CompactJson> {
        self.call(Method::Get, path, None)
    }

    /// Fetches all pages of a list, and passes on each entry. `path` has a query.
    fn list<T>(&self, path: &str, parse: impl Fn(Json<'_>) -> Option<T>) -> Result<Vec<T>> {
        let malformed = |what: &str| RegistryError::Malformed(format!("{what} for {path}"));
        let (mut all, mut first) = (Vec::new(), None);
        while all.len() <= LIST_ENTRIES_MAX {
            let page = self.get(&format!("{path}&offset={}&limit={PAGE_ENTRIES}", all.len()))?;
            let list = Some(page.json()).filter(|it| it.is_array()).ok_or_else(|| malformed("no list"))?;
            let (page, own_first) =
                (Vec::from_iter(list.items()), list.items().next().map(CompactJson::from));
            // A registry without paging returns the whole list each time.
            if own_first == first {
                return Ok(all);
            }
            first = own_first;
            let is_last = page.len() != PAGE_ENTRIES;
            for entry in page {
                all.push(parse(entry).ok_or_else(|| malformed("an invalid entry"))?);
            }
            if is_last {
                return Ok(all);
            }
        }
        Err(malformed("more than a million entries"))
    }

    /// Returns the subjects of all contexts.
    pub fn subjects(&self, deleted: Deleted) -> Result<BTreeSet<Subject>> {
        let path = format!("/subjects?{}", deleted_flag(deleted));
        let parse = |name: Json<'_>| name.as_str().map(|it| Subject::new(&it));
        // A registry without contexts takes the wildcard literally.
        let all = self.list(&format!("{path}&{ALL_CONTEXTS}"), parse)?;
        Ok(if all.is_empty() { self.list(&path, parse)? } else { all }.into_iter().collect())
    }

    /// Returns the id of the Kafka cluster that stores the schemas, if the registry reveals it.
    pub fn cluster_id(&self) -> Result<Option<String>> {
        let found = optional(self.get("/v1/metadata/id"))?;
        Ok(found.and_then(|it| it.json().field("id").as_str().map(String::from)))
    }

    /// Returns the scopes of the contexts, other than the default one.
    pub fn contexts(&self) -> Result<Vec<Subject>> {
        let parse = |name: Json<'_>| Some(Subject::in_context(&name.as_str()?, ""));
        let all = optional(self.list("/contexts?deleted=true", parse))?.unwrap_or_default();
        Ok(all.into_iter().filter(|scope| !scope.is_global()).collect())
    }

    /// Returns the version numbers of a subject in ascending order, which are none if it does not exist.
    pub fn versions(&self, subject: &Subject, deleted: Deleted) -> Result<Vec<i32>> {
        let path = format!("/subjects/{}/versions?{}", encoded(subject), deleted_flag(deleted));
        let mut all = optional(self.list(&path, |it| number(it, "").ok()))?.unwrap_or_default();
        all.sort_unstable();
        Ok(all)
    }

    /// Returns a version of a subject.
    pub fn version(&self, subject: &Subject, selector: Selector, deleted: Deleted) -> Result<SubjectVersion> {
        let found = self.get(&format!("{}?{}", version_path(subject, selector), deleted_flag(deleted)))?;
        SubjectVersion::read(found.json()).map_err(RegistryError::Malformed)
    }

    /// Returns the latest version of each subject that has one which is not deleted.
    pub fn latest(&self, subjects: &[Subject]) -> Result<BTreeMap<Subject, SubjectVersion>> {
        let mut found = BTreeMap::new();
        if subjects.len() > PAGE_ENTRIES / 10 {
            // Not every registry has this list, so the loop below fetches whatever it lacks.
            let path = format!("/schemas?latestOnly=true&{ALL_CONTEXTS}");
            let all = self.list(&path, |it| SubjectVersion::read(it).ok()).unwrap_or_default();
            found.extend(all.into_iter().map(|it| (it.subject.clone(), it)));
        }
        let mut latest = |subject: &Subject| match found.remove(subject) {
            Some(version) => Ok(Some(version)),
            None => optional(self.version(subject, Selector::Latest, Deleted::Hidden)),
        };
        subjects
            .iter()
            .filter_map(|it| latest(it).map(|found| Some((it.clone(), found?))).transpose())
            .collect()
    }

    /// Calls `get` with a query that has the subject, which selects the context of an id.
    fn with_hint<T>(&self, hint: &Subject, get: impl Fn(&str) -> Result<T>) -> Result<T> {
        if !hint.is_global() {
            match get(&format!("subject={}", encoded(hint))) {
                // Some registries find an id only under a subject that has it.
                Err(error) if error.is_absent() && hint.name() == hint.as_str() => {}
                found => return found,
            }
        }
        get("deleted=false")
    }

    /// Returns a schema. `hint` is the subject under which it is expected, the scope of its context, or empty.
    pub fn schema(&self, key: SchemaKey, hint: &Subject) -> Result<Definition> {
        let found = match key {
            SchemaKey::Id(id) => {
                self.with_hint(hint, |query| self.get(&format!("/schemas/ids/{id}?{query}")))
            }
            SchemaKey::Guid(guid) => self.get(&format!("/schemas/guids/{guid}")),
        }?;
        definition(found.json()).map_err(RegistryError::Malformed)
    }

    /// Returns the versions that have a schema and are not deleted. For a guid, not every registry knows them.
    pub fn versions_of(&self, key: SchemaKey, hint: &Subject) -> Result<Vec<(Subject, i32)>> {
        let parse = |it: Json<'_>| {
            Some((Subject::new(&it.field("subject").as_str()?), number(it.field("version"), "").ok()?))
        };
        let of_id = |id, hint: &Subject| {
            optional(self.with_hint(hint, |it| self.list(&format!("/schemas/ids/{id}/versions?{it}"), parse)))
        };
        let found = match key {
            SchemaKey::Id(id) => of_id(id, hint)?,
            SchemaKey::Guid(guid) => {
                let ids = optional(self.get(&format!("/schemas/guids/{guid}/ids")))?;
                let first = ids.as_ref().and_then(|it| it.json().items().next()).unwrap_or(Json::NULL);
                let scope =
                    Subject::in_context(first.field("context").as_str().as_deref().unwrap_or("."), "");
                number(first.field("id"), "").ok().map(|id| of_id(id, &scope)).transpose()?.flatten()
            }
        };
        Ok(found.unwrap_or_default())
    }

    /// Parses a schema of `context` with its references. Also returns the memory that it takes.
    pub fn parse(&self, definition: &Definition, context: &str) -> Result<(Schema, usize)> {
        let budget = budget_for(definition.text.len());
        let imports = Imports::resolve(definition, context, &budget, |subject, number| {
            let selector = if number == -1 { Selector::Latest } else { Selector::Number(number) };
            self.version(subject, selector, Deleted::Included).map(|it| it.definition)
        })?;
        Ok((imports.parse(definition, Origin::Stored, &budget)?, budget.bytes_held()))
    }

    /// Returns the version of a subject that has this schema, if there is one.
    pub fn find(
        &self,
        subject: &Subject,
        schema: &Definition,
        deleted: Deleted,
    ) -> Result<Option<SubjectVersion>> {
        let path = format!("/subjects/{}?{}", encoded(subject), deleted_flag(deleted));
        let found = optional(self.call(Method::Post, &path, Some(&body(schema))))?;
        found.map(|it| SubjectVersion::read(it.json())).transpose().map_err(RegistryError::Malformed)
    }

    /// Registers a schema, unless the subject has it. Returns its id, and its version if the registry reveals that.
    pub fn register(
        &self,
        subject: &Subject,
        schema: &Definition,
        normalize: Normalize,
    ) -> Result<(i32, Option<i32>)> {
        let query = if normalize == Normalize::Always { "?normalize=true" } else { "" };
        let path = format!("/subjects/{}/versions{query}", encoded(subject));
        let response = self.call(Method::Post, &path, Some(&body(schema)))?;
        let id = number(response.json().field("id"), "id").map_err(RegistryError::Malformed)?;
        let version = number(response.json().field("version"), "").ok().or_else(|| {
            let versions = self.versions_of(SchemaKey::Id(id), subject).ok()?;
            versions.into_iter().filter(|(user, _)| user == subject).map(|(_, version)| version).max()
        });
        Ok((id, version))
    }

    /// Registers a schema with its id and version, in IMPORT mode. Returns the id that the registry has given it.
    pub(crate) fn register_as(&self, version: &SubjectVersion) -> Result<i32> {
        let request = version.write(JsonObject::default());
        let path = format!("/subjects/{}/versions", encoded(&version.subject));
        number(self.call(Method::Post, &path, Some(&request.into()))?.json().field("id"), "id")
            .map_err(RegistryError::Malformed)
    }

    /// Returns the reasons why a schema is incompatible with a version, or else with those that a registration would
    /// compare it with. It is compatible if there are none.
    pub fn check(
        &self,
        subject: &Subject,
        schema: &Definition,
        with: Option<Selector>,
    ) -> Result<Vec<String>> {
        let post = |path: String| {
            self.call(Method::Post, &format!("/compatibility{path}?verbose=true"), Some(&body(schema)))
        };
        let response = match with {
            Some(selector) => post(version_path(subject, selector))?,
            None => match optional(post(format!("/subjects/{}/versions", encoded(subject))))? {
                Some(response) => response,
                None if self.versions(subject, Deleted::Hidden)?.is_empty() => return Ok(Vec::new()),
                // Not every registry has the call without a version.
                None => post(version_path(subject, Selector::Latest))?,
            },
        };
        let [verdict, messages] = response.json().fields(["is_compatible", "messages"]);
        match (
            verdict.as_scalar(),
            Vec::from_iter(messages.items().filter_map(Json::as_str).map(String::from)),
        ) {
            (None, _) => Err(RegistryError::Malformed("the field is_compatible is missing".into())),
            (Some(true), _) => Ok(Vec::new()),
            (Some(false), none) if none.is_empty() => Ok(vec!["the registry gives no reason".into()]),
            (Some(false), messages) => Ok(messages),
        }
    }

    /// Deletes a version, or else the whole subject. Returns the numbers of the deleted versions.
    pub fn delete(
        &self,
        subject: &Subject,
        version: Option<Selector>,
        deletion: Deletion,
    ) -> Result<Vec<i32>> {
        let path =
            version.map_or_else(|| format!("/subjects/{}", encoded(subject)), |it| version_path(subject, it));
        let path = format!("{path}?permanent={}", deletion == Deletion::Permanent);
        let response = self.call(Method::Delete, &path, None)?;
        let numbers = response.json().items().chain(Some(response.json()).filter(|it| !it.is_array()));
        numbers.map(|it| number(it, "version").map_err(RegistryError::Malformed)).collect()
    }

    /// Returns the config that is set on a subject, a context or all contexts, with the names of an update.
    pub fn config(&self, scope: &Subject) -> Result<Option<Map<String, Value>>> {
        let found = optional(self.get(&scoped("config", scope)))?;
        let Some(Ok(Value::Object(mut fields))) = found.map(|it| it.text().parse()) else {
            return Ok(None);
        };
        // The default context reports the registry's default as its own level, even if it inherits another.
        let applied = if scope.is_global() { self.inherited("config", LEVEL, scope)? } else { None };
        if applied.is_some_and(|it| fields.get(LEVEL) != Some(&it.into())) {
            fields.remove(LEVEL);
        }
        let renamed = |name: String| if name == LEVEL { "compatibility".to_owned() } else { name };
        let set = fields.into_iter().filter(|it| !it.1.is_null()).map(|it| (renamed(it.0), it.1));
        Ok(Some(Map::from_iter(set)).filter(|it| !it.is_empty()))
    }

    /// Returns the mode that is set on a subject, a context or all contexts.
    pub fn mode(&self, scope: &Subject) -> Result<Option<String>> {
        let found = optional(self.get(&scoped("mode", scope)))?;
        Ok(found.and_then(|it| it.json().field("mode").as_str().map(String::from)))
    }

    /// Returns the compatibility level and the mode that apply to a scope, whether it has or inherits them.
    pub fn effective(&self, scope: &Subject) -> Result<[Option<String>; 2]> {
        Ok([self.inherited("config", LEVEL, scope)?, self.inherited("mode", "mode", scope)?])
    }

    /// Returns a field of the config or the mode that applies to a scope.
    fn inherited(&self, kind: &str, field: &str, scope: &Subject) -> Result<Option<String>> {
        let found = optional(self.get(&format!("{}?defaultToGlobal=true", scoped(kind, scope))))?;
        Ok(found.and_then(|it| it.json().field(field).as_str().map(String::from)))
    }

    /// Sets these fields of a config, or with `None` removes the whole config.
    pub fn set_config(&self, scope: &Subject, update: Option<&Map<String, Value>>) -> Result<()> {
        let method = if update.is_some() { Method::Put } else { Method::Delete };
        self.call(method, &scoped("config", scope), update.map(CompactJson::of).as_ref()).map(drop)
    }

    /// Removes fields of a config, and keeps the others.
    pub fn unset_config(&self, scope: &Subject, names: &[&str]) -> Result<()> {
        let read = || -> Result<(Map<_, _>, Map<_, _>)> {
            let config = self.config(scope)?.unwrap_or_default();
            Ok(config.into_iter().partition(|(name, _)| names.contains(&name.as_str())))
        };
        let nulls = Map::from_iter(read()?.0.into_iter().map(|(name, _)| (name, Value::Null)));
        if nulls.is_empty() {
            return Ok(());
        }
        match self.set_config(scope, Some(&nulls)) {
            Err(error) if !error.is_specific() => return Err(error),
            _ => {}
        }
        // Older registries ignore or reject null, and remove only a whole config.
        let (unwanted, kept) = read()?;
        if unwanted.is_empty() {
            return Ok(());
        }
        let restore = || if kept.is_empty() { Ok(()) } else { self.set_config(scope, Some(&kept)) };
        // Nothing is deleted unless the registry accepts the other fields.
        restore()?;
        self.set_config(scope, None)?;
        restore()
    }

    /// Sets a mode, or with `None` removes it.
    pub fn set_mode(&self, scope: &Subject, mode: Option<&str>, force: Force) -> Result<()> {
        let path = format!("{}?force={}", scoped("mode", scope), force == Force::Yes);
        match mode {
            Some(mode) => {
                self.call(Method::Put, &path, Some(&CompactJson::of(&json!({ "mode": mode })))).map(drop)
            }
            None => self.call(Method::Delete, &scoped("mode", scope), None).map(drop),
        }
    }
}

/// Shows the registry's address.
impl fmt::Display for RegistryClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for RegistryClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegistryClient({self})")
    }
}
