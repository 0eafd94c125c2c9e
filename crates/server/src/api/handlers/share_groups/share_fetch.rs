//! ShareFetch (78): versions 1 and 2. Version 2 added the acquire mode (KIP-1206) and renewals (KIP-1222).
//!
//! The request's acknowledgements are stored first, which makes room in the window. It then acquires records from the
//! partitions of its session in turn, and waits in their queues if there are none. The batches are sent as file ranges,
//! or in key order as copies with only the acquired records. ACLs: READ on the group and on each topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_delivery::{Acknowledgements, AcquireMode, Acquisition};
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::Str;
use ottla_protocol::api::share_fetch::{
    AcquiredRecords, PartitionData, ShareFetchRequest, ShareFetchResponse, ShareFetchableTopicResponse,
};
use ottla_runtime::log_limit::unknown_error;
use tokio::task::yield_now;
use tokio::time::sleep_until;

use super::share_acknowledge::{Requested, acknowledge, by_topic, continue_session, member_of, renewals};
use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::leaders;
use crate::api::handlers::shared::record_files::Files;
use crate::api::limits;
use crate::api::listener::ListenerContext;
use crate::api::long_poll::Wait;
use crate::api::response::{IntoReply, Reply};
use crate::broker::Broker;
use crate::broker::partition::{LogWait, ReadBudget, TopicRef, Waiter};
use crate::broker::share_leader::{
    Delivery, Effort, FINAL_EPOCH, INITIAL_EPOCH, PartitionKey, ShareSession, Turn,
};
use crate::roles::Capacity;

pub async fn handle(
    listener: &ListenerContext,
    context: &RequestContext,
    request: ShareFetchRequest,
) -> Reply<ShareFetchResponse> {
    let broker = listener.node.broker();
    let (wait, epoch) =
        (Wait::new(context.long_poll.as_deref(), request.max_wait_ms), request.share_session_epoch);
    let requested = acknowledgements_of(&request);
    let (session, mode) = match begin(broker, context, &request, &requested) {
        Ok(begun) => begun,
        Err(error) => {
            if error == ErrorCode::ShareSessionLimitReached {
                limits::warn_of(
                    context,
                    &"the broker has too many share sessions, or they have too many partitions",
                );
                // The client retries at once.
                sleep_until(wait.deadline).await;
            }
            return ShareFetchResponse { error_code: error.code(), ..Default::default() }.into_reply();
        }
    };
    let mut fetch = Fetch {
        acquisition: Acquisition {
            member: session.member_id.clone(),
            mode,
            records_max: request.max_records.into(),
        },
        budget: broker.read_budget(request.min_bytes, request.max_bytes, Some(context.client())),
        targets: Vec::new(),
    };
    let fetches = epoch != FINAL_EPOCH && !request.is_renew_ack;
    drop(request);

    let acknowledged = acknowledge(broker, context, &session, epoch, requested).await;
    if fetches {
        fetch.run(listener, context, &session, wait).await;
    }
    // The records are locked for this member, so a quota delays its next request instead of withholding them.
    let throttle_time_ms = broker.context.quotas.charge_fetch(context.client(), fetch.budget.found_bytes);
    if let Some(meter) = &context.meter {
        fetch.targets.iter().filter(|it| it.delivery.is_some()).for_each(|it| meter.used(it.key.topic_id));
    }
    let (mut partitions, Files(files)) = fetch.into_partitions(&session);
    for (key, error) in acknowledged {
        let data = partitions.entry(key).or_insert_with(|| empty_partition(key));
        data.acknowledge_error_code = error.code.code();
        data.acknowledge_error_message = error.message.map(Str::from_static);
    }
    let topic = |topic_id, partitions| ShareFetchableTopicResponse { topic_id, partitions };
    let mut response = ShareFetchResponse {
        throttle_time_ms,
        acquisition_lock_timeout_ms: session.lock_duration_ms(),
        responses: by_topic(partitions.into_iter(), topic),
        ..Default::default()
    };
    leaders::add_to_share_fetch_response(&broker.image(), context, &mut response);
    Reply { message: response, files }
}

/// Returns the acknowledgements for all partitions of the request, or nothing if no partition has any.
fn acknowledgements_of(request: &ShareFetchRequest) -> Requested {
    let all =
        || request.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, it)));
    if all().all(|(_, partition)| partition.acknowledgement_batches.is_empty()) {
        return Requested::new();
    }
    let parsed = all().map(|(topic_id, partition)| {
        let batches = partition.acknowledgement_batches.iter();
        let batches = batches.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
        let key = PartitionKey { topic_id, index: partition.partition_index };
        (key, Acknowledgements::parse(batches, renewals(request.is_renew_ack)))
    });
    parsed.collect()
}

