//! The validation of heartbeats against the broker's configs of consumer groups.

use ottla_model::ErrorCode;
use ottla_patterns::{Dialect, Pattern};
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;

use super::member::LEAVE_EPOCH;
use crate::group::config::consumer::ConsumerConfig;
use crate::group::error::{GroupError, is_blank};
use crate::group::modern::{STATIC_LEAVE_EPOCH, check_subscription_size};

/// From this version on, the client generates its member id.
const CLIENT_MEMBER_ID_SINCE: i16 = 1;

impl ConsumerConfig {
    /// Runs the checks of a heartbeat that do not depend on the group. They come before the coordinator lookup, so a
    /// regular expression is not compiled under the coordinator's lock.
    ///
    /// Errors: `INVALID_REQUEST`, `UNSUPPORTED_ASSIGNOR`, `INVALID_REGULAR_EXPRESSION`, `GROUP_MAX_SIZE_REACHED`.
    pub fn validate(&self, request: &ConsumerGroupHeartbeatRequest, version: i16) -> Result<(), GroupError> {
        if let Some(message) = invalid_field(request, version) {
            return Err(GroupError::new(ErrorCode::InvalidRequest, message));
        }
        if let Some(name) = &request.server_assignor
            && !self.assignors.iter().any(|assignor| *name == assignor.name())
        {
            let mut supported: Vec<_> = self.assignors.iter().map(|assignor| assignor.name()).collect();
            supported.sort_unstable_by(|a, b| b.cmp(a));
            let message = format!(
                "ServerAssignor {name} is not supported. Supported assignors: {}.",
                supported.join(", ")
            );
            return Err(GroupError::new(ErrorCode::UnsupportedAssignor, message));
        }
        if let Some(regex) = request.subscribed_topic_regex.as_ref().filter(|regex| !regex.is_empty())
            && request.member_epoch >= 0
            && let Err(reason) = Pattern::new(regex, Dialect::Re2)
        {
            let message =
                format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {reason}.");
            return Err(GroupError::new(ErrorCode::InvalidRegularExpression, message));
        }
        check_subscription_size(request.subscribed_topic_names.as_deref())
    }
}

/// Returns Kafka's message for the first field that is invalid.
fn invalid_field(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Option<&'static str> {
    let (epoch, is_joining) = (request.member_epoch, request.member_epoch == 0);
    let needs_member_id = version >= CLIENT_MEMBER_ID_SINCE || epoch > 0 || epoch == LEAVE_EPOCH;
    let has_subscription =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let checks = [
        (needs_member_id && is_blank(&request.member_id), "MemberId can't be empty."),
        (is_blank(&request.group_id), "GroupId can't be empty."),
        (request.instance_id.as_ref().is_some_and(is_blank), "InstanceId can't be empty."),
        (request.rack_id.as_ref().is_some_and(is_blank), "RackId can't be empty."),
        (
            is_joining && request.rebalance_timeout_ms == -1,
            "RebalanceTimeoutMs must be provided in first request.",
        ),
        (
            is_joining && !request.topic_partitions.as_ref().is_some_and(Vec::is_empty),
            "TopicPartitions must be empty when (re-)joining.",
        ),
        (
            is_joining && !has_subscription,
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
        ),
        (epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(), "InstanceId can't be null."),
        (epoch < STATIC_LEAVE_EPOCH, "MemberEpoch is invalid."),
    ];
    checks.into_iter().find(|(is_invalid, _)| *is_invalid).map(|(_, message)| message)
}
