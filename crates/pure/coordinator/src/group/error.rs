//! Errors of group requests whose responses have a message.

use ottla_model::ErrorCode;
use ottla_protocol::Str;

use crate::group::group_type::GroupType;

/// An error code, with a message if the code alone does not name the cause.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupError {
    pub code: ErrorCode,
    pub message: Option<Str>,
}

impl GroupError {
    /// The message is truncated to the longest string that a response can hold, because it may quote the request.
    pub fn new(code: ErrorCode, message: impl Into<Str>) -> Self {
        Self { code, message: Some(truncated(message.into())) }
    }

    /// Returns the message, or else Apache Kafka's default message for the code, which some responses contain.
    pub fn message_or_default(&self) -> Str {
        let default = match self.code {
            ErrorCode::UnknownTopicOrPartition => "This server does not host this topic-partition.",
            ErrorCode::CoordinatorLoadInProgress => {
                "The coordinator is loading and hence can't process requests."
            }
            ErrorCode::CoordinatorNotAvailable => "The coordinator is not available.",
            ErrorCode::NotCoordinator => "This is not the correct coordinator.",
            ErrorCode::InvalidGroupId => "The group id is invalid.",
            ErrorCode::TopicAuthorizationFailed => "Topic authorization failed.",
            ErrorCode::GroupAuthorizationFailed => "Group authorization failed.",
            ErrorCode::UnsupportedVersion => "The version of API is not supported.",
            ErrorCode::NonEmptyGroup => "The group is not empty.",
            ErrorCode::FencedLeaderEpoch => {
                "The leader epoch in the request is older than the epoch on the broker."
            }
            ErrorCode::FencedStateEpoch => {
                "The share coordinator rejected the request because the share-group state epoch did not match."
            }
            other => other.name(),
        };
        self.message.clone().unwrap_or(Str::from_static(default))
    }

    pub(crate) fn unknown_member(group_id: &str, member_id: &str) -> Self {
        Self::new(
            ErrorCode::UnknownMemberId,
            format!("Member {member_id} is not a member of group {group_id}."),
        )
    }

    pub(crate) fn not_found(group_id: &str) -> Self {
        Self::new(ErrorCode::GroupIdNotFound, format!("Group {group_id} not found."))
    }

    pub(crate) fn wrong_type(group_id: &str, expected: GroupType) -> Self {
        Self::new(ErrorCode::GroupIdNotFound, format!("Group {group_id} is not a {} group.", expected.name()))
    }
}

impl From<ErrorCode> for GroupError {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

/// Truncates `text` to the longest string that a response or record can hold.
pub(crate) fn truncated(text: Str) -> Str {
    let end = text.floor_char_boundary(i16::MAX as usize);
    if end < text.len() { text[..end].into() } else { text }
}

/// Returns whether an id is empty after Java's `trim`, which removes control characters too.
pub(crate) fn is_blank(text: &Str) -> bool {
    text.as_bytes().iter().all(|byte| *byte <= b' ')
}
