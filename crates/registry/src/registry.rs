//! Confluent's schema registry API.
//!
//! A lookup of a known id is served from memory. Every other request first catches up with the topic, so that it sees
//! each change that any instance has acknowledged. While the cluster is unreachable, what is known is still served,
//! but nothing is reported as missing.

mod changes;
mod queries;
mod reply;
mod routes;
pub mod work;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_admin::login::Visitor;
use ottla_http::{FairQueue, Handler, Method, Party, Peer, Request, Response, StatusCode, Unsent};
use ottla_schemas::Budget;
use ottla_schemas::store::{
    Authority, Catalog, Code, Outcome, Plan, Registration, StoreError, Subject, Version,
};
use serde_json::json;
use tokio::time::timeout;
use tracing::info;

use self::changes::{Change, registration};
use self::queries::Query;
use self::reply::{Reply, changes_schema};
use self::routes::Route;
use self::work::{Work, quick_budget};
use crate::access::{AccessConfig, Caller, Gate, VERIFIED_FOR, VERIFIED_IN_OUTAGE_FOR};
use crate::call::{self, Call, REQUEST_TIMEOUT, UNSENT_BYTES_MAX, json_body};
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
    work: Work,
    /// The callers take turns at the topic's writer.
    changes: FairQueue,
}

impl Registry {
    /// Returns an instance on `topic`, whose [`SchemaTopic::run`] the caller polls.
    pub fn new(topic: SchemaTopic, access: AccessConfig) -> Self {
        let (gate, unsent) = (Gate::new(access, "schema registry"), Unsent::new(UNSENT_BYTES_MAX));
        let work = Work::new(topic.config().schema_bytes_max);
        Self(Arc::new(Shared { topic, gate, unsent, work, changes: FairQueue::new(1) }))
    }

    /// Returns the handler of the API.
    pub fn handler(&self) -> Handler {
        let registry = self.clone();
        Handler::new(move |request| registry.clone().respond(request))
    }

    /// Serves a request within this process, with the visitor's rights. Without a visitor it may only read.
    /// Returns the status and the body. It must be polled on a tokio runtime.
    pub async fn call(
        &self,
        method: Method,
        path_and_query: &str,
        body: &[u8],
        visitor: Option<&Visitor>,
    ) -> (u16, Bytes) {
        let served = async {
            let mut call = Call::get(path_and_query)?;
            call.method = method;
            call.body = Bytes::copy_from_slice(body);
            self.serve(call, &visitor.map_or(Caller::READER, |it| self.0.gate.admit_visitor(it))).await
        };
        let result = call::within(REQUEST_TIMEOUT, served).await;
        let (status, body) =
            result.map_or_else(|error| call::error_body(&error), |body| (StatusCode::OK, body));
        (status.as_u16(), body)
    }

    async fn respond(self, request: Request) -> Response {
        let mut content_type = MEDIA_TYPES[0];
        let mut party = Party::from(Peer::address_of(request.extensions()));
        let served = async {
            let call = Call::of(request).await?;
            let verified_for = if self.0.topic.is_failing() { VERIFIED_IN_OUTAGE_FOR } else { VERIFIED_FOR };
            let caller = self.0.gate.admit(&call, verified_for).await?;
            party = caller.party();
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
        call::respond(result.map(|body| (content_type, body)), content_type, (&self.0.unsent, &party))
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
            Route::Query(query) => return self.query(query, call, &caller.party()).await,
            Route::Register(subject) => return self.register(subject, Arc::new(call), caller).await,
            Route::Change(scope, change) => return self.change(scope, change, call, caller).await,
        };
        Ok(json_body(&value))
    }

