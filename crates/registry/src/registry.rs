//! Confluent's schema registry API.
//!
//! A lookup of a known id is served from memory. Every other request first catches up with the topic, so that it sees
//! each change that any instance has acknowledged. While the cluster is unreachable, what is known is still served,
//! but nothing is reported as missing.

mod changes;
mod queries;
mod routes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_http::{Handler, Method, Request, Response, StatusCode, Unsent};
use ottla_schemas::store::{Catalog, Code, Deleted, Normalize, Registration, StoreError, Subject};
use serde_json::{Value, json};
use tokio::time::timeout;
use tracing::info;

use self::changes::Change;
use self::queries::{Cost, Query};
use self::routes::Route;
use crate::access::{AccessConfig, Caller, Gate};
use crate::call::{self, Call, Offload, REQUEST_TIMEOUT, UNSENT_BYTES_MAX, json_body, json_object};
use crate::error::{ApiError, TIMED_OUT, UNAVAILABLE};
use crate::topic::SchemaTopic;

/// The media types of requests and responses, the preferred one first.
const MEDIA_TYPES: [&str; 4] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
    "application/octet-stream",
];
/// The time that a request waits for the topic to be loaded, or for a catch-up that it cannot do without.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which a request is served from the last known state, if that has what it asks for.
const FRESHNESS_TIMEOUT: Duration = Duration::from_secs(2);

/// One instance of the registry. Clones share it.
#[derive(Clone)]
pub struct Registry(Arc<Shared>);

struct Shared {
    topic: SchemaTopic,
    gate: Gate,
    unsent: Unsent,
    /// Scans and parsing. Comparisons, which can take seconds, do not delay them.
    lookups: Offload,
    comparisons: Offload,
}

impl Registry {
    /// Returns an instance on `topic`, whose [`SchemaTopic::run`] the caller polls.
    pub fn new(topic: SchemaTopic, access: AccessConfig) -> Self {
        let (gate, unsent) = (Gate::new(access), Unsent::new(UNSENT_BYTES_MAX));
        Self(Arc::new(Shared { topic, gate, unsent, lookups: Offload::new(2), comparisons: Offload::new(1) }))
    }

    /// Returns the handler of the API.
    pub fn handler(&self) -> Handler {
        let registry = self.clone();
        Handler::new(move |request| registry.clone().respond(request))
    }

    /// Answers a GET request within this process, for a caller whose login has been checked. Returns the status and
    /// the body. It must be polled on a tokio runtime.
    pub async fn read(&self, path_and_query: &str) -> (u16, Bytes) {
        let served = async { self.serve(Call::get(path_and_query)?, &Caller::Untrusted).await };
        let result = call::within(REQUEST_TIMEOUT, served).await;
        let (status, body) =
            result.map_or_else(|error| call::error_body(&error), |body| (StatusCode::OK, body));
        (status.as_u16(), body)
    }

