//! The result of a StreamsGroupHeartbeat request, and the statuses in its response.

use std::sync::Arc;

use ottla_protocol::api::create_topics::CreatableTopic;
use ottla_protocol::api::streams_group_heartbeat::{Status, StreamsGroupHeartbeatResponse};

use crate::group::error::{GroupError, truncated};

/// The coordinator's response to a StreamsGroupHeartbeat request.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsHeartbeatOutcome {
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics that the caller should create with the member's rights. Usually empty.
    pub missing_topics: Arc<[CreatableTopic]>,
}

impl StreamsHeartbeatOutcome {
    /// Adds the reason why the missing topics were not created to their status.
    pub fn explain_missing_topics(&mut self, reason: &str) {
        let code = StatusCode::MissingInternalTopics;
        for status in self.response.status.iter_mut().flatten().filter(|it| it.status_code == code as i8) {
            *status = code.with(format!("{}; {reason}", status.status_detail));
        }
    }
}

/// The outcome has no topics and no statuses.
impl From<StreamsGroupHeartbeatResponse> for StreamsHeartbeatOutcome {
    fn from(response: StreamsGroupHeartbeatResponse) -> Self {
        let response = StreamsGroupHeartbeatResponse { status: Some(Vec::new()), ..response };
        Self { response, missing_topics: Arc::default() }
    }
}

impl From<GroupError> for StreamsHeartbeatOutcome {
    fn from(error: GroupError) -> Self {
        let (error_code, error_message) = (error.code.code(), error.message);
        StreamsGroupHeartbeatResponse { error_code, error_message, ..Default::default() }.into()
    }
}

/// A condition that a successful heartbeat reports.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

impl StatusCode {
    pub fn with(self, detail: String) -> Status {
        Status { status_code: self as i8, status_detail: truncated(detail.into()) }
    }
}
