//! The stateless part of Confluent's REST proxy, version 2, and Redpanda's route for fetching records.
//!
//! Each request acts as its caller. The proxy has no credentials of its own, and creates no topic.

pub mod append;
mod fetch;
mod metadata;
mod produce;
pub mod records;
mod terms;

use std::sync::Arc;

use bytes::Bytes;
use ottla_http::{FairQueue, Handler, Method, Party, Peer, Request, Response, StatusCode, Unsent};

use self::fetch::Fetch;
use self::metadata::Topic;
use self::terms::{BINARY, Embedding, JSON};
use crate::access::{AccessConfig, Caller, Gate, VERIFIED_FOR};
use crate::call::{self, Call, Offload, REQUEST_TIMEOUT, UNSENT_BYTES_MAX, json_body};
use crate::error::{ApiError, FORBIDDEN};

/// The media types of responses without records, the preferred one first.
const MEDIA_TYPES: [&str; 5] =
    ["application/vnd.kafka.v2+json", "application/vnd.kafka+json", "application/json", JSON, BINARY];

/// The most fetches that read records. Each has a connection, and holds its batches. Others wait.
const READS_MAX: usize = 32;

struct Proxy {
    gate: Gate,
    unsent: Unsent,
    /// Parses requests, decompresses batches and prints records.
    coding: Offload,
    reads: FairQueue,
}

/// Returns the handler of the proxy.
pub fn proxy(access: AccessConfig) -> Handler {
    let (gate, unsent) = (Gate::new(access, "HTTP proxy"), Unsent::new(UNSENT_BYTES_MAX));
    let proxy = Arc::new(Proxy { gate, unsent, coding: Offload::new(2), reads: FairQueue::new(READS_MAX) });
    Handler::new(move |request| proxy.clone().respond(request))
}

impl Proxy {
    async fn respond(self: Arc<Self>, request: Request) -> Response {
        let mut party = Party::from(Peer::address_of(request.extensions()));
        let served = async {
            let mut call = Call::of(request).await?;
            if call.method != Method::POST {
                call.discard_body();
            }
            let caller = self.gate.admit(&call, VERIFIED_FOR).await?;
            party = caller.party();
            self.serve(&call, &caller).await
        };
        let result = call::within(REQUEST_TIMEOUT + fetch::WAIT_MAX, served).await;
        call::respond(result, MEDIA_TYPES[0], (&self.unsent, &party))
    }

    async fn serve(&self, call: &Call, caller: &Caller) -> Result<(&'static str, Bytes), ApiError> {
        if caller.is_untrusted() {
            let message = "The proxy does not serve other machines, because the cluster has no logins. \
                           Set rest.proxy.anonymous=true to allow that";
            return Err(ApiError::new(FORBIDDEN, message));
        }
        let path: Vec<_> = call.path.iter().map(String::as_str).collect();
        match (call.method.as_str(), &path[..]) {
            ("POST", ["topics", topic]) => self.produce(call, caller, topic, None).await,
            ("POST", ["topics", topic, "partitions", index]) => {
                self.produce(call, caller, topic, Some(index)).await
            }
            ("GET", ["topics", topic, "partitions", index, "records"]) => {
                let (media_type, session) = (call.negotiate(&[BINARY, JSON])?, self.gate.session(caller)?);
                let partition = Topic::find(&session.client, topic).await?.partition(index)?;
                let embedding = if media_type == JSON { Embedding::Json } else { Embedding::Base64 };
                let Self { gate, coding, reads, .. } = self;
                let fetch = Fetch { gate, coding, reads, caller, partition, embedding };
                Ok((media_type, fetch.run(&call.params).await?))
            }
            (
                method,
                ["brokers" | "topics"]
                | ["topics", _]
                | ["topics", _, "partitions"]
                | ["topics", _, "partitions", _]
                | ["topics", _, "partitions", _, "offsets" | "records"],
            ) => match method {
                "GET" => Ok((call.negotiate(&MEDIA_TYPES)?, self.describe(caller, &path).await?)),
                _ => Err(ApiError::of_status(StatusCode::METHOD_NOT_ALLOWED)),
            },
            _ => Err(ApiError::of_status(StatusCode::NOT_FOUND)),
        }
    }

    async fn describe(&self, caller: &Caller, path: &[&str]) -> Result<Bytes, ApiError> {
        let session = self.gate.session(caller)?;
        let client = &session.client;
        let (topic, rest) = match path {
            ["topics", name, rest @ ..] => (Topic::find(client, name).await?, rest),
            ["topics"] => return Ok(json_body(&metadata::topic_names(client).await?)),
            _ => return Ok(json_body(&metadata::brokers(client).await?)),
        };
        Ok(match rest {
            [] => json_body(&topic.view(client).await?),
            [_] => json_body(&topic.partition_views()),
            [_, index] => json_body(&topic.partition_view(index)?),
            [_, index, ..] => json_body(&metadata::offsets(client, &topic.partition(index)?).await?),
        })
    }

    /// Checks the whole request, and then writes its records.
    async fn produce(
        &self,
        call: &Call,
        caller: &Caller,
        topic: &str,
        index: Option<&str>,
    ) -> Result<(&'static str, Bytes), ApiError> {
        let unsupported = || ApiError::new(415, format!("The Content-Type must be {BINARY} or {JSON}"));
        let embedding = Embedding::of(&call.content_type()).ok_or_else(unsupported)?;
        let (media_type, session) = (call.negotiate(&MEDIA_TYPES)?, self.gate.session(caller)?);
        let (topic, party) = (Topic::find(&session.client, topic).await?, caller.party());
        let partition = index.map(|it| topic.partition(it)).transpose()?.map(|it| it.partition);
        let (count, without_key, body) =
            (topic.partitions.len(), produce::any_partition(&topic), call.body.clone());
        let plan = move || {
            Ok(produce::plan(records::parse(&body, embedding, partition, count)?, count, without_key))
        };
        let outcomes = produce::send(&session, &party, &topic, self.coding.run(&party, plan).await?).await?;
        Ok((media_type, produce::response(&outcomes)?))
    }
}
