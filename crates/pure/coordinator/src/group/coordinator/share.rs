//! The requests of share groups, and their reaction to deleted topics.

use ottla_model::Now;
use ottla_protocol::Str;

use super::GroupCoordinator;
use super::modern::Lookup;
use crate::group::body::Modern;
use crate::group::request::Response;
use crate::group::request::share::{ShareOperation, ShareReply};
use crate::group::share::{self, ShareGroup};
use crate::machine::{ClientContext, Ticket};

impl GroupCoordinator {
    pub(super) fn share_request(
        &mut self,
        now: Now,
        ticket: Ticket,
        context: &ClientContext,
        group_id: &Str,
        operation: ShareOperation,
    ) {
        let written = match operation {
            ShareOperation::Describe(image) => {
                let described =
                    self.committed_group::<ShareGroup>(group_id).map(|group| group.describe(&image));
                return self.outbox.reply(ticket, Response::Share(described.map(ShareReply::Described)));
            }
            ShareOperation::ListPartitions => {
                let group = self.committed_group::<ShareGroup>(group_id);
                let partitions = group.map(|group| group.initialized().clone()).unwrap_or_default();
                return self.outbox.reply(ticket, Response::Share(Ok(ShareReply::Partitions(partitions))));
            }
            ShareOperation::Heartbeat(request) => {
                let lookup = match request.member_epoch {
                    0 => Lookup::Create,
                    1.. => Lookup::Member,
                    _ => Lookup::Existing,
                };
                self.write(now, group_id, lookup, |write| share::heartbeat(write, context, &request))
            }
            ShareOperation::AlterOffsets(offsets) => self
                .write(now, group_id, Lookup::Create, |write| share::alter_offsets(write, offsets))
                .map(ShareReply::Change),
            ShareOperation::DeleteOffsets(topics) => self
                .write(now, group_id, Lookup::Existing, |write| share::delete_offsets(write, topics.as_ref()))
                .map(ShareReply::Change),
            ShareOperation::Complete { change, failed } => self
                .write(now, group_id, Lookup::Existing, |write| share::complete(write, &change, &failed))
                .map(|()| ShareReply::Completed),
        };
        match written {
            Ok(_) => self.reply_when_committed(now, group_id, ticket, Response::Share(written)),
            Err(_) => self.outbox.reply(ticket, Response::Share(written)),
        }
    }

    /// Removes deleted topics from the records of all share groups. A group that misses this catches up with its next
    /// heartbeat or change of offsets.
    pub(crate) fn forget_deleted_share_topics(&mut self, now: Now) {
        let groups = self.groups.iter().filter(|(_, group)| matches!(group.modern(), Some(Modern::Share(_))));
        let mut group_ids: Vec<Str> = groups.map(|(group_id, _)| group_id.clone()).collect();
        group_ids.sort_unstable();
        for group_id in group_ids {
            let _ = self.write(now, &group_id, Lookup::Existing, |write| {
                share::forget_deleted_topics(write);
                Ok(())
            });
        }
    }
}
