//! Sends the actions of a round. A failure affects only the actions that depend on the failed one.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_balancer::{Action, Snapshot};
use ottla_client::admin::{ConfigResourceType, ElectionType, PartitionResults, ReplicationFactorChange};
use ottla_client::{Admin, Error, Result};
use ottla_model::{ErrorCode, NodeId, TopicPartition};
use ottla_protocol::api::incremental_alter_configs::AlterConfigsResource;
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic};

use super::requests::{self, Operation, RESOURCES_MAX};
use crate::reassign::repairs::{Obstacle, Obstacles};

/// What became of an action.
#[derive(Clone, Debug)]
pub enum Outcome {
    Done,
    /// It was not sent, because it depends on an action that was not done, or its partition has changed.
    Skipped,
    Failed(Error),
}

impl From<Result<()>> for Outcome {
    fn from(result: Result<()>) -> Self {
        result.map_or_else(Self::Failed, |()| Self::Done)
    }
}

/// The way to a cluster for one round.
#[derive(Clone, Copy)]
pub struct Sender<'a> {
    pub admin: &'a Admin,
    /// The broker that gets the requests which any broker accepts.
    pub witness: NodeId,
    pub timeout: Duration,
}

impl Sender<'_> {
    /// Applies actions in order, and passes each to `report` as soon as its outcome is known.
    pub async fn apply(self, actions: &[Action], mut report: impl FnMut(&Action, Outcome)) {
        let mut missed: Vec<&Action> = Vec::new();
        let mut batches = Vec::new();
        for same in actions.chunk_by(|a, b| discriminant(a) == discriminant(b)) {
            batches.extend(same.chunks(RESOURCES_MAX));
        }
        for batch in batches {
            let (blocked, ready): (Vec<_>, Vec<_>) =
                batch.iter().partition(|action| missed.iter().any(|earlier| action.depends_on(earlier)));
            let outcomes = self.send(&ready).await;
            let skipped = blocked.into_iter().map(|action| (action, Outcome::Skipped));
            for (action, outcome) in ready.into_iter().zip(outcomes).chain(skipped) {
                if !matches!(outcome, Outcome::Done) {
                    missed.push(action);
                }
                report(action, outcome);
            }
        }
    }

    /// Sends actions of one kind.
    async fn send(self, actions: &[&Action]) -> Vec<Outcome> {
        match actions.first() {
            None => Vec::new(),
            Some(Action::List(_) | Action::Unlist(_)) => {
                let resources = actions.iter().filter_map(|action| throttle_lists(action)).collect();
                let results = requests::alter(self.admin, self.witness, resources, self.timeout).await;
                results.into_iter().map(Outcome::from).collect()
            }
            Some(Action::Reassign(_) | Action::Cancel { .. }) => match self.reassign(actions).await {
                Ok(outcomes) => outcomes,
                Err(error) => vec![Outcome::Failed(error); actions.len()],
            },
            Some(_) => {
                let mut calls = Vec::new();
                for action in actions {
                    calls.push(self.send_one(action));
                }
                join_all(calls).await.into_iter().map(Outcome::from).collect()
            }
        }
    }

    async fn send_one(self, action: &Action) -> Result<()> {
        let Self { admin, timeout, .. } = self;
        let alter = |broker: NodeId, changes: Vec<_>| {
            let resource = requests::changes(ConfigResourceType::Broker, &broker.to_string(), changes);
            requests::alter_one(admin, broker, resource, timeout)
        };
        let unless = |harmless: &[ErrorCode], results: PartitionResults| {
            let mut errors = results.into_values().filter_map(Result::err);
            errors
                .find(|error| !error.code().is_some_and(|code| harmless.contains(&code)))
                .map_or(Ok(()), Err)
        };
        match action {
            Action::SetRates { broker, rates } => {
                let changes = rates
                    .iter()
                    .map(|(rate, value)| (rate.name(), Operation::Set, value.to_string()))
                    .collect();
                alter(*broker, changes).await
            }
            Action::RemoveRates { broker, rates } => {
                let changes =
                    rates.iter().map(|rate| (rate.name(), Operation::Delete, String::new())).collect();
                alter(*broker, changes).await
            }
            Action::MoveToDir { broker, partition, path } => {
                let paths = [(partition.clone(), path.clone())].into();
                let call = admin.alter_replica_log_dirs(*broker, &paths);
                let results = admin.client().within(timeout, "AlterReplicaLogDirs", call).await?;
                unless(&[ErrorCode::ReplicaNotAvailable], results)
            }
            Action::ElectPreferred(partitions) => {
                let call = admin.elect_leaders(ElectionType::Preferred, Some(partitions));
                let results = admin.client().within(timeout, "ElectLeaders", call).await?;
                use ErrorCode::{ElectionNotNeeded, PreferredLeaderNotAvailable, UnknownTopicOrPartition};
                unless(&[ElectionNotNeeded, PreferredLeaderNotAvailable, UnknownTopicOrPartition], results)
            }
            _ => unreachable!("the other actions share requests"),
        }
    }

    /// Starts or cancels the reassignments of those partitions that are still as the round saw them.
    async fn reassign(self, actions: &[&Action]) -> Result<Vec<Outcome>> {
        let Self { admin, timeout, .. } = self;
        let now = self.read_again(actions).await?;
        let mut changes: BTreeMap<_, _> = actions.iter().filter_map(|action| change(action, &now)).collect();
        let removals = actions.iter().filter_map(|action| match action {
            Action::Reassign(it) if changes.contains_key(&it.partition) => {
                Some((it.partition.clone(), it.removing().collect()))
            }
            _ => None,
        });
        let Obstacles(mut obstacles) = Obstacles::find(admin.client(), &removals.collect(), timeout).await?;
        changes.retain(|of, _| !obstacles.contains_key(of));
        let mut results = PartitionResults::new();
        if !changes.is_empty() {
            let send = |factor| {
                let call = admin.alter_partition_reassignments(&changes, factor);
                admin.client().within(timeout, "AlterPartitionReassignments", call)
            };
            results = match send(ReplicationFactorChange::Refused).await {
                // Apache Kafka 4.0 lacks the check.
                Err(error) if error.is_unsupported() => send(ReplicationFactorChange::Allowed).await?,
                results => results?,
            };
        }
        let outcome = |action: &&Action| match partition_of(action) {
            Some(of) if changes.contains_key(of) => {
                results.remove(of).unwrap_or_else(|| Err(requests::no_result())).into()
            }
            Some(of) => {
                obstacles.remove(of).map_or(Outcome::Skipped, |it| Outcome::Failed(rejection(of, it)))
            }
            None => Outcome::Skipped,
        };
        Ok(actions.iter().map(outcome).collect())
    }

    /// Reads the replicas and the reassignments of the actions' topics.
    async fn read_again(self, actions: &[&Action]) -> Result<Snapshot> {
        let Self { admin, witness, timeout } = self;
        let names =
            crate::reassign::throttle::topics(actions.iter().filter_map(|action| partition_of(action)));
        let topic =
            |name: &String| MetadataRequestTopic { name: Some(name.as_str().into()), ..Default::default() };
        let topics = Some(names.iter().map(topic).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        let reassignments = requests::reassignments(admin, witness, timeout).await?;
        let mut now =
            Snapshot::new(&Default::default(), &requests::call(admin, witness, request, timeout).await?);
        now.add_reassignments(&reassignments);
        Ok(now)
    }
}

