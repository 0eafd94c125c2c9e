//! The requests of streams groups.

use ottla_model::Now;
use ottla_protocol::Str;
use ottla_protocol::api::streams_group_describe::DescribedGroup;
use ottla_protocol::api::streams_group_heartbeat::StreamsGroupHeartbeatRequest;

use super::GroupCoordinator;
use super::modern::Lookup;
use crate::group::error::GroupError;
use crate::group::request::Response;
use crate::group::streams::{self, StreamsGroup};
use crate::machine::{ClientContext, Ticket};

impl GroupCoordinator {
    pub(super) fn streams_heartbeat(
        &mut self,
        now: Now,
        ticket: Ticket,
        context: &ClientContext,
        request: &StreamsGroupHeartbeatRequest,
    ) {
        let (group_id, lookup) = (&request.group_id, Lookup::of_heartbeat(request.member_epoch));
        match self.write(now, group_id, lookup, |write| streams::heartbeat(write, context, request)) {
            Ok(outcome) => {
                self.reply_when_committed(now, group_id, ticket, Response::StreamsGroupHeartbeat(outcome))
            }
            Err(error) => self.outbox.reply(ticket, Response::StreamsGroupHeartbeat(error.into())),
        }
    }

    pub(super) fn describe_streams_group(&self, group_id: Str) -> DescribedGroup {
        match self.committed_group::<StreamsGroup>(&group_id) {
            Ok(group) => group.describe(),
            Err(GroupError { code, message: error_message }) => {
                DescribedGroup { group_id, error_code: code.code(), error_message, ..Default::default() }
            }
        }
    }
}
