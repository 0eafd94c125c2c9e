//! Connects share groups in the group coordinator with their state in the share coordinators.
//!
//! The group coordinator records new share-partitions as initializing, and returns them with the heartbeat's response.
//! This module sends them to their share coordinators, and reports the outcome to the group coordinator. The next
//! heartbeat assigns them. Altering and deleting offsets take the same three steps.

mod state_client;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinator::ClientContext;
use ottla_coordinator::group::{
    GroupError, Request, Response, ShareOperation, ShareReply, StartOffsets, StateChange, StateChangeKind,
};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use tracing::{debug, warn};

use self::state_client::Call;
pub use self::state_client::{StateClient, Summary};
use super::groups::GroupCoordinators;

/// The outcome of a change of offsets for each topic that it applied to.
pub type TopicOutcomes = BTreeMap<Uuid, Result<(), GroupError>>;

/// The share groups whose group coordinator is on this broker.
pub struct ShareGroups {
    groups: Arc<GroupCoordinators>,
    pub state: Arc<StateClient>,
}

impl ShareGroups {
    pub fn new(groups: Arc<GroupCoordinators>, state: Arc<StateClient>) -> Arc<Self> {
        Arc::new(Self { groups, state })
    }

    /// Passes an operation that only reads to the group's coordinator.
    ///
    /// Errors: NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS, and those of the operation.
    pub async fn request(&self, group_id: &Str, operation: ShareOperation) -> Result<ShareReply, GroupError> {
        self.request_of(ClientContext::default(), group_id, operation).await
    }

    async fn request_of(
        &self,
        client: ClientContext,
        group_id: &Str,
        operation: ShareOperation,
    ) -> Result<ShareReply, GroupError> {
        match self
            .groups
            .request(group_id, client, Request::Share { group_id: group_id.clone(), operation })
            .await?
        {
            Response::Share(reply) => reply,
            other => unreachable!("coordinator response does not match the request: {other:?}"),
        }
    }

    /// Handles a valid heartbeat, and initializes the group's new share-partitions in the background.
    pub async fn heartbeat(
        self: &Arc<Self>,
        client: ClientContext,
        request: ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, GroupError> {
        let group_id = request.group_id.clone();
        let reply = self.request_of(client, &group_id, ShareOperation::Heartbeat(request)).await?;
        let ShareReply::Heartbeat(response, change) = reply else {
            unreachable!("a heartbeat resulted in {reply:?}")
        };
        if let Some(change) = change {
            let (this, group_id) = (Arc::clone(self), group_id.detached());
            tokio::spawn(async move {
                if let Err(error) = this.perform(&group_id, change).await {
                    debug!(
                        group = group_id.as_str(),
                        "cannot record initialized share partitions: {}",
                        error.code.name()
                    );
                }
            });
        }
        Ok(response)
    }

    /// Performs [`ShareOperation::AlterOffsets`] or [`ShareOperation::DeleteOffsets`].
    ///
    /// Errors: those of [`Self::request`], NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND.
    pub async fn change_offsets(
        self: &Arc<Self>,
        group_id: &Str,
        operation: ShareOperation,
    ) -> Result<TopicOutcomes, GroupError> {
        let ShareReply::Change(Some(change)) = self.request(group_id, operation).await? else {
            return Ok(TopicOutcomes::new());
        };
        // The change must complete even if the client disconnects, because its topics accept no other until then.
        let (this, group_id) = (Arc::clone(self), group_id.clone());
        let task = tokio::spawn(async move { this.perform(&group_id, change).await });
        task.await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable.into()))
    }

    /// Returns the stored state of existing partitions. Their offsets in `topics` are ignored.
    pub async fn summaries(
        &self,
        group_id: &Str,
        topics: &StartOffsets,
    ) -> BTreeMap<(Uuid, i32), Result<Summary, GroupError>> {
        self.state.call(group_id, Call::ReadSummary, topics).await
    }

    /// Changes the state in the share coordinators, and reports the outcome to the group's coordinator.
    async fn perform(&self, group_id: &Str, change: StateChange) -> Result<TopicOutcomes, GroupError> {
        let mut topics = TopicOutcomes::new();
        for ((topic_id, _), outcome) in
            self.state.call(group_id, Call::Change(change.kind), &change.topics).await
        {
            if let first @ Ok(()) = topics.entry(topic_id).or_insert(Ok(())) {
                *first = outcome.map(drop);
            }
        }
        if let Some((topic_id, Err(error))) = topics.iter().find(|(_, outcome)| outcome.is_err()) {
            let change = match change.kind {
                StateChangeKind::Initialize { .. } => "initialize",
                StateChangeKind::Delete => "delete",
            };
            let (error, reason) = (error.code.name(), error.message_or_default());
            warn!(
                group = group_id.as_str(), %topic_id, change, error, reason = &*reason,
                "cannot change the state of share partitions"
            );
        }
        let failed =
            topics.iter().filter(|(_, outcome)| outcome.is_err()).map(|(topic_id, _)| *topic_id).collect();
        self.request(group_id, ShareOperation::Complete { change, failed }).await?;
        Ok(topics)
    }
}
