//! Reports to the controller which log directory stores each replica (AssignReplicasToDirs, KIP-858).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::Uuid;
use ottla_protocol::api::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsRequestDirectoryData,
    AssignReplicasToDirsRequestPartitionData, AssignReplicasToDirsRequestTopicData,
};
use ottla_runtime::watch;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::{debug, warn};

use crate::broker::context::BrokerContext;
use crate::controller::ControllerError;

/// The delay before a failed request is sent again.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The most replicas that Apache Kafka's controller accepts in one request.
const ASSIGNMENTS_MAX: usize = 2_250;

/// Directory ids by topic id and partition index.
type Assignments = BTreeMap<(Uuid, i32), Uuid>;

/// The queue of assignments that the controller has not accepted yet.
pub struct DirAssignments {
    broker: Arc<BrokerContext>,
    runtime: Handle,
    queue: Mutex<Queue>,
    /// Whether the queue is being sent and no request has failed so far.
    progressing: (watch::Sender<bool>, watch::Receiver<bool>),
}

#[derive(Default)]
struct Queue {
    waiting: Assignments,
    /// Whether a task is sending the waiting assignments.
    sending: bool,
}

impl DirAssignments {
    /// Must be called inside a runtime.
    pub fn new(broker: Arc<BrokerContext>) -> Arc<Self> {
        let progressing = watch::channel(false);
        Arc::new(Self { broker, runtime: Handle::current(), queue: Mutex::default(), progressing })
    }

    /// Queues an assignment. It replaces a waiting assignment of the same replica. Does nothing while the
    /// metadata has no directories.
    pub fn submit(self: &Arc<Self>, topic_id: Uuid, partition: i32, dir: Uuid) {
        if !self.broker.image().metadata_version().supports_directories() {
            return;
        }
        let mut queue = self.queue.lock();
        queue.waiting.insert((topic_id, partition), dir);
        if !std::mem::replace(&mut queue.sending, true) {
            self.progressing.0.send_replace(true);
            let assignments = Arc::clone(self);
            self.runtime.spawn(async move { assignments.send_all().await });
        }
    }

    /// Waits until the controller has accepted all queued assignments, or until a request fails. Failed requests are
    /// retried in the background.
    pub async fn flush(&self) {
        // The sender lives as long as `self`.
        let _ = self.progressing.1.clone().wait_for(|progressing| !progressing).await;
    }

    async fn send_all(&self) {
        while let Some(batch) = self.next_batch() {
            let result = self.broker.controller.assign_replicas_to_dirs(request(&self.broker, &batch)).await;
            let error = match result {
                Err(ControllerError::Stopping) => {
                    self.progressing.0.send_replace(false);
                    return;
                }
                // Partition-level errors are ignored: such a partition has been deleted or has moved again, or its
                // replica may not withdraw yet and will try again.
                Ok(response) if response.error_code == 0 => continue,
                Ok(response) => format!("the controller returned error code {}", response.error_code),
                Err(error) => error.to_string(),
            };
            match self.progressing.0.send_replace(false) {
                true => warn!(%error, "cannot report the log directories of replicas: retrying"),
                false => debug!(%error, "still cannot report the log directories of replicas"),
            }
            tokio::time::sleep(RETRY_AFTER).await;
            let mut queue = self.queue.lock();
            for (replica, dir) in batch {
                queue.waiting.entry(replica).or_insert(dir);
            }
        }
    }

    /// Removes the assignments for one request from the queue. If there are none, the sending task must exit.
    fn next_batch(&self) -> Option<Assignments> {
        let mut queue = self.queue.lock();
        if queue.waiting.is_empty() {
            queue.sending = false;
            self.progressing.0.send_replace(false);
            return None;
        }
        Some(std::iter::from_fn(|| queue.waiting.pop_first()).take(ASSIGNMENTS_MAX).collect())
    }
}

fn request(broker: &BrokerContext, batch: &Assignments) -> AssignReplicasToDirsRequest {
    let mut by_dir: BTreeMap<Uuid, Vec<AssignReplicasToDirsRequestTopicData>> = BTreeMap::new();
    for (&(topic_id, partition_index), dir) in batch {
        let topics = by_dir.entry(*dir).or_default();
        let partition = AssignReplicasToDirsRequestPartitionData { partition_index };
        match topics.last_mut() {
            Some(topic) if topic.topic_id == topic_id => topic.partitions.push(partition),
            _ => topics.push(AssignReplicasToDirsRequestTopicData { topic_id, partitions: vec![partition] }),
        }
    }
    let directory = |(id, topics)| AssignReplicasToDirsRequestDirectoryData { id, topics };
    let directories = by_dir.into_iter().map(directory).collect();
    AssignReplicasToDirsRequest { broker_id: broker.node_id.0, broker_epoch: broker.epoch().0, directories }
}
