//! OffsetFetch: reads of committed offsets.

use ottla_model::{ErrorCode, Now, Offset};
use ottla_protocol::Str;
use ottla_protocol::api::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchResponseGroup, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
};

use super::{Group, GroupCoordinator, validation};
use crate::group::body::Body;
use crate::group::offsets::OffsetAndMetadata;
use crate::group::request::Response;
use crate::machine::Ticket;

pub(super) fn fetch_failure(request: &OffsetFetchRequestGroup, error: ErrorCode) -> Response {
    let group_id = request.group_id.clone();
    Response::OffsetFetch(OffsetFetchResponseGroup {
        group_id,
        error_code: error.code(),
        ..Default::default()
    })
}

impl GroupCoordinator {
    /// Handles OffsetFetch for one group. A stable read waits for earlier commits, and returns `UNSTABLE_OFFSET_COMMIT`
    /// for offsets that an open transaction may still replace.
    pub(super) fn fetch_offsets(
        &mut self,
        now: Now,
        ticket: Ticket,
        request: OffsetFetchRequestGroup,
        require_stable: bool,
    ) {
        let group = self.groups.get(&request.group_id);
        if let Some(Body::Modern(group)) = group.and_then(Group::committed)
            && let Err(error) = validation::validate_fetch(group, &request)
        {
            return self.outbox.reply(ticket, fetch_failure(&request, error));
        }
        let in_flight = group.is_some_and(|group| group.in_flight > 0);
        if require_stable && (in_flight || self.outbox.removes_from(&request.group_id)) {
            return self.outbox.wait_to_fetch(now + self.config.write_timeout_ms, ticket, request);
        }
        let response = self.read_offsets(&request, require_stable);
        self.outbox.reply(ticket, Response::OffsetFetch(response));
    }

    /// Completes the pending stable reads whose preceding appends have all been committed or have failed.
    pub(super) fn complete_fetches(&mut self) {
        while let Some(fetch) = self.outbox.next_ready_fetch() {
            let response = self.read_offsets(&fetch.request, true);
            self.outbox.reply(fetch.ticket, Response::OffsetFetch(response));
        }
    }

    fn read_offsets(
        &self,
        request: &OffsetFetchRequestGroup,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        // This includes a group that is being deleted: it exists until its tombstones are committed.
        let group = self.groups.get(&*request.group_id).filter(|group| group.body.is_some());
        let is_unstable = |topic: &Str, partition, committed: Option<&OffsetAndMetadata>| {
            let committed_at = committed.map_or(Offset::NONE, |committed| committed.record_offset);
            require_stable && self.transactions.may_replace(&request.group_id, topic, partition, committed_at)
        };
        let mut response =
            OffsetFetchResponseGroup { group_id: request.group_id.clone(), ..Default::default() };
        let topics = &mut response.topics;
        match &request.topics {
            Some(requested) => topics.extend(requested.iter().map(|topic| {
                let read = |&partition: &i32| {
                    let committed = group.and_then(|group| group.offsets.get(&topic.name, partition));
                    let committed = committed.filter(|committed| committed.is_of(topic.topic_id));
                    partition_response(partition, committed, is_unstable(&topic.name, partition, committed))
                };
                OffsetFetchResponseTopics {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    partitions: topic.partition_indexes.iter().map(read).collect(),
                }
            })),
            None => topics.extend(group.iter().flat_map(|group| group.offsets.topics()).map(
                |(name, partitions)| {
                    let read = |(partition, committed): (&i32, &OffsetAndMetadata)| {
                        partition_response(
                            *partition,
                            Some(committed),
                            is_unstable(name, *partition, Some(committed)),
                        )
                    };
                    OffsetFetchResponseTopics {
                        name: name.clone(),
                        partitions: partitions.iter().map(read).collect(),
                        ..Default::default()
                    }
                },
            )),
        }
        response
    }
}

fn partition_response(
    partition: i32,
    committed: Option<&OffsetAndMetadata>,
    unstable: bool,
) -> OffsetFetchResponsePartitions {
    let mut response = OffsetFetchResponsePartitions {
        partition_index: partition,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::EMPTY),
        ..Default::default()
    };
    if unstable {
        response.error_code = ErrorCode::UnstableOffsetCommit.code();
    } else if let Some(committed) = committed {
        response.committed_offset = committed.offset;
        response.committed_leader_epoch = committed.leader_epoch;
        response.metadata = Some(committed.metadata.clone());
    }
    response
}
