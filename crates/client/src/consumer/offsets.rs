//! Offset commits, offset lookups, and the task that resolves a position for every assigned partition.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use ottla_model::{ErrorCode, LeaderEpoch, Millis, Monotonic, NodeId, Offset, TopicPartition};
use ottla_protocol::Str;
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::api::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use tokio::sync::oneshot;
use tokio::task::unconstrained;

use super::command::Command;
use super::committed::Committed;
use super::fetcher::start_fetchers;
use super::shared::{Identity, Shared, denial};
use crate::client::{CallOptions, CoordinatorKey, OFFSETS_BY_NAME_MAX, Portable, Target};
use crate::error::{Error, Result};
use crate::position::Position;
use crate::state::positions::{Due, PositionError};
use crate::state::reset_policy::OffsetSpec;

/// The result of an offset lookup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetAndTimestamp {
    /// The offset of the record, or of the next record to be written if the log end was requested.
    pub offset: Offset,
    /// The record's timestamp in milliseconds since the Unix epoch. [`Millis::NONE`] for the log start and the log end.
    pub timestamp: Millis,
    /// The epoch of the leader that appended the record, or [`LeaderEpoch::NONE`] if the broker does not report it.
    pub leader_epoch: LeaderEpoch,
}

/// Resolves positions and starts fetchers until the consumer is closed.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut metadata = shared.client.subscribe_metadata();
    let mut rejections = shared.client.subscribe_rejections();
    let mut waiting = None;
    while !shared.is_closed() {
        // Read the time first, so that anything that becomes due during this pass is handled by the next one.
        let now = shared.now();
        shared.see_leaders();
        shared.drop_stale();
        resolve(&shared);
        start_fetchers(&shared);
        let (leaderless, unresolved, retry_at) = {
            let positions = &shared.core.lock().positions;
            (positions.lacks_leader(), positions.unresolved().cloned(), positions.next_retry(now))
        };
        if leaderless {
            // Each metadata update runs this loop again.
            shared.client.poll_for_missing_metadata();
        }
        match unresolved {
            Some(partition) => {
                let begin = || shared.client.waiting("finding the leader and position of each partition");
                let waiting = waiting.get_or_insert_with(begin);
                shared.obstacle(&partition).iter().for_each(|error| waiting.failed(error));
            }
            None => waiting = None,
        }
        let retry_at = retry_at.unwrap_or(Monotonic::MAX);
        let wait = Duration::from_millis((retry_at - shared.now()).clamp(10, 60_000) as u64);
        tokio::select! {
            () = shared.resolve.notified() => {}
            changed = metadata.changed() => match changed {
                // Wake a waiting poll so that it re-evaluates its pattern subscription.
                Ok(()) => shared.ready.notify_one(),
                Err(_) => return,
            },
            // Wake a waiting call so that it reports an authentication failure.
            Ok(()) = rejections.changed() => shared.ready.notify_one(),
            () = tokio::time::sleep(wait) => {}
        }
    }
}

/// Sends the requests that are due, one per kind and node.
fn resolve(shared: &Arc<Shared>) {
    let group = shared.config.group.is_some();
    let due = shared.core.lock().positions.due(shared.now(), Shared::wall_clock(), group);
    let mut committed = Vec::new();
    // Each special timestamp has its own request, so that a broker that lacks it does not fail the other lookups.
    let special =
        |spec: OffsetSpec| Some(spec.timestamp()).filter(|time| *time < OffsetSpec::Earliest.timestamp());
    let mut offsets: BTreeMap<_, Vec<(TopicPartition, u64, OffsetSpec)>> = BTreeMap::new();
    let mut validations: BTreeMap<NodeId, Vec<(TopicPartition, u64, LeaderEpoch, LeaderEpoch)>> =
        BTreeMap::new();
    let metadata = shared.client.metadata();
    for (partition, run, due) in due {
        match due {
            Due::Committed => committed.push((partition, run)),
            Due::Offset(spec) => {
                let known = metadata.partition(&partition.topic, partition.partition);
                match known.and_then(|known| known.leader) {
                    Some(leader) => {
                        offsets.entry((leader, special(spec))).or_default().push((partition, run, spec))
                    }
                    None => shared.retry_later(&partition, run),
                }
            }
            // Brokers before 2.4 report no usable leader epochs.
            Due::Validate { leader, .. } if !leader.epoch.is_some() => {
                shared.core.lock().positions.skip_validation(&partition, run);
                shared.positions_changed();
            }
            Due::Validate { leader, epoch } => {
                validations.entry(leader.node).or_default().push((partition, run, leader.epoch, epoch));
            }
            Due::Report(reason) => {
                let error = position_error(&partition, reason);
                shared.core.lock().push_error(partition, run, error);
                shared.ready.notify_one();
            }
        }
    }
    if !committed.is_empty() {
        let task = Arc::clone(shared);
        shared.client.spawn(async move { task.resolve_committed(committed).await });
    }
    for ((node, _), requested) in offsets {
        let task = Arc::clone(shared);
        shared.client.spawn(async move { task.resolve_offsets(node, requested).await });
    }
    for (node, requested) in validations {
        let task = Arc::clone(shared);
        shared.client.spawn(async move { task.validate(node, requested).await });
    }
}

