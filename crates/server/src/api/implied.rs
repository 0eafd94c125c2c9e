//! The work that a request implies beyond its size, expressed in entries.

use std::any::Any;
use std::collections::HashSet;

use ottla_model::ConfigResourceType;
use ottla_protocol::AnyMessage;
use ottla_protocol::api::alter_configs::AlterConfigsRequest;
use ottla_protocol::api::assign_replicas_to_dirs::AssignReplicasToDirsRequest;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::fetch_references::ExtendedFetchRequest;
use ottla_protocol::api::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::api::share_fetch::ShareFetchRequest;

use super::limits::INLINE_ENTRIES_MAX;
use super::listener::ListenerContext;
use crate::broker::fetch_session::follower_of;
use crate::broker::share_leader::Member;

/// The weight of an entry that validates all configs of a broker, or writes a replica's directory a second time.
const EXPENSIVE_ENTRIES: usize = 100;
/// The weight of one config of a broker. The time to validate them grows with the square of their number.
const BROKER_CONFIG_ENTRIES: usize = 10;

/// Returns the entries that count against the limit in addition to those that the decoder has counted.
pub fn extra_entries(request: &AnyMessage) -> usize {
    let of_resource = |kind: i8, configs: usize| match kind == ConfigResourceType::Broker as i8 {
        true => EXPENSIVE_ENTRIES + configs * BROKER_CONFIG_ENTRIES,
        false => 0,
    };
    if let Some(request) = request.downcast_ref::<AlterConfigsRequest>() {
        request.resources.iter().map(|it| of_resource(it.resource_type, it.configs.len())).sum()
    } else if let Some(request) = request.downcast_ref::<IncrementalAlterConfigsRequest>() {
        request.resources.iter().map(|it| of_resource(it.resource_type, it.configs.len())).sum()
    } else if let Some(request) = request.downcast_ref::<AssignReplicasToDirsRequest>() {
        let topics = request.directories.iter().flat_map(|dir| &dir.topics);
        let replicas =
            topics.flat_map(|topic| topic.partitions.iter().map(|p| (topic.topic_id, p.partition_index)));
        let mut seen = HashSet::new();
        replicas.filter(|replica| !seen.insert(*replica)).count() * EXPENSIVE_ENTRIES
    } else {
        0
    }
}

/// Returns the partitions of a consumer's large fetch session or share session, all of which even an empty
/// incremental fetch reads. Returns 0 for any other request. A follower's fetch reads only the partitions that changed.
#[inline]
pub fn session_entries(listener: &ListenerContext, request: &dyn Any) -> usize {
    // A broker's handler decodes the tagged form, and the count of an offloaded request decodes Kafka's.
    if let Some(fetch) = request.downcast_ref::<ExtendedFetchRequest>()
        && fetch.replica_id.max(fetch.replica_state.replica_id) < 0
    {
        return listener.node.broker().consumer_sessions.partitions_if_large(fetch.session_id);
    }
    match request.downcast_ref::<FetchRequest>() {
        Some(fetch) if follower_of(fetch).is_none() => {
            listener.node.broker().consumer_sessions.partitions_if_large(fetch.session_id)
        }
        _ => request.downcast_ref().and_then(|fetch| large_share_session(listener, fetch)).unwrap_or(0),
    }
}

fn large_share_session(listener: &ListenerContext, fetch: &ShareFetchRequest) -> Option<usize> {
    let member = Member { group_id: fetch.group_id.as_deref()?, member_id: fetch.member_id.as_deref()? };
    let session = listener.node.broker().share_leader.session(member).ok()?;
    Some(session.partition_count()).filter(|count| *count > INLINE_ENTRIES_MAX)
}
