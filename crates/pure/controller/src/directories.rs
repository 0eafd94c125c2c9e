//! Log directories of brokers: which directory holds each replica, and what happens when a directory fails (KIP-858).

use ottla_metadata::full_directory;
use ottla_model::{ErrorCode, NodeId, Uuid};
use ottla_protocol::api::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, AssignReplicasToDirsResponseDirectoryData,
    AssignReplicasToDirsResponsePartitionData, AssignReplicasToDirsResponseTopicData,
};
use ottla_protocol::records::metadata::MetadataRecord;

use crate::full_disks::FullDisks;
use crate::partition_change::{ChangeBatch, PartitionChange};
use crate::{Outcome, State};

pub(crate) struct DirectoryControl<'a> {
    pub state: State<'a>,
}

impl DirectoryControl<'_> {
    /// Records the directories that a broker reports for its replicas. The caller has checked the broker's epoch.
    ///
    /// A broker may be unfenced before it reports that a replica has left an offline directory. The report then runs
    /// the election that the unfencing would have run in the other order.
    ///
    /// A replica that reports a [full directory](full_directory) goes offline only if `min.insync.replicas` others are
    /// in sync and have space. Otherwise it gets NOT_ENOUGH_REPLICAS and keeps serving. Its broker cannot decide that
    /// alone, because the disks of all replicas often fill up together.
    pub fn assign(
        &self,
        request: &AssignReplicasToDirsRequest,
        full_disks: &FullDisks,
    ) -> Outcome<AssignReplicasToDirsResponse> {
        let broker = NodeId(request.broker_id);
        let mut batch = ChangeBatch::default();
        let directories = request.directories.iter().map(|directory| {
            let topics = directory.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| {
                    let index = partition.partition_index;
                    let result =
                        self.assign_one(broker, directory.id, topic.topic_id, index, full_disks, &mut batch);
                    let error_code = result.err().unwrap_or_default().code();
                    AssignReplicasToDirsResponsePartitionData { partition_index: index, error_code }
                });
                let partitions = partitions.collect();
                AssignReplicasToDirsResponseTopicData { topic_id: topic.topic_id, partitions }
            });
            let topics = topics.collect();
            AssignReplicasToDirsResponseDirectoryData { id: directory.id, topics }
        });
        let response =
            AssignReplicasToDirsResponse { directories: directories.collect(), ..Default::default() };
        Outcome::new(batch.records, response)
    }

    fn assign_one(
        &self,
        broker: NodeId,
        directory: Uuid,
        topic_id: Uuid,
        index: i32,
        full_disks: &FullDisks,
        batch: &mut ChangeBatch,
    ) -> Result<(), ErrorCode> {
        let topic = self.state.topic_by_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let partition = &batch.partition(topic, index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if !partition.replicas.contains(&broker) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let others = partition.isr.iter().filter(|id| **id != broker && !full_disks.holds(partition, **id));
        if full_directory::is_id(directory)
            && partition.isr.iter().chain(&partition.elr).any(|id| *id == broker)
            && others.count() < self.state.effective_min_isr(&topic.name, partition.replicas.len())
        {
            return Err(ErrorCode::NotEnoughReplicas);
        }
        let is_online =
            |directory| self.state.broker(broker).is_some_and(|known| known.has_online_directory(directory));
        let mut change = PartitionChange::new(self.state, &topic.name, topic_id, index, partition);
        let former = partition.directory(broker);
        if former == Some(full_directory::id_of(directory)) {
            change = change.with_topics_election();
        } else if former.is_some_and(|former| !is_online(former)) {
            // The controller cannot know whether the data was copied from the former directory or lost with it.
            change = change.with_topics_election().recreated(broker);
        }
        if !is_online(directory) {
            change = change.with_topics_election().without(broker);
        }
        batch.push(partition, change.in_directory(broker, directory).build()).map(drop)
    }

    /// Returns the changes to the partitions in a broker's failed directories.
    pub fn on_offline(&self, broker: NodeId, offline: &[Uuid]) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for topic in self.state.topics() {
            for (&index, partition) in topic.partitions.iter() {
                let is_affected =
                    partition.directory(broker).is_some_and(|directory| offline.contains(&directory));
                if is_affected && partition.isr.contains(&broker) {
                    let change = PartitionChange::new(self.state, &topic.name, topic.id, index, partition);
                    records.extend(change.with_topics_election().without(broker).build());
                }
            }
        }
        records
    }
}
