//! The log directories in which replicas are stored, and moves between the directories of a broker.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Admin;
use ottla_client::admin::LogDir;
use ottla_client::metadata::Metadata;
use ottla_model::{ErrorCode, NodeId, TopicPartition};

use super::Replica;
use crate::{Error, Result};

/// A log directory is nearly full with less than this, if that is also less than a twentieth of its disk.
const USABLE_BYTES_MIN: i64 = 64 << 20;

/// A log directory for each replica.
pub type Placement = BTreeMap<Replica, String>;

/// The log directories of the replicas on some brokers.
#[derive(Clone, Debug, Default)]
pub struct LogDirs {
    /// The directory from which each replica is served.
    pub current: Placement,
    /// The directory to which a replica is being moved.
    pub future: Placement,
}

impl LogDirs {
    /// Describes the log directories of those brokers that are live.
    pub async fn fetch(admin: &Admin, metadata: &Metadata, brokers: &BTreeSet<i32>) -> Result<Self> {
        let mut found = Self::default();
        for broker in brokers.iter().copied().map(NodeId).filter(|id| metadata.broker(*id).is_some()) {
            for directory in admin.describe_log_dirs(broker).await? {
                for topic in directory.topics {
                    for replica in topic.partitions {
                        let known =
                            if replica.is_future_key { &mut found.future } else { &mut found.current };
                        let partition = TopicPartition::new(topic.name.as_str(), replica.partition_index);
                        known.insert((broker.0, partition), directory.log_dir.as_str().to_owned());
                    }
                }
            }
        }
        Ok(found)
    }

    /// Returns the moves that cancel the ongoing moves of these replicas: each back to its current directory.
    pub fn rollback(&self, moves: &Placement) -> Placement {
        let moving = moves.keys().filter(|replica| self.future.contains_key(*replica));
        moving.filter_map(|replica| Some((replica.clone(), self.current.get(replica)?.clone()))).collect()
    }
}

/// Returns whether a broker with these directories accepts no replicas, because all that are online are cordoned.
pub fn are_cordoned(directories: &[LogDir]) -> bool {
    let mut online = directories.iter().filter(|directory| directory.error_code == 0).peekable();
    online.peek().is_some() && online.all(|directory| directory.is_cordoned)
}

/// Returns whether a directory has less than both 64 MiB and 5 % of its disk left. Brokers before 3.3 do not say.
pub fn is_nearly_full(directory: &LogDir) -> bool {
    (0..USABLE_BYTES_MIN.min(directory.total_bytes / 20)).contains(&directory.usable_bytes)
}

/// Tries once to start each move. Calls `started` for each move that starts and removes it from `pending`. A replica
/// that has not reached its broker yet stays pending, for the caller to try again.
pub async fn try_start(
    admin: &Admin,
    pending: &mut Placement,
    mut started: impl FnMut(&Replica, &str),
) -> Result<()> {
    let mut by_broker = BTreeMap::<i32, BTreeMap<TopicPartition, String>>::new();
    for ((id, partition), directory) in &*pending {
        by_broker.entry(*id).or_default().insert(partition.clone(), directory.clone());
    }
    for (id, paths) in by_broker {
        for (partition, result) in admin.alter_replica_log_dirs(NodeId(id), &paths).await? {
            let replica = (id, partition);
            match result {
                Ok(()) => started(&replica, &pending.remove(&replica).unwrap_or_default()),
                Err(error) if error.code() == Some(ErrorCode::ReplicaNotAvailable) => {}
                Err(error) => return Err(Error::LogDirMove(replica, error)),
            }
        }
    }
    Ok(())
}
