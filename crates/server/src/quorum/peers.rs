//! Sends this node's quorum requests: one task and one connection per destination, one request at a time.
//!
//! Knows sockets but not elections. It reports each request's outcome, and the state machine decides when to retry.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::ErrorCode;
use ottla_protocol::ApiKey;
use ottla_raft::{Ballot, Destination, Failure, Outgoing, Request, RequestId};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::wire::Reply;
use super::wire::ask::{RequestError, Requester};
use crate::counters::Counter;
use crate::{negotiation, security};
use ottla_rpc::{NodeAddress, NodeClient, RpcError, RpcNetwork};

/// The callback that receives a request's outcome.
pub type OutcomeCallback = Arc<dyn Fn(RequestId, Result<Reply, Failure>) + Send + Sync>;

/// The connections to the quorum's other nodes.
pub struct Peers {
    runtime: Handle,
    link: Arc<Link>,
    tasks: BTreeMap<Destination, mpsc::UnboundedSender<(RequestId, Request)>>,
}

/// What this node has sent to the quorum's other nodes, and received in response.
#[derive(Debug, Default)]
pub struct PeerTraffic {
    pub requests: Counter,
    pub responses: Counter,
    pub bytes_sent: Counter,
    pub bytes_received: Counter,
}

/// The state that all tasks share.
struct Link {
    network: Arc<RpcNetwork>,
    requester: Requester,
    client_id: String,
    request_timeout: Duration,
    on_outcome: OutcomeCallback,
    traffic: Arc<PeerTraffic>,
}

/// How far a failed request got. A node that starts with the wrong security protocol gets a warning of its own,
/// although it was unreachable before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Refused,
    Failed,
    /// A failed authentication, which [`security::connect`] logs.
    Rejected,
}

impl Progress {
    fn of(error: &RequestError) -> Self {
        match error {
            RequestError::Rpc(RpcError::Io(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                Self::Refused
            }
            RequestError::Rpc(error) if error.is_authentication() => Self::Rejected,
            _ => Self::Failed,
        }
    }
}

impl Peers {
    /// Tasks run on `runtime`. `request_timeout` is `controller.quorum.request.timeout.ms`.
    pub fn new(
        runtime: Handle,
        network: Arc<RpcNetwork>,
        requester: Requester,
        client_id: String,
        request_timeout: Duration,
        on_outcome: OutcomeCallback,
    ) -> Self {
        let traffic = Arc::default();
        let link = Arc::new(Link { network, requester, client_id, request_timeout, on_outcome, traffic });
        Self { runtime, link, tasks: BTreeMap::new() }
    }

    pub fn traffic(&self) -> Arc<PeerTraffic> {
        Arc::clone(&self.link.traffic)
    }

