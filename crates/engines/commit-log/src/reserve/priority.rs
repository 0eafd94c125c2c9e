//! The order in which writes may use the reserve.

use std::path::Path;

use crate::names::{self, METADATA_TOPIC, PartitionDir};

/// The topics without whose writes consumers in a group cannot read.
const COORDINATOR_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// How much of the reserve a write may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Priority {
    /// The output of compaction, the journal and the claim. They use nothing, and a failure does not mark the directory
    /// as full.
    Optional,
    /// Records of producers use nothing.
    Records,
    /// Records of coordinators and transaction markers use up to half. New logs are created for as long as they are
    /// admitted.
    Coordinator,
    /// Metadata changes that a client requests, and that free no space, use up to five eighths.
    Change,
    /// Indexes, snapshots and new files use up to three quarters. Retention needs them to roll a segment. The copy
    /// into a replaced segment file has the same limit.
    Derived,
    /// The metadata log, the quorum state and the checkpoints use all but the last eighth. That part is for the next
    /// start, which in turn leaves half of what it finds.
    Essential,
}

impl Priority {
    /// Returns the priority of a topic's records.
    pub(crate) fn of_topic(topic: &str) -> Self {
        match topic {
            METADATA_TOPIC => Self::Essential,
            _ if COORDINATOR_TOPICS.contains(&topic) => Self::Coordinator,
            _ => Self::Records,
        }
    }

    /// Returns the priority of writes to `path`, which is relative to the log directory.
    pub(super) fn of_file(path: &Path) -> Self {
        let Some((dir, name)) = path.to_str().and_then(|path| path.split_once('/')) else {
            let is_optional = path.to_str().is_some_and(|name| {
                names::is_journal_file(name) || name == names::RUNNING || name.starts_with(names::CHECKSUM)
            });
            return if is_optional { Self::Optional } else { Self::Essential };
        };
        let records = match PartitionDir::parse(dir) {
            Some(PartitionDir::Live(partition) | PartitionDir::Future(partition)) => {
                Self::of_topic(&partition.topic)
            }
            _ => Self::Records,
        };
        if [names::CLEANED, names::REPAIR_SPOOL, names::DAMAGED, names::UNLISTED]
            .iter()
            .any(|suffix| name.ends_with(suffix))
        {
            Self::Optional
        } else if name.ends_with(names::LOG) || records == Self::Essential && !name.contains(".checkpoint") {
            records
        } else {
            Self::Derived
        }
    }

    /// Returns how much of a reserve of `size` bytes is left to higher priorities and to the next start. The node has
    /// had at most `peak` bytes of it since it started.
    pub(super) fn floor(self, size: u64, peak: u64) -> u64 {
        match self {
            Self::Optional | Self::Records => size,
            Self::Coordinator => size / 2,
            Self::Change => size * 3 / 8,
            Self::Derived => (size / 4).min(peak * 3 / 4),
            Self::Essential => (size / 8).min(peak / 2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_follows_from_the_path() {
        for (path, expected) in [
            ("recovery-point-offset-checkpoint.tmp", Priority::Essential),
            ("__cluster_metadata-0/00000000000000000000.log", Priority::Essential),
            ("__cluster_metadata-0/quorum-state.tmp", Priority::Essential),
            ("__cluster_metadata-0/00000000000000000007-0000000001.checkpoint.part", Priority::Derived),
            (".ottla-journal.0", Priority::Optional),
            ("orders-0/00000000000000000000.index", Priority::Derived),
            ("__consumer_offsets-7/00000000000000000000.log", Priority::Coordinator),
            ("orders-0/00000000000000000000.log", Priority::Records),
            ("__consumer_offsets-7/00000000000000000000.log.cleaned", Priority::Optional),
        ] {
            assert_eq!(Priority::of_file(Path::new(path)), expected, "{path}");
        }
    }
}
