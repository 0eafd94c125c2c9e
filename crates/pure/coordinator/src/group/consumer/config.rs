//! The broker configs of consumer groups that no group can override, and the validation of heartbeats against them.

use ottla_metadata::broker_key;
use ottla_metadata::configs::Layers;
use ottla_model::ErrorCode;
use ottla_patterns::{Dialect, Pattern};
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;

use super::member::LEAVE_EPOCH;
use crate::group::error::{GroupError, is_blank};
use crate::group::modern::{STATIC_LEAVE_EPOCH, check_subscription_size};

/// From this version on, the client generates its member id.
const CLIENT_MEMBER_ID_SINCE: i16 = 1;

/// The values of the read-only `group.consumer.*` configs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerConfig {
    /// `group.consumer.assignors`. The first one is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`
    pub migration_policy: MigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`
    pub regex_refresh_interval_ms: i64,
}

/// A server-side assignor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    Uniform,
    Range,
}

impl Assignor {
    /// Parses an entry of `group.consumer.assignors`: a name, or the Java class of a built-in assignor.
    pub fn from_config(entry: &str) -> Option<Self> {
        match entry.strip_prefix("org.apache.kafka.coordinator.group.assignor.").unwrap_or(entry) {
            "uniform" | "UniformAssignor" => Some(Self::Uniform),
            "range" | "RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }

    /// Returns the name in requests and responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }
}

/// The directions in which a group with members may change between the classic and the consumer protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MigrationPolicy {
    Bidirectional,
    Upgrade,
    Downgrade,
    /// Classic members cannot join a consumer group either.
    Disabled,
}

impl ConsumerConfig {
    /// Reads the configs, which the node has validated.
    pub fn new(layers: &Layers) -> Self {
        let assignors = layers.get(broker_key!("group.consumer.assignors"));
        let policy = layers.get(broker_key!("group.consumer.migration.policy")).to_lowercase();
        Self {
            assignors: assignors.iter().filter_map(|entry| Assignor::from_config(entry)).collect(),
            migration_policy: match policy.as_str() {
                "upgrade" => MigrationPolicy::Upgrade,
                "downgrade" => MigrationPolicy::Downgrade,
                "disabled" => MigrationPolicy::Disabled,
                _ => MigrationPolicy::Bidirectional,
            },
            regex_refresh_interval_ms: layers
                .get(broker_key!("group.consumer.regex.refresh.interval.ms"))
                .into(),
        }
    }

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
