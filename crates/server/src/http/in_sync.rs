//! Whether a broker has joined all its ISRs since it started, for `/health/in-sync`, and whether it is in them now.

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

/// Fails while a broker is outside an ISR, also because of a failed or full log directory. The partition can then spare
/// one replica less.
pub fn check_now(image: &MetadataImage, broker: NodeId) -> Result<(), String> {
    let all = image.topics.iter().flat_map(|topic| topic.partitions.values());
    match all.filter(|partition| is_outside(partition, broker)).count() {
        0 => Ok(()),
        1 => Err("the broker is outside the ISR of 1 partition".into()),
        count => Err(format!("the broker is outside the ISR of {count} partitions")),
    }
}

/// Returns whether the broker is catching up on a replica. One in a failed or full log directory cannot.
fn is_awaited(image: &MetadataImage, partition: &PartitionRegistration, id: NodeId) -> bool {
    let is_online = |directory| image.cluster.broker(id).is_some_and(|it| it.has_online_directory(directory));
    is_outside(partition, id) && partition.directory(id).is_none_or(is_online)
}

/// Returns whether a partition's ISR lacks the broker's replica. Without a leader no replica can join, and one that a
/// reassignment is adding protects no record yet.
fn is_outside(partition: &PartitionRegistration, id: NodeId) -> bool {
    partition.replicas.contains(&id)
        && !partition.isr.contains(&id)
        && partition.has_leader()
        && !partition.adding_replicas.contains(&id)
}
