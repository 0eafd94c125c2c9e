//! Planted bugs in a broker's handling of consumer groups and share groups.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::api::offset_commit::OffsetCommitRequest;
use ottla_protocol::api::share_acknowledge::ShareAcknowledgeRequest;
use ottla_protocol::api::write_share_group_state::WriteShareGroupStateRequest;
use ottla_protocol::{ApiKey, Str};
use ottla_server::api::{Intervention, RequestContext, RequestHook};

use super::{decode, replace};
use crate::planted_bug::PlantedBug;

/// The acknowledge types.
const GAP: i8 = 0;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// The hook of a node with one of [`PlantedBug::OF_GROUPS`].
#[derive(Debug)]
pub struct GroupTamper {
    planted_bug: PlantedBug,
    /// The epoch in the last heartbeat of each member.
    epochs: Mutex<BTreeMap<Str, i32>>,
}

impl GroupTamper {
    pub fn new(planted_bug: PlantedBug) -> Self {
        Self { planted_bug, epochs: Mutex::default() }
    }
}

impl RequestHook for GroupTamper {
    fn intervene(&self, context: &RequestContext, body: Bytes) -> Option<Intervention> {
        let mut epochs = self.epochs.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        match (self.planted_bug, context.api_key.kafka()?) {
            (PlantedBug::AssumeRevoked, ApiKey::ConsumerGroupHeartbeat) => {
                replace(context, body, |request: &mut ConsumerGroupHeartbeatRequest| {
                    request.topic_partitions = Some(Vec::new());
                })
            }
            (PlantedBug::SkipMemberEpoch, ApiKey::ConsumerGroupHeartbeat) => {
                let request: ConsumerGroupHeartbeatRequest = decode(context, body)?;
                epochs.insert(request.member_id, request.member_epoch);
                None
            }
            (PlantedBug::SkipMemberEpoch, ApiKey::OffsetCommit) => {
                replace(context, body, |request: &mut OffsetCommitRequest| {
                    let epoch = &mut request.generation_id_or_member_epoch;
                    *epoch = epochs.get(&request.member_id).map_or(*epoch, |known| *known.max(epoch));
                })
            }
            (PlantedBug::ForgetStateBatches, ApiKey::WriteShareGroupState) => {
                replace(context, body, |request: &mut WriteShareGroupStateRequest| {
                    let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                    partitions.for_each(|partition| partition.state_batches.clear());
                })
            }
            (PlantedBug::ArchiveReleased, ApiKey::ShareAcknowledge) => archive(context, body, RELEASE),
            (PlantedBug::SkipDeadLetters, ApiKey::ShareAcknowledge) => archive(context, body, REJECT),
            _ => None,
        }
    }
}

/// Turns the acknowledgements of one type into gaps, which are archived at once.
fn archive(context: &RequestContext, body: Bytes, kind: i8) -> Option<Intervention> {
    replace(context, body, |request: &mut ShareAcknowledgeRequest| {
        let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        let batches = partitions.flat_map(|partition| &mut partition.acknowledgement_batches);
        let types = batches.flat_map(|batch| &mut batch.acknowledge_types);
        types.filter(|it| **it == kind).for_each(|it| *it = GAP);
    })
}
