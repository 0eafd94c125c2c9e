//! The client through which a part of this broker sends requests to any broker, including this one.
//!
//! Each purpose has its own client, because a connection serves one request at a time. A request is sent once; retries
//! belong to the caller. The generic functions here only convert types, because they are compiled for every API.

pub(crate) mod batches;
pub mod callers;
mod connections;

use std::sync::Arc;
use std::time::Duration;

use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::{AnyMessage, Message, PrivateRequest, Request, Str};
use ottla_rpc::RpcNetwork;

use self::batches::{Api, Batches, Erased};
pub use self::batches::{CallKey, Dispatch};
use self::connections::Connections;
use super::context::BrokerContext;

/// Apache Kafka's default of `request.timeout.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The purpose of the client that writes dead letters. Leaders recognize it in the client id.
pub const DEAD_LETTERS: &str = "dead-letters";
/// The purpose of the client that fetches the batches for a repair.
pub const REPAIR: &str = "repair";

/// A client for the inter-broker listeners.
pub struct PeerClient {
    node_id: NodeId,
    remote: Arc<Batches>,
}

/// A part of a request that has its own result, so that the calls for one broker can share a request.
pub trait BatchedCall: Sized + Send + 'static {
    type Request: Request;
    type Reply: Send + 'static;

    /// The number of entries up to which calls share a request. A larger call is sent alone.
    const ENTRIES_MAX: usize;
    const DISPATCH: Dispatch;
    /// The error of a call for which the response has no result.
    const OMITTED: ErrorCode = ErrorCode::UnknownServerError;

    fn key(&self) -> CallKey;

    /// Returns how much of [`Self::ENTRIES_MAX`] the call uses.
    fn entries(&self) -> usize;

    /// Returns the call's group, if a request can name only one.
    fn group_id(&self) -> Option<Str> {
        None
    }

    /// Combines one or more calls.
    fn request(calls: Vec<Self>) -> Self::Request;

    /// Splits the outcome of a request.
    fn replies(outcome: RequestOutcome<Self::Request>) -> Replies<Self::Reply>;
}

/// The response to a request, or why there is none.
pub type RequestOutcome<R> = Result<<R as Request>::Response, ErrorCode>;
/// The reply to each call of a request, or the error of all of them.
pub type Replies<T> = Result<Vec<(CallKey, T)>, ErrorCode>;

impl PeerClient {
    /// Returns a client with the default timeout, whose client id ends with `purpose`.
    pub fn for_purpose(broker: &BrokerContext, network: Arc<RpcNetwork>, purpose: &str) -> Self {
        Self::new(broker, network, format!("broker-{}-{purpose}", broker.node_id), REQUEST_TIMEOUT)
    }

    pub fn new(
        broker: &BrokerContext,
        network: Arc<RpcNetwork>,
        client_id: String,
        timeout: Duration,
    ) -> Self {
        let remote = Batches::new(Connections::new(broker, network, client_id, timeout));
        Self { node_id: broker.node_id, remote }
    }

    /// Sends `request` to `broker`, or passes it to `local` if that is this broker.
    ///
    /// Errors: BROKER_NOT_AVAILABLE, NETWORK_EXCEPTION, REQUEST_TIMED_OUT, UNSUPPORTED_VERSION.
    pub async fn call<R: Request, F: Future<Output = R::Response>>(
        &self,
        broker: NodeId,
        request: R,
        local: impl FnOnce(R) -> F,
    ) -> RequestOutcome<R> {
        if broker == self.node_id {
            return Ok(local(request).await);
        }
        self.call_remote(broker, request).await
    }

    /// As [`Self::call`], through a connection also if `broker` is this one.
    pub async fn call_remote<R: Request>(&self, broker: NodeId, request: R) -> RequestOutcome<R> {
        self.remote.connections.call(broker, &AnyMessage::new(request)).await.map(typed)
    }

    /// Sends a request of an API that only Ottla has to another broker.
    ///
    /// Errors: as [`Self::call`]. Apache Kafka causes UNSUPPORTED_VERSION.
    pub async fn call_private<R: PrivateRequest>(
        &self,
        broker: NodeId,
        request: &R,
    ) -> Result<R::Response, ErrorCode> {
        self.remote.connections.call_private(broker, request).await
    }

    /// As [`Self::call`], for a call that may share its request to another broker. Dropping the future withdraws a call
    /// that is unsent. The caller must bound its calls in progress.
    ///
    /// Errors: those of [`BatchedCall::replies`], and [`BatchedCall::OMITTED`].
    pub async fn call_batched<C: BatchedCall, F: Future<Output = RequestOutcome<C::Request>>>(
        &self,
        broker: NodeId,
        call: C,
        local: impl FnOnce(C::Request) -> F,
    ) -> Result<C::Reply, ErrorCode> {
        if broker == self.node_id {
            let outcome = local(C::request(vec![call])).await;
            return C::replies(outcome)?.pop().map(|(_, reply)| reply).ok_or(C::OMITTED);
        }
        let api = Api {
            entries_max: C::ENTRIES_MAX,
            dispatch: C::DISPATCH,
            omitted: C::OMITTED,
            request: |calls| AnyMessage::new(C::request(calls.into_iter().map(unboxed).collect())),
            replies: |outcome| {
                let replies = C::replies(outcome.map(typed))?.into_iter();
                Ok(replies.map(|(key, reply)| (key, Box::new(reply) as Erased)).collect())
            },
        };
        let destination = (broker, C::Request::KEY, call.group_id());
        let (key, entries) = (call.key(), call.entries());
        self.remote.call(destination, api, key, entries, Box::new(call)).await.map(unboxed)
    }
}

fn typed<M: Message>(response: AnyMessage) -> M {
    response.downcast_ref::<M>().expect("invariant: a response has its request's API key").clone()
}

fn unboxed<T: 'static>(value: Erased) -> T {
    *value.downcast().expect("invariant: a client has one type of call for each API")
}
