//! Reports to the active controller where the logs of leaderless partitions end, so that it can elect the best one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_controller::REPLACEMENT_EPOCH;
use ottla_metadata::{MetadataChanges, MetadataImage};
use ottla_model::{BrokerEpoch, LeaderEpoch, Uuid};
use ottla_protocol::api::report_logs::{
    ExtendedReportLogsRequest, ExtendedReportedLog, ExtendedReportedTopic, UNKNOWN_END,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::broker::context::BrokerContext;
use crate::broker::partition::Partitions;

/// The most logs in one request. It bounds the work that heartbeats queue behind on the controller.
const LOGS_PER_REQUEST_MAX: usize = 10_000;

/// Tracks this broker's replicas that have no leader, and reports them.
pub struct LogReporter {
    broker: Arc<BrokerContext>,
    partitions: Arc<Partitions>,
    /// The leader epochs, by topic id and partition index.
    leaderless: Mutex<BTreeMap<(Uuid, i32), LeaderEpoch>>,
    changed: Notify,
}

impl LogReporter {
    pub fn new(broker: Arc<BrokerContext>, partitions: Arc<Partitions>) -> Arc<Self> {
        Arc::new(Self { broker, partitions, leaderless: Mutex::default(), changed: Notify::new() })
    }

    /// Follows an image. The partitions must have applied it, so that a log without a leader no longer changes.
    pub fn update(&self, image: &MetadataImage, changes: &MetadataChanges) {
        let mut leaderless = self.leaderless.lock();
        for (&topic_id, change) in &changes.topics {
            for &index in &change.partitions {
                let known = image.topics.partition(topic_id, index).filter(|known| {
                    !known.has_leader()
                        && known.replicas.len() > 1
                        && known.replicas.contains(&self.broker.node_id)
                });
                if let Some(known) = known {
                    leaderless.insert((topic_id, index), known.leader_epoch);
                    self.changed.notify_one();
                } else {
                    leaderless.remove(&(topic_id, index));
                }
            }
        }
    }

    /// Reports after each change and at the heartbeat interval, until the future is dropped.
    pub async fn run(self: Arc<Self>, epoch: BrokerEpoch) {
        let interval =
            Duration::from_millis(self.broker.config.lifecycle.heartbeat_interval_ms.max(1) as u64);
        loop {
            self.changed.notified().await;
            let mut connection = None;
            while !self.leaderless.lock().is_empty() {
                for request in self.requests(epoch) {
                    self.broker.controller.report_logs(&mut connection, request).await;
                }
                let _ = timeout(interval, self.changed.notified()).await;
            }
        }
    }

    fn requests(&self, epoch: BrokerEpoch) -> Vec<ExtendedReportLogsRequest> {
        let leaderless = self.leaderless.lock().clone();
        let logs: Vec<_> = leaderless
            .into_iter()
            .filter_map(|(key, epoch)| Some((key.0, self.report(key, epoch)?)))
            .collect();
        let topic = |logs: &[(Uuid, ExtendedReportedLog)]| ExtendedReportedTopic {
            topic_id: logs[0].0,
            partitions: logs.iter().map(|(_, log)| log.clone()).collect(),
        };
        let request = |logs: &[(Uuid, ExtendedReportedLog)]| ExtendedReportLogsRequest {
            broker_id: self.broker.node_id.0,
            broker_epoch: epoch.0,
            topics: logs.chunk_by(|a, b| a.0 == b.0).map(topic).collect(),
        };
        logs.chunks(LOGS_PER_REQUEST_MAX).map(request).collect()
    }

    /// Returns `None` for an offline replica, whose log is unknown.
    fn report(
        &self,
        (topic_id, index): (Uuid, i32),
        leader_epoch: LeaderEpoch,
    ) -> Option<ExtendedReportedLog> {
        let handle = self.partitions.by_id(topic_id, index).ok().filter(|it| !it.view().is_offline())?;
        let (end, epochs) = (handle.view().end_for_election(), handle.view().epochs());
        // No checksum covers a batch's epoch, and one that the partition has never had would win.
        let impossible = epochs.entries().iter().find(|entry| entry.epoch > leader_epoch);
        let end = impossible.map_or(end, |entry| entry.start_offset.min(end));
        // The latest epoch of a former leader may have no batch.
        let last_epoch = epochs.epoch_of(end + -1).unwrap_or(LeaderEpoch::NONE);
        let known_end = handle.view().lost_end().map_or(0, |lost| lost.end.0);
        let (last_epoch, lost_end_offset) = match handle.view().is_replacement() {
            true if last_epoch.is_some() => (last_epoch.0, UNKNOWN_END),
            true => (REPLACEMENT_EPOCH, known_end),
            false => (last_epoch.0, known_end),
        };
        Some(ExtendedReportedLog {
            partition_index: index,
            leader_epoch: leader_epoch.0,
            last_epoch,
            end_offset: end.0,
            lost_end_offset,
        })
    }
}
