//! Converts between the subscriptions and assignments that classic members embed in their requests, and the state of a
//! consumer group.

use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::MetadataImage;
use ottla_protocol::Str;
use ottla_protocol::records::embedded::{
    ConsumerProtocolAssignment, ConsumerProtocolAssignmentTopicPartition, ConsumerProtocolSubscription,
};
use ottla_protocol::records::group::{ClassicMemberMetadata, ClassicProtocol};

use super::member::{Member, MemberMetadata, Partition, Subscription, by_topic, flatten};
use crate::group::classic_state::MemberState;
pub(super) use crate::group::records::decode_embedded as decode;
use crate::group::records::{self, EMBEDDED_VERSION_MAX};

/// Returns the partitions of the named topics that exist, sorted.
pub(super) fn partitions<'a>(
    image: &MetadataImage,
    topics: impl Iterator<Item = (&'a Str, &'a Vec<i32>)>,
) -> Vec<Partition> {
    flatten(topics.filter_map(|(name, indexes)| Some((image.topics.id(name)?, indexes))))
}

/// Returns the partitions that a member owned when it joined.
pub(super) fn owned(image: &MetadataImage, subscription: &ConsumerProtocolSubscription) -> Vec<Partition> {
    partitions(image, subscription.owned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions)))
}

/// Returns the metadata of a classic member. The fields that the classic protocol lacks keep their `old` values.
pub(super) fn member_metadata(
    old: &MemberMetadata,
    instance_id: Option<&Str>,
    state: &MemberState,
    subscription: &ConsumerProtocolSubscription,
) -> MemberMetadata {
    let protocols = state.protocols.iter();
    let protocols =
        protocols.map(|it| ClassicProtocol { name: it.name.clone(), metadata: it.metadata.clone() });
    MemberMetadata {
        instance_id: instance_id.or(old.instance_id.as_ref()).cloned(),
        rack_id: subscription
            .rack_id
            .as_ref()
            .filter(|rack| !rack.is_empty())
            .or(old.rack_id.as_ref())
            .cloned(),
        client_id: state.client_id.clone(),
        client_host: state.client_host.clone(),
        subscription: Arc::new(Subscription::new(subscription.topics.clone(), Str::EMPTY)),
        rebalance_timeout_ms: state.rebalance_timeout_ms,
        server_assignor: old.server_assignor.clone(),
        classic: Some(ClassicMemberMetadata {
            session_timeout_ms: state.session_timeout_ms,
            supported_protocols: protocols.collect(),
        }),
    }
}

/// Encodes a classic member's current assignment, in the version of its subscription.
pub(super) fn assignment(image: &MetadataImage, member: &Member) -> Bytes {
    let version =
        member.metadata.classic_protocols().first().and_then(|protocol| protocol.metadata.first_chunk());
    let version = version.map_or(0, |version| i16::from_be_bytes(*version)).clamp(0, EMBEDDED_VERSION_MAX);
    let topics = by_topic(member.current.assigned_partitions()).filter_map(|(topic_id, partitions)| {
        let topic = Str::from(&*image.topics.by_id(topic_id)?.name);
        Some(ConsumerProtocolAssignmentTopicPartition { topic, partitions })
    });
    let assignment = ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
    records::framed(version, &assignment, version)
}
