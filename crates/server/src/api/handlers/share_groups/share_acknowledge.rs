//! ShareAcknowledge (79): versions 1 and 2. Version 2 added renewals (KIP-1222).
//!
//! The response is sent when the share coordinator has replicated the new state. A ShareFetch carries the same
//! acknowledgements, and uses the same checks. ACLs: READ on the group and on each topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_delivery::{AcknowledgeError, Acknowledgements, Renewals};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::share_acknowledge::{
    PartitionData, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::check_share_group;
use crate::api::handlers::shared::leaders;
use crate::broker::Broker;
use crate::broker::share_leader::{
    FINAL_EPOCH, INITIAL_EPOCH, Member, PartitionKey, PendingAcknowledgement, ShareSession,
};

/// The longest member id, in UTF-16 code units.
const MEMBER_ID_LEN_MAX: usize = 36;

/// The acknowledgements of a request by partition. The last entry of a repeated partition counts.
pub(super) type Requested = BTreeMap<PartitionKey, Parsed>;
type Parsed = Result<Acknowledgements, AcknowledgeError>;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let epoch = request.share_session_epoch;
    let session =
        member_of(broker, context, &request.group_id, &request.member_id).and_then(|member| match epoch {
            INITIAL_EPOCH => Err(ErrorCode::InvalidShareSessionEpoch),
            _ => continue_session(broker, member, epoch),
        });
    let session = match session {
        Ok(session) => session,
        Err(error) => return ShareAcknowledgeResponse { error_code: error.code(), ..Default::default() },
    };
    let mut requested = Requested::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let batches = partition.acknowledgement_batches.iter();
            let batches = batches.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
            let key = PartitionKey { topic_id: topic.topic_id, index: partition.partition_index };
            requested.insert(key, Acknowledgements::parse(batches, renewals(request.is_renew_ack)));
        }
    }
    drop(request);
    let results = acknowledge(broker, context, &session, epoch, requested).await;
    let partitions = results.into_iter().map(|(key, error)| {
        let (error_code, error_message) = (error.code.code(), error.message.map(Str::from_static));
        (key, PartitionData { partition_index: key.index, error_code, error_message, ..Default::default() })
    });
    let mut response = ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: session.lock_duration_ms(),
        responses: by_topic(partitions, |topic_id, partitions| ShareAcknowledgeTopicResponse {
            topic_id,
            partitions,
        }),
        ..Default::default()
    };
    leaders::add_to_share_acknowledge_response(&broker.image(), context, &mut response);
    response
}

/// Checks that share groups are enabled, and that the sender may read as this member.
///
/// Errors: UNSUPPORTED_VERSION, INVALID_REQUEST, GROUP_AUTHORIZATION_FAILED.
pub(super) fn member_of<'a>(
    broker: &Broker,
    context: &RequestContext,
    group_id: &'a Option<Str>,
    member_id: &'a Option<Str>,
) -> Result<Member<'a>, ErrorCode> {
    let group_id = group_id.as_deref().ok_or(ErrorCode::InvalidRequest)?;
    check_share_group(broker, context, Operation::Read, group_id)?;
    let is_valid = |id: &&str| (1..=MEMBER_ID_LEN_MAX).contains(&id.encode_utf16().count());
    Ok(Member {
        group_id,
        member_id: member_id.as_deref().filter(is_valid).ok_or(ErrorCode::InvalidRequest)?,
    })
}

/// Errors: SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH.
pub(super) fn continue_session(
    broker: &Broker,
    member: Member<'_>,
    epoch: i32,
) -> Result<Arc<ShareSession>, ErrorCode> {
    let session = broker.share_leader.session(member)?;
    session.advance(epoch).map(|()| session)
}

pub(super) fn renewals(is_renew_ack: bool) -> Renewals {
    if is_renew_ack { Renewals::Declared } else { Renewals::Undeclared }
}

/// Applies the acknowledgements, closes the session if `epoch` is the final one, and waits for the writes. Returns the
/// result for each partition, which has the code NONE if it succeeded.
///
/// Everything takes effect before the first wait, so a client may disconnect without reading the response.
pub(super) async fn acknowledge(
    broker: &Broker,
    context: &RequestContext,
    session: &Arc<ShareSession>,
    epoch: i32,
    requested: Requested,
) -> Vec<(PartitionKey, AcknowledgeError)> {
    let access = Access::new(broker, context);
    let apply =
        |key: PartitionKey, parsed: Parsed| -> Result<Option<PendingAcknowledgement>, AcknowledgeError> {
            broker.partitions.with_topic_name(key.topic_id, |_| ()).ok_or(ErrorCode::UnknownTopicId)?;
            let acknowledgements = parsed?;
            access.check_topic_id(broker, Operation::Read, key.topic_id)?;
            if acknowledgements.is_empty() {
                return Ok(None);
            }
            let partition = broker.share_leader.known_partition(session, key)?;
            let partition = partition.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            partition.acknowledge(&session.member_id, &acknowledgements).map(Some)
        };
    let applied: Vec<_> = requested.into_iter().map(|(key, parsed)| (key, apply(key, parsed))).collect();
    if epoch == FINAL_EPOCH {
        broker.share_leader.close_session(session);
    }
    let mut results = Vec::with_capacity(applied.len());
    for (key, applied) in applied {
        let error = match applied {
            Ok(Some(pending)) => pending.stored().await.err(),
            applied => applied.err(),
        };
        results.push((key, error.unwrap_or(ErrorCode::None.into())));
    }
    results
}

/// Groups partitions that are sorted by their keys into the topics of a response.
pub(super) fn by_topic<P, T>(
    partitions: impl Iterator<Item = (PartitionKey, P)>,
    topic: impl Fn(Uuid, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics: Vec<(Uuid, Vec<P>)> = Vec::new();
    for (key, partition) in partitions {
        match topics.last_mut() {
            Some((topic_id, partitions)) if *topic_id == key.topic_id => partitions.push(partition),
            _ => topics.push((key.topic_id, vec![partition])),
        }
    }
    topics.into_iter().map(|(topic_id, partitions)| topic(topic_id, partitions)).collect()
}
