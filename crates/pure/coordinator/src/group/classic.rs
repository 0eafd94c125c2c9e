//! Classic groups: the rebalance protocol of JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

mod join;
mod membership;
mod rebalance;
mod sync;
mod withholding;

pub(crate) use join::{Join, describe_protocols, join_response};
pub(crate) use sync::sync_failure;

use ottla_metadata::MetadataImage;
use ottla_metadata::configs::pauses::Pauses;
use ottla_metadata::features::MetadataVersion;
use ottla_model::Now;

use crate::group::config::CoordinatorConfig;
use crate::group::outbox::{Effect, Outbox};
use crate::group::request::Response;
use crate::group::timers::Timers;
use crate::machine::{Record, Ticket};

/// The coordinator state that a group needs during one step.
pub(crate) struct Step<'a> {
    pub now: Now,
    pub config: &'a CoordinatorConfig,
    pub image: &'a MetadataImage,
    pub level: MetadataVersion,
    /// The group's pauses that have not ended.
    pub pauses: &'a Pauses,
    pub timers: &'a mut Timers,
    pub outbox: &'a mut Outbox,
}

impl Step<'_> {
    pub fn reply(&mut self, ticket: Ticket, response: Response) {
        self.outbox.reply(ticket, response);
    }

    pub fn append(&mut self, records: Vec<Record>, effect: Effect, reply: Option<(Ticket, Response)>) {
        let deadline = self.now + self.config.write_timeout_ms;
        self.outbox.append(deadline, records, effect, reply);
    }
}
