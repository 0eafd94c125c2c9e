//! Reads and writes the state of share-partitions at their share coordinators.
//!
//! A coordinator on this broker is called directly. The calls of one group to another broker share requests. A
//! share-partition has at most one call in progress, which bounds the queues.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_delivery::{StateBatch, StateWrite, StoredState, StoredStatus};
use ottla_model::{ErrorCode, LeaderEpoch, Offset, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::{read_share_group_state as read, write_share_group_state as write};
use ottla_rpc::RpcNetwork;
use ottla_runtime::log_limit::unknown_error;
use ottla_timers::Timer;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::group::PartitionKey;
use crate::broker::context::BrokerContext;
use crate::broker::coordinators::share_state::ShareState;
use crate::broker::peers::{BatchedCall, CallKey, Dispatch, PeerClient, Replies, RequestOutcome};

/// The time after which a call is not retried any more. An acknowledgement may wait for two calls, and must get its
/// response before the client's request times out.
const RETRY_TIME_MAX: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The timeout of a request to another broker: a little more than the default `share.coordinator.write.timeout.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// The number of entries up to which calls share a request. An Ottla broker handles it on a network thread.
const REQUEST_ENTRIES_MAX: usize = 1_000;

/// This broker's access to all share coordinators.
pub struct Persister {
    local: Arc<ShareState>,
    client: PeerClient,
}

impl Persister {
    pub fn new(broker: &BrokerContext, network: Arc<RpcNetwork>, local: Arc<ShareState>) -> Self {
        let client_id = format!("Persister-client-{}", broker.node_id);
        Self { local, client: PeerClient::new(broker, network, client_id, REQUEST_TIMEOUT) }
    }

    /// Returns the stored state. Its start offset is negative if the group has not fetched from the partition yet.
    ///
    /// Errors: those of [`Self::write`].
    pub async fn read(
        &self,
        group_id: &Str,
        key: PartitionKey,
        epoch: LeaderEpoch,
    ) -> Result<StoredState, ErrorCode> {
        let data = read::PartitionData { partition: key.index, leader_epoch: epoch.0 };
        let call = Call { group_id: group_id.clone(), key, data };
        self.call(group_id, key, call, |request| async move { Ok(self.local.read(request).await) }).await
    }

    /// Returns when the write is replicated.
    ///
    /// Errors: COORDINATOR_NOT_AVAILABLE, after which the write may still be stored; NOT_LEADER_OR_FOLLOWER if the
    /// leader or state epoch is fenced; UNKNOWN_TOPIC_OR_PARTITION, GROUP_ID_NOT_FOUND, UNKNOWN_SERVER_ERROR.
    pub async fn write(&self, group_id: &Str, key: PartitionKey, write: StateWrite) -> Result<(), ErrorCode> {
        let batches = write.batches.into_iter().map(|batch| write::StateBatch {
            first_offset: batch.offsets.start.0,
            last_offset: batch.offsets.end.0 - 1,
            delivery_state: batch.status as i8,
            delivery_count: batch.delivery_count,
        });
        let data = write::PartitionData {
            partition: key.index,
            state_epoch: write.state_epoch,
            leader_epoch: write.leader_epoch.0,
            start_offset: write.start_offset.0,
            delivery_complete_count: write.delivery_complete_count,
            state_batches: batches.collect(),
        };
        let call = Call { group_id: group_id.clone(), key, data };
        self.call(group_id, key, call, |request| async move { Ok(self.local.write(request).await) }).await
    }

    /// Sends a call to the share-partition's current coordinator, with retries.
    async fn call<T, C, F>(
        &self,
        group_id: &Str,
        key: PartitionKey,
        call: C,
        local: impl Fn(C::Request) -> F,
    ) -> Result<T, ErrorCode>
    where
        C: BatchedCall<Reply = Result<T, ErrorCode>> + Clone,
        F: Future<Output = RequestOutcome<C::Request>>,
    {
        use ErrorCode::*;
        let retry_until = Instant::now() + Timer::ShareStateRetries.or(RETRY_TIME_MAX);
        loop {
            let outcome = match self.local.coordinator_of(group_id, key.topic_id, key.index) {
                Some(coordinator) => {
                    self.client.call_batched(coordinator, call.clone(), &local).await.flatten()
                }
                Option::None => Err(CoordinatorNotAvailable),
            };
            let Err(error) = outcome else { return outcome };
            debug!(
                group = group_id.as_str(), topic_id = %key.topic_id, partition = key.index, %error,
                "a call to the share coordinator failed"
            );
            match error {
                FencedLeaderEpoch | FencedStateEpoch => return Err(NotLeaderOrFollower),
                _ if error.is_retriable() && Instant::now() < retry_until => sleep(RETRY_BACKOFF).await,
                GroupIdNotFound | UnknownTopicOrPartition => return Err(error),
                _ if error.is_retriable() => return Err(CoordinatorNotAvailable),
                _ => return Err(unknown_error(format_args!("the share coordinator returned {error}"))),
            }
        }
    }
}

/// One partition's part of a request to a share coordinator. The share-partitions of one client request make their
/// calls at nearly the same time, each from its own task.
#[derive(Clone)]
struct Call<P> {
    group_id: Str,
    key: PartitionKey,
    data: P,
}

impl BatchedCall for Call<read::PartitionData> {
    type Request = read::ReadShareGroupStateRequest;
    type Reply = Result<StoredState, ErrorCode>;

    const ENTRIES_MAX: usize = REQUEST_ENTRIES_MAX;
    const DISPATCH: Dispatch = Dispatch::AfterYield;

    fn key(&self) -> CallKey {
        CallKey::Partition(self.key.topic_id, self.key.index)
    }

    fn entries(&self) -> usize {
        2
    }

    fn group_id(&self) -> Option<Str> {
        Some(self.group_id.clone())
    }

    fn request(calls: Vec<Self>) -> Self::Request {
        let group_id = calls[0].group_id.clone();
        let topics =
            by_topic(calls).map(|(topic_id, partitions)| read::ReadStateData { topic_id, partitions });
        Self::Request { group_id, topics: topics.collect() }
    }

    fn replies(outcome: RequestOutcome<Self::Request>) -> Replies<Self::Reply> {
        let mut replies = Vec::new();
        for topic in outcome.map_err(|_| ErrorCode::NetworkException)?.results {
            for result in topic.partitions {
                let reply = outcome_of(result.error_code, state_of(&result));
                replies.push((CallKey::Partition(topic.topic_id, result.partition), reply));
            }
        }
        Ok(replies)
    }
}

impl BatchedCall for Call<write::PartitionData> {
    type Request = write::WriteShareGroupStateRequest;
    type Reply = Result<(), ErrorCode>;

    const ENTRIES_MAX: usize = REQUEST_ENTRIES_MAX;
    const DISPATCH: Dispatch = Dispatch::AfterYield;

    fn key(&self) -> CallKey {
        CallKey::Partition(self.key.topic_id, self.key.index)
    }

    fn entries(&self) -> usize {
        2 + self.data.state_batches.len()
    }

    fn group_id(&self) -> Option<Str> {
        Some(self.group_id.clone())
    }

    fn request(calls: Vec<Self>) -> Self::Request {
        let group_id = calls[0].group_id.clone();
        let topics =
            by_topic(calls).map(|(topic_id, partitions)| write::WriteStateData { topic_id, partitions });
        Self::Request { group_id, topics: topics.collect() }
    }

    fn replies(outcome: RequestOutcome<Self::Request>) -> Replies<Self::Reply> {
        let mut replies = Vec::new();
        for topic in outcome.map_err(|_| ErrorCode::NetworkException)?.results {
            for result in topic.partitions {
                let reply = outcome_of(result.error_code, ());
                replies.push((CallKey::Partition(topic.topic_id, result.partition), reply));
            }
        }
        Ok(replies)
    }
}

fn by_topic<P>(calls: Vec<Call<P>>) -> impl Iterator<Item = (Uuid, Vec<P>)> {
    let mut topics = BTreeMap::<Uuid, Vec<P>>::new();
    calls.into_iter().for_each(|call| topics.entry(call.key.topic_id).or_default().push(call.data));
    topics.into_iter()
}

fn state_of(result: &read::PartitionResult) -> StoredState {
    let batches = result.state_batches.iter().map(|batch| StateBatch {
        offsets: Offset(batch.first_offset)..Offset(batch.last_offset.saturating_add(1)),
        status: StoredStatus::from_id(batch.delivery_state),
        delivery_count: batch.delivery_count.max(0),
    });
    let (state_epoch, start_offset) = (result.state_epoch, Offset(result.start_offset));
    StoredState { state_epoch, start_offset, batches: batches.collect() }
}

fn outcome_of<T>(error_code: i16, reply: T) -> Result<T, ErrorCode> {
    match ErrorCode::from_wire(error_code) {
        ErrorCode::None => Ok(reply),
        error => Err(error),
    }
}