/// Checks the request, and opens or continues its session.
///
/// Errors: those of [`member_of`] and [`continue_session`], SHARE_SESSION_LIMIT_REACHED, and as in Kafka
/// UNKNOWN_SERVER_ERROR for an unknown acquire mode.
fn begin(
    broker: &Broker,
    context: &RequestContext,
    request: &ShareFetchRequest,
    requested: &Requested,
) -> Result<(Arc<ShareSession>, AcquireMode), ErrorCode> {
    let member = member_of(broker, context, &request.group_id, &request.member_id)?;
    let limits = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    let opens = request.share_session_epoch == INITIAL_EPOCH;
    if (request.is_renew_ack && limits != [0; 4]) || (opens && !requested.is_empty()) {
        return Err(ErrorCode::InvalidRequest);
    }
    let mode = match request.share_acquire_mode {
        0 => AcquireMode::BatchOptimized,
        1 => AcquireMode::RecordLimit,
        _ => return Err(unknown_error("ShareFetch has an unknown acquire mode")),
    };
    let session = match opens {
        true => broker.share_leader.open_session(member, context.connection_id)?,
        false => continue_session(broker, member, request.share_session_epoch)?,
    };
    let added = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| PartitionKey { topic_id: topic.topic_id, index: it.partition_index })
    });
    let forgotten = request.forgotten_topics_data.iter().filter(|_| !opens).flat_map(|topic| {
        topic.partitions.iter().map(|index| PartitionKey { topic_id: topic.topic_id, index: *index })
    });
    session
        .change_partitions(added, forgotten)
        .inspect_err(|_| broker.share_leader.close_session(&session))?;
    Ok((session, mode))
}

/// The fetching part of a request.
struct Fetch {
    /// Its limit on records is what remains of the request's.
    acquisition: Acquisition,
    budget: ReadBudget,
    targets: Vec<Target>,
}

/// A partition of the session.
struct Target {
    key: PartitionKey,
    /// The partition's error code in the session's previous response, if that listed it.
    reported: Option<ErrorCode>,
    turn: Result<Turn, ErrorCode>,
    delivery: Option<Delivery>,
}

impl Target {
    fn error(&self) -> ErrorCode {
        self.turn.as_ref().err().copied().unwrap_or_default()
    }

    /// Calls `read` unless the partition has failed, and keeps its error.
    fn read<T: Default>(&mut self, read: impl FnOnce(&mut Turn) -> Result<T, ErrorCode>) -> T {
        let result = self.turn.as_mut().map_err(|error| *error).and_then(read);
        result.inspect_err(|error| self.turn = Err(*error)).unwrap_or_default()
    }
}

impl Fetch {
    /// Acquires records, and waits if there are none.
    async fn run(
        &mut self,
        listener: &ListenerContext,
        context: &RequestContext,
        session: &ShareSession,
        mut wait: Wait<'_>,
    ) {
        let (broker, waiter) = (listener.node.broker(), Waiter::new(None));
        let access = Access::new(broker, context);
        let mut logs = LogWait::new(&broker.partitions);
        for same_topic in session.partitions().chunk_by(|a, b| a.0.topic_id == b.0.topic_id) {
            let authorized = access.check_topic_id(broker, Operation::Read, same_topic[0].0.topic_id);
            for &(key, reported) in same_topic {
                let mut partition = authorized.and_then(|()| broker.share_leader.partition(session, key));
                if matches!(partition, Err(ErrorCode::NotLeaderOrFollower)) {
                    logs.ready(TopicRef::Id(key.topic_id), key.index).await;
                    partition = broker.share_leader.partition(session, key);
                }
                if matches!(partition, Err(ErrorCode::UnknownServerError)) {
                    limits::warn_of(context, &"the broker has too many share-partitions");
                }
                let turn = partition.map(|it| Turn::new(it, waiter.clone(), self.budget.min_bytes));
                self.targets.push(Target { key, reported, turn, delivery: None });
            }
        }
        if self.budget.room() == 0 || self.acquisition.records_max == 0 {
            // The member only acknowledges, and as in Kafka learns only of errors.
            self.targets.retain(|target| target.turn.is_err());
        }
        while self.has_room() && !session.is_closed() {
            // The last attempt takes fewer than `min_bytes`.
            let is_last = self.budget.min_bytes == 0 || wait.is_over();
            waiter.take(|_| ());
            let permit = broker.partitions.reads.admit(&waiter).await;
            self.budget.next_due = Millis::MAX;
            let pass = || (is_last || self.has_min_bytes()).then(|| self.acquire(0, Effort::inline()))?;
            let unfinished = broker.partitions.reads.run(pass);
            drop(permit);
            if let Some(first) = unfinished {
                Box::pin(self.acquire_offloaded(listener.capacity(), context, session, first)).await;
            }
            if is_last || self.budget.found_bytes > 0 || self.has_urgent_error() {
                return;
            }
            wait.for_change(&waiter, self.budget.next_due).await;
        }
    }

