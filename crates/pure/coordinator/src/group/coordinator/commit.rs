//! OffsetCommit, TxnOffsetCommit and OffsetDelete.

use std::collections::BTreeSet;

use ottla_model::{ErrorCode, Now, Offset, ProducerId};
use ottla_protocol::Str;
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use ottla_protocol::api::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use super::deletion::Tombstone;
use super::{GroupCoordinator, validation};
use crate::group::body::Body;
use crate::group::classic_state::GroupState;
use crate::group::offsets::OffsetAndMetadata;
use crate::group::outbox::Effect;
use crate::group::records;
use crate::group::request::Response;
use crate::machine::{Ticket, TransactionalProducer};

/// From this version on, a commit with a generation for an unknown group fails with `GROUP_ID_NOT_FOUND`.
const GROUP_NOT_FOUND_SINCE: i16 = 9;
/// The same for TxnOffsetCommit.
const TXN_GROUP_NOT_FOUND_SINCE: i16 = 6;

impl GroupCoordinator {
    /// Handles OffsetCommit, or TxnOffsetCommit if there is a `producer`.
    pub(super) fn commit_offsets(
        &mut self,
        now: Now,
        ticket: Ticket,
        version: i16,
        request: OffsetCommitRequest,
        producer: Option<TransactionalProducer>,
    ) {
        let validated = match producer {
            None => self.validate_commit(now, version, &request),
            Some(producer) => self.validate_transactional_commit(now, version, &request, producer),
        };
        let is_reset = validated == Err(ErrorCode::UnknownMemberId)
            && producer.is_none()
            && self.is_reset(now, &request);
        // A member's late commit gets no error, which would make the client rejoin, retry or fail.
        let dropped = if validated.is_ok() { self.late_partitions(&request) } else { BTreeSet::new() };
        let validated = match validated {
            _ if is_reset => Ok(()),
            // Without its offsets, the transaction's output would be written twice.
            Ok(()) if producer.is_some() && !dropped.is_empty() => Err(ErrorCode::IllegalGeneration),
            validated => validated,
        };
        if let Err(error) = validated {
            let response = commit_response(&request, |_| error);
            return self.outbox.reply(ticket, Response::OffsetCommit(response));
        }
        if let Some((topic, partition)) = dropped.first() {
            let (group, member, topic) =
                (request.group_id.as_str(), request.member_id.as_str(), topic.as_str());
            let count = dropped.len();
            tracing::info!(
                group,
                member,
                topic,
                partition,
                count,
                "dropping a late commit that would undo a reset"
            );
        }
        let marks_paused = is_reset || producer.is_none() && self.is_paused_and_empty(now, &request.group_id);
        let max = self.config.offset_metadata_max;
        let fits = |partition: &OffsetCommitRequestPartition| {
            let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
            metadata.len() <= max || metadata.encode_utf16().count() <= max
        };
        let response = Response::OffsetCommit(commit_response(&request, |partition| {
            if fits(partition) { ErrorCode::None } else { ErrorCode::OffsetMetadataTooLarge }
        }));
        let Some((group_id, _)) = self.groups.get_key_value(&*request.group_id) else { return };
        let group_id = group_id.clone();
        let Some(group) = self.groups.get_mut(&group_id) else { return };

        // A reset gets no expiry time. The only record version with that field has no tagged fields, so it could not
        // carry the mark of a reset.
        let expire_timestamp =
            (request.retention_time_ms != -1 && !is_reset).then(|| now.wall + request.retention_time_ms);
        let level = self.cluster.metadata_version;
        let count = request.topics.iter().map(|topic| topic.partitions.len()).sum();
        let mut offsets = Vec::with_capacity(count);
        let mut records = Vec::with_capacity(count);
        for topic in &request.topics {
            let name = group.offsets.stored_name(&topic.name);
            let is_dropped = |index| !dropped.is_empty() && dropped.contains(&(name.clone(), index));
            for partition in topic.partitions.iter().filter(|it| fits(it) && !is_dropped(it.partition_index))
            {
                let value = OffsetAndMetadata {
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.committed_metadata.as_ref().map(Str::detached).unwrap_or_default(),
                    commit_timestamp: now.wall,
                    progress_timestamp: now.wall,
                    expire_timestamp,
                    topic_id: topic.topic_id,
                    record_offset: Offset::NONE,
                    is_reset: marks_paused && group.pause.pauses.covers(&name, partition.partition_index),
                };
                records.push(records::offset_commit(
                    &group_id,
                    &name,
                    partition.partition_index,
                    &value,
                    level,
                ));
                offsets.push((name.clone(), partition.partition_index, value));
            }
        }
        if records.is_empty() {
            return self.outbox.reply(ticket, response);
        }
        group.in_flight += 1;
        let effect = Effect::Commit { group: group_id, offsets, producer };
        self.append(now, records, effect, Some((ticket, response)));
    }

