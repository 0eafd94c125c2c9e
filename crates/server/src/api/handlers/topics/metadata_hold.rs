//! Holds back a Metadata response that names a leader which has probably just died.
//!
//! A client asks for metadata as soon as it loses a leader, before the controller has replaced that. librdkafka then
//! does not ask again for a second.

use std::time::Duration;

use ottla_model::NodeId;
use ottla_protocol::api::metadata::MetadataResponse;
use tokio::time::{Instant, timeout};

use crate::api::long_poll::LongPoll;
use crate::broker::context::BrokerContext;
use crate::broker::lost_leaders::RECENT;

/// The time between two checks whether a lost leader has been fenced, or has been reached again.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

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
