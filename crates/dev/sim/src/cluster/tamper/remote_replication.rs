//! The planted bug of remote replication.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use ottla_model::{Monotonic, Offset};
use ottla_protocol::api::fetch_references::TaggedFetchRequest;
use ottla_protocol::{ApiKey, Message};
use ottla_runtime::clock;
use ottla_server::api::{Intervention, RequestContext, RequestHook};

use crate::cluster::life::{SharedLife, lock, node};
use crate::cluster::topics::TOPIC;

/// The hook of a leader that applies Apache Kafka's rule to a follower which gets references: it is caught up only if
/// it reaches the log end, or the log end at its previous fetch.
#[derive(Debug)]
pub struct CompareWithLogEnd {
    life: SharedLife,
    followers: Mutex<BTreeMap<i32, Progress>>,
}

#[derive(Clone, Copy, Debug)]
struct Progress {
    caught_up: Monotonic,
    last_fetch: Monotonic,
    end_at_last_fetch: Offset,
}

impl CompareWithLogEnd {
    pub fn new(life: SharedLife) -> Self {
        Self { life, followers: Mutex::default() }
    }
}

impl RequestHook for CompareWithLogEnd {
    fn intervene(&self, context: &RequestContext, body: Bytes) -> Option<Intervention> {
        let body = (context.api_key == ApiKey::Fetch).then_some(body)?;
        let request =
            TaggedFetchRequest::decode_all(body, context.api_version).ok().filter(|it| it.store_hash != 0)?;
        let node = node(&self.life)?;
        let handle = node.broker().partitions.by_name(TOPIC, 0).ok()?;
        let topic = request.topics.iter().find(|topic| topic.topic_id == handle.topic_id)?;
        let wanted = topic.partitions.iter().find(|it| it.partition == 0)?;
        let (offset, end) = (Offset(wanted.fetch_offset), handle.view().log_end_offset());
        let (now, mut followers) = (clock::steady(), lock(&self.followers));
        let caught_up = match followers.get(&request.replica_state.replica_id).filter(|_| offset < end) {
            Some(before) if offset >= before.end_at_last_fetch => before.last_fetch,
            Some(before) => before.caught_up,
            None => now,
        };
        followers.insert(
            request.replica_state.replica_id,
            Progress { caught_up, last_fetch: now, end_at_last_fetch: end },
        );
        let lag_ms_max = node.broker().context.config.replication.lag_time_ms_max;
        if now - caught_up > lag_ms_max {
            // A check at this later time ignores what the leader has learned from the releases.
            handle.submit(move |partition| partition.check_followers(now + lag_ms_max + 1));
        }
        None
    }
}