    /// Validates a commit, which also acts as a heartbeat. A commit without a generation creates a missing group as a
    /// simple group, which has no protocol type.
    ///
    /// Errors: `COORDINATOR_NOT_AVAILABLE`, `ILLEGAL_GENERATION`, `UNKNOWN_MEMBER_ID`, `REBALANCE_IN_PROGRESS`,
    /// `GROUP_ID_NOT_FOUND`, `FENCED_INSTANCE_ID`, `STALE_MEMBER_EPOCH`, `UNSUPPORTED_VERSION`.
    fn validate_commit(
        &mut self,
        now: Now,
        version: i16,
        request: &OffsetCommitRequest,
    ) -> Result<(), ErrorCode> {
        let generation = request.generation_id_or_member_epoch;
        match self.body_for_commit(&request.group_id)? {
            Some(Body::Classic(_)) => {}
            Some(Body::Modern(group)) => return validation::validate_commit(group, request, version),
            None if generation < 0 => self.create_classic(now, &request.group_id),
            None if version >= GROUP_NOT_FOUND_SINCE => return Err(ErrorCode::GroupIdNotFound),
            None => return Err(ErrorCode::IllegalGeneration),
        }
        let outcome = self.with_classic(now, &request.group_id, |group, step| {
            let instance_id = request.group_instance_id.as_deref();
            group.validate_offset_commit(&request.member_id, instance_id, generation)?;
            if matches!(group.state, GroupState::Stable | GroupState::PreparingRebalance) {
                group.touch_session(step, &request.member_id);
            }
            Ok(())
        });
        outcome.unwrap_or(Err(ErrorCode::UnknownMemberId))
    }

