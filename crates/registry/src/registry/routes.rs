//! Maps a method and a path to a request of the registry.

use ottla_http::{Method, StatusCode};
use ottla_schemas::store::{Against, DEFAULT_CONTEXT, Selector, StoreError, Subject};
use ottla_schemas::{Format, SchemaKey};
use serde_json::{Value, json};

use super::changes::Change;
use super::queries::{Query, SchemaView, VersionView};
use crate::call::Call;
use crate::error::ApiError;

pub enum Route {
    Constant(Value),
    /// `/`, which succeeds once the topic is loaded.
    Readiness,
    ClusterId,
    Query(Query),
    Register(Subject),
    /// Another change of a subject, a context or all contexts.
    Change(Subject, Change),
}

impl Route {
    pub fn of(call: &Call) -> Result<Self, ApiError> {
        let path: Vec<_> = call.path.iter().map(String::as_str).collect();
        // A client can select a context through its base URL.
        let (context, path) = match &path[..] {
            ["contexts", name, rest @ ..] => {
                (format!(".{}", name.trim_matches(':').trim_start_matches('.')), rest)
            }
            path => (DEFAULT_CONTEXT.to_owned(), path),
        };
        let find = |method: &Method| Self::find(method.as_str(), path, &context, call).transpose();
        find(&call.method).unwrap_or_else(|| {
            let exists =
                [Method::GET, Method::POST, Method::DELETE].iter().any(|other| find(other).is_some());
            Err(ApiError::of_status(if exists {
                StatusCode::METHOD_NOT_ALLOWED
            } else {
                StatusCode::NOT_FOUND
            }))
        })
    }

    fn find(method: &str, path: &[&str], context: &str, call: &Call) -> Result<Option<Self>, ApiError> {
        let subject = |text: &str| Subject::relative(text, context);
        let scope = |rest: &[&str]| subject(rest.first().unwrap_or(&""));
        let prefix = || match (call.params.text("subjectPrefix"), context) {
            (given, DEFAULT_CONTEXT) => given.unwrap_or(":*:").to_owned(),
            (given, _) => subject(given.unwrap_or_default().trim_start_matches(":*:")).to_string(),
        };
        let change = |scope, change| Ok(Some(Self::Change(scope, change)));
        let query = match (method, path) {
            ("GET" | "POST", []) => return Ok(Some(Self::Readiness)),
            ("GET", ["v1", "metadata", "id"]) => return Ok(Some(Self::ClusterId)),
            ("GET", ["v1", "metadata", "version"]) => {
                return Ok(Some(Self::Constant(
                    json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "" }),
                )));
            }
            ("GET", ["schemas", "types"]) => {
                return Ok(Some(Self::Constant(json!(Format::ALL.map(Format::name)))));
            }
            // Serializers that find no association use the topic's name.
            ("GET", ["associations", ..]) => return Ok(Some(Self::Constant(json!([])))),

            ("POST", ["subjects", name, "versions"]) => return Ok(Some(Self::Register(subject(name)))),
            ("DELETE", ["subjects", name]) => return change(subject(name), Change::DeleteSubject),
            ("DELETE", ["subjects", name, "versions", version]) => {
                return change(subject(name), Change::DeleteVersion(Selector::parse(version)?));
            }
            ("PUT", ["config", rest @ ..]) if rest.len() < 2 => {
                return change(scope(rest), Change::SetConfig);
            }
            ("DELETE", ["config", rest @ ..]) if rest.len() < 2 => {
                return change(scope(rest), Change::DeleteConfig);
            }
            ("PUT", ["mode", rest @ ..]) if rest.len() < 2 => return change(scope(rest), Change::SetMode),
            ("DELETE", ["mode", rest @ ..]) if rest.len() < 2 => {
                return change(scope(rest), Change::DeleteMode);
            }

            ("GET", ["config", rest @ ..]) if rest.len() < 2 => Query::Config(scope(rest)),
            ("GET", ["mode", rest @ ..]) if rest.len() < 2 => Query::Mode(scope(rest)),
            ("GET", ["contexts"]) => Query::Contexts,
            ("DELETE", []) if context != DEFAULT_CONTEXT => Query::DeleteContext(context.to_owned()),
            ("GET", ["subjects"]) => Query::Subjects(prefix()),
            ("GET", ["schemas"]) => Query::Schemas(prefix()),
            ("GET", ["schemas", kind @ ("ids" | "guids"), key, rest @ ..]) => {
                let view = match rest {
                    [] => SchemaView::Whole,
                    ["schema"] => SchemaView::Text,
                    ["versions"] => SchemaView::Versions,
                    ["subjects"] => SchemaView::Subjects,
                    ["ids"] if *kind == "guids" => SchemaView::Ids,
                    _ => return Ok(None),
                };
                let key = match (*kind, key.parse(), key.parse()) {
                    ("ids", Ok(id), _) => SchemaKey::Id(id),
                    ("guids", _, Ok(guid)) => SchemaKey::Guid(guid),
                    ("guids", ..) => {
                        return Err(StoreError::schema_not_found(format_args!("{key:.40}")).into());
                    }
                    _ => return Ok(None),
                };
                Query::Schema(key, subject(call.params.text("subject").unwrap_or_default()), view)
            }
            ("POST", ["subjects", name]) => Query::Find(subject(name)),
            ("GET", ["subjects", name, "metadata"]) => Query::WithMetadata(subject(name)),
            ("GET", ["subjects", name, "versions"]) => Query::Versions(subject(name)),
            ("GET", ["subjects", name, "versions", version, rest @ ..]) => {
                let view = match rest {
                    [] => VersionView::Whole,
                    ["schema"] => VersionView::Text,
                    ["referencedby"] => VersionView::Referrers,
                    _ => return Ok(None),
                };
                Query::Version(subject(name), Selector::parse(version)?, view)
            }
            ("POST", ["compatibility", "subjects", name, "versions"]) => {
                Query::Check(subject(name), Against::Subject)
            }
            ("POST", ["compatibility", "subjects", name, "versions", version]) => {
                Query::Check(subject(name), Against::Version(Selector::parse(version)?))
            }
            _ => return Ok(None),
        };
        Ok(Some(Self::Query(query)))
    }
}
