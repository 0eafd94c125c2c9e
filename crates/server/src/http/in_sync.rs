//! `/health/in-sync`: whether a broker has joined all its ISRs since it started.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_metadata::{MetadataImage, PartitionRegistration};
use ottla_model::NodeId;

/// Becomes true once, and stays true: a broker that falls behind later has a different problem than a slow start.
#[derive(Default)]
pub struct InSync(AtomicBool);

impl InSync {
    pub fn is_reached(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Checks a node that is ready, and returns what it still waits for. `broker` is `None` for a controller.
    pub fn check(&self, image: &MetadataImage, broker: Option<NodeId>) -> Result<(), String> {
        if let Some(id) = broker {
            let all = image.topics.iter().flat_map(|topic| topic.partitions.values());
            // The response needs no login, so it does not name the topics.
            match all.filter(|partition| is_awaited(image, partition, id)).count() {
                0 => (),
                1 => return Err("the broker has not joined the ISR of 1 partition".into()),
                count => return Err(format!("the broker has not joined the ISR of {count} partitions")),
            }
        }
        self.0.store(true, Ordering::Relaxed);
        Ok(())
    }
}

/// Returns whether the broker is catching up on a replica that it already had. A replica without a leader, or in a
/// failed or full log directory, cannot catch up. One that a reassignment is adding protects no record yet.
fn is_awaited(image: &MetadataImage, partition: &PartitionRegistration, id: NodeId) -> bool {
    let is_online = |directory| image.cluster.broker(id).is_some_and(|it| it.has_online_directory(directory));
    partition.replicas.contains(&id)
        && !partition.isr.contains(&id)
        && partition.has_leader()
        && !partition.adding_replicas.contains(&id)
        && partition.directory(id).is_none_or(is_online)
}
