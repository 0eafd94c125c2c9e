//! Predicts the steps whose work grows with a whole modern group, such as a new target assignment.
//!
//! The prediction errs towards long steps, which only cost the runtime a change of threads. The exceptions are the
//! frequent ones: heartbeats that concern only their member, and the joins that share one target assignment.

use ottla_model::Now;
use ottla_protocol::Str;

use super::GroupCoordinator;
use crate::group::body::Variant;
use crate::group::memory::Footprint;
use crate::group::request::share::ShareOperation;
use crate::group::request::{Event, Request};
use crate::group::timers::TimerKey;
use crate::group::{consumer, share, streams};
use crate::machine::ClientContext;

/// The size from which a member's own assignment takes long to reconcile: about 2,000 partitions.
const SMALL_MEMBER_BYTES_MAX: usize = 200 * 1024;

impl GroupCoordinator {
    /// Implements [`StateMachine::may_take_long`](crate::StateMachine::may_take_long).
    pub(crate) fn is_long_step(&self, now: Now, event: &Event) -> bool {
        let is_expiring = |key: &TimerKey| {
            let TimerKey::Modern { group, member, kind } = key else { return false };
            let soft = self.groups.get(group).and_then(|group| group.soft.as_ref());
            soft.is_some_and(|soft| soft.is_due(now.steady, *kind, member))
        };
        self.timers.reached(now.steady).any(is_expiring)
            || matches!(event, Event::Request { context, request, .. } if self.is_long(now, context, request))
    }

    fn is_long(&self, now: Now, context: &ClientContext, request: &Request) -> bool {
        match request {
            Request::ConsumerGroupHeartbeat(request) => self
                .settled(now, &request.group_id, &request.member_id)
                .is_none_or(|(group, may_assign)| !consumer::is_routine(group, may_assign, request)),
            Request::StreamsGroupHeartbeat(request) => self
                .settled(now, &request.group_id, &request.member_id)
                .is_none_or(|(group, _)| !streams::is_routine(group, context, request)),
            Request::Share { group_id, operation: ShareOperation::Heartbeat(request) } => self
                .settled(now, group_id, &request.member_id)
                .is_none_or(|(group, _)| !share::is_routine(group, now, context, request)),
            Request::JoinGroup { request, .. } => self.is_active_consumer_group(&request.group_id),
            Request::Share { .. } | Request::ResolvedRegexes { .. } => true,
            _ => false,
        }
    }

    /// Returns the group if it has no work pending, such as a changed topic, and if the member is small. Also returns
    /// whether a new group epoch would get its target assignment at once.
    fn settled<G: Variant>(&self, now: Now, group_id: &Str, member_id: &Str) -> Option<(&G, bool)> {
        let entry = self.groups.get(group_id)?;
        let (group, soft) = (&**G::of(entry.modern()?)?, entry.soft.as_ref()?);
        let (membership, (config_version, limits)) = (group.membership(), soft.limits?);
        let may_assign = !membership.is_target_recent(now.wall, limits.assignment_interval_ms);
        let member_bytes = membership.members.get(member_id).map_or(0, Footprint::bytes)
            + membership.targets.get(member_id).map_or(0, Footprint::bytes);
        let has_work = config_version != self.cluster.config_version()
            || !entry.pause.is_current(&self.cluster, now.wall)
            || self.cluster.has_changed_since(soft.topics_version?, |topic| group.depends_on(topic))
            || may_assign && membership.epoch > membership.target_epoch;
        (!has_work && member_bytes <= SMALL_MEMBER_BYTES_MAX).then_some((group, may_assign))
    }
}
