//! Sends the requests of a share consumer's sessions, and applies their responses on the client's I/O thread.

use std::sync::Arc;
use std::time::Duration;

use ottla_model::{ErrorCode, LeaderEpoch, NodeId};
use ottla_protocol::api::share_fetch::ShareFetchResponse;
use parking_lot::Mutex;

use crate::client::{CallOptions, Lane, Target};
use crate::consumer::shared::Shared;
use crate::error::Result;
use crate::state::metadata::{Broker, LeaderHint};
use crate::state::share::sessions::{Request, Sessions, as_fetch_response};

/// The sessions, shared between the consumer and its requests in flight.
pub(super) struct Transport {
    pub shared: Arc<Shared>,
    pub sessions: Mutex<Sessions>,
}

impl Transport {
    /// Changes the sessions, and sends the requests that `change` returns.
    pub fn send(self: &Arc<Self>, change: impl FnOnce(&mut Sessions) -> Vec<(NodeId, Request)>) {
        let requests = change(&mut self.sessions.lock());
        for (node, request) in requests {
            let transport = Arc::clone(self);
            self.shared.client.spawn_unboxed(async move {
                let response = transport.call(node, request).await;
                transport.on_response(node, response);
            });
        }
    }

    /// Returns the lane of the sessions. A broker ties a session to the connection that opened it.
    pub fn lane(&self) -> Lane {
        Lane::Fetch(self.shared.interest.user())
    }

    async fn call(&self, node: NodeId, request: Request) -> Result<ShareFetchResponse> {
        let (client, target) = (&self.shared.client, Target::Node(node));
        let mut options = CallOptions { lane: self.lane(), ..Default::default() };
        match request {
            Request::Fetch(request) => {
                let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64);
                options.timeout = Some(self.shared.config.request_timeout + wait);
                client.request_with(target, request, options).await
            }
            Request::Acknowledge(request) => {
                client.request_with(target, request, options).await.map(as_fetch_response)
            }
        }
    }

    fn on_response(self: &Arc<Self>, node: NodeId, response: Result<ShareFetchResponse>) {
        match &response {
            Ok(response) => self.follow_leaders(response),
            Err(error) => {
                tracing::debug!(%node, %error, "share session request failed");
                self.shared.client.refresh_metadata();
            }
        }
        self.send(|sessions| {
            sessions.on_response(self.shared.now(), node, response);
            sessions.flush()
        });
        self.shared.ready.notify_one();
    }

    /// Applies the new leaders in a response, and requests metadata if a partition has a retriable error.
    fn follow_leaders(&self, response: &ShareFetchResponse) {
        let client = &self.shared.client;
        let is_retriable =
            |code| ErrorCode::from_code(code).is_some_and(|code| !code.is_ok() && code.is_retriable());
        for topic in &response.responses {
            for data in &topic.partitions {
                if !is_retriable(data.error_code) && !is_retriable(data.acknowledge_error_code) {
                    continue;
                }
                client.refresh_metadata();
                let Some(known) = client.metadata().topic_by_id(topic.topic_id).cloned() else { continue };
                let leader = NodeId(data.current_leader.leader_id);
                let endpoint = response.node_endpoints.iter().find(|node| node.node_id == leader.0);
                client.leader_hint(&LeaderHint {
                    topic: &known.name,
                    partition: data.partition_index,
                    leader,
                    epoch: LeaderEpoch(data.current_leader.leader_epoch),
                    endpoint: endpoint.map(|node| Broker {
                        id: leader,
                        host: node.host.as_str().into(),
                        port: node.port as u16,
                        rack: node.rack.as_deref().map(Arc::from),
                    }),
                });
            }
        }
    }
}
