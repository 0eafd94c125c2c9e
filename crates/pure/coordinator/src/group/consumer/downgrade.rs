//! Online migration: converts a consumer group that has only classic members to a classic group.

use std::sync::Arc;

use ottla_protocol::Str;

use super::group::{ConsumerWrite, session_timeout_ms};
use super::{embedded, pauses};
use crate::group::classic_state::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, GroupState, MemberState, Protocol};
use crate::group::config::consumer::MigrationPolicy;
use crate::group::modern::ModernGroup;

/// Converts the group to a classic group without the sorted `leaving` members, if all others use the classic protocol
/// and the configs allow it. Returns the protocol of the classic group.
pub(super) fn downgrade(write: &mut ConsumerWrite<'_>, leaving: &[Str]) -> Option<Str> {
    let (group, image) = (write.snapshot(), Arc::clone(&write.cluster.image));
    let (membership, policy) = (&group.membership, write.config.consumer.migration_policy);
    let remaining = membership.members.len() - leaving.len();
    let classic_leaving =
        leaving.iter().filter(|id| membership.member(id).is_ok_and(|it| it.is_classic())).count();
    if !(1..=write.config.max_size).contains(&remaining)
        || group.classic_members - classic_leaving != remaining
        || !matches!(policy, MigrationPolicy::Bidirectional | MigrationPolicy::Downgrade)
    {
        return None;
    }
    let mut classic = ClassicGroup::new(write.id(), write.now.wall);
    (classic.state, classic.generation) = (GroupState::Stable, membership.epoch);
    for (id, member) in membership.members.iter().filter(|(id, _)| leaving.binary_search(id).is_err()) {
        let metadata = &member.metadata;
        let protocols = metadata.classic_protocols().iter();
        let state = MemberState {
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            rebalance_timeout_ms: metadata.rebalance_timeout_ms,
            session_timeout_ms: session_timeout_ms(write, metadata),
            protocols: protocols
                .map(|it| Protocol { name: it.name.clone(), metadata: it.metadata.clone() })
                .collect(),
            assignment: embedded::assignment(&image, member),
        };
        classic.add_loaded(id.clone(), metadata.instance_id.clone(), state, &CONSUMER_PROTOCOL_TYPE.into());
        classic.member_epochs.insert(id.clone(), member.current.epoch);
    }
    let protocol = classic.select_protocol()?;
    classic.protocol_name = Some(protocol.clone());
    classic.update_subscribed_topics();
    classic.is_reduced = pauses::is_reduced(write);
    classic.needs_rebalance = !leaving.is_empty() || group.state_name() != "Stable";
    tracing::info!(
        group = classic.id.as_str(),
        members = remaining,
        "downgrading consumer group to a classic group"
    );
    write.downgrade(classic);
    Some(protocol)
}