    /// Sends a request; the outcome is handed back later, exactly once.
    pub fn send(&mut self, outgoing: Outgoing) {
        let Outgoing { id, to, request } = outgoing;
        let (runtime, link) = (&self.runtime, &self.link);
        let task = self.tasks.entry(to).or_insert_with_key(|to| {
            let (sender, requests) = mpsc::unbounded_channel();
            runtime.spawn(Arc::clone(link).run(to.clone(), requests));
            sender
        });
        if task.send((id, request)).is_err() {
            (self.link.on_outcome)(id, Err(Failure::Unreachable));
        }
    }
}

impl Link {
    /// Runs until [`Peers`] is dropped.
    async fn run(
        self: Arc<Self>,
        to: Destination,
        mut requests: mpsc::UnboundedReceiver<(RequestId, Request)>,
    ) {
        let address = NodeAddress { host: to.host.clone(), port: to.port };
        let node = to.node.map(|node| node.0);
        let mut connection = None;
        // Log each failure only once while it lasts, because requests are retried many times a second.
        let mut unreachable = None;
        let mut last_error = ErrorCode::None;
        while let Some((id, request)) = requests.recv().await {
            let result = self.request(&address, &mut connection, &request).await;
            match &result {
                Ok(reply) => {
                    if unreachable.take().is_some() {
                        tracing::info!(%address, "quorum node is reachable again");
                    }
                    let error = reply.response.error;
                    match error {
                        _ if error == last_error => {}
                        ErrorCode::InconsistentClusterId | ErrorCode::InvalidVoterKey => {
                            tracing::error!(%address, node, %error, "quorum node rejects this node's requests");
                        }
                        ErrorCode::ClusterAuthorizationFailed => tracing::error!(
                            %address,
                            node,
                            %error,
                            "quorum node denies this node's requests; add this node's principal to super.users there"
                        ),
                        ErrorCode::NotController => tracing::warn!(
                            %address,
                            node,
                            "quorum node denies this node's requests until it has joined a quorum; add this node's \
                             principal, which the log of that node names, to super.users there"
                        ),
                        _ => {}
                    }
                    last_error = error;
                }
                Err(error) => {
                    if let (RequestError::Rpc(error), Some(key)) = (error, required_api(&request)) {
                        negotiation::log_if_unsendable(&address, key.name(), error);
                    }
                    let progress = Some(Progress::of(error));
                    if progress > unreachable && error.failure() == Failure::Unreachable {
                        if progress != Some(Progress::Rejected) {
                            tracing::warn!(%address, node, %error, "cannot reach quorum node");
                        }
                        unreachable = progress;
                    }
                    if !error.leaves_connection() {
                        connection = None;
                    }
                }
            }
            (self.on_outcome)(id, result.map_err(|error| error.failure()));
        }
    }

    /// Sends a request. A reused connection may be broken because the peer has restarted; the request is then resent on
    /// a new connection immediately. Quorum requests tolerate duplicates.
    async fn request(
        &self,
        address: &NodeAddress,
        connection: &mut Option<NodeClient>,
        request: &Request,
    ) -> Result<Reply, RequestError> {
        if matches!(request, Request::ApiVersions) {
            // Reconnect, to get the API versions of the current process instead of those cached with the connection.
            *connection = None;
        }
        let was_kept = connection.is_some();
        match self.send_once(address, connection, request).await {
            Err(RequestError::Rpc(RpcError::Io(_))) if was_kept => {
                *connection = None;
                self.send_once(address, connection, request).await
            }
            result => result,
        }
    }

    async fn send_once(
        &self,
        address: &NodeAddress,
        connection: &mut Option<NodeClient>,
        request: &Request,
    ) -> Result<Reply, RequestError> {
        let client = match connection {
            Some(client) => client,
            None => connection.insert(
                security::connect(&self.network, address, &self.client_id, self.request_timeout).await?,
            ),
        };
        let before = client.transferred_bytes();
        let result = self.requester.ask(client, request).await;
        let (sent, received) = client.transferred_bytes();
        self.traffic.requests.add((sent > before.0).into());
        self.traffic.responses.add((received > before.1).into());
        self.traffic.bytes_sent.add(sent - before.0);
        self.traffic.bytes_received.add(received - before.1);
        result
    }
}

/// Returns the API of a request, or `None` if the quorum works as well with a peer that does not support the request.
fn required_api(request: &Request) -> Option<ApiKey> {
    Some(match request {
        Request::Vote(vote) if vote.kind == Ballot::PreVote => return None,
        Request::UpdateVoter(_) | Request::ApiVersions => return None,
        Request::Vote(_) => ApiKey::Vote,
        Request::BeginQuorumEpoch(_) => ApiKey::BeginQuorumEpoch,
        Request::EndQuorumEpoch(_) => ApiKey::EndQuorumEpoch,
        Request::Fetch(_) => ApiKey::Fetch,
        Request::FetchSnapshot(_) => ApiKey::FetchSnapshot,
        Request::AddVoter(_) => ApiKey::AddRaftVoter,
        Request::RemoveVoter(_) => ApiKey::RemoveRaftVoter,
    })
}