    /// Continues a pass that has too many records to examine on a network thread.
    async fn acquire_offloaded(
        &mut self,
        capacity: &Capacity,
        context: &RequestContext,
        session: &ShareSession,
        first: usize,
    ) {
        yield_now().await;
        let shared = async { (!session.is_closed()).then(|| self.acquire(first, Effort::offloaded()))? };
        // Acquired records do not wait for a turn. The next fetch begins after their partitions.
        if let Some(first) = capacity.large_threads.run(shared).await
            && self.budget.found_bytes == 0
        {
            let _turn = capacity.costly_turns.acquire(&context.party()).await;
            let costly = async { (!session.is_closed()).then(|| self.acquire(first, Effort::costly())) };
            capacity.costly_thread.run(costly).await;
        }
    }

    fn has_room(&self) -> bool {
        self.acquisition.records_max > 0 && self.budget.room() > 0
    }

    fn has_min_bytes(&mut self) -> bool {
        let (enough, mut found) = (self.budget.min_bytes, 0);
        enough <= 1
            || self.targets.iter_mut().any(|target| {
                found += target.read(|turn| turn.available_bytes(&mut self.budget));
                found >= enough
            })
    }

    /// Returns whether the member must learn of an error at once. One that it knows does not end the wait for the other
    /// partitions, or it would fetch in a busy loop.
    fn has_urgent_error(&self) -> bool {
        let is_new = |target: &Target| target.turn.is_err() && target.reported != Some(target.error());
        self.targets.iter().any(is_new) || self.targets.iter().all(|target| target.turn.is_err())
    }

    /// Acquires from the partitions from `first` on. Returns the one from which another thread must continue.
    fn acquire(&mut self, first: usize, mut effort: Effort) -> Option<usize> {
        for at in first..self.targets.len() {
            if !self.has_room() {
                break;
            }
            let target = &mut self.targets[at];
            target.delivery =
                target.read(|turn| turn.acquire(&self.acquisition, &mut self.budget, &mut effort));
            if let Some(Delivery { acquired, .. }) = &target.delivery {
                self.acquisition.records_max -=
                    acquired.iter().map(|it| it.offsets.end - it.offsets.start).sum::<i64>();
            } else if effort.needs_thread() {
                return Some(at);
            }
        }
        None
    }

    /// Leaves the queues, and returns the partitions that have records or an error, or are new to the member.
    fn into_partitions(self, session: &ShareSession) -> (BTreeMap<PartitionKey, PartitionData>, Files) {
        let (mut partitions, mut files) = (BTreeMap::new(), Files::default());
        let (mut errors, mut last_served) = (Vec::new(), None);
        for target in self.targets {
            let (key, error) = (target.key, target.error());
            if target.delivery.is_none() && error.is_ok() && target.reported == Some(error) {
                continue;
            }
            let mut data = PartitionData { error_code: error.code(), ..empty_partition(key) };
            if let Some(Delivery { plan, acquired }) = target.delivery {
                let acquired = acquired.into_iter().map(|it| AcquiredRecords {
                    first_offset: it.offsets.start.0,
                    last_offset: it.offsets.end.0 - 1,
                    delivery_count: it.delivery_count,
                });
                (data.records, data.acquired_records, last_served) =
                    (files.records(plan), acquired.collect(), Some(key));
            }
            errors.push((key, error));
            partitions.insert(key, data);
        }
        session.responded(&errors, last_served);
        (partitions, files)
    }
}

fn empty_partition(key: PartitionKey) -> PartitionData {
    PartitionData { partition_index: key.index, ..Default::default() }
}
