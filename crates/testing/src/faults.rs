//! Fault injection: filters that match requests, and the failures that they cause.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::ApiKey;
use ottla_protocol::error_response::{self, RequestTree};
use ottla_server::api::{Intervention, RequestContext, RequestHook};
use ottla_server::node::Node;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::command::Command;

/// A failure to apply to matching requests. Build one with [`Fault::on`] and activate it with
/// [`TestBroker::inject`](crate::TestBroker::inject).
#[derive(Debug)]
pub struct Fault {
    filter: FaultBuilder,
    action: Action,
}

/// A builder that selects the requests to which a [`Fault`] applies, and then the kind of failure.
#[derive(Clone, Debug)]
pub struct FaultBuilder {
    key: ApiKey,
    partition: Option<(String, i32)>,
    client_id: Option<String>,
    pass: u32,
    times: u32,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Error(ErrorCode),
    Delay(Duration),
    Close,
    LoseAnswer,
    Kill,
}

/// A handle to an injected fault. Dropping it does not remove the fault.
#[derive(Clone, Debug)]
pub struct Armed {
    hits: Arc<AtomicU32>,
}

impl Armed {
    /// Returns how many times the fault has been applied.
    pub fn hits(&self) -> u32 {
        self.hits.load(Ordering::Relaxed)
    }
}

impl Fault {
    /// Starts building a fault for requests of one API. By default it applies to all of them, without a limit.
    pub fn on(key: ApiKey) -> FaultBuilder {
        FaultBuilder { key, partition: None, client_id: None, pass: 0, times: u32::MAX }
    }
}

impl FaultBuilder {
    /// Matches only requests that include this partition.
    ///
    /// Incremental fetch requests do not list their partitions, so the broker ends fetch sessions while such a fault on
    /// Fetch is active. Clients then send full requests.
    pub fn partition(mut self, topic: &str, partition: i32) -> Self {
        self.partition = Some((topic.to_owned(), partition));
        self
    }

    /// Matches only requests with this `client.id`.
    pub fn client_id(mut self, client_id: &str) -> Self {
        self.client_id = Some(client_id.to_owned());
        self
    }

    /// Skips this many matching requests before the fault first applies. Default: 0.
    pub fn after(mut self, requests: u32) -> Self {
        self.pass = requests;
        self
    }

    /// Applies the fault at most this many times. Default: no limit.
    pub fn times(mut self, times: u32) -> Self {
        self.times = times;
        self
    }

    /// Responds with this error code for every item in the request, without processing the request.
    ///
    /// # Panics
    /// Panics if the API's response has no error field. A node serves no such API.
    pub fn error(self, code: ErrorCode) -> Fault {
        assert!(
            error_response::has_error_field(self.key),
            "cannot inject an error: the {:?} response has no error field",
            self.key
        );
        self.fault(Action::Error(code))
    }

    /// Delays processing of the request. Later requests on the same connection wait too.
    pub fn delay(self, delay: Duration) -> Fault {
        self.fault(Action::Delay(delay))
    }

    /// Closes the connection without processing the request.
    pub fn drop_connection(self) -> Fault {
        self.fault(Action::Close)
    }

    /// Processes the request, then closes the connection without sending the response.
    pub fn lose_answer(self) -> Fault {
        self.fault(Action::LoseAnswer)
    }

    /// Kills the broker when the request arrives, without processing it.
    pub fn kill_broker(self) -> Fault {
        self.fault(Action::Kill)
    }

    fn fault(self, action: Action) -> Fault {
        Fault { filter: self, action }
    }
}

/// The faults of a broker.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    armed: Vec<(Fault, Arc<AtomicU32>)>,
    broker: Option<mpsc::WeakUnboundedSender<Command>>,
    /// Resolves topic ids to names.
    node: Weak<Node>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").field("armed", &self.armed).finish_non_exhaustive()
    }
}

impl Faults {
    pub fn arm(&self, fault: Fault) -> Armed {
        let hits = Arc::new(AtomicU32::new(0));
        if fault.filter.times > 0 {
            self.state.lock().armed.push((fault, Arc::clone(&hits)));
        }
        Armed { hits }
    }

    pub fn clear(&self) {
        self.state.lock().armed.clear();
    }

    pub fn set_broker(&self, broker: mpsc::WeakUnboundedSender<Command>) {
        self.state.lock().broker = Some(broker);
    }

    pub fn set_node(&self, node: &Arc<Node>) {
        self.state.lock().node = Arc::downgrade(node);
    }
}

impl RequestHook for Faults {
    fn intervene(&self, request: &RequestContext, body: Bytes) -> Option<Intervention> {
        // Faults apply where the client's request arrives, not again at the controller.
        if request.is_forwarded {
            return None;
        }
        let state = &mut *self.state.lock();
        let key = request.api_key.kafka()?;
        if !state.armed.iter().any(|(fault, _)| fault.filter.key == key) {
            return None;
        }
        let decoded = RequestTree::decode(key, request.api_version, body).ok();
        let node = state.node.upgrade();
        let name_of = |id: Uuid| Some(node.as_ref()?.image().topics.by_id(id)?.name.to_string());
        let mut chosen = None;
        state.armed.retain_mut(|(fault, hits)| {
            if chosen.is_some() || !fault.filter.matches(request, decoded.as_ref(), &name_of) {
                return true;
            }
            if fault.filter.pass > 0 {
                fault.filter.pass -= 1;
                return true;
            }
            chosen = Some(fault.action);
            // End the fetch session instead. The error applies to the full fetch that opens the next session.
            if matches!(fault.action, Action::Error(_))
                && decoded.as_ref().is_some_and(RequestTree::is_incremental_fetch)
            {
                return true;
            }
            hits.fetch_add(1, Ordering::Relaxed);
            fault.filter.times -= 1;
            fault.filter.times > 0
        });
        match chosen {
            Some(action) => Some(match action {
                Action::Delay(delay) => Intervention::Delay(delay),
                Action::Close => Intervention::Close,
                Action::LoseAnswer => Intervention::DropResponse,
                Action::Error(code) => decoded
                    .and_then(|decoded| decoded.error_response(request.correlation_id, code))
                    .map_or(Intervention::Close, Intervention::Respond),
                Action::Kill => {
                    if let Some(broker) = state.broker.as_ref().and_then(mpsc::WeakUnboundedSender::upgrade) {
                        let _ = broker.send(Command::Kill);
                    }
                    Intervention::Close
                }
            }),
            // An incremental fetch omits its partitions, so only the first fetch of a session can match a partition
            // filter.
            None => match decoded {
                Some(fetch)
                    if fetch.is_incremental_fetch()
                        && state.armed.iter().any(|(fault, _)| {
                            fault.filter.key == ApiKey::Fetch && fault.filter.partition.is_some()
                        }) =>
                {
                    Some(Intervention::Respond(fetch.session_not_found(request.correlation_id)))
                }
                _ => None,
            },
        }
    }
}

impl FaultBuilder {
    fn matches(
        &self,
        request: &RequestContext,
        decoded: Option<&RequestTree>,
        name_of: &dyn Fn(Uuid) -> Option<String>,
    ) -> bool {
        let client = self.client_id.as_deref();
        request.api_key == self.key
            && client.is_none_or(|client| request.client_id.as_deref() == Some(client))
            && self.partition.as_ref().is_none_or(|(topic, partition)| {
                decoded.is_some_and(|decoded| decoded.names(topic, *partition, name_of))
            })
    }
}
