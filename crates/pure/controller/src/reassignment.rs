//! Moving partitions to other brokers.

use ottla_metadata::topic_policies::Subject;
use ottla_metadata::{PartitionRegistration, TopicImage};
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::Str;
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use ottla_protocol::api::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, OngoingPartitionReassignment,
    OngoingTopicReassignment,
};
use ottla_protocol::records::metadata::MetadataRecord;

use crate::outcome::code_and_message;
use crate::partition_change::{ChangeBatch, PartitionChange, ids};
use crate::policies::PolicyControl;
use crate::topics::check_assignment;
use crate::{Outcome, Rejection, State};

pub(crate) struct ReassignmentControl<'a> {
    pub state: State<'a>,
}

impl ReassignmentControl<'_> {
    pub fn alter(
        &self,
        request: &AlterPartitionReassignmentsRequest,
        policies: &PolicyControl<'_>,
    ) -> Outcome<AlterPartitionReassignmentsResponse> {
        let mut batch = ChangeBatch::default();
        let mut responses = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let result = self.alter_one(
                    &topic.name,
                    partition,
                    request.allow_replication_factor_change,
                    policies,
                    &mut batch,
                );
                let (error_code, error_message) = code_and_message(&result);
                partitions.push(ReassignablePartitionResponse {
                    partition_index: partition.partition_index,
                    error_code,
                    error_message,
                });
            }
            responses.push(ReassignableTopicResponse { name: topic.name.clone(), partitions });
        }
        let response = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: request.allow_replication_factor_change,
            // Kafka sends an empty message instead of null if the request has no topics.
            error_message: request.topics.is_empty().then(Str::default),
            responses,
            ..Default::default()
        };
        Outcome::new(batch.records, response)
    }

    fn alter_one(
        &self,
        name: &Str,
        requested: &ReassignablePartition,
        allow_replication_factor_change: bool,
        policies: &PolicyControl<'_>,
        batch: &mut ChangeBatch,
    ) -> Result<(), Rejection> {
        let unknown = |message: String| Rejection::new(ErrorCode::UnknownTopicOrPartition, message);
        let topic =
            self.state.topic(name).ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
        let index = requested.partition_index;
        let partition = &batch
            .partition(topic, index)
            .ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;
        let change = PartitionChange::new(self.state, name, topic.id, index, partition);
        let record = match &requested.replicas {
            None => self.cancel(name, index, partition, change)?,
            Some(replicas) => {
                let target: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
                check_assignment(self.state, &target, None)?;
                match check_same_size(partition, &target) {
                    Err(_) if allow_replication_factor_change => {
                        policies.check(
                            name,
                            Subject { replication_factors: &[target.len()], ..Subject::default() },
                        )?;
                    }
                    checked => checked?,
                }
                start(partition, target, change).build()
            }
        };
        batch.push(partition, record).map(drop).map_err(Rejection::bare)
    }

    fn cancel(
        &self,
        name: &Str,
        index: i32,
        partition: &PartitionRegistration,
        change: PartitionChange<'_>,
    ) -> Result<Option<MetadataRecord>, Rejection> {
        if !is_moving(partition) {
            return Err(Rejection::bare(ErrorCode::NoReassignmentInProgress));
        }
        let without_adding = |list: &[NodeId]| -> Vec<NodeId> {
            list.iter().copied().filter(|id| !partition.adding_replicas.contains(id)).collect()
        };
        let replicas = without_adding(&partition.replicas);
        let mut isr = without_adding(&partition.isr);
        if isr.is_empty() {
            if !self.state.unclean_election_enabled(name) {
                let message = format!(
                    "Unable to revert partition assignment for {name}:{index} because it would require an unclean \
                     leader election."
                );
                return Err(Rejection::new(ErrorCode::InvalidReplicaAssignment, message));
            }
            isr.extend(replicas.first());
        }
        let mut change = change.with_topics_election();
        (change.isr, change.replicas) = (isr, replicas);
        change.removing.clear();
        change.adding.clear();
        Ok(change.build())
    }

    pub fn list(&self, request: &ListPartitionReassignmentsRequest) -> ListPartitionReassignmentsResponse {
        let mut topics = Vec::new();
        match &request.topics {
            None => {
                for topic in self.state.topics() {
                    topics.extend(moving(topic, topic.partitions.keys().copied()));
                }
            }
            Some(requested) => {
                for requested in requested {
                    if let Some(topic) = self.state.topic(&requested.name) {
                        topics.extend(moving(topic, requested.partition_indexes.iter().copied()));
                    }
                }
            }
        }
        ListPartitionReassignmentsResponse { topics, ..Default::default() }
    }
}

/// Fails if `target` changes the replication factor. During a reassignment, it is compared with that one's target.
fn check_same_size(partition: &PartitionRegistration, target: &[NodeId]) -> Result<(), Rejection> {
    let current = partition.replicas.iter().filter(|id| !partition.removing_replicas.contains(id)).count();
    if current == target.len() {
        return Ok(());
    }
    let message = format!("The replication factor is changed from {current} to {}", target.len());
    Err(Rejection::new(ErrorCode::InvalidReplicationFactor, message))
}

/// Starts a reassignment. The target replicas come first, and the replicas to remove follow until all new ones are in
/// sync. Replicas that an earlier reassignment was adding still count as adding. If nothing else is added, this holds
/// even for those to be removed, so that cancelling a rollback restores the state before both reassignments.
fn start<'a>(
    partition: &PartitionRegistration,
    target: Vec<NodeId>,
    mut change: PartitionChange<'a>,
) -> PartitionChange<'a> {
    let difference = |a: &[NodeId], b: &[NodeId]| -> Vec<NodeId> {
        let mut ids: Vec<NodeId> = a.iter().copied().filter(|id| !b.contains(id)).collect();
        ids.sort_unstable();
        ids
    };
    change.removing = difference(&partition.replicas, &target);
    change.replicas = target;
    change.replicas.extend(&change.removing);
    let adding = difference(&change.replicas, &difference(&partition.replicas, &partition.adding_replicas));
    let staying = difference(&adding, &change.removing);
    change.adding = if staying.is_empty() { adding } else { staying };
    change
}

fn is_moving(partition: &PartitionRegistration) -> bool {
    !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty()
}

fn moving(topic: &TopicImage, indexes: impl Iterator<Item = i32>) -> Option<OngoingTopicReassignment> {
    let ongoing = |index: i32| {
        let partition = topic.partitions.get(&index).filter(|partition| is_moving(partition))?;
        Some(OngoingPartitionReassignment {
            partition_index: index,
            replicas: ids(&partition.replicas),
            adding_replicas: ids(&partition.adding_replicas),
            removing_replicas: ids(&partition.removing_replicas),
        })
    };
    let partitions: Vec<_> = indexes.filter_map(ongoing).collect();
    (!partitions.is_empty()).then(|| OngoingTopicReassignment { name: Str::from(&*topic.name), partitions })
}