impl Shared {
    fn retry_later(&self, partition: &TopicPartition, run: u64) {
        let retry_at = self.now() + self.config.retry_backoff_ms;
        self.core.lock().positions.failed(partition, run, retry_at);
        self.client.refresh_metadata();
    }

    async fn resolve_committed(&self, requested: Vec<(TopicPartition, u64)>) {
        let partitions: Vec<TopicPartition> =
            requested.iter().map(|(partition, _)| partition.clone()).collect();
        let found = self.committed_once(&partitions).await;
        *self.committed_failure.lock() = found.as_ref().err().cloned();
        match found {
            Ok(found) => {
                let mut core = self.core.lock();
                for (partition, run) in requested {
                    let position = found
                        .get(&partition)
                        .map(|found| Position { offset: found.offset, epoch: found.leader_epoch });
                    core.positions.committed(&partition, run, position, Self::wall_clock());
                }
            }
            Err(error) if is_fetch_retriable(&error) => {
                requested.iter().for_each(|(partition, run)| self.retry_later(partition, *run));
            }
            Err(error) => {
                let mut core = self.core.lock();
                requested
                    .into_iter()
                    .for_each(|(partition, run)| core.push_error(partition, run, error.clone()));
            }
        }
        self.positions_changed();
        self.ready.notify_one();
    }

    async fn resolve_offsets(&self, node: NodeId, requested: Vec<(TopicPartition, u64, OffsetSpec)>) {
        let specs: Vec<_> = requested.iter().map(|(partition, _, spec)| (partition.clone(), *spec)).collect();
        // If no record is as recent as the timestamp, start at the log end as it was before the lookup. Records written
        // meanwhile are newer and must not be skipped.
        let timed = specs.iter().filter(|(_, spec)| matches!(spec, OffsetSpec::At(_)));
        let timed: Vec<_> = timed.map(|(partition, _)| (partition.clone(), OffsetSpec::Latest)).collect();
        let ends = match timed.is_empty() {
            true => BTreeMap::new(),
            false => self.list_offsets_once(node, &timed).await.unwrap_or_default(),
        };
        let found = self.list_offsets_once(node, &specs).await;
        for (partition, run, _) in requested {
            match found.as_ref().map(|found| found.get(&partition)) {
                Ok(Some(Ok(found))) => {
                    let end = || ends.get(&partition)?.ok().flatten();
                    let position = found
                        .or_else(end)
                        .map(|found| Position { offset: found.offset, epoch: found.leader_epoch });
                    self.core.lock().positions.offset_found(&partition, run, position);
                }
                Ok(Some(Err(code))) if !code.is_retriable() => {
                    let error = Error::broker(*code, Some(partition.to_string()));
                    self.core.lock().push_error(partition, run, error);
                }
                Err(error) if !error.is_retriable() => {
                    self.core.lock().push_error(partition, run, error.clone())
                }
                _ => self.retry_later(&partition, run),
            }
        }
        self.positions_changed();
        self.ready.notify_one();
    }