    async fn query(&self, query: Query, call: Call, party: &Party) -> Result<Bytes, ApiError> {
        let (is_small, bytes_max) = (query.is_small(&call.params), self.0.topic.config().schema_bytes_max);
        if query.is_immutable(&call.params)
            && let Some(catalog) = self.0.topic.catalog()
            && let Ok(body) = query.run(&catalog, &call, bytes_max, &quick_budget())
        {
            return Ok(body);
        }
        let request = Arc::new((query, call));
        self.fresh_catalog(|catalog| {
            let request = request.clone();
            let run = move |budget: &Budget| request.0.run(&catalog, &request.1, bytes_max, budget);
            async move { if is_small { run(&quick_budget()) } else { self.0.work.run(party, run).await } }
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

    /// Plans a registration, checks the caller's rights, and commits it. It starts again if the plan is out of date.
    async fn register(&self, subject: Subject, call: Arc<Call>, caller: &Caller) -> Result<Bytes, ApiError> {
        let (party, bytes_max) = (caller.party(), self.0.topic.config().schema_bytes_max);
        let mut authority = Authority::Subject;
        let (catalog, version) = loop {
            // An alias is resolved once, so that the rights are checked for the subject that changes.
            let plan = |catalog: Arc<Catalog>| {
                let (subject, call) = (catalog.resolve_alias(&subject), call.clone());
                self.0.work.run(&party, move |budget| {
                    let request = registration(&call, bytes_max, budget)?;
                    let plan = catalog.plan(&subject, &request, budget)?;
                    Ok(Arc::new(Planned {
                        catalog: catalog.clone(),
                        subject: subject.clone(),
                        request,
                        plan,
                    }))
                })
            };
            let planned = match (self.fresh_catalog(plan).await, self.0.topic.catalog()) {
                (Ok(planned), _) => planned,
                (Err(error), Some(known)) if error.status().is_client_error() => {
                    return self
                        .0
                        .gate
                        .check_change(caller, &known.resolve_alias(&subject))
                        .await
                        .and(Err(error));
                }
                (Err(error), _) => return Err(error),
            };
            // Serializers register their schema at every start. That needs no right, and waits for no other change.
            if let Some(existing) = planned.plan.existing() {
                break (planned.catalog.clone(), existing.clone());
            }
            self.0.gate.check_change(caller, &planned.subject).await?;
            let describe = |added: &Option<Version>| {
                let (id, number) = added.as_ref().map(|it| (it.schema.id, it.number)).unwrap_or_default();
                format!("registered schema {id} as version {number} of")
            };
            let shared = planned.clone();
            match self.write(&planned.subject, caller, move |it| shared.commit(it, authority), describe).await
            {
                Ok(Some(version)) => break (planned.catalog.clone(), version),
                Ok(None) => {}
                Err(reason)
                    if reason.code == Code::NeedsAuthority as u32 && authority == Authority::Subject =>
                {
                    let explained =
                        |error: ApiError| ApiError { message: format!("{error}: {reason}"), ..error };
                    self.0.gate.check_change(caller, &Subject::default()).await.map_err(explained)?;
                    authority = Authority::Registry;
                }
                Err(error) => return Err(error),
            }
        };
        let is_small = !changes_schema(&call.params);
        let respond = move |budget: &Budget| {
            let reply = Reply { catalog: &catalog, params: &call.params, budget };
            Ok(reply.registered(&version)?.into_bytes().into())
        };
        if is_small { respond(&quick_budget()) } else { self.0.work.run(&party, respond).await }
    }

    async fn change(
        &self,
        scope: Subject,
        change: Change,
        call: Call,
        caller: &Caller,
    ) -> Result<Bytes, ApiError> {
        let resolve = |catalog: Arc<Catalog>| {
            std::future::ready(Ok(if change.follows_alias() {
                catalog.resolve_alias(&scope)
            } else {
                scope.clone()
            }))
        };
        let (scope, bytes_max) = (self.fresh_catalog(resolve).await?, self.0.topic.config().schema_bytes_max);
        self.0.gate.check_change(caller, &scope).await?;
        let action = self.0.work.run(&caller.party(), move |_| change.parse(&call, bytes_max)).await?;
        let target = scope.clone();
        let decide = move |catalog: &Catalog| action.decide(&target, catalog);
        Ok(json_body(&self.write(&scope, caller, decide, |response| change.describe(response)).await?))
    }

    /// Decides and stores a change when it is the caller's turn, and logs it.
    async fn write<T: Send + 'static>(
        &self,
        scope: &Subject,
        caller: &Caller,
        decide: impl Fn(&Catalog) -> Result<Outcome<T>, StoreError> + Send + Sync + 'static,
        describe: impl FnOnce(&T) -> String,
    ) -> Result<T, ApiError> {
        let _turn = self.0.changes.acquire(&caller.party()).await;
        let (response, has_changed) = self.0.topic.change(&caller.party(), decide).await?;
        if has_changed {
            let scope = match scope.is_global() {
                true => "the registry".to_owned(),
                false => ottla_auth::quote(scope.as_str()).to_string(),
            };
            info!("{} {} {scope} from {}", caller.name(), describe(&response), caller.address);
        }
        Ok(response)
    }
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Registry").field(&self.0.topic).finish()
    }
}

/// A registration that has passed its checks on `catalog`.
struct Planned {
    catalog: Arc<Catalog>,
    subject: Subject,
    request: Registration,
    plan: Plan,
}

impl Planned {
    /// Commits the plan, or repeats it if the subject has changed. Other changes wait meanwhile, so the response is
    /// `None` if that takes long.
    fn commit(
        &self,
        catalog: &Catalog,
        authority: Authority,
    ) -> Result<Outcome<Option<Version>>, StoreError> {
        let budget = quick_budget();
        let committed = catalog.commit(&self.plan, authority, &budget).transpose();
        let outcome =
            committed.unwrap_or_else(|| catalog.register(&self.subject, &self.request, authority, &budget));
        match budget.failure() {
            Some(_) => Ok(Outcome { records: Vec::new(), response: None }),
            None => Ok(outcome?.map(Some)),
        }
    }
}
