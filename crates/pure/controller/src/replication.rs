//! Leaders and ISRs: the changes that follow from brokers joining and leaving, AlterPartition and election requests.

use std::collections::BTreeSet;

use ottla_metadata::{LeaderRecoveryState, PartitionRegistration, TopicImage};
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, PartitionEpoch, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::alter_partition::{
    self as alter, AlterPartitionRequest, AlterPartitionResponse, BrokerState,
};
use ottla_protocol::api::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use ottla_protocol::records::metadata::MetadataRecord;

use crate::balancer_configs::BrokerList;
use crate::outcome::code_and_message;
use crate::partition_change::{ChangeBatch, Election, PartitionChange, ids};
use crate::{Outcome, Rejection, State};

pub(crate) struct ReplicationControl<'a> {
    pub state: State<'a>,
}

/// The change of a broker that requires its partitions to be re-evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerChange {
    /// Fenced, shutting down, or back as a new incarnation after a clean stop.
    Gone(NodeId),
    /// Unregistered, or back as a new incarnation that may have lost what was not synced.
    Lost(NodeId),
    /// Back as such an incarnation without the ELR feature, where the last member of an ISR cannot leave it.
    Doubted(NodeId),
    /// About to be unfenced.
    Unfenced(NodeId),
}

impl ReplicationControl<'_> {
    /// Changes to every partition that a broker's change concerns.
    pub fn on_broker(&self, change: BrokerChange) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for topic in self.state.topics() {
            for (&index, partition) in topic.partitions.iter() {
                let concerned = match change {
                    BrokerChange::Gone(id) | BrokerChange::Doubted(id) => partition.isr.contains(&id),
                    BrokerChange::Lost(id) => partition.isr.contains(&id) || partition.elr.contains(&id),
                    BrokerChange::Unfenced(id) => {
                        !partition.leader.is_some() && partition.replicas.contains(&id)
                    }
                };
                if !concerned {
                    continue;
                }
                let builder = PartitionChange::new(self.state, &topic.name, topic.id, index, partition);
                let builder = builder.with_topics_election();
                let builder = match change {
                    BrokerChange::Gone(id) => builder.without(id),
                    BrokerChange::Lost(id) => builder.without_lost(id),
                    BrokerChange::Doubted(id) => builder.doubting(id),
                    BrokerChange::Unfenced(id) => builder.with(id),
                };
                records.extend(builder.build());
            }
        }
        records
    }

    pub fn leads_any(&self, id: NodeId) -> bool {
        self.state.topics().any(|topic| topic.partitions.values().any(|partition| partition.leader == id))
    }

    pub fn elect_leaders(&self, request: &ElectLeadersRequest) -> Outcome<ElectLeadersResponse> {
        let election = match request.election_type {
            0 => Election::Preferred,
            1 => Election::Unclean,
            unknown => return Outcome::answer(unknown_election(request, unknown)),
        };
        let requested: Vec<(Str, Vec<i32>)> = match &request.topic_partitions {
            None => {
                let all = |topic: &TopicImage| topic.partitions.keys().copied().collect();
                self.state.topics().map(|topic| (Str::from(&*topic.name), all(topic))).collect()
            }
            Some(topics) => {
                topics.iter().map(|topic| (topic.topic.clone(), topic.partitions.clone())).collect()
            }
        };
        let mut records = Vec::new();
        let mut results = Vec::with_capacity(requested.len());
        let mut changed = BTreeSet::new();
        for (topic, partitions) in requested {
            let mut partition_results = Vec::new();
            for index in partitions {
                let elected = self.elect(&topic, index, election);
                let not_needed =
                    matches!(&elected, Err(rejection) if rejection.code == ErrorCode::ElectionNotNeeded);
                // A request for all partitions reports only those that needed an election.
                if request.topic_partitions.is_some() || !not_needed {
                    partition_results.push(partition_result(index, &elected));
                }
                if let Ok(record) = elected
                    && changed.insert((topic.clone(), index))
                {
                    records.push(record);
                }
            }
            results.push(ReplicaElectionResult { topic, partition_result: partition_results });
        }
        let response = ElectLeadersResponse { replica_election_results: results, ..Default::default() };
        Outcome::new(records, response)
    }

    fn elect(&self, name: &str, index: i32, election: Election) -> Result<MetadataRecord, Rejection> {
        let unknown = |message: String| Rejection::new(ErrorCode::UnknownTopicOrPartition, message);
        let topic = self.state.topic(name).ok_or_else(|| unknown(format!("No such topic as {name}")))?;
        let partition = topic
            .partitions
            .get(&index)
            .ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;
        let leader = partition.leader;
        let needed = match election {
            Election::Preferred => partition.replicas.first() != Some(&leader),
            _ => !leader.is_some(),
        };
        if !needed {
            return Err(Rejection::of(ErrorCode::ElectionNotNeeded));
        }
        let mut change = PartitionChange::new(self.state, name, topic.id, index, partition);
        change.election = election;
        change.build().ok_or_else(|| match (election, partition.replicas.first()) {
            (Election::Preferred, Some(id)) if self.state.listed(BrokerList::Maintenance).contains(id) => {
                let message = format!("The preferred leader, broker {id}, is in maintenance.");
                Rejection::new(ErrorCode::PreferredLeaderNotAvailable, message)
            }
            (Election::Preferred, _) => Rejection::of(ErrorCode::PreferredLeaderNotAvailable),
            _ => Rejection::of(ErrorCode::EligibleLeadersNotAvailable),
        })
    }

    /// Moves leadership back to preferred replicas, and finds leaders for partitions without one whose eligible
    /// replicas could not lead when they came back, at most `limit` partitions at a time.
    pub fn balance(&self, limit: usize) -> Vec<MetadataRecord> {
        self.elect_where(limit, Election::Preferred, |_, partition| {
            partition.replicas.first().is_some_and(|&id| {
                partition.leader != id
                    && (!partition.leader.is_some()
                        || partition.isr.contains(&id) && self.state.is_active(id))
            })
        })
    }

    /// Elects for leaderless partitions of topics that allow unclean elections, at most `limit` at a time.
    pub fn elect_uncleanly(&self, limit: usize) -> Vec<MetadataRecord> {
        self.elect_where(limit, Election::Unclean, |topic, partition| {
            !partition.leader.is_some() && self.state.unclean_election_enabled(&topic.name)
        })
    }

    fn elect_where(
        &self,
        limit: usize,
        election: Election,
        is_due: impl Fn(&TopicImage, &PartitionRegistration) -> bool,
    ) -> Vec<MetadataRecord> {
        let all = self.state.topics().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
        let due = all.filter(|(topic, (_, partition))| is_due(topic, partition));
        let elected = due.filter_map(|(topic, (&index, partition))| {
            let mut change = PartitionChange::new(self.state, &topic.name, topic.id, index, partition);
            change.election = election;
            change.build()
        });
        elected.take(limit).collect()
    }

    /// Applies a leader's proposed ISRs. The caller has checked the broker's epoch.
    pub fn alter_partition(&self, request: &AlterPartitionRequest) -> Outcome<AlterPartitionResponse> {
        let mut batch = ChangeBatch::default();
        let mut topics = Vec::with_capacity(request.topics.len());
        for requested in &request.topics {
            let mut partitions = Vec::with_capacity(requested.partitions.len());
            for partition in &requested.partitions {
                let index = partition.partition_index;
                let altered =
                    self.alter_one(NodeId(request.broker_id), requested.topic_id, partition, &mut batch);
                partitions.push(altered.unwrap_or_else(|code| alter::AlterPartitionResponsePartitionData {
                    partition_index: index,
                    error_code: code.code(),
                    ..Default::default()
                }));
            }
            topics.push(alter::AlterPartitionResponseTopicData { topic_id: requested.topic_id, partitions });
        }
        Outcome::new(batch.records, AlterPartitionResponse { topics, ..Default::default() })
    }

    fn alter_one(
        &self,
        broker: NodeId,
        topic_id: Uuid,
        requested: &alter::AlterPartitionRequestPartitionData,
        batch: &mut ChangeBatch,
    ) -> Result<alter::AlterPartitionResponsePartitionData, ErrorCode> {
        let topic = self.state.topic_by_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let index = requested.partition_index;
        let partition = &batch.partition(topic, index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let simple = |&broker_id: &i32| BrokerState { broker_id, broker_epoch: -1 };
        let isr: Vec<BrokerState> = match requested.new_isr_with_epochs.is_empty() {
            true => requested.new_isr.iter().map(simple).collect(),
            false => requested.new_isr_with_epochs.clone(),
        };
        self.check_alteration(broker, partition, requested, &isr)?;
        let builder = PartitionChange::new(self.state, &topic.name, topic.id, index, partition);
        let mut builder = builder.with_topics_election();
        builder.isr = isr.iter().map(|state| NodeId(state.broker_id)).collect();
        builder.recovery_state = LeaderRecoveryState::from_number(requested.leader_recovery_state)
            .ok_or(ErrorCode::InvalidRequest)?;
        let after = batch.push(partition, builder.build())?;
        if after.leader != broker {
            return Err(ErrorCode::NewLeaderElected);
        }
        Ok(alter::AlterPartitionResponsePartitionData {
            partition_index: index,
            error_code: 0,
            leader_id: after.leader.0,
            leader_epoch: after.leader_epoch.0,
            isr: ids(&after.isr),
            leader_recovery_state: after.leader_recovery_state as i8,
            partition_epoch: after.partition_epoch.0,
        })
    }

    fn check_alteration(
        &self,
        broker: NodeId,
        partition: &PartitionRegistration,
        requested: &alter::AlterPartitionRequestPartitionData,
        isr: &[BrokerState],
    ) -> Result<(), ErrorCode> {
        let (leader_epoch, epoch) =
            (LeaderEpoch(requested.leader_epoch), PartitionEpoch(requested.partition_epoch));
        if leader_epoch > partition.leader_epoch || epoch > partition.partition_epoch {
            return Err(ErrorCode::NotController);
        }
        if leader_epoch < partition.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if broker != partition.leader {
            return Err(ErrorCode::InvalidRequest);
        }
        if epoch < partition.partition_epoch {
            return Err(ErrorCode::InvalidUpdateVersion);
        }
        let mut members: Vec<NodeId> = isr.iter().map(|state| NodeId(state.broker_id)).collect();
        members.sort_unstable();
        let distinct = members.windows(2).all(|pair| pair[0] != pair[1]);
        let replicas = members.iter().all(|id| partition.replicas.contains(id));
        let state = LeaderRecoveryState::from_number(requested.leader_recovery_state);
        let recovering = state == Some(LeaderRecoveryState::Recovering);
        if !distinct
            || !replicas
            || !members.contains(&partition.leader)
            || state.is_none()
            || recovering && members.len() > 1
            || recovering && partition.leader_recovery_state == LeaderRecoveryState::Recovered
        {
            return Err(ErrorCode::InvalidRequest);
        }
        let eligible = |state: &BrokerState| {
            let id = NodeId(state.broker_id);
            self.state.broker(id).is_some_and(|broker| {
                // A fetch from before its directory failed still shows the leader a follower that is caught up.
                let is_online = partition.directory(id).is_none_or(|dir| broker.has_online_directory(dir));
                (is_online || partition.isr.contains(&id))
                    && !broker.fenced
                    && !broker.in_controlled_shutdown
                    && (state.broker_epoch == -1 || broker.epoch.0 == state.broker_epoch)
            })
        };
        if isr.iter().all(eligible) { Ok(()) } else { Err(ErrorCode::IneligibleReplica) }
    }
}

fn partition_result(index: i32, result: &Result<MetadataRecord, Rejection>) -> PartitionResult {
    let (error_code, error_message) = code_and_message(result);
    PartitionResult { partition_id: index, error_code, error_message }
}

/// Kafka reports this error both at the top level and per partition.
fn unknown_election(request: &ElectLeadersRequest, election_type: i8) -> ElectLeadersResponse {
    let rejection =
        Rejection::new(ErrorCode::InvalidRequest, format!("Unknown election type {election_type}"));
    let rejected = Err(rejection);
    let topics = request.topic_partitions.as_deref().unwrap_or_default().iter();
    let results = topics.map(|topic| ReplicaElectionResult {
        topic: topic.topic.clone(),
        partition_result: topic.partitions.iter().map(|&index| partition_result(index, &rejected)).collect(),
    });
    ElectLeadersResponse {
        error_code: ErrorCode::InvalidRequest.code(),
        replica_election_results: results.collect(),
        ..Default::default()
    }
}