    /// Checks with the leader whether the log was truncated below the positions (KIP-320). Positions are accepted
    /// unchecked if the broker is too old for that.
    async fn validate(&self, node: NodeId, requested: Vec<(TopicPartition, u64, LeaderEpoch, LeaderEpoch)>) {
        let topics = requested.iter().map(|(partition, _, current, epoch)| OffsetForLeaderTopic {
            topic: (&*partition.topic).into(),
            partitions: vec![OffsetForLeaderPartition {
                partition: partition.partition,
                current_leader_epoch: current.0,
                leader_epoch: epoch.0,
            }],
        });
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics: topics.collect() };
        let response = self.client.request(Target::Node(node), request).await;
        let topics = response.iter().flat_map(|response| &response.topics);
        let ends: BTreeMap<(Str, i32), _> = topics
            .flat_map(|topic| topic.partitions.iter().map(|end| ((topic.topic.clone(), end.partition), end)))
            .collect();
        for (partition, run, ..) in requested {
            let end = match (&response, ends.get(&(Str::from(&*partition.topic), partition.partition))) {
                (Err(error), _) => Err(error.clone()),
                (_, Some(end)) => Error::check(end.error_code, Some(partition.to_string())).map(|()| end),
                (_, None) => Err(ErrorCode::UnknownTopicOrPartition.into()),
            };
            match end {
                Ok(end) => {
                    let known = end.end_offset >= 0 && end.leader_epoch >= 0;
                    let end =
                        Position { offset: Offset(end.end_offset), epoch: LeaderEpoch(end.leader_epoch) };
                    let mut core = self.core.lock();
                    core.positions.validated(&partition, run, known.then_some(end), Self::wall_clock());
                }
                Err(error) if error.is_unsupported() => {
                    self.core.lock().positions.skip_validation(&partition, run)
                }
                Err(error) if error.is_retriable() => self.retry_later(&partition, run),
                Err(error) => self.core.lock().push_error(partition, run, error),
            }
        }
        self.drop_stale();
        self.positions_changed();
        self.ready.notify_one();
    }

    fn group_id(&self) -> Result<Str> {
        let group = self.config.group.as_ref();
        group
            .map(|group| group.group_id.clone())
            .ok_or_else(|| Error::invalid("committing and fetching offsets requires a group.id"))
    }

    /// Fetches committed offsets in one attempt. Partitions without one are absent.
    pub async fn committed_once(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Committed>> {
        let group_id = self.group_id()?;
        let identity = self.core.lock().identity.clone();
        let mut topics: Vec<OffsetFetchRequestTopics> = Vec::new();
        for partition in partitions {
            match topics.last_mut().filter(|topic| *topic.name == *partition.topic) {
                Some(topic) => topic.partition_indexes.push(partition.partition),
                None => topics.push(OffsetFetchRequestTopics {
                    name: (&*partition.topic).into(),
                    topic_id: identity.topic_id(&partition.topic),
                    partition_indexes: vec![partition.partition],
                }),
            }
        }
        let names: BTreeMap<_, _> = topics.iter().map(|topic| (topic.topic_id, topic.name.clone())).collect();
        let mut group = OffsetFetchRequestGroup {
            group_id: group_id.clone(),
            topics: Some(topics),
            ..Default::default()
        };
        if identity.topic_ids.is_some() {
            (group.member_id, group.member_epoch) = (Some(identity.member_id.clone()), identity.generation);
        }
        let request = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
        let key = CoordinatorKey::Group(group_id);
        let node = self.client.coordinator(&key).await?;
        let response = self.request_offsets(node, request, &identity, partitions.iter()).await;
        let response = response.inspect_err(|_| self.client.forget_coordinator(&key, node))?;
        let Some(group) = response.groups.first() else { return Ok(BTreeMap::new()) };
        self.check_coordinator(&key, node, group.error_code).inspect_err(|error| {
            if identity.topic_ids.is_some() {
                self.notify_membership(&identity, error);
            }
        })?;
        let mut found = BTreeMap::new();
        for topic in &group.topics {
            let name = names.get(&topic.topic_id).filter(|_| topic.name.is_empty()).unwrap_or(&topic.name);
            for partition in &topic.partitions {
                Error::check(partition.error_code, None::<&str>)?;
                if partition.committed_offset >= 0 {
                    let committed = Committed {
                        offset: Offset(partition.committed_offset),
                        leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
                        metadata: partition.metadata.as_deref().unwrap_or_default().to_owned(),
                    };
                    found.insert(TopicPartition::new(name.as_str(), partition.partition_index), committed);
                }
            }
        }
        Ok(found)
    }

    /// Sends an OffsetCommit or OffsetFetch request for `partitions`. A member with the consumer protocol identifies
    /// its topics by id if the broker can, so that offsets never apply to another topic of the same name.
    async fn request_offsets<R: Portable>(
        &self,
        node: NodeId,
        request: R,
        identity: &Identity,
        mut partitions: impl Iterator<Item = &TopicPartition>,
    ) -> Result<R::Response> {
        let Some(ids) = &identity.topic_ids else {
            return self.client.request(Target::Node(node), request).await;
        };
        // Every broker with the consumer protocol supports a version that needs no conversion.
        let version_max = partitions.any(|of| !ids.contains_key(&of.topic)).then_some(OFFSETS_BY_NAME_MAX);
        self.client
            .call_with(Target::Node(node), request, CallOptions { version_max, ..Default::default() })
            .await
    }

    /// Passes the coordinator's error to the membership, if it concerns the member.
    fn notify_membership(&self, identity: &Identity, error: &Error) {
        if let Some(code) = error.code().filter(|code| identity.generation >= 0 && concerns_membership(*code))
        {
            self.send_command(Command::CoordinatorError(identity.generation, code));
        }
    }

    fn check_coordinator(&self, key: &CoordinatorKey, node: NodeId, code: i16) -> Result<()> {
        let result = Error::check(code, None::<&str>);
        if let Err(error) = &result
            && matches!(error.code(), Some(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable))
        {
            self.client.forget_coordinator(key, node);
        }
        result
    }

    /// Commits offsets, retrying until the coordinator acknowledges them or `timeout` expires.
    pub async fn commit(
        self: &Arc<Self>,
        offsets: &BTreeMap<TopicPartition, Committed>,
        timeout: Duration,
    ) -> Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        // The partitions cannot be revoked during the retries, because that needs a poll.
        let is_retriable =
            |error: &Error| error.is_retriable() || error.code() == Some(ErrorCode::StaleMemberEpoch);
        self.client
            .retry_if(is_retriable, timeout, "committing offsets", |_| self.send_commit(offsets.clone()))
            .await
    }

    /// Starts one commit attempt. It runs whether or not the result is awaited, because later commits wait for it to be
    /// sent.
    pub fn send_commit(
        self: &Arc<Self>,
        offsets: BTreeMap<TopicPartition, Committed>,
    ) -> impl Future<Output = Result<()>> + use<> {
        let (done, outcome) = oneshot::channel();
        let shared = Arc::clone(self);
        let mut commit = Box::pin(async move {
            // The caller may have dropped the receiver.
            let _ = done.send(shared.commit_once(&offsets).await);
        });
        // Poll once to take a place in the queue now. Sent after a later commit, this one would rewind the group.
        if commit.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            self.client.spawn(commit);
        }
        async move { outcome.await.unwrap_or(Err(Error::Closed)) }
    }

    async fn commit_once(&self, offsets: &BTreeMap<TopicPartition, Committed>) -> Result<()> {
        let group_id = self.group_id()?;
        if offsets.is_empty() {
            return Ok(());
        }
        let identity = self.committer()?;
        let _committing = self.begin_commit();
        let mut topics: Vec<OffsetCommitRequestTopic> = Vec::new();
        for (partition, committed) in offsets {
            let row = OffsetCommitRequestPartition {
                partition_index: partition.partition,
                committed_offset: committed.offset.0,
                committed_leader_epoch: committed.leader_epoch.0,
                committed_metadata: Some(committed.metadata.as_str().into()),
            };
            match topics.last_mut().filter(|topic| *topic.name == *partition.topic) {
                Some(topic) => topic.partitions.push(row),
                None => topics.push(OffsetCommitRequestTopic {
                    name: (&*partition.topic).into(),
                    topic_id: identity.topic_id(&partition.topic),
                    partitions: vec![row],
                }),
            }
        }
        let request = OffsetCommitRequest {
            group_id: group_id.clone(),
            generation_id_or_member_epoch: identity.generation,
            member_id: identity.member_id.clone(),
            // Only a member of the group has an instance id.
            group_instance_id: (identity.generation >= 0)
                .then(|| self.config.group.as_ref().and_then(|group| group.group_instance_id.clone()))
                .flatten(),
            topics,
            ..Default::default()
        };
        let key = CoordinatorKey::Group(group_id);
        // Unconstrained, so that the first poll joins the queue even if the caller's task has used up its budget.
        let mut turn = Some(unconstrained(self.commit_turn.lock()).await);
        let node = self.client.coordinator(&key).await?;
        let mut call = pin!(self.request_offsets(node, request, &identity, offsets.keys()));
        let response = poll_fn(|context| {
            let response = call.as_mut().poll(context);
            turn = None;
            response
        });
        let response = response.await;
        let response = response.inspect_err(|_| self.client.forget_coordinator(&key, node))?;
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let result = self.check_coordinator(&key, node, partition.error_code);
            result.inspect_err(|error| self.notify_membership(&identity, error))?;
        }
        Ok(())
    }

    /// Looks up offsets at one leader in one attempt. A result is `None` if no record is as recent as the timestamp.
    async fn list_offsets_once(
        &self,
        node: NodeId,
        requested: &[(TopicPartition, OffsetSpec)],
    ) -> Result<BTreeMap<TopicPartition, Result<Option<OffsetAndTimestamp>, ErrorCode>>> {
        let metadata = self.client.metadata();
        let topics = requested.iter().map(|(partition, spec)| ListOffsetsTopic {
            name: (&*partition.topic).into(),
            partitions: vec![ListOffsetsPartition {
                partition_index: partition.partition,
                current_leader_epoch: metadata
                    .partition(&partition.topic, partition.partition)
                    .map_or(-1, |known| known.leader_epoch.0),
                timestamp: spec.timestamp(),
            }],
        });
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: i8::from(self.config.read_committed),
            topics: topics.collect(),
            timeout_ms: self.config.request_timeout.as_millis() as i32,
        };
        let response = self.client.request(Target::Node(node), request).await?;
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                let result = match ErrorCode::from_wire(partition.error_code) {
                    ErrorCode::None => Ok((partition.offset >= 0).then_some(OffsetAndTimestamp {
                        offset: Offset(partition.offset),
                        timestamp: Millis(partition.timestamp),
                        leader_epoch: LeaderEpoch(partition.leader_epoch),
                    })),
                    code => Err(code),
                };
                found.insert(TopicPartition::new(topic.name.as_str(), partition.partition_index), result);
            }
        }
        Ok(found)
    }

    /// Looks up offsets at their leaders within `default.api.timeout.ms`. Partitions without a matching record are
    /// absent.
    pub async fn list_offsets(
        &self,
        requested: &[(TopicPartition, OffsetSpec)],
    ) -> Result<BTreeMap<TopicPartition, OffsetAndTimestamp>> {
        let interest = self.client.interest(self.config.auto_create);
        let attempt = async |attempts: u32| {
            let metadata = if attempts > 0 {
                interest.want(requested.iter().map(|(partition, _)| partition.topic.clone()));
                self.client.updated_metadata().await?
            } else {
                self.client.metadata()
            };
            let mut by_leader: BTreeMap<NodeId, Vec<(TopicPartition, OffsetSpec)>> = BTreeMap::new();
            for (partition, spec) in requested {
                // On the first attempt the error may be out of date.
                if let Some(error) = denial(&metadata, &partition.topic).filter(|_| attempts > 0) {
                    return Err(error);
                }
                let known = metadata.partition(&partition.topic, partition.partition);
                let leader = known.and_then(|known| known.leader).ok_or(match known {
                    Some(_) => ErrorCode::LeaderNotAvailable,
                    None => ErrorCode::UnknownTopicOrPartition,
                })?;
                by_leader.entry(leader).or_default().push((partition.clone(), *spec));
            }
            let mut all = BTreeMap::new();
            for (leader, requested) in by_leader {
                for (partition, found) in self.list_offsets_once(leader, &requested).await? {
                    if let Some(found) = found? {
                        all.insert(partition, found);
                    }
                }
            }
            Ok(all)
        };
        self.client.retry(self.client.api_timeout(), "listing offsets", attempt).await
    }
}

/// Returns whether to retry fetching committed offsets. The next attempt has the member's new epoch, or no member.
pub(super) fn is_fetch_retriable(error: &Error) -> bool {
    error.is_retriable()
        || matches!(error.code(), Some(ErrorCode::StaleMemberEpoch | ErrorCode::UnknownMemberId))
}

/// Returns whether a commit error affects the membership. REBALANCE_IN_PROGRESS does not: the commit arrived while its
/// generation was being assigned, which is no reason for another rebalance.
fn concerns_membership(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration
            | ErrorCode::StaleMemberEpoch
            | ErrorCode::FencedInstanceId
            | ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
    )
}

fn position_error(partition: &TopicPartition, error: PositionError) -> Error {
    let code = match error {
        PositionError::NoOffset => return Error::invalid(format!("{partition}: {error}")),
        PositionError::OutOfRange(_) => ErrorCode::OffsetOutOfRange,
        PositionError::Truncated { offset, diverges } => {
            return Error::Truncated { partition: partition.clone(), offset, diverges };
        }
    };
    Error::broker(code, Some(format!("{partition}: {error}")))
}
