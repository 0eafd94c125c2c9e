//! The stateless part of Confluent's REST proxy, version 2, and Redpanda's route for fetching records.
//!
//! Each request acts as its caller. The proxy has no credentials of its own, and creates no topic.

mod fetch;
mod produce;

use std::sync::Arc;

use bytes::Bytes;
use ottla_client::{Client, Error};
use ottla_http::{Handler, Request, Response, StatusCode, Unsent};
use ottla_model::ErrorCode;
use serde_json::json;
use tokio::sync::Semaphore;

use crate::access::{AccessConfig, Caller, Gate};
use crate::call::{self, Call, Offload, REQUEST_TIMEOUT, UNSENT_BYTES_MAX, json_body};
use crate::describe::{describe_topic, describe_topics};
use crate::error::{ApiError, FORBIDDEN, UNAUTHENTICATED};

const BINARY: &str = "application/vnd.kafka.binary.v2+json";
const JSON: &str = "application/vnd.kafka.json.v2+json";
/// The media types of responses without records, the preferred one first.
const MEDIA_TYPES: [&str; 5] =
    ["application/vnd.kafka.v2+json", "application/vnd.kafka+json", "application/json", JSON, BINARY];

const TOPIC_NOT_FOUND: u32 = 40401;
const PARTITION_NOT_FOUND: u32 = 40402;
/// The longest name of a topic.
const TOPIC_BYTES_MAX: usize = 249;
/// The most fetches in progress. Each has a connection. Others wait.
const FETCHES_MAX: usize = 32;

struct Proxy {
    gate: Gate,
    unsent: Unsent,
    /// Parses requests and decompresses batches.
    coding: Offload,
    fetches: Semaphore,
}

/// How the keys and values of records are written in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Embedding {
    Base64,
    Json,
}

impl Embedding {
    fn of(media_type: &str) -> Option<Self> {
        match media_type {
            BINARY => Some(Self::Base64),
            JSON => Some(Self::Json),
            _ => None,
        }
    }
}

/// Returns the handler of the proxy.
pub fn proxy(access: AccessConfig) -> Handler {
    let (gate, unsent) = (Gate::new(access), Unsent::new(UNSENT_BYTES_MAX));
    let proxy =
        Arc::new(Proxy { gate, unsent, coding: Offload::new(2), fetches: Semaphore::new(FETCHES_MAX) });
    Handler::new(move |request| proxy.clone().respond(request))
}

impl Proxy {
    async fn respond(self: Arc<Self>, request: Request) -> Response {
        let result = call::within(REQUEST_TIMEOUT + fetch::WAIT_MAX, self.serve(request)).await;
        call::respond(result, MEDIA_TYPES[0], &self.unsent)
    }

    async fn serve(&self, request: Request) -> Result<(&'static str, Bytes), ApiError> {
        let call = Call::of(request).await?;
        let caller = self.gate.admit(&call).await?;
        if matches!(caller, Caller::Untrusted) {
            let message = "The proxy does not serve other machines, because the cluster has no logins. \
                           Set rest.proxy.anonymous=true to allow that";
            return Err(ApiError::new(FORBIDDEN, message));
        }
        let path: Vec<_> = call.path.iter().map(String::as_str).collect();
        let (topic, partition) = match (call.method.as_str(), &path[..]) {
            ("GET", ["topics"]) => {
                let (media_type, session) = (call.negotiate(&MEDIA_TYPES)?, self.gate.session(&caller)?);
                let topics = describe_topics(&session.client, None, false).await;
                let topics = topics.map_err(|error| failed("list the topics", &error))?;
                let mut names: Vec<_> = topics.iter().filter_map(|topic| topic.name.as_deref()).collect();
                names.sort_unstable();
                return Ok((media_type, json_body(&json!(names))));
            }
            ("GET", ["topics", topic, "partitions", partition, "records"]) => {
                let (media_type, session) = (call.negotiate(&[BINARY, JSON])?, self.gate.session(&caller)?);
                let partition = check_partition(partition, partition_count(&session.client, topic).await?)?;
                let embedding = if media_type == JSON { Embedding::Json } else { Embedding::Base64 };
                return Ok((
                    media_type,
                    self.fetch(&session, (topic, partition), embedding, &call.params).await?,
                ));
            }
            ("POST", ["topics", topic]) => (topic, None),
            ("POST", ["topics", topic, "partitions", partition]) => (topic, Some(partition)),
            (
                _,
                ["topics"]
                | ["topics", _]
                | ["topics", _, "partitions", _]
                | ["topics", _, "partitions", _, "records"],
            ) => {
                return Err(ApiError::of_status(StatusCode::METHOD_NOT_ALLOWED));
            }
            _ => return Err(ApiError::of_status(StatusCode::NOT_FOUND)),
        };
        let unsupported = || ApiError::new(415, format!("The Content-Type must be {BINARY} or {JSON}"));
        let embedding = Embedding::of(&call.content_type()).ok_or_else(unsupported)?;
        let (media_type, session) = (call.negotiate(&MEDIA_TYPES)?, self.gate.session(&caller)?);
        let count = partition_count(&session.client, topic).await?;
        let (partition, body) =
            (partition.map(|it| check_partition(it, count)).transpose()?, call.body.clone());
        let records = self.coding.run(move || produce::parse(&body, embedding, partition, count)).await?;
        Ok((media_type, json_body(&produce::send(&session, topic, &records).await?)))
    }
}

async fn partition_count(client: &Client, topic: &str) -> Result<usize, ApiError> {
    let not_found = || ApiError::new(TOPIC_NOT_FOUND, format!("Topic {topic:.300} not found."));
    if topic.len() > TOPIC_BYTES_MAX {
        return Err(not_found());
    }
    let described = describe_topic(client, topic, false).await;
    let checked =
        described.and_then(|it| Error::check(it.error_code, Some(topic)).map(|()| it.partitions.len()));
    checked.map_err(|error| match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException) => not_found(),
        _ => failed("describe the topic", &error),
    })
}

fn check_partition(partition: &str, count: usize) -> Result<i32, ApiError> {
    let index = partition.parse().ok().filter(|index| (0..count as i32).contains(index));
    let message = || format!("Partition {partition:.20} not found. The topic has {count} partitions.");
    index.ok_or_else(|| ApiError::new(PARTITION_NOT_FOUND, message()))
}

fn is_denied(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed))
}

fn failed(action: &str, error: &Error) -> ApiError {
    let general = ApiError::of_client(action, error);
    match error {
        _ if is_denied(error) => ApiError { code: FORBIDDEN, ..general },
        _ if error.is_authentication() => ApiError { code: UNAUTHENTICATED, ..general },
        _ => general,
    }
}
