//! The requests of consumer groups, including those that classic members send to them.

use std::sync::Arc;

use ottla_metadata::MetadataImage;
use ottla_model::Now;
use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_describe::DescribedGroup;
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;

use super::GroupCoordinator;
use super::modern::Lookup;
use crate::group::body::Modern;
use crate::group::consumer::{self, ConsumerGroup, ConsumerWrite};
use crate::group::error::GroupError;
use crate::group::request::Response;
use crate::group::request::resolved_regexes::ResolvedRegexes;
use crate::machine::{ClientContext, Ticket};

impl GroupCoordinator {
    pub(super) fn consumer_heartbeat(
        &mut self,
        now: Now,
        ticket: Ticket,
        context: &ClientContext,
        request: &ConsumerGroupHeartbeatRequest,
    ) {
        let lookup = Lookup::of_heartbeat(request.member_epoch);
        match self.write(now, &request.group_id, lookup, |write| consumer::heartbeat(write, context, request))
        {
            Ok(outcome) => self.reply_when_committed(
                now,
                &request.group_id,
                ticket,
                Response::ConsumerGroupHeartbeat(outcome),
            ),
            Err(error) => self.outbox.reply(ticket, Response::ConsumerGroupHeartbeat(error.into())),
        }
    }

    pub(super) fn store_regexes(
        &mut self,
        now: Now,
        ticket: Ticket,
        group_id: &Str,
        resolved: ResolvedRegexes,
    ) {
        let stored = self.write(now, group_id, Lookup::Existing, |write| {
            consumer::store_regexes(write, resolved);
            Ok(())
        });
        if let Err(error) = stored {
            tracing::debug!(
                group = group_id.as_str(),
                "dropping resolved regular expressions: {}",
                error.code.name()
            );
        }
        self.outbox.reply(ticket, Response::ResolvedRegexes);
    }

    pub(super) fn describe_consumer_group(
        &self,
        group_id: Str,
        image: &Arc<MetadataImage>,
    ) -> DescribedGroup {
        match self.committed_group::<ConsumerGroup>(&group_id) {
            Ok(group) => group.describe(&self.config.consumer, image),
            Err(GroupError { code, message }) => DescribedGroup {
                group_id,
                error_code: code.code(),
                error_message: message,
                ..Default::default()
            },
        }
    }

    /// Returns whether the group is a consumer group with members, which serves the classic protocol itself.
    pub(super) fn is_active_consumer_group(&self, group_id: &Str) -> bool {
        let group = self.groups.get(group_id).and_then(|group| group.modern());
        group.is_some_and(|group| matches!(group, Modern::Consumer(_)) && !group.is_empty())
    }

    /// Handles a request of the classic protocol in a consumer group. `failure` builds the error response.
    pub(super) fn classic_request(
        &mut self,
        now: Now,
        ticket: Ticket,
        group_id: &Str,
        act: impl FnOnce(&mut ConsumerWrite<'_>) -> Result<Response, GroupError>,
        failure: impl FnOnce(GroupError) -> Response,
    ) {
        match self.write(now, group_id, Lookup::Existing, act) {
            Ok(response) => self.reply_when_committed(now, group_id, ticket, response),
            Err(error) => self.outbox.reply(ticket, failure(error)),
        }
    }
}
