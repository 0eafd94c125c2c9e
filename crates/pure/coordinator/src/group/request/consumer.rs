//! The result of a ConsumerGroupHeartbeat.

use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatResponse;

use crate::group::error::GroupError;

/// The coordinator's response to a ConsumerGroupHeartbeat request.
#[derive(Clone, Debug, PartialEq)]
pub struct HeartbeatOutcome {
    pub response: ConsumerGroupHeartbeatResponse,
    /// The regular expressions that the caller should resolve with this member's rights, and return in a
    /// [`Request::ResolvedRegexes`](crate::group::Request::ResolvedRegexes). Usually empty.
    pub unresolved_regexes: Vec<Str>,
}

impl From<GroupError> for HeartbeatOutcome {
    fn from(error: GroupError) -> Self {
        let (error_code, error_message) = (error.code.code(), error.message);
        let response = ConsumerGroupHeartbeatResponse { error_code, error_message, ..Default::default() };
        Self { response, unresolved_regexes: Vec::new() }
    }
}
