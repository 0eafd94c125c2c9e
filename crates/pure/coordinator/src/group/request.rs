//! The requests and responses of the group coordinator.

pub(crate) mod consumer;
pub(crate) mod resolved_regexes;
pub(crate) mod share;
pub(crate) mod streams;

use std::sync::Arc;

use ottla_metadata::MetadataImage;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_describe::DescribedGroup as DescribedConsumerGroup;
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::api::delete_groups::DeletableGroupResult;
use ottla_protocol::api::describe_groups::DescribedGroup;
use ottla_protocol::api::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupResponse};
use ottla_protocol::api::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use ottla_protocol::api::list_groups::{ListGroupsRequest, ListedGroup};
use ottla_protocol::api::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_protocol::api::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
use ottla_protocol::api::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchResponseGroup};
use ottla_protocol::api::streams_group_describe::DescribedGroup as DescribedStreamsGroup;
use ottla_protocol::api::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupResponse};

use self::consumer::HeartbeatOutcome;
use self::resolved_regexes::ResolvedRegexes;
use self::share::{ShareOperation, ShareReply};
use self::streams::StreamsHeartbeatOutcome;
use crate::group::error::GroupError;
use crate::machine::{self, TransactionalProducer};

/// An input of the group coordinator.
pub type Event = machine::Event<Request>;
/// The output of one step of the group coordinator.
pub type Actions = machine::Actions<Response>;

/// A request for groups of this coordinator's partition. Requests of several groups are split by the caller.
#[derive(Debug)]
pub enum Request {
    /// `member_uuid` is 16 random bytes, used if a member id has to be generated.
    JoinGroup {
        request: JoinGroupRequest,
        member_uuid: [u8; 16],
    },
    SyncGroup(SyncGroupRequest),
    Heartbeat(HeartbeatRequest),
    /// Versions 0-2 name one member: the caller moves it to `members`.
    LeaveGroup(LeaveGroupRequest),
    /// The caller has passed it to [`ConsumerConfig::validate`](super::ConsumerConfig::validate), and has generated a
    /// member id if it was empty.
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    /// The result for [`HeartbeatOutcome::unresolved_regexes`].
    ResolvedRegexes {
        group_id: Str,
        resolved: ResolvedRegexes,
    },
    /// `image` supplies the topic names, because a coordinator that is still loading has none.
    ConsumerGroupDescribe {
        group_ids: Vec<Str>,
        image: Arc<MetadataImage>,
    },
    DescribeGroups(Vec<Str>),
    /// The caller has passed it to [`validate_streams_heartbeat`](super::validate_streams_heartbeat).
    StreamsGroupHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    StreamsGroupDescribe(Vec<Str>),
    ListGroups(ListGroupsRequest),
    DeleteGroups(Vec<Str>),
    /// The caller passes only topics that exist, and fills in both the name and the topic id.
    OffsetCommit(OffsetCommitRequest),
    /// An offset commit that takes effect with the producer's transaction, which the caller has verified. Its response
    /// is [`Response::OffsetCommit`].
    TxnOffsetCommit {
        request: OffsetCommitRequest,
        producer: TransactionalProducer,
    },
    OffsetFetch {
        group: OffsetFetchRequestGroup,
        require_stable: bool,
    },
    OffsetDelete(OffsetDeleteRequest),
    Share {
        group_id: Str,
        operation: ShareOperation,
    },
}

/// The response to the [`Request`] variant of the same name.
#[derive(Clone, PartialEq, Debug)]
pub enum Response {
    JoinGroup(JoinGroupResponse),
    /// A JoinGroup that fails with INCONSISTENT_GROUP_PROTOCOL, and the protocols of the member and of the group.
    JoinMismatch(JoinGroupResponse, String),
    SyncGroup(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    LeaveGroup(LeaveGroupResponse),
    ConsumerGroupHeartbeat(HeartbeatOutcome),
    ResolvedRegexes,
    ConsumerGroupDescribe(Vec<DescribedConsumerGroup>),
    DescribeGroups(Vec<DescribedGroup>),
    StreamsGroupHeartbeat(StreamsHeartbeatOutcome),
    StreamsGroupDescribe(Vec<DescribedStreamsGroup>),
    ListGroups(Vec<ListedGroup>),
    DeleteGroups(Vec<DeletableGroupResult>),
    OffsetCommit(OffsetCommitResponse),
    OffsetFetch(OffsetFetchResponseGroup),
    OffsetDelete(OffsetDeleteResponse),
    Share(Result<ShareReply, GroupError>),
}

impl Response {
    /// Converts a response into an error response after its records could not be committed.
    pub(crate) fn into_failure(mut self, error: ErrorCode) -> Self {
        let code = error.code();
        match &mut self {
            Self::OffsetCommit(response) => {
                for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    partition.error_code = code;
                }
            }
            Self::LeaveGroup(response) => {
                *response = LeaveGroupResponse { error_code: code, ..Default::default() };
            }
            Self::OffsetDelete(response) => {
                *response = OffsetDeleteResponse { error_code: code, ..Default::default() };
            }
            Self::DeleteGroups(results) => {
                for result in results {
                    result.error_code = code;
                }
            }
            Self::JoinGroup(response) | Self::JoinMismatch(response, _) => {
                // Older versions do not allow a null protocol name.
                *response = JoinGroupResponse {
                    error_code: code,
                    protocol_name: Some(Str::EMPTY),
                    ..Default::default()
                };
            }
            Self::SyncGroup(response) => {
                *response = SyncGroupResponse { error_code: code, ..Default::default() }
            }
            Self::ConsumerGroupHeartbeat(outcome) => *outcome = GroupError::from(error).into(),
            Self::ResolvedRegexes | Self::ConsumerGroupDescribe(_) => {}
            Self::Heartbeat(response) => response.error_code = code,
            Self::OffsetFetch(response) => response.error_code = code,
            Self::Share(result) => *result = Err(error.into()),
            Self::StreamsGroupHeartbeat(outcome) => *outcome = GroupError::from(error).into(),
            Self::DescribeGroups(_) | Self::StreamsGroupDescribe(_) | Self::ListGroups(_) => {}
        }
        self
    }
}
