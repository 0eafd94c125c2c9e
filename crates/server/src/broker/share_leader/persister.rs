//! Reads and writes the state of share-partitions at their share coordinators.
//!
//! A coordinator on this broker is called directly. The calls of one group to another broker share requests. A
//! share-partition has at most one call in progress, which bounds the queues.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_delivery::{StateBatch, StateWrite, StoredState, StoredStatus};
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset, Uuid};
use ottla_protocol::api::{read_share_group_state as read, write_share_group_state as write};
use ottla_protocol::{AnyMessage, Request, Str};
use ottla_rpc::RpcNetwork;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::group::PartitionKey;
use crate::broker::context::BrokerContext;
use crate::broker::coordinator_runtime::InterBrokerClient;
use crate::broker::share_state::ShareState;

/// The time after which a call is not retried any more. An acknowledgement may wait for two calls, and must get its
/// response before the client's request times out.
const RETRY_TIME_MAX: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The timeout of a request to another broker: a little more than the default `share.coordinator.write.timeout.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// Requests in flight per broker, group and API. A response waits for the slowest of its partitions.
const IN_FLIGHT_MAX: usize = 4;
/// The number of entries up to which calls share a request. An Ottla broker handles it on a network thread.
const REQUEST_ENTRIES_MAX: usize = 1_000;

/// This broker's access to all share coordinators.
pub struct Persister {
    reads: Arc<Caller<read::PartitionData>>,
    writes: Arc<Caller<write::PartitionData>>,
}

impl Persister {
    pub fn new(broker: &BrokerContext, network: Arc<RpcNetwork>, local: Arc<ShareState>) -> Self {
        let client = InterBrokerClient::new(
            network,
            broker.shared_image(),
            broker.config.inter_broker_listener.clone(),
            format!("Persister-client-{}", broker.node_id),
            REQUEST_TIMEOUT,
        );
        let coordinators = Arc::new(Coordinators { node_id: broker.node_id, local, client });
        Self {
            reads: Arc::new(Caller { coordinators: coordinators.clone(), queues: Mutex::default() }),
            writes: Arc::new(Caller { coordinators, queues: Mutex::default() }),
        }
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
        self.reads
            .call(group_id, key, read::PartitionData { partition: key.index, leader_epoch: epoch.0 })
            .await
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
        let call = write::PartitionData {
            partition: key.index,
            state_epoch: write.state_epoch,
            leader_epoch: write.leader_epoch.0,
            start_offset: write.start_offset.0,
            delivery_complete_count: write.delivery_complete_count,
            state_batches: batches.collect(),
        };
        self.writes.call(group_id, key, call).await
    }
}

/// One partition's part of a request to a share coordinator.
trait Call: Clone + Send + Sync + 'static {
    type Request: Request;
    type Reply: Send + 'static;

    /// Returns how much of a request's limit the call uses.
    fn entries(&self) -> usize;
    fn request(group_id: Str, topics: impl Iterator<Item = (Uuid, Vec<Self>)>) -> Self::Request;
    /// Returns the topic, the partition, the error code and the content of each result.
    fn replies(response: &ResponseTo<Self>) -> impl Iterator<Item = (Uuid, i32, i16, Self::Reply)>;
    fn send_locally(
        state: &ShareState,
        request: Self::Request,
    ) -> impl Future<Output = ResponseTo<Self>> + Send;
}

type ResponseTo<C> = <<C as Call>::Request as Request>::Response;

impl Call for read::PartitionData {
    type Request = read::ReadShareGroupStateRequest;
    type Reply = StoredState;

    fn entries(&self) -> usize {
        2
    }

    fn request(group_id: Str, topics: impl Iterator<Item = (Uuid, Vec<Self>)>) -> Self::Request {
        let topics = topics.map(|(topic_id, partitions)| read::ReadStateData { topic_id, partitions });
        Self::Request { group_id, topics: topics.collect() }
    }

    fn replies(response: &ResponseTo<Self>) -> impl Iterator<Item = (Uuid, i32, i16, StoredState)> {
        let results =
            response.results.iter().flat_map(|it| it.partitions.iter().map(|result| (it.topic_id, result)));
        results.map(|(topic_id, result)| {
            let batches = result.state_batches.iter().map(|batch| StateBatch {
                offsets: Offset(batch.first_offset)..Offset(batch.last_offset.saturating_add(1)),
                status: StoredStatus::from_id(batch.delivery_state),
                delivery_count: batch.delivery_count.max(0),
            });
            let (state_epoch, start_offset) = (result.state_epoch, Offset(result.start_offset));
            let state = StoredState { state_epoch, start_offset, batches: batches.collect() };
            (topic_id, result.partition, result.error_code, state)
        })
    }

    async fn send_locally(state: &ShareState, request: Self::Request) -> ResponseTo<Self> {
        state.read(request).await
    }
}

impl Call for write::PartitionData {
    type Request = write::WriteShareGroupStateRequest;
    type Reply = ();

    fn entries(&self) -> usize {
        2 + self.state_batches.len()
    }

    fn request(group_id: Str, topics: impl Iterator<Item = (Uuid, Vec<Self>)>) -> Self::Request {
        let topics = topics.map(|(topic_id, partitions)| write::WriteStateData { topic_id, partitions });
        Self::Request { group_id, topics: topics.collect() }
    }

    fn replies(response: &ResponseTo<Self>) -> impl Iterator<Item = (Uuid, i32, i16, ())> {
        let topics = response.results.iter();
        topics.flat_map(|topic| {
            topic.partitions.iter().map(|it| (topic.topic_id, it.partition, it.error_code, ()))
        })
    }

    async fn send_locally(state: &ShareState, request: Self::Request) -> ResponseTo<Self> {
        state.write(request).await
    }
}

struct Coordinators {
    node_id: NodeId,
    local: Arc<ShareState>,
    client: InterBrokerClient,
}

/// Sends the calls of one API.
struct Caller<C: Call> {
    coordinators: Arc<Coordinators>,
    /// A broker and a group have an entry for as long as a task sends their calls.
    queues: Mutex<BTreeMap<(NodeId, Str), Queue<C>>>,
}

struct Queue<C: Call> {
    unsent: VecDeque<Queued<C>>,
    senders: usize,
}

type Outcome<C> = Result<<C as Call>::Reply, ErrorCode>;
type Queued<C> = (PartitionKey, C, oneshot::Sender<Outcome<C>>);

impl<C: Call> Caller<C> {
    async fn call(self: &Arc<Self>, group_id: &Str, key: PartitionKey, call: C) -> Outcome<C> {
        use ErrorCode::*;
        let retry_until = Instant::now() + RETRY_TIME_MAX;
        loop {
            let error = match self.call_once(group_id, key, call.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            debug!(
                group = group_id.as_str(), topic_id = %key.topic_id, partition = key.index, %error,
                "a call to the share coordinator failed"
            );
            match error {
                FencedLeaderEpoch | FencedStateEpoch => return Err(NotLeaderOrFollower),
                _ if error.is_retriable() && Instant::now() < retry_until => sleep(RETRY_BACKOFF).await,
                GroupIdNotFound | UnknownTopicOrPartition => return Err(error),
                _ if error.is_retriable() => return Err(CoordinatorNotAvailable),
                _ => return Err(UnknownServerError),
            }
        }
    }

    async fn call_once(self: &Arc<Self>, group_id: &Str, key: PartitionKey, call: C) -> Outcome<C> {
        let Coordinators { node_id, local, .. } = &*self.coordinators;
        let coordinator = local.coordinator_of(group_id, key.topic_id, key.index);
        let coordinator = coordinator.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        if coordinator == *node_id {
            let request = C::request(group_id.clone(), [(key.topic_id, vec![call])].into_iter());
            let response = C::send_locally(local, request).await;
            let reply = C::replies(&response).next().map(|(_, _, error, reply)| outcome_of(error, reply));
            return reply.unwrap_or(Err(ErrorCode::UnknownServerError));
        }
        let (sender, outcome) = oneshot::channel();
        {
            let (mut queues, destination) = (self.queues.lock(), (coordinator, group_id.clone()));
            let queue =
                queues.entry(destination.clone()).or_insert(Queue { unsent: VecDeque::new(), senders: 0 });
            // A task that was started for a waiting call takes this one along.
            if queue.unsent.is_empty() && queue.senders < IN_FLIGHT_MAX {
                queue.senders += 1;
                tokio::spawn(Arc::clone(self).send_queued(destination));
            }
            queue.unsent.push_back((key, call, sender));
        }
        outcome.await.unwrap_or(Err(ErrorCode::NetworkException))
    }

    /// Sends requests until the queue is empty.
    async fn send_queued(self: Arc<Self>, destination: (NodeId, Str)) {
        // The other share-partitions of the same client request are about to add their calls.
        tokio::task::yield_now().await;
        while let Some(calls) = self.take_request(&destination) {
            let (mut topics, mut senders) = (BTreeMap::<Uuid, Vec<C>>::new(), BTreeMap::new());
            for (key, call, sender) in calls {
                topics.entry(key.topic_id).or_default().push(call);
                senders.insert(key, sender);
            }
            let request = AnyMessage::new(C::request(destination.1.clone(), topics.into_iter()));
            // After a failure, dropping the senders makes the calls retry.
            let Ok(response) = self.coordinators.client.call(destination.0, &request).await else { continue };
            for (topic_id, index, error, reply) in response.downcast_ref().into_iter().flat_map(C::replies) {
                if let Some(sender) = senders.remove(&PartitionKey { topic_id, index }) {
                    let _ = sender.send(outcome_of(error, reply));
                }
            }
            senders.into_values().for_each(|sender| _ = sender.send(Err(ErrorCode::UnknownServerError)));
        }
    }

    /// Returns the calls of the next request, or ends the calling task.
    fn take_request(&self, destination: &(NodeId, Str)) -> Option<Vec<Queued<C>>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(destination)?;
        let mut entries = 0;
        let fitting = queue.unsent.iter().take_while(|(_, call, _)| {
            entries += call.entries();
            entries <= REQUEST_ENTRIES_MAX
        });
        let count = fitting.count().max(1);
        if !queue.unsent.is_empty() {
            return Some(queue.unsent.drain(..count).collect());
        }
        queue.senders -= 1;
        if queue.senders == 0 {
            queues.remove(destination);
        }
        None
    }
}

fn outcome_of<T>(error_code: i16, reply: T) -> Result<T, ErrorCode> {
    match ErrorCode::from_code(error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(reply),
        error => Err(error),
    }
}