    async fn respond(self, request: Request) -> Response {
        let mut content_type = MEDIA_TYPES[0];
        let served = async {
            let call = Call::of(request).await?;
            let caller = self.0.gate.admit(&call).await?;
            content_type = call.negotiate(&MEDIA_TYPES[..3])?;
            let given = call.content_type();
            if [Method::POST, Method::PUT].contains(&call.method)
                && !given.is_empty()
                && !MEDIA_TYPES.contains(&&*given)
            {
                return Err(ApiError::of_status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
            }
            self.serve(call, &caller).await
        };
        let result = call::within(REQUEST_TIMEOUT, served).await;
        call::respond(result.map(|body| (content_type, body)), content_type, &self.0.unsent)
    }

    async fn serve(&self, call: Call, caller: &Caller) -> Result<Bytes, ApiError> {
        let value = match Route::of(&call)? {
            Route::Constant(value) => value,
            Route::Readiness => self.fresh_catalog(|_| async { Ok(json!({})) }).await?,
            Route::ClusterId => {
                let id = self.0.topic.cluster_id().await?;
                let clusters = json!({ "kafka-cluster": &*id, "schema-registry-cluster": "schema-registry" });
                json!({ "scope": { "path": [], "clusters": clusters }, "id": &*id })
            }
            Route::Query(query) => return self.query(query, call).await,
            Route::Change(scope, change) => self.change(scope, change, call, caller).await?,
        };
        Ok(json_body(&value))
    }

    async fn query(&self, query: Query, call: Call) -> Result<Bytes, ApiError> {
        let (cost, bytes_max) = (query.cost(&call.params), self.0.topic.config().schema_bytes_max);
        if query.is_immutable(&call.params)
            && let Some(catalog) = self.0.topic.catalog()
            && let Ok(body) = query.run(&catalog, &call, bytes_max)
        {
            return Ok(body);
        }
        let request = Arc::new((query, call));
        self.fresh_catalog(|catalog| {
            let request = request.clone();
            let run = move || request.0.run(&catalog, &request.1, bytes_max);
            async move {
                match cost {
                    Cost::Small => run(),
                    Cost::Large => self.0.lookups.run(run).await,
                    Cost::Comparison => self.0.comparisons.run(run).await,
                }
            }
        })
        .await
    }

    /// Runs `read` on the newest state. If that is not to be had soon, the last known one counts unless it lacks
    /// something.
    async fn fresh_catalog<T, F>(&self, read: impl Fn(Arc<Catalog>) -> F) -> Result<T, ApiError>
    where
        F: Future<Output = Result<T, ApiError>>,
    {
        let topic = &self.0.topic;
        if let Some(known) = topic.catalog() {
            if !topic.is_failing()
                && let Ok(Ok(catalog)) = timeout(FRESHNESS_TIMEOUT, topic.catch_up()).await
            {
                return read(catalog).await;
            }
            match read(known).await {
                Err(error) if error.status().is_client_error() => {}
                result => return result,
            }
        }
        let (name, is_loading) = (&topic.config().name, topic.catalog().is_none());
        let error = match timeout(CATCH_UP_TIMEOUT, topic.catch_up()).await {
            Ok(Ok(catalog)) => return read(catalog).await,
            Ok(Err(error)) => error,
            Err(_) if is_loading => {
                ApiError::new(UNAVAILABLE, format!("The registry is loading the topic {name}"))
            }
            Err(_) => ApiError::new(
                TIMED_OUT,
                format!("Cannot read the topic {name}: the cluster does not respond"),
            ),
        };
        Err(if is_loading { ApiError { code: UNAVAILABLE, ..error } } else { error })
    }

    async fn change(
        &self,
        scope: Subject,
        change: Change,
        call: Call,
        caller: &Caller,
    ) -> Result<Value, ApiError> {
        let (call, bytes_max) = (Arc::new(call), self.0.topic.config().schema_bytes_max);
        // An alias is resolved once, so that the rights are checked for the subject that changes.
        let find = |catalog: Arc<Catalog>| {
            let (scope, call) = (
                if change.follows_alias() { catalog.resolve_alias(&scope) } else { scope.clone() },
                call.clone(),
            );
            async move {
                if change != Change::Register {
                    return Ok((scope, None));
                }
                self.0
                    .lookups
                    .run(move || Ok((scope.clone(), registered(&catalog, &scope, &call, bytes_max))))
                    .await
            }
        };
        let (scope, existing) = self.fresh_catalog(find).await?;
        // Serializers register their schema at every start. That needs no right, and waits for no other change.
        if let Some(existing) = existing {
            return Ok(existing);
        }
        self.0.gate.check_change(caller, &scope).await?;
        let target = scope.clone();
        let request = self.0.lookups.run(move || change.parse(target, &call, bytes_max)).await?;
        if request.takes_reserved_id() {
            self.0.gate.check_change(caller, &Subject::default()).await?;
        }
        let (response, has_changed) = self.0.topic.change(move |catalog| request.decide(catalog)).await?;
        if has_changed {
            let scope = if scope.is_global() {
                "the registry".to_owned()
            } else {
                ottla_auth::quote(scope.as_str()).to_string()
            };
            info!("{} {} {scope}", caller.name(), change.describe(&response));
        }
        Ok(response)
    }
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Registry").field(&self.0.topic).finish()
    }
}

/// Returns the response to a registration whose schema the subject has already.
fn registered(catalog: &Catalog, subject: &Subject, call: &Call, bytes_max: usize) -> Option<Value> {
    let request = registration(call, bytes_max).ok().filter(|it| it.id.is_none())?;
    catalog.find(subject, &request, Deleted::Hidden).ok().map(changes::registered)
}

/// Parses the body of a request that registers, finds or checks a schema.
fn registration(call: &Call, bytes_max: usize) -> Result<Registration, ApiError> {
    let normalize = if call.params.flag("normalize") { Normalize::Always } else { Normalize::AsConfigured };
    let request = Registration::from_json(json_object(&call.body)?, normalize)?;
    let definition = &request.definition;
    let attachments =
        [&definition.metadata, &definition.rule_set].into_iter().flatten().map(|it| it.to_string().len());
    let references = definition.references.iter().map(|it| it.name.len() + it.subject.len());
    let bytes = definition.text.len() + attachments.chain(references).sum::<usize>();
    if bytes > bytes_max {
        let message =
            format!("The schema has {bytes} bytes; schema.registry.max.schema.bytes is {bytes_max}");
        return Err(StoreError::new(Code::TooLarge, message).into());
    }
    Ok(request)
}