    /// Validates a transactional commit. Unlike a plain one, it is no heartbeat and is accepted during a rebalance. It
    /// need not name a member, because versions before 3 cannot.
    ///
    /// Errors: those of [`Self::validate_commit`] except `REBALANCE_IN_PROGRESS`, and `INVALID_PRODUCER_ID_MAPPING`.
    fn validate_transactional_commit(
        &mut self,
        now: Now,
        version: i16,
        request: &OffsetCommitRequest,
        producer: TransactionalProducer,
    ) -> Result<(), ErrorCode> {
        // Possible only without verification. No marker could end such a transaction.
        if !producer.id.is_some() || !producer.epoch.is_some() {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        let (generation, instance_id) =
            (request.generation_id_or_member_epoch, request.group_instance_id.as_deref());
        let is_anonymous = generation < 0 && request.member_id.is_empty() && instance_id.is_none();
        match self.body_for_commit(&request.group_id)? {
            Some(Body::Classic(group)) => {
                match group.validate_offset_commit(&request.member_id, instance_id, generation) {
                    Err(ErrorCode::RebalanceInProgress) => Ok(()),
                    Err(ErrorCode::UnknownMemberId) if is_anonymous => Ok(()),
                    outcome => outcome,
                }
            }
            Some(Body::Modern(group)) => validation::validate_transactional_commit(group, request, version),
            None if generation < 0 => {
                self.create_classic(now, &request.group_id);
                Ok(())
            }
            None if version >= TXN_GROUP_NOT_FOUND_SINCE => Err(ErrorCode::GroupIdNotFound),
            None => Err(ErrorCode::IllegalGeneration),
        }
    }

    /// Errors: `COORDINATOR_NOT_AVAILABLE` while the group is being deleted. A downgrade, which has uncommitted
    /// batches, keeps the offsets and does not prevent commits.
    fn body_for_commit(&self, group_id: &Str) -> Result<Option<&Body>, ErrorCode> {
        match self.groups.get(group_id) {
            Some(group) if group.is_ending() && group.uncommitted.is_none() => {
                Err(ErrorCode::CoordinatorNotAvailable)
            }
            group => Ok(group.and_then(|group| group.body.as_ref())),
        }
    }

    /// Applies offsets whose records, which start at `base_offset`, are committed. They become visible to OffsetFetch,
    /// or pending if they belong to the transaction of `producer`.
    pub(super) fn offsets_committed(
        &mut self,
        now: Now,
        group_id: Str,
        offsets: Vec<(Str, i32, OffsetAndMetadata)>,
        producer: Option<ProducerId>,
        base_offset: Offset,
    ) {
        if self.groups.get(&group_id).is_none_or(|group| group.body.is_none()) {
            self.create_classic(now, &group_id);
        }
        let Some(group) = self.groups.get_mut(&group_id) else { return };
        group.commit_decided();
        for (record_offset, (topic, partition, mut value)) in (base_offset.0..).zip(offsets) {
            value.record_offset = Offset(record_offset);
            match producer {
                None => group.offsets.put(topic, partition, value),
                Some(producer) => {
                    self.transactions.put(producer, (group_id.clone(), topic, partition), value)
                }
            }
        }
    }

    pub(super) fn delete_offsets(&mut self, now: Now, ticket: Ticket, request: OffsetDeleteRequest) {
        if let Err(error) = self.validate_offset_delete(&request.group_id) {
            let response = OffsetDeleteResponse { error_code: error.code(), ..Default::default() };
            return self.outbox.reply(ticket, Response::OffsetDelete(response));
        }
        let Some((group_id, group)) = self.groups.get_key_value(&*request.group_id) else { return };
        let mut response = OffsetDeleteResponse::default();
        let mut tombstones = Vec::new();
        for topic in &request.topics {
            let is_subscribed = group.body.as_ref().is_some_and(|body| body.is_subscribed_to(&topic.name));
            let error = if is_subscribed { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let mut results = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let partition_index = partition.partition_index;
                results.push(OffsetDeleteResponsePartition { partition_index, error_code: error.code() });
                let exists = group.offsets.get(&topic.name, partition_index).is_some()
                    || self.transactions.holds(group_id, &topic.name, partition_index);
                if exists && !is_subscribed {
                    let topic = group.offsets.stored_name(&topic.name);
                    tombstones.push(Tombstone::offset(group_id, topic, partition_index));
                }
            }
            let name = topic.name.clone();
            response.topics.push(OffsetDeleteResponseTopic { name, partitions: results });
        }
        self.append_tombstones(now, tombstones, Some((ticket, Response::OffsetDelete(response))));
    }

    /// Errors: `INVALID_GROUP_ID`, `NON_EMPTY_GROUP` if the members are not consumers, `GROUP_ID_NOT_FOUND`.
    fn validate_offset_delete(&self, group_id: &str) -> Result<(), ErrorCode> {
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        match self.groups.get(group_id).and_then(|group| group.body.as_ref()) {
            None => Err(ErrorCode::GroupIdNotFound),
            Some(Body::Modern(group)) if group.has_offsets() => Ok(()),
            Some(Body::Modern(_)) => Err(ErrorCode::GroupIdNotFound),
            Some(Body::Classic(group)) => match group.state {
                GroupState::Dead => Err(ErrorCode::GroupIdNotFound),
                GroupState::Empty => Ok(()),
                _ if group.uses_consumer_protocol() => Ok(()),
                _ => Err(ErrorCode::NonEmptyGroup),
            },
        }
    }
}

/// Builds an OffsetCommit response with the code that `error` returns for each partition.
fn commit_response(
    request: &OffsetCommitRequest,
    error: impl Fn(&OffsetCommitRequestPartition) -> ErrorCode,
) -> OffsetCommitResponse {
    let mut response = OffsetCommitResponse::default();
    response.topics.reserve_exact(request.topics.len());
    for topic in &request.topics {
        let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: error(partition).code(),
        });
        response.topics.push(OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        });
    }
    response
}
