//! Loading: rebuilds the coordinator's state by replaying the partition's records in order.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::MetadataImage;
use ottla_model::{Millis, Now, Offset, ProducerId};
use ottla_protocol::Str;
use ottla_protocol::records::group::GroupMetadataValue;

use crate::group::body::{Body, Modern};
use crate::group::classic_state::{ClassicGroup, GroupState, MemberState, Protocol};
use crate::group::cluster::Cluster;
use crate::group::coordinator::GroupCoordinator;
use crate::group::group_type::is_group_key;
use crate::group::offsets::OffsetAndMetadata;
use crate::group::records::{self, Decoded};
use crate::group::request::Actions;
use crate::machine::{DecodeRecordError, Replayed, TransactionResult};

impl GroupCoordinator {
    /// Implements [`StateMachine::replay`](crate::StateMachine::replay).
    pub(super) fn replay_record(
        &mut self,
        offset: Offset,
        producer: Option<ProducerId>,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Replayed, DecodeRecordError> {
        let just_deleted = self.just_deleted.take();
        match records::decode(key, value)? {
            Decoded::Unknown { record_type } => return Ok(Replayed::UnknownType(record_type)),
            Decoded::UnknownVersion(version) => return Ok(Replayed::UnknownVersion(version)),
            Decoded::Offset { group, topic, partition, value: Some(mut value) } => {
                value.record_offset = offset;
                self.put_offset(producer, group, topic, partition, value);
            }
            Decoded::Offset { group, topic, partition, value: None } => {
                self.transactions.remove(&group, &topic, partition);
                if let Some(group) = self.groups.get_mut(&group) {
                    group.offsets.remove(&topic, partition);
                }
            }
            Decoded::Group { group, value: Some(value), is_reduced } => {
                let mut classic = ClassicGroup::from_record(group.clone(), value);
                classic.is_reduced = is_reduced;
                // No generation has followed a downgrade if this is the group's last record.
                classic.needs_rebalance = just_deleted.as_ref() == Some(&group);
                self.groups.entry(group).or_default().body = Some(Body::Classic(Box::new(classic)));
            }
            Decoded::Group { group, value: None, .. } => {
                if self.groups.get(&group).is_some_and(|group| group.classic().is_some()) {
                    self.replace_body(&group, None);
                }
            }
            Decoded::Modern { kind, group, key, value } => {
                match self.groups.get_mut(&group).and_then(|group| group.body.as_mut()) {
                    Some(Body::Modern(modern)) if modern.kind() == kind => match value {
                        None if is_group_key(&key) => {
                            self.replace_body(&group, None);
                            self.just_deleted = Some(group);
                        }
                        value => modern.replay(key, value),
                    },
                    // Compaction has removed the record that the tombstone deletes.
                    _ if value.is_none() => {}
                    _ => {
                        let mut modern = Modern::new(kind, group.clone());
                        modern.replay(key, value);
                        self.groups.entry(group).or_default().body = Some(Body::Modern(modern));
                    }
                }
            }
        }
        Ok(Replayed::Applied)
    }

    fn put_offset(
        &mut self,
        producer: Option<ProducerId>,
        group_id: Str,
        topic: Str,
        partition: i32,
        value: OffsetAndMetadata,
    ) {
        let group = self.groups.entry(group_id.clone()).or_default();
        if group.body.is_none() {
            group.body =
                Some(Body::Classic(Box::new(ClassicGroup::new(group_id.clone(), value.commit_timestamp))));
        }
        match producer {
            None => group.offsets.put(topic, partition, value),
            Some(producer) => self.transactions.put(producer, (group_id, topic, partition), value),
        }
    }

    /// Applies or discards the offsets that a producer committed in the transaction that has ended.
    pub(super) fn end_transaction(&mut self, producer: ProducerId, result: TransactionResult) {
        let written = self.transactions.end(producer);
        if result == TransactionResult::Abort {
            return;
        }
        for ((group_id, topic, partition), value) in written {
            let group = self.groups.get(&group_id);
            let existing = group.and_then(|group| group.offsets.get(&topic, partition));
            if existing.is_none_or(|existing| existing.record_offset < value.record_offset) {
                self.put_offset(None, group_id, topic, partition, value);
            }
        }
    }

    /// Restarts all timers after loading. Classic groups that exceed `group.max.size` rebalance.
    pub(super) fn start(&mut self, now: Now, image: &Arc<MetadataImage>) -> Actions {
        self.cluster = Cluster::new(&self.config, Arc::clone(image));
        self.schedule_expiry(now);
        let group_ids: BTreeSet<Str> = self.groups.keys().cloned().collect();
        for group_id in group_ids {
            self.with_classic(now, &group_id, |group, step| group.loaded(step));
            self.start_timers(now, &group_id);
        }
        std::mem::take(&mut self.outbox.actions)
    }
}

impl ClassicGroup {
    /// Builds a group from its metadata record. The group is `Stable` if it has members.
    pub(crate) fn from_record(id: Str, value: GroupMetadataValue) -> Self {
        let mut group = Self::new(id, Millis(value.current_state_timestamp));
        group.state_since =
            (value.current_state_timestamp != -1).then_some(Millis(value.current_state_timestamp));
        group.generation = value.generation;
        group.state = if value.members.is_empty() { GroupState::Empty } else { GroupState::Stable };
        group.protocol_type = (!value.protocol_type.is_empty()).then(|| value.protocol_type.detached());
        group.protocol_name = value.protocol.as_ref().map(Str::detached);
        group.leader = value.leader.as_ref().map(Str::detached);
        let protocol_type = value.protocol_type.detached();
        for member in value.members {
            // Version 0 has no rebalance timeout.
            let rebalance_timeout_ms = match member.rebalance_timeout {
                -1 => member.session_timeout,
                timeout => timeout,
            };
            let state = MemberState {
                client_id: member.client_id.detached(),
                client_host: member.client_host.detached(),
                rebalance_timeout_ms,
                session_timeout_ms: member.session_timeout,
                protocols: vec![Protocol {
                    name: group.protocol_name.clone().unwrap_or_default(),
                    metadata: records::copied(&member.subscription),
                }],
                assignment: records::copied(&member.assignment),
            };
            let instance_id = member.group_instance_id.as_ref().map(Str::detached);
            group.add_loaded(member.member_id.detached(), instance_id, state, &protocol_type);
        }
        group.update_subscribed_topics();
        group
    }
}
