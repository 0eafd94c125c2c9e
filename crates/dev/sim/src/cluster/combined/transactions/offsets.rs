//! The offsets that transactions commit, and their consumer, which fetches them with `require_stable`.

use ottla_model::ErrorCode;
use ottla_protocol::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};

use super::PRODUCERS;
use crate::cluster::combined::state::Session;
use crate::cluster::session::{Phase, error_code, group_coordinator};
use crate::cluster::topics::TOPIC;

/// Returns the group and the partition for which the producers of a slot commit offsets. Slots share groups, so that a
/// group has pending offsets of several producers.
pub fn offset_key(slot: usize) -> (&'static str, i32) {
    (["group-0", "group-1"][slot % 2], slot as i32 / 2)
}

/// Fetches the stable offsets of random slots.
pub async fn read_offsets(mut session: Session) {
    while session.phase() != Phase::Stopping {
        let slot = session.client.random.below(PRODUCERS as i64 + 1) as usize;
        let _ = fetch_offset(&mut session, slot).await;
        session.client.pause(200).await;
    }
}

/// Fetches the offset of a slot once with `require_stable`, and checks it.
pub async fn fetch_offset(session: &mut Session, slot: usize) -> Result<(), ErrorCode> {
    let (group, partition) = offset_key(slot);
    let topic_id = session.topic_id(TOPIC);
    let topic = OffsetFetchRequestTopics { name: TOPIC.into(), topic_id, partition_indexes: vec![partition] };
    let groups = vec![OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: Some(vec![topic]),
        ..Default::default()
    }];
    let request = OffsetFetchRequest { groups, require_stable: true, ..Default::default() };
    let acknowledged = session.state().history.acknowledged_offsets(slot);
    let to = group_coordinator(group);
    let error = match session.send(to, &[request]).await.pop().and_then(|mut response| response.groups.pop())
    {
        None => ErrorCode::NetworkException,
        Some(group) if group.error_code != 0 => error_code(group.error_code),
        Some(group) => match group.topics.first().and_then(|topic| topic.partitions.first()) {
            Some(result)
                if result.error_code == 0 && result.committed_offset < 0 && session.may_expire_offsets() =>
            {
                return Ok(());
            }
            Some(result) if result.error_code == 0 => {
                session.state().history.check_stable_offset(slot, result.committed_offset, &acknowledged);
                return Ok(());
            }
            result => error_code(result.map_or(-1, |result| result.error_code)),
        },
    };
    if !error.is_retriable() {
        session.fail(format!("OffsetFetch of {group} fails with {}", error.name()));
    }
    session.back_off(to, error).await;
    Err(error)
}
