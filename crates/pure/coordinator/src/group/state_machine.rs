//! The group coordinator as a [`StateMachine`].

use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, Monotonic, Now, Offset, ProducerId};

use super::config::CoordinatorConfig;
use super::coordinator::GroupCoordinator;
use super::request::share::ShareOperation;
use super::request::{Actions, Event, Request, Response};
use crate::batch_limit::BatchLimit;
use crate::machine::{DecodeRecordError, ImageUpdate, Replayed, StateMachine, TransactionResult};

impl StateMachine for GroupCoordinator {
    const NAME: &'static str = "group coordinator";

    type Config = CoordinatorConfig;
    type Request = Request;
    type Response = Response;

    fn empty(config: &CoordinatorConfig, hash_seed: u64) -> Self {
        Self::new(config.clone(), hash_seed)
    }

    fn validate(config: &CoordinatorConfig, request: &Request) -> Result<(), ErrorCode> {
        config.validate(request).map_or(Ok(()), Err)
    }

    /// As in Apache Kafka, groups can be listed and described. Offsets cannot be fetched, because the last
    /// acknowledged ones may be past the high watermark.
    fn tolerates_stale_state(request: &Request) -> bool {
        matches!(
            request,
            Request::ListGroups(_)
                | Request::DescribeGroups(_)
                | Request::ConsumerGroupDescribe { .. }
                | Request::Share { operation: ShareOperation::Describe(_), .. }
                | Request::StreamsGroupDescribe(_)
        )
    }

    fn replay(
        &mut self,
        offset: Offset,
        producer: Option<ProducerId>,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Replayed, DecodeRecordError> {
        self.replay_record(offset, producer, key, value)
    }

    fn replay_marker(&mut self, producer: ProducerId, result: TransactionResult) {
        self.end_transaction(producer, result);
    }

    fn set_batch_limit(&mut self, limit: BatchLimit) {
        self.batch_limit = limit;
    }

    fn on_loaded(&mut self, now: Now, image: &Arc<MetadataImage>) -> Actions {
        self.start(now, image)
    }

    fn on_image(&mut self, now: Now, update: &ImageUpdate<'_>) -> Actions {
        self.cluster.update(&self.config, update.image, update.changes);
        self.topics_deleted(now, update.deleted_topics.to_vec());
        if !update.deleted_topics.is_empty() {
            self.forget_deleted_share_topics(now);
        }
        self.finish_step(now)
    }

    fn may_take_long(&self, now: Now, event: &Event) -> bool {
        self.is_long_step(now, event)
    }

    fn step(&mut self, now: Now, event: Event) -> Actions {
        self.apply(now, event);
        self.finish_step(now)
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.earliest_deadline()
    }
}

impl CoordinatorConfig {
    /// Runs the checks that do not depend on the group's state, and so come before the coordinator lookup.
    ///
    /// Errors: `INVALID_GROUP_ID`, `INVALID_SESSION_TIMEOUT`.
    pub fn validate(&self, request: &Request) -> Option<ErrorCode> {
        let group_id = match request {
            Request::JoinGroup { request, .. } => {
                let session_timeouts = self.min_session_timeout_ms..=self.max_session_timeout_ms;
                if !request.group_id.is_empty() && !session_timeouts.contains(&request.session_timeout_ms) {
                    return Some(ErrorCode::InvalidSessionTimeout);
                }
                &request.group_id
            }
            Request::SyncGroup(request) => &request.group_id,
            Request::Heartbeat(request) => &request.group_id,
            Request::LeaveGroup(request) => &request.group_id,
            _ => return None,
        };
        group_id.is_empty().then_some(ErrorCode::InvalidGroupId)
    }
}
