//! Combines the calls for one destination into few requests, without delaying any while the destination is idle.
//!
//! Invariants: calls leave a queue in arrival order. A queue exists for as long as a task sends its calls.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_model::{ErrorCode, NodeId, Uuid};
use ottla_protocol::{AnyMessage, ApiKey, Str};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::connections::Connections;

/// Requests in flight per destination. One is not enough: its response waits for the slowest of its calls.
pub const IN_FLIGHT_MAX: usize = 4;

/// The subject by which a response identifies a call's result. Calls with equal keys never share a request.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallKey {
    Producer(i64),
    Transaction(Str),
    Partition(Uuid, i32),
}

/// How a call is sent while its destination has a free request slot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dispatch {
    /// In a request of its own, so that it waits for no other call.
    Alone,
    /// With the calls that arrive before the sending task runs.
    Promptly,
    /// After the other ready tasks have run, because they are about to add calls.
    AfterYield,
}

/// A call or a reply of any type.
pub type Erased = Box<dyn Any + Send>;
pub type Replies = Result<Vec<(CallKey, Erased)>, ErrorCode>;
type Recipient = oneshot::Sender<Result<Erased, ErrorCode>>;
/// The broker, API and group that the calls of a request have in common.
type Destination = (NodeId, ApiKey, Option<Str>);

/// A [`BatchedCall`](super::BatchedCall) implementation without its types.
pub struct Api {
    pub entries_max: usize,
    pub dispatch: Dispatch,
    pub omitted: ErrorCode,
    pub request: fn(Vec<Erased>) -> AnyMessage,
    pub replies: fn(Result<AnyMessage, ErrorCode>) -> Replies,
}

/// The calls that wait for other brokers.
pub struct Batches {
    pub connections: Connections,
    queues: Mutex<BTreeMap<Destination, Queue>>,
}

#[derive(Default)]
pub struct Queue {
    pub unsent: VecDeque<Queued>,
    /// The number of tasks that send this queue's calls.
    pub senders: usize,
}

pub struct Queued {
    pub key: CallKey,
    pub entries: usize,
    pub call: Erased,
    pub recipient: Recipient,
}

/// The calls of one request, and the recipients of their replies.
type Batch = (Vec<Erased>, BTreeMap<CallKey, Recipient>);

impl Batches {
    pub fn new(connections: Connections) -> Arc<Self> {
        Arc::new(Self { connections, queues: Mutex::default() })
    }

    /// Queues a call and waits for its reply.
    pub async fn call(
        self: &Arc<Self>,
        destination: Destination,
        api: Api,
        key: CallKey,
        entries: usize,
        call: Erased,
    ) -> Result<Erased, ErrorCode> {
        let (recipient, reply) = oneshot::channel();
        {
            let mut queues = self.queues.lock();
            let queue = queues.entry(destination.clone()).or_default();
            if queue.push(Queued { key, entries, call, recipient }, api.dispatch) {
                let first = if api.dispatch == Dispatch::Alone { queue.take(api.entries_max) } else { None };
                tokio::spawn(Arc::clone(self).send_all(destination, api, first));
            }
        }
        reply.await.unwrap_or(Err(ErrorCode::NetworkException))
    }

    /// Sends `first`, and then further requests until the queue is empty.
    async fn send_all(self: Arc<Self>, destination: Destination, api: Api, mut first: Option<Batch>) {
        if api.dispatch == Dispatch::AfterYield {
            tokio::task::yield_now().await;
        }
        while let Some((calls, recipients)) = first.take().or_else(|| self.take_next(&destination, &api)) {
            let outcome = self.connections.call(destination.0, &(api.request)(calls)).await;
            complete(recipients, (api.replies)(outcome), api.omitted);
        }
    }

    /// Returns the calls of the next request, or ends the calling task.
    fn take_next(&self, destination: &Destination, api: &Api) -> Option<Batch> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(destination)?;
        let batch = queue.take(api.entries_max);
        queue.senders -= usize::from(batch.is_none());
        if queue.senders == 0 {
            queues.remove(destination);
        }
        batch
    }
}

impl Queue {
    /// Adds a call. Returns whether the caller must start a sending task.
    pub fn push(&mut self, call: Queued, dispatch: Dispatch) -> bool {
        let joins_others = dispatch == Dispatch::AfterYield && !self.unsent.is_empty();
        let needs_sender = !joins_others && self.senders < IN_FLIGHT_MAX;
        self.senders += usize::from(needs_sender);
        self.unsent.push_back(call);
        needs_sender
    }

    /// Removes the oldest calls that fit into one request, and discards those that were withdrawn.
    pub fn take(&mut self, entries_max: usize) -> Option<Batch> {
        let (mut calls, mut recipients, mut entries) = (Vec::new(), BTreeMap::new(), 0);
        while let Some(next) = self.unsent.pop_front_if(|next| {
            calls.is_empty() || (entries + next.entries <= entries_max && !recipients.contains_key(&next.key))
        }) {
            if !next.recipient.is_closed() {
                entries += next.entries;
                calls.push(next.call);
                recipients.insert(next.key, next.recipient);
            }
        }
        (!calls.is_empty()).then_some((calls, recipients))
    }
}

/// Passes each recipient its reply or an error. A send fails if the caller has stopped waiting.
pub fn complete(mut recipients: BTreeMap<CallKey, Recipient>, replies: Replies, omitted: ErrorCode) {
    let error = replies.as_ref().err().copied().unwrap_or(omitted);
    for (key, reply) in replies.unwrap_or_default() {
        if let Some(recipient) = recipients.remove(&key) {
            let _ = recipient.send(Ok(reply));
        }
    }
    recipients.into_values().for_each(|recipient| _ = recipient.send(Err(error)));
}
