//! Where the logs of leaderless partitions end, as their brokers report it, and which of them is the best.
//!
//! Like the sessions, this state is not in the metadata log. Brokers repeat their reports for a new controller.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use ottla_metadata::{MetadataChanges, MetadataImage};
use ottla_model::{BrokerEpoch, LeaderEpoch, NodeId, Offset, Uuid};
use ottla_protocol::api::report_logs::{ExtendedReportLogsRequest, UNKNOWN_END};

/// The `last_epoch` that a broker reports for an empty log that has replaced a lost log of unknown length. Earlier
/// releases treat this value as an ordinary empty log. If the replacement has batches, the broker reports
/// [`UNKNOWN_END`] as its lost end instead.
pub const REPLACEMENT_EPOCH: i32 = -2;

/// A topic id and a partition index.
pub(crate) type PartitionKey = (Uuid, i32);

/// The latest report of each replica of the partitions without a leader.
#[derive(Debug, Default)]
pub(crate) struct LogReports(BTreeMap<PartitionKey, BTreeMap<NodeId, LogReport>>);

/// The end of one replica's log. It holds until the broker restarts or the leader epoch changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogReport {
    replica: NodeId,
    broker_epoch: BrokerEpoch,
    leader_epoch: LeaderEpoch,
    /// The epoch of the last batch, if there is one.
    last_epoch: Option<LeaderEpoch>,
    end: Offset,
    /// The end of the committed records that the log is known to have lost, or 0.
    lost_end: Offset,
    /// Whether the log has replaced a lost one, so that it is no evidence of where the partition has ended.
    is_replacement: bool,
}

impl LogReports {
    /// Stores the reports that match `image`, and returns the partitions for which they are new. The caller has checked
    /// the broker's epoch.
    pub fn insert(
        &mut self,
        image: &MetadataImage,
        request: &ExtendedReportLogsRequest,
    ) -> Vec<PartitionKey> {
        let replica = NodeId(request.broker_id);
        let mut changed = Vec::new();
        for topic in &request.topics {
            for log in &topic.partitions {
                let key = (topic.topic_id, log.partition_index);
                let is_unknown = log.lost_end_offset == UNKNOWN_END;
                let report = LogReport {
                    replica,
                    broker_epoch: BrokerEpoch(request.broker_epoch),
                    leader_epoch: LeaderEpoch(log.leader_epoch),
                    last_epoch: (log.last_epoch >= 0).then_some(LeaderEpoch(log.last_epoch)),
                    end: Offset(log.end_offset),
                    lost_end: Offset(if is_unknown { 0 } else { log.lost_end_offset }),
                    is_replacement: is_unknown || log.last_epoch == REPLACEMENT_EPOCH,
                };
                let is_wanted = image.topics.partition(key.0, key.1).is_some_and(|known| {
                    !known.has_leader()
                        && known.leader_epoch == report.leader_epoch
                        && known.replicas.contains(&replica)
                });
                if is_wanted && self.0.entry(key).or_default().insert(replica, report) != Some(report) {
                    changed.push(key);
                }
            }
        }
        changed
    }

    /// Drops the reports that the `changes`, which led to `image`, have made obsolete.
    pub fn update(&mut self, image: &MetadataImage, changes: &MetadataChanges) {
        if self.0.is_empty() {
            return;
        }
        for key in changed_partitions(changes) {
            let epoch = image.topics.partition(key.0, key.1).map(|known| known.leader_epoch);
            if self.of(key).all(|report| Some(report.leader_epoch) != epoch) {
                self.0.remove(&key);
            }
        }
        for &id in &changes.brokers {
            let epoch = image.cluster.broker(id).map(|broker| broker.epoch);
            for reports in self.0.values_mut() {
                reports.retain(|replica, report| *replica != id || Some(report.broker_epoch) == epoch);
            }
        }
    }

    /// Returns all reports for a partition.
    fn of(&self, key: PartitionKey) -> impl Iterator<Item = &LogReport> {
        self.0.get(&key).into_iter().flat_map(BTreeMap::values)
    }

    pub fn get(&self, key: PartitionKey, replica: NodeId) -> Option<&LogReport> {
        self.0.get(&key)?.get(&replica)
    }

    /// Returns the one of `replicas` that has reported the highest epoch, and then the highest offset. Among equal
    /// logs, it returns the first.
    ///
    /// A log without batches competes by its offset alone, because retention may have emptied the most complete log.
    pub fn best(&self, key: PartitionKey, replicas: &[NodeId]) -> Option<NodeId> {
        let reports = || replicas.iter().filter_map(|replica| self.get(key, *replica));
        let highest_epoch = reports().filter_map(|report| report.last_epoch).max();
        let best = reports().min_by_key(|report| Reverse((report.last_epoch.or(highest_epoch), report.end)));
        best.map(|report| report.replica)
    }

    /// Returns whether a replica has reported that its whole log is lost.
    pub fn has_lost_log(&self, key: PartitionKey, replica: NodeId) -> bool {
        self.get(key, replica).is_some_and(|report| report.is_replacement)
    }

    pub fn has_lost_records(&self, key: PartitionKey, replica: NodeId) -> bool {
        self.get(key, replica).is_some_and(|report| report.lost_end > report.end)
    }

    /// Returns whether `leader` would use offsets again at which a replica has lost committed records. A log that
    /// has batches or is tiered continues after those that it has lost itself.
    pub fn reuses_offsets(&self, key: PartitionKey, leader: NodeId, is_tiered: bool) -> bool {
        let next = self.get(key, leader).map(|it| match is_tiered || it.last_epoch.is_some() {
            true => it.end.max(it.lost_end),
            false => it.end,
        });
        self.of(key).any(|report| next.is_some_and(|next| next < report.lost_end))
    }
}

impl fmt::Display for LogReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broker {} ends at offset {}", self.replica, self.end)?;
        match self.last_epoch {
            _ if self.is_replacement => f.write_str(" and has lost its log"),
            Some(epoch) => write!(f, " in epoch {epoch}"),
            None => f.write_str(" and is empty"),
        }
    }
}

/// Returns the partitions that were created, changed or deleted.
pub(crate) fn changed_partitions(changes: &MetadataChanges) -> impl Iterator<Item = PartitionKey> {
    changes.topics.iter().flat_map(|(id, change)| change.partitions.iter().map(move |index| (*id, *index)))
}
