//! Topics: creating and deleting them, and adding partitions.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::configs::ConfigMap;
use ottla_metadata::topic_policies::Subject;
use ottla_model::{ErrorCode, NodeId, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult,
};
use ottla_protocol::api::create_topics::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::api::delete_topics::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::records::metadata::{MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};

use crate::balancer_configs::BrokerList;
use crate::configs::{ConfigChange, ConfigControl};
use crate::full_disks::FullDisks;
use crate::outcome::{RECORDS_PER_REQUEST_MAX, code_and_message, each_once};
use crate::partition_change::ids;
use crate::policies::PolicyControl;
use crate::topic_names::MetricNames;
use crate::{
    MutationBudget, Outcome, Random, Rejection, State, mirror_configs, placement, tier_guard, topic_names,
};

const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

pub(crate) struct TopicControl<'a> {
    pub state: State<'a>,
    pub policies: PolicyControl<'a>,
    pub full_disks: &'a FullDisks,
    pub budget: &'a mut MutationBudget,
}

impl TopicControl<'_> {
    /// Creates all valid topics atomically, and returns an error for each of the others.
    pub fn create(
        &mut self,
        request: &CreateTopicsRequest,
        names: &MetricNames,
        random: &mut Random,
    ) -> Outcome<CreateTopicsResponse> {
        let too_large = |message: &str| {
            let rejection = Rejection::new(ErrorCode::PolicyViolation, message);
            let topics = request.topics.iter().map(|topic| rejected(&topic.name, &rejection)).collect();
            Outcome::answer(CreateTopicsResponse { topics, ..Default::default() })
        };
        if self.partitions_wanted(request) > RECORDS_PER_REQUEST_MAX {
            return too_large("Excessively large number of partitions per request.");
        }
        let mut records = Vec::new();
        let mut topics = Vec::with_capacity(request.topics.len());
        for (topic, is_once) in each_once(&request.topics, |topic| &topic.name, "Duplicate topic name.") {
            let result = is_once.and_then(|()| self.create_one(topic, names, &mut records, random));
            topics.push(result.unwrap_or_else(|rejection| rejected(&topic.name, &rejection)));
            if records.len() > RECORDS_PER_REQUEST_MAX {
                return too_large("Unable to perform excessively large batch operation.");
            }
        }
        if request.validate_only {
            records.clear();
        }
        Outcome::new(records, CreateTopicsResponse { topics, ..Default::default() })
    }

    fn partitions_wanted(&self, request: &CreateTopicsRequest) -> usize {
        let wanted = |topic: &CreatableTopic| match topic.num_partitions {
            _ if !topic.assignments.is_empty() => topic.assignments.len(),
            -1 => self.state.config.default_partitions.max(0) as usize,
            count => count.max(0) as usize,
        };
        request.topics.iter().map(wanted).sum()
    }

    fn create_one(
        &mut self,
        topic: &CreatableTopic,
        names: &MetricNames,
        records: &mut Vec<MetadataRecord>,
        random: &mut Random,
    ) -> Result<CreatableTopicResult, Rejection> {
        self.check_new_name(&topic.name, names)?;
        let overrides = self.check_configs(topic)?;
        let changes = overrides.iter().map(|(name, value)| ConfigChange::set(name.clone(), value.clone()));
        let changes: Vec<ConfigChange> = changes.collect();
        let configs = ConfigControl { state: self.state };
        let config_records = configs.topic_records(&topic.name, &changes)?;
        let partitions =
            if topic.assignments.is_empty() { self.placed(topic, random)? } else { self.assigned(topic)? };
        let replication_factor = partitions.first().map_or(0, |partition| partition.replicas.len());
        let own: ConfigMap = overrides.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        self.policies.check_new(&topic.name, partitions.len(), replication_factor, &own)?;
        self.budget.spend(partitions.len())?;

        let topic_id = random.uuid();
        records.push(MetadataRecord::Topic(TopicRecord { name: topic.name.clone(), topic_id }));
        records.extend(config_records);
        for (index, partition) in (0..).zip(&partitions) {
            records.push(self.partition_record(topic_id, index, partition));
        }
        let configs = configs.effective_topic_configs(&own).into_iter();
        let configs = configs.map(|config| CreatableTopicConfigs {
            name: Str::from(config.name.as_str()),
            value: config.value.as_deref().map(Str::from),
            read_only: config.read_only,
            config_source: config.source as i8,
            is_sensitive: config.sensitive,
        });
        Ok(CreatableTopicResult {
            name: topic.name.clone(),
            topic_id,
            num_partitions: partitions.len() as i32,
            replication_factor: replication_factor as i16,
            configs: Some(configs.collect()),
            ..Default::default()
        })
    }

    fn check_new_name(&self, name: &Str, names: &MetricNames) -> Result<(), Rejection> {
        if **name == *CLUSTER_METADATA_TOPIC {
            let message = format!("Creation of internal topic {CLUSTER_METADATA_TOPIC} is prohibited.");
            return Err(Rejection::new(ErrorCode::InvalidRequest, message));
        }
        if let Some(reason) = topic_names::invalid_reason(name) {
            return Err(Rejection::new(ErrorCode::InvalidTopicException, reason));
        }
        if self.state.topic(name).is_some() {
            return Err(Rejection::new(
                ErrorCode::TopicAlreadyExists,
                format!("Topic '{name}' already exists."),
            ));
        }
        if let Some(other) = names.collision(name) {
            let message = format!("Topic '{name}' collides with existing topic: {other}");
            return Err(Rejection::new(ErrorCode::InvalidTopicException, message));
        }
        Ok(())
    }

    /// Returns the overrides as a map. If a key is given twice, the last value wins.
    fn check_configs(&self, topic: &CreatableTopic) -> Result<BTreeMap<String, String>, Rejection> {
        let mut overrides = BTreeMap::new();
        let mut nulls: Vec<&str> = Vec::new();
        for config in &topic.configs {
            match &config.value {
                Some(value) => drop(overrides.insert(config.name.to_string(), value.to_string())),
                None => nulls.push(&config.name),
            }
        }
        if !nulls.is_empty() {
            let message = format!("Null value not supported for topic configs: {}", nulls.join(","));
            return Err(Rejection::new(ErrorCode::InvalidConfig, message));
        }
        Ok(overrides)
    }

    fn placed(&self, topic: &CreatableTopic, random: &mut Random) -> Result<Vec<NewPartition>, Rejection> {
        let (wanted, replication_factor) = (topic.num_partitions, topic.replication_factor);
        if replication_factor < -1 || replication_factor == 0 {
            return Err(Rejection::new(
                ErrorCode::InvalidReplicationFactor,
                "Replication factor must be larger than 0, or -1 to use the default value.",
            ));
        }
        if wanted < -1 || wanted == 0 {
            return Err(Rejection::new(
                ErrorCode::InvalidPartitions,
                "Number of partitions was set to an invalid non-positive value.",
            ));
        }
        let config = self.state.config;
        let partitions = if wanted == -1 { config.default_partitions } else { wanted };
        let replication_factor =
            if replication_factor == -1 { config.default_replication_factor } else { replication_factor };
        self.place(&topic.name, partitions.max(0) as usize, replication_factor, random).map_err(|rejection| {
            let explained =
                |why| format!("Unable to replicate the partition {replication_factor} time(s): {why}");
            Rejection { message: rejection.message.map(explained), ..rejection }
        })
    }

    fn place(
        &self,
        topic: &str,
        partitions: usize,
        replication_factor: i16,
        random: &mut Random,
    ) -> Result<Vec<NewPartition>, Rejection> {
        let reject = |why: &str| Rejection::new(ErrorCode::InvalidReplicationFactor, why);
        let brokers =
            placement::candidates(self.state, self.full_disks, topic, replication_factor.max(0) as usize)
                .map_err(|why| reject(&why))?;
        let placed = placement::place(brokers, partitions, replication_factor, random)
            .map_err(|error| reject(&error.to_string()))?;
        let partition = |replicas| {
            self.new_partition(replicas)
                .ok_or_else(|| reject("All brokers are currently fenced or in controlled shutdown."))
        };
        placed.into_iter().map(partition).collect()
    }

    fn assigned(&self, topic: &CreatableTopic) -> Result<Vec<NewPartition>, Rejection> {
        let not_default = |what: &str| {
            let message =
                format!("A manual partition assignment was specified, but {what} was not set to -1.");
            Rejection::new(ErrorCode::InvalidRequest, message)
        };
        if topic.replication_factor != -1 {
            return Err(not_default("replication factor"));
        }
        if topic.num_partitions != -1 {
            return Err(not_default("numPartitions"));
        }
        let mut partitions = BTreeMap::new();
        let mut replication_factor = None;
        for assignment in &topic.assignments {
            let index = assignment.partition_index;
            if partitions.contains_key(&index) {
                let message = format!("Found multiple manual partition assignments for partition {index}");
                return Err(Rejection::new(ErrorCode::InvalidReplicaAssignment, message));
            }
            let partition = self.assigned_partition(index, &assignment.broker_ids, replication_factor)?;
            replication_factor = Some(assignment.broker_ids.len());
            partitions.insert(index, partition);
        }
        if !partitions.keys().copied().eq(0..partitions.len() as i32) {
            return Err(Rejection::new(
                ErrorCode::InvalidReplicaAssignment,
                "partitions should be a consecutive 0-based integer sequence",
            ));
        }
        Ok(partitions.into_values().collect())
    }

    fn assigned_partition(
        &self,
        index: i32,
        brokers: &[i32],
        replication_factor: Option<usize>,
    ) -> Result<NewPartition, Rejection> {
        let replicas: Vec<NodeId> = brokers.iter().copied().map(NodeId).collect();
        check_assignment(self.state, &replicas, replication_factor)?;
        self.new_partition(replicas).ok_or_else(|| {
            let message = format!(
                "All brokers specified in the manual partition assignment for partition {index} are fenced or in \
                 controlled shutdown."
            );
            Rejection::new(ErrorCode::InvalidReplicaAssignment, message)
        })
    }

    fn new_partition(&self, replicas: Vec<NodeId>) -> Option<NewPartition> {
        let isr: Vec<NodeId> = replicas.iter().copied().filter(|&id| self.state.is_active(id)).collect();
        let in_maintenance = self.state.listed(BrokerList::Maintenance);
        let rank = |id: &&NodeId| (in_maintenance.contains(*id), self.full_disks.is_full(self.state, **id));
        let leader = *isr.iter().min_by_key(rank)?;
        Some(NewPartition { replicas, isr, leader })
    }

    fn partition_record(&self, topic_id: Uuid, index: i32, partition: &NewPartition) -> MetadataRecord {
        let NewPartition { replicas, isr, leader } = partition;
        assert!(
            isr.contains(leader) && isr.iter().all(|id| replicas.contains(id)),
            "new partition {index} of topic {topic_id} is inconsistent: leader {leader}, \
             ISR {isr:?}, replicas {replicas:?}",
        );
        let directory = |&id: &NodeId| self.state.default_directory(id);
        let directories = match self.state.has_directories() {
            true => partition.replicas.iter().map(directory).collect(),
            false => Vec::new(),
        };
        MetadataRecord::Partition(PartitionRecord {
            partition_id: index,
            topic_id,
            replicas: ids(&partition.replicas),
            isr: ids(&partition.isr),
            leader: partition.leader.0,
            leader_epoch: 0,
            partition_epoch: 0,
            directories,
            ..Default::default()
        })
    }

    pub fn delete(&mut self, request: &DeleteTopicsRequest) -> Outcome<DeleteTopicsResponse> {
        let mut deletion = Deletion::default();
        if !self.state.config.delete_topic_enable {
            let disabled =
                Err(Rejection::new(ErrorCode::TopicDeletionDisabled, "Topic deletion is disabled."));
            for name in &request.topic_names {
                deletion.respond(Some(name.clone()), Uuid::ZERO, &disabled);
            }
            for topic in &request.topics {
                deletion.respond(topic.name.clone(), topic.topic_id, &disabled);
            }
            return deletion.outcome();
        }
        let invalid = |why: &str| Err(Rejection::new(ErrorCode::InvalidRequest, why));
        let mut names: Vec<Str> = request.topic_names.clone();
        let mut by_id: Vec<Uuid> = Vec::new();
        for topic in &request.topics {
            match &topic.name {
                None if topic.topic_id.is_zero() => {
                    deletion.respond(None, Uuid::ZERO, &invalid("Neither topic name nor id were specified."));
                }
                None => by_id.push(topic.topic_id),
                Some(name) if topic.topic_id.is_zero() => names.push(name.clone()),
                Some(name) => {
                    let both = invalid("You may not specify both topic name and topic id.");
                    deletion.respond(Some(name.clone()), topic.topic_id, &both);
                }
            }
        }
        let twice = duplicates(names.iter());
        for name in &twice {
            deletion.respond(Some(name.clone()), Uuid::ZERO, &invalid("Duplicate topic name."));
        }
        let ids_twice = duplicates(by_id.iter());
        for id in &ids_twice {
            deletion.respond(None, *id, &invalid("Duplicate topic id."));
        }
        let mut to_delete: BTreeMap<Uuid, Str> = BTreeMap::new();
        for id in by_id.into_iter().filter(|id| !ids_twice.contains(id)) {
            match self.state.topic_by_id(id) {
                Some(topic) => drop(to_delete.insert(id, Str::from(&*topic.name))),
                None => deletion.respond(None, id, &Err(Rejection::of(ErrorCode::UnknownTopicId))),
            }
        }
        for name in names.into_iter().filter(|name| !twice.contains(name)) {
            match self.state.topic(&name) {
                Some(topic) if to_delete.contains_key(&topic.id) || ids_twice.contains(&topic.id) => {
                    to_delete.remove(&topic.id);
                    let again = invalid("The provided topic name maps to an ID that was already supplied.");
                    deletion.respond(Some(name), topic.id, &again);
                }
                Some(topic) => drop(to_delete.insert(topic.id, name)),
                None => {
                    let unknown = Err(Rejection::of(ErrorCode::UnknownTopicOrPartition));
                    deletion.respond(Some(name), Uuid::ZERO, &unknown);
                }
            }
        }
        for (topic_id, name) in to_delete {
            let partitions = self.state.topic_by_id(topic_id).map_or(0, |topic| topic.partitions.len());
            let admitted = tier_guard::check_deletion(self.state, &name)
                .and_then(|()| self.policies.check(&name, Subject { is_deleted: true, ..Subject::default() }))
                .and_then(|()| self.budget.spend(partitions));
            if admitted.is_ok() {
                deletion.records.extend(mirror_configs::remember_stopped(self.state, &name));
                deletion.records.push(MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id }));
            }
            deletion.respond(Some(name), topic_id, &admitted);
        }
        deletion.outcome()
    }

    pub fn create_partitions(
        &mut self,
        request: &CreatePartitionsRequest,
        random: &mut Random,
    ) -> Outcome<CreatePartitionsResponse> {
        let mut records = Vec::new();
        let mut results = Vec::with_capacity(request.topics.len());
        for (topic, is_once) in each_once(&request.topics, |topic| &topic.name, "Duplicate topic name.") {
            let room = RECORDS_PER_REQUEST_MAX.saturating_sub(records.len());
            let result = is_once.and_then(|()| self.create_partitions_of(topic, room, random));
            let (error_code, error_message) = code_and_message(&result);
            results.push(CreatePartitionsTopicResult { name: topic.name.clone(), error_code, error_message });
            records.extend(result.unwrap_or_default());
        }
        if request.validate_only {
            records.clear();
        }
        Outcome::new(records, CreatePartitionsResponse { results, ..Default::default() })
    }

    fn create_partitions_of(
        &mut self,
        request: &CreatePartitionsTopic,
        room: usize,
        random: &mut Random,
    ) -> Result<Vec<MetadataRecord>, Rejection> {
        let invalid = |message: String| Rejection::new(ErrorCode::InvalidPartitions, message);
        let topic = self
            .state
            .topic(&request.name)
            .ok_or_else(|| Rejection::of(ErrorCode::UnknownTopicOrPartition))?;
        let (existing, wanted) = (topic.partitions.len(), request.count);
        if i64::from(wanted) == existing as i64 {
            return Err(invalid(format!("Topic already has {existing} partition(s).")));
        }
        if i64::from(wanted) < existing as i64 {
            return Err(invalid(format!(
                "The topic {} currently has {existing} partition(s); {wanted} would not be an increase.",
                request.name
            )));
        }
        tier_guard::check_growth(self.state, &request.name)?;
        self.policies
            .check(&request.name, Subject { partitions: Some(wanted as usize), ..Subject::default() })?;
        let additional = wanted as usize - existing;
        if additional > room {
            let message = "Excessively large number of additional partitions per request.";
            return Err(Rejection::new(ErrorCode::PolicyViolation, message));
        }
        // During a reassignment the replica list also contains the replicas being removed.
        let replication_factor = topic.partitions.values().next().map_or(1, |partition| {
            partition.replicas.len().saturating_sub(partition.removing_replicas.len()).max(1)
        });
        let partitions = match &request.assignments {
            None => self.place(&request.name, additional, replication_factor as i16, random)?,
            Some(assignments) if assignments.len() != additional => {
                let message = format!(
                    "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
                    assignments.len()
                );
                return Err(Rejection::new(ErrorCode::InvalidReplicaAssignment, message));
            }
            Some(assignments) => (existing as i32..)
                .zip(assignments)
                .map(|(index, assignment)| {
                    self.assigned_partition(index, &assignment.broker_ids, Some(replication_factor))
                })
                .collect::<Result<_, _>>()?,
        };
        self.budget.spend(additional)?;
        let record = |(index, partition)| self.partition_record(topic.id, index, partition);
        Ok((existing as i32..).zip(&partitions).map(record).collect())
    }
}

