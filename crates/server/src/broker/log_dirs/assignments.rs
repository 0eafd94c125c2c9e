//! Reports to the controller which log directory stores each replica (AssignReplicasToDirs, KIP-858).

use std::sync::Arc;
use std::time::Duration;

use ottla_model::Uuid;
use ottla_protocol::api::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsRequestDirectoryData,
    AssignReplicasToDirsRequestPartitionData, AssignReplicasToDirsRequestTopicData,
};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::debug;

use crate::broker::context::BrokerContext;
use crate::controller::ControllerError;

/// The delay before a failed request is sent again.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The most replicas that Apache Kafka's controller accepts in one request.
const ASSIGNMENTS_MAX: usize = 2_250;

/// A topic id, a partition index and a directory id.
type Assignment = (Uuid, i32, Uuid);

/// The queue of assignments that the controller has not accepted yet.
pub struct DirAssignments {
    broker: Arc<BrokerContext>,
    runtime: Handle,
    assignments: Mutex<Assignments>,
}

#[derive(Default)]
struct Assignments {
    waiting: Vec<Assignment>,
    /// Whether a task is sending the waiting assignments.
    sending: bool,
}

impl DirAssignments {
    /// Must be called inside a runtime.
    pub fn new(broker: Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self { broker, runtime: Handle::current(), assignments: Mutex::default() })
    }

    /// Queues an assignment. It replaces a waiting assignment of the same replica.
    pub fn submit(self: &Arc<Self>, topic_id: Uuid, partition: i32, dir: Uuid) {
        let mut assignments = self.assignments.lock();
        assignments.waiting.retain(|(topic, index, _)| (*topic, *index) != (topic_id, partition));
        assignments.waiting.push((topic_id, partition, dir));
        if !std::mem::replace(&mut assignments.sending, true) {
            let queue = Arc::clone(self);
            self.runtime.spawn(async move { queue.send_all().await });
        }
    }

    async fn send_all(&self) {
        loop {
            let batch: Vec<Assignment> = {
                let mut assignments = self.assignments.lock();
                if assignments.waiting.is_empty() {
                    assignments.sending = false;
                    return;
                }
                let count = assignments.waiting.len().min(ASSIGNMENTS_MAX);
                assignments.waiting.drain(..count).collect()
            };
            match self.broker.controller.assign_replicas_to_dirs(request(&self.broker, &batch)).await {
                Err(ControllerError::Stopping) => return,
                // Partition-level errors are ignored: such a partition has been deleted or has moved again.
                Ok(response) if response.error_code == 0 => continue,
                Ok(response) => {
                    debug!(code = response.error_code, "the controller rejected AssignReplicasToDirs")
                }
                Err(error) => debug!(%error, "AssignReplicasToDirs request failed"),
            }
            tokio::time::sleep(RETRY_AFTER).await;
            let mut assignments = self.assignments.lock();
            let newer = std::mem::take(&mut assignments.waiting);
            let is_newer =
                |old: &Assignment| newer.iter().any(|(topic, index, _)| (*topic, *index) == (old.0, old.1));
            assignments.waiting = batch.into_iter().filter(|old| !is_newer(old)).collect();
            assignments.waiting.extend(newer);
        }
    }
}

fn request(broker: &BrokerContext, batch: &[Assignment]) -> AssignReplicasToDirsRequest {
    let mut directories: Vec<AssignReplicasToDirsRequestDirectoryData> = Vec::new();
    for (topic_id, partition_index, dir) in batch {
        let at = directories.iter().position(|known| known.id == *dir).unwrap_or_else(|| {
            directories.push(AssignReplicasToDirsRequestDirectoryData { id: *dir, topics: Vec::new() });
            directories.len() - 1
        });
        let topics = &mut directories[at].topics;
        let partition = AssignReplicasToDirsRequestPartitionData { partition_index: *partition_index };
        match topics.iter_mut().find(|topic| topic.topic_id == *topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(AssignReplicasToDirsRequestTopicData {
                topic_id: *topic_id,
                partitions: vec![partition],
            }),
        }
    }
    AssignReplicasToDirsRequest { broker_id: broker.node_id.0, broker_epoch: broker.epoch().0, directories }
}
