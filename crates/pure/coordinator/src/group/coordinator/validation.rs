//! Checks the offset commits and fetches of modern groups against member epochs and assignment epochs.

use ottla_model::ErrorCode;
use ottla_protocol::api::offset_commit::OffsetCommitRequest;
use ottla_protocol::api::offset_fetch::OffsetFetchRequestGroup;

use crate::group::body::Modern;

/// From this version on, OffsetCommit carries a member epoch.
const MEMBER_EPOCH_SINCE: i16 = 9;
/// From this version on, TxnOffsetCommit may fail with `STALE_MEMBER_EPOCH`.
const TXN_STALE_MEMBER_EPOCH_SINCE: i16 = 6;

/// Validates an OffsetCommit request.
///
/// Errors: those of [`check_epoch`], and `UNSUPPORTED_VERSION`.
pub(super) fn validate_commit(
    group: &Modern,
    request: &OffsetCommitRequest,
    version: i16,
) -> Result<(), ErrorCode> {
    let member = group.committer(&request.member_id);
    if version < MEMBER_EPOCH_SINCE && member.is_some_and(|member| !member.uses_classic_protocol) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    check_epoch(group, request)
}

/// Validates a TxnOffsetCommit request, which need not name a member.
///
/// Errors: those of [`check_epoch`].
pub(super) fn validate_transactional_commit(
    group: &Modern,
    request: &OffsetCommitRequest,
    version: i16,
) -> Result<(), ErrorCode> {
    let is_anonymous = request.generation_id_or_member_epoch == -1
        && request.member_id.is_empty()
        && request.group_instance_id.is_none();
    match check_epoch(group, request) {
        Err(ErrorCode::UnknownMemberId) if is_anonymous => Ok(()),
        Err(ErrorCode::StaleMemberEpoch) if version < TXN_STALE_MEMBER_EPOCH_SINCE => {
            Err(ErrorCode::IllegalGeneration)
        }
        outcome => outcome,
    }
}

/// Accepts the member's epoch. An older one is accepted if the member has owned every committed partition since then,
/// because the epoch may have risen while the request was in flight. Anyone may commit to an empty group.
///
/// Errors: `GROUP_ID_NOT_FOUND`, `UNKNOWN_MEMBER_ID`, `STALE_MEMBER_EPOCH`, `ILLEGAL_GENERATION`.
fn check_epoch(group: &Modern, request: &OffsetCommitRequest) -> Result<(), ErrorCode> {
    let epoch = request.generation_id_or_member_epoch;
    if !group.has_offsets() {
        return Err(ErrorCode::GroupIdNotFound);
    }
    if epoch < 0 && group.is_empty() {
        return Ok(());
    }
    let member = group.committer(&request.member_id).ok_or(ErrorCode::UnknownMemberId)?;
    let has_owned_all = || {
        request.topics.iter().all(|topic| {
            topic.partitions.iter().all(|partition| {
                let since = group.assignment_epoch(
                    &request.member_id,
                    &topic.name,
                    topic.topic_id,
                    partition.partition_index,
                );
                since.is_some_and(|since| since <= epoch)
            })
        })
    };
    if epoch == member.epoch || epoch < member.epoch && has_owned_all() {
        Ok(())
    } else {
        Err(member.wrong_epoch())
    }
}

/// Validates an OffsetFetch request. Admin clients and old consumers name no member.
///
/// Errors: `UNKNOWN_MEMBER_ID`, `STALE_MEMBER_EPOCH`, `ILLEGAL_GENERATION`.
pub(super) fn validate_fetch(group: &Modern, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
    if !group.has_offsets() || request.member_id.is_none() && request.member_epoch < 0 {
        return Ok(());
    }
    let member = request.member_id.as_ref().and_then(|member_id| group.committer(member_id));
    let member = member.ok_or(ErrorCode::UnknownMemberId)?;
    if request.member_epoch == member.epoch { Ok(()) } else { Err(member.wrong_epoch()) }
}