struct NewPartition {
    replicas: Vec<NodeId>,
    isr: Vec<NodeId>,
    leader: NodeId,
}

/// Whether replicas that a client chose can be: registered, distinct, and as many as elsewhere in the topic.
pub(crate) fn check_assignment(
    state: State<'_>,
    replicas: &[NodeId],
    replication_factor: Option<usize>,
) -> Result<(), Rejection> {
    let reject = |why: String| {
        Err(Rejection::new(
            ErrorCode::InvalidReplicaAssignment,
            format!("The manual partition assignment includes {why}"),
        ))
    };
    if replicas.is_empty() {
        return reject("an empty replica list.".into());
    }
    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    let mut previous = None;
    for id in sorted {
        match state.broker(id) {
            None => return reject(format!("broker {id}, but no such broker is registered.")),
            Some(broker) if State::is_cordoned(broker) => {
                return reject(format!("broker {id}, but all its log directories are cordoned."));
            }
            Some(_) => {}
        }
        if previous.replace(id) == Some(id) {
            return reject(format!("the broker {id} more than once."));
        }
    }
    match replication_factor {
        Some(expected) if expected != replicas.len() => reject(format!(
            "a partition with {} replica(s), but this is not consistent with previous partitions, which have \
             {expected} replica(s).",
            replicas.len()
        )),
        _ => Ok(()),
    }
}

fn rejected(name: &Str, rejection: &Rejection) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.clone(),
        error_code: rejection.code.code(),
        error_message: rejection.message.as_deref().map(Str::from),
        configs: Some(Vec::new()),
        ..Default::default()
    }
}

fn duplicates<'a, T: Ord + Clone + 'a>(items: impl Iterator<Item = &'a T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.filter(|&item| !seen.insert(item)).cloned().collect()
}

/// Results and records of a DeleteTopics.
#[derive(Default)]
struct Deletion {
    records: Vec<MetadataRecord>,
    responses: Vec<DeletableTopicResult>,
}

impl Deletion {
    fn respond(&mut self, name: Option<Str>, topic_id: Uuid, result: &Result<(), Rejection>) {
        let (error_code, error_message) = code_and_message(result);
        self.responses.push(DeletableTopicResult { name, topic_id, error_code, error_message });
    }

    fn outcome(self) -> Outcome<DeleteTopicsResponse> {
        Outcome::new(self.records, DeleteTopicsResponse { responses: self.responses, ..Default::default() })
    }
}
