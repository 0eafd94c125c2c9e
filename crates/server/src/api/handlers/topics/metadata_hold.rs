//! Holds back a Metadata response that is about to be out of date.
//!
//! A client requests metadata as soon as it loses a leader, before the controller has elected a new one. librdkafka
//! then waits a second before its next request. A response also waits for a topic that its request creates, because
//! kafkajs fails if that topic is reported as unknown.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::NodeId;
use ottla_protocol::Str;
use ottla_protocol::api::metadata::MetadataResponse;
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::long_poll::LongPoll;
use crate::broker::context::BrokerContext;
use crate::broker::context::auto_topics::Creation;
use crate::broker::context::lost_leaders::RECENT;
use crate::roles::Node;

/// The time between two checks whether a lost leader has been fenced, or has been reached again.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// How long responses wait for a new topic. It counts from the start of the creation, so that an outage of the
/// controller does not delay every request for that topic, and with it the requests that follow on its connection.
const CREATION_WAIT: Duration = Duration::from_secs(1);

/// Whether the creation of a topic has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CreationState {
    /// This broker knows the topic, or the controller has rejected it.
    Ended,
    /// The creation is still in flight, or a later attempt may succeed.
    Pending,
}

/// Waits briefly until this broker knows each topic, or its creation has failed.
pub async fn await_topics(node: &Node, creations: Vec<(Str, Arc<Creation>)>) -> HashMap<Str, CreationState> {
    let mut metadata = node.metadata().clone();
    let mut states = HashMap::new();
    for (name, creation) in creations {
        let end = async {
            match creation.outcome(&name).await {
                Err(error) if error.is_retriable() => return CreationState::Pending,
                Err(_) => return CreationState::Ended,
                Ok(()) => {}
            }
            while metadata.peek().topics.by_name(&name).is_none() {
                metadata.changed().await;
            }
            CreationState::Ended
        };
        let state = timeout_at(creation.began + CREATION_WAIT, end).await.unwrap_or(CreationState::Pending);
        states.insert(name, state);
    }
    states
}

/// Waits for the successors of the lost leaders that a response names, and returns whether it names any. The client's
/// next request ends the wait, because it would have to wait too.
pub async fn hold(broker: &BrokerContext, response: &MetadataResponse, long_poll: &LongPoll) -> bool {
    let mut named = broker.lost_leaders.recent();
    named.retain(|id| response.topics.iter().flat_map(|it| &it.partitions).any(|it| it.leader_id == id.0));
    let is_awaited = |id: &NodeId| {
        broker.lost_leaders.recent().contains(id)
            && broker.image().cluster.broker(*id).is_some_and(|it| !it.fenced)
    };
    // A leader that keeps accepting and closing connections is lost again and again.
    let deadline = Instant::now() + RECENT - CHECK_INTERVAL;
    while Instant::now() < deadline
        && named.iter().any(is_awaited)
        && timeout(CHECK_INTERVAL, long_poll.more_received.notified()).await.is_err()
    {}
    !named.is_empty()
}