/// Returns the error for a move that must wait for a repair. Unless the error is transient, the balancer then pauses
/// the partition.
fn rejection(of: &TopicPartition, obstacle: Obstacle) -> Error {
    match obstacle {
        Obstacle::Unknown(_, error) => error,
        awaited => {
            let text = Obstacles([(of.clone(), awaited)].into()).to_string();
            Error::broker(ErrorCode::PolicyViolation, Some(text))
        }
    }
}

/// Returns the partition of an action that has exactly one.
pub fn partition_of(action: &Action) -> Option<&TopicPartition> {
    match action {
        Action::Reassign(it) => Some(&it.partition),
        Action::Cancel { partition, .. } | Action::MoveToDir { partition, .. } => Some(partition),
        _ => None,
    }
}

/// Returns the entry of an action in AlterPartitionReassignments, unless its partition has changed.
fn change(action: &Action, now: &Snapshot) -> Option<(TopicPartition, Option<Vec<NodeId>>)> {
    match action {
        Action::Reassign(it) => {
            let state = now.partition((it.topic_id, it.partition.partition))?;
            let is_same = !state.is_reassigning() && state.replicas == it.replicas;
            is_same.then(|| (it.partition.clone(), Some(it.target.clone())))
        }
        Action::Cancel { topic_id, partition, target, .. } => {
            let state = now.partition((*topic_id, partition.partition))?;
            (state.is_reassigning() && state.target() == *target).then(|| (partition.clone(), None))
        }
        _ => None,
    }
}

fn throttle_lists(action: &Action) -> Option<AlterConfigsResource> {
    let (edit, operation) = match action {
        Action::List(edit) => (edit, Operation::Append),
        Action::Unlist(edit) if edit.is_whole => (edit, Operation::Delete),
        Action::Unlist(edit) => (edit, Operation::Subtract),
        _ => return None,
    };
    let changes = edit.configs().map(|(name, list)| (name, operation, list.to_string()));
    Some(requests::changes(ConfigResourceType::Topic, &edit.topic, changes))
}
