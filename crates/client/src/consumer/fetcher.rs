//! Fetching: one task per node, each with one session request in flight. The next request is sent as soon as a response
//! is buffered and there is space, independently of the application.
//!
//! A request may wait at the log end for `fetch.max.wait.ms`. In the Java client, partitions that are sought, resumed
//! or assigned meanwhile wait with it. Here they are fetched by extra requests until it completes, as are partitions
//! that had no buffer space when it was sent. A throttled fetcher sends no extra requests: the broker would throttle
//! their connection too, which also carries heartbeats and commits.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Offset, TopicPartition, Uuid};
use ottla_protocol::api::fetch::{FetchPartition, FetchResponse, PartitionData};
use ottla_protocol::api::fetch_references::ExtendedFetchRequest;
use tokio::time::Instant;

use super::config::ConsumerConfig;
use super::shared::{Core, Shared};
use crate::client::{CallOptions, Lane, Target};
use crate::error::{Error, Result};
use crate::state::fetch_session::{FetchSession, SessionPart};
use crate::state::fetched::Fetched;
use crate::state::metadata::{Broker, LeaderHint};

/// The last Fetch version that identifies topics by name.
const NAMES_MAX: i16 = 12;
/// How often an idle fetcher checks for partitions whose backoff has expired.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A request that has been in flight for this long is assumed to be waiting at the log end.
const WAITS_AFTER: Duration = Duration::from_millis(10);
/// This many bytes for one partition indicate a lagging consumer, for which throughput matters more than latency.
const LARGE_BYTES: usize = 128 * 1024;
/// The timeout of the request that closes a fetch session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts a fetcher for each node that has fetchable partitions and no fetcher yet.
pub(super) fn start_fetchers(shared: &Arc<Shared>) {
    let now = shared.now();
    let mut core = shared.core.lock();
    let Core { positions, fetchers, .. } = &mut *core;
    for partition in positions.partitions() {
        if let Some(from) = positions.fetch_from(partition, now)
            && fetchers.insert(from.node)
        {
            let fetcher = Fetcher { shared: Arc::clone(shared), node: from.node };
            shared.client.spawn_unboxed(fetcher.run());
        }
    }
}

/// The requested position of one partition.
#[derive(Clone, Copy)]
struct Requested {
    run: u64,
    offset: Offset,
    from_leader: bool,
}

/// The partitions to fetch next.
struct FetchPlan {
    /// The partitions in request form.
    wanted: BTreeMap<TopicPartition, (Uuid, FetchPartition)>,
    requested: HashMap<TopicPartition, Requested>,
    /// `false` if a partition was left out because enough of its data is already buffered.
    all_have_room: bool,
}

#[derive(Clone)]
struct Fetcher {
    shared: Arc<Shared>,
    node: NodeId,
}

impl Fetcher {
    async fn run(self) {
        let shared = Arc::clone(&self.shared);
        let mut session = FetchSession::default();
        let mut recheck = pin!(tokio::time::sleep(RECHECK_INTERVAL));
        let mut is_throttled = false;
        let mut waiting = None;
        while !shared.is_closed() {
            let mut room = pin!(shared.fetch.notified());
            let mut moved = pin!(shared.moved.notified());
            let FetchPlan { wanted, requested, all_have_room } = self.plan();
            if wanted.is_empty() {
                tokio::select! {
                    () = &mut room => {}
                    () = &mut recheck => recheck.as_mut().reset(Instant::now() + RECHECK_INTERVAL),
                }
                if self.is_idle() {
                    break;
                }
                continue;
            }
            let wait_ms = shared.config.fetch_max_wait_ms;
            let mut response = pin!(self.fetch(session.next(wanted), wait_ms, self.own_lane()));
            let mut extra = HashMap::new();
            let (mut waits, mut takes_long) = (false, pin!(tokio::time::sleep(WAITS_AFTER)));
            let response = loop {
                tokio::select! {
                    biased;
                    response = &mut response => break response,
                    () = &mut moved, if !is_throttled => {
                        moved.set(shared.moved.notified());
                        self.fetch_extra(&requested, &mut extra);
                    }
                    () = &mut takes_long, if !is_throttled && !all_have_room && !waits => {
                        waits = true;
                        self.fetch_extra(&requested, &mut extra);
                    }
                    () = &mut room, if waits || !extra.is_empty() => {
                        room.set(shared.fetch.notified());
                        self.fetch_extra(&requested, &mut extra);
                    }
                }
            };
            is_throttled = response.as_ref().is_ok_and(|response| response.throttle_time_ms > 0);
            let failure = response.as_ref().err();
            shared.client.attempted(
                &mut waiting,
                format_args!("fetching records from broker {}", self.node),
                failure,
            );
            match response {
                Ok(response) => self.on_response(&mut session, response, &requested),
                Err(error) => {
                    tracing::debug!(node = %self.node, %error, "fetch request failed");
                    session.failed();
                    if !error.is_retriable() {
                        self.report(&error, &requested);
                    }
                    // The preferred read replica may be down, so fetch from the leaders again.
                    shared.core.lock().positions.prefer_leaders(requested.keys());
                    shared.client.refresh_metadata();
                    tokio::time::sleep(Duration::from_millis(shared.config.retry_backoff_ms as u64)).await;
                    shared.positions_changed();
                }
            }
        }
        drop(waiting);
        self.close_session(session).await;
        shared.core.lock().fetchers.remove(&self.node);
        // A partition may have moved to this node while the fetcher was stopping.
        shared.resolve.notify_one();
    }

    /// Passes an error that retrying does not fix to the application.
    fn report(&self, error: &Error, requested: &HashMap<TopicPartition, Requested>) {
        for (partition, requested) in requested {
            self.shared.core.lock().push_error(partition.clone(), requested.run, error.clone());
        }
        self.shared.ready.notify_one();
    }

    fn own_lane(&self) -> Lane {
        Lane::Fetch(self.shared.interest.user())
    }

    /// Closes the fetch session to free its slot in the broker's cache. Best effort.
    async fn close_session(&self, mut session: FetchSession) {
        let Some(part) = session.close() else { return };
        let (session_id, session_epoch) = (part.session_id, part.session_epoch);
        let request = ExtendedFetchRequest { session_id, session_epoch, ..Default::default() };
        let options =
            CallOptions { lane: self.own_lane(), timeout: Some(CLOSE_TIMEOUT), ..Default::default() };
        if let Err(error) = self.shared.client.request_with(Target::Node(self.node), request, options).await {
            tracing::debug!(node = %self.node, %error, "failed to close the fetch session");
        }
    }

    /// Fetches the partitions that the in-flight request does not cover, without a session and without waiting for
    /// records. Each offset is requested once.
    fn fetch_extra(
        &self,
        requested: &HashMap<TopicPartition, Requested>,
        extra: &mut HashMap<TopicPartition, Requested>,
    ) {
        let FetchPlan { mut wanted, requested: mut requested_extra, .. } = self.plan();
        requested_extra.retain(|partition, new| {
            requested.get(partition).is_none_or(|old| old.run != new.run)
                && extra.get(partition).is_none_or(|old| (old.run, old.offset) != (new.run, new.offset))
        });
        wanted.retain(|partition, _| requested_extra.contains_key(partition));
        if wanted.is_empty() {
            return;
        }
        extra.extend(requested_extra.iter().map(|(partition, requested)| (partition.clone(), *requested)));
        let fetcher = self.clone();
        self.shared.client.spawn_unboxed(async move {
            let mut session = FetchSession::default();
            match fetcher.fetch(session.next_without_session(wanted), 0, Lane::Main).await {
                Ok(response) => {
                    fetcher.on_response(&mut session, response, &requested_extra);
                    fetcher.shared.fetch.notify_waiters();
                }
                // The in-flight session request handles the same failure.
                Err(error) => tracing::debug!(node = %fetcher.node, %error, "extra fetch request outside the session failed"),
            }
        });
    }

    /// Returns whether no partition is to be fetched from this node.
    fn is_idle(&self) -> bool {
        let core = self.shared.core.lock();
        let now = self.shared.now();
        let here =
            |partition| core.positions.fetch_from(partition, now).is_some_and(|from| from.node == self.node);
        !core.positions.partitions().any(here)
    }

    /// Collects the partitions that this node serves and that have buffer space.
    fn plan(&self) -> FetchPlan {
        let (shared, config) = (&self.shared, &self.shared.config);
        let metadata = shared.client.metadata();
        let now = shared.now();
        let core = shared.core.lock();
        let (mut wanted, mut requested, mut all_have_room) = (BTreeMap::new(), HashMap::new(), true);
        // Data of paused partitions may stay buffered for long, so it does not count against other partitions.
        let waiting = core.buffer.size_of(|partition| !core.positions.is_paused(partition));
        if waiting >= config.fetch_max_bytes as usize {
            return FetchPlan { wanted, requested, all_have_room: false };
        }
        for partition in core.positions.partitions() {
            let Some(from) = core.positions.fetch_from(partition, now).filter(|from| from.node == self.node)
            else {
                continue;
            };
            if core.buffer.size_of(|of| of == partition) >= config.max_partition_fetch_bytes as usize {
                all_have_room = false;
                continue;
            }
            let Some(topic) = metadata.topic(&partition.topic) else { continue };
            let leader =
                metadata.partition(&partition.topic, partition.partition).and_then(|known| known.leader);
            let fetch = FetchPartition {
                partition: partition.partition,
                current_leader_epoch: from.leader_epoch.0,
                fetch_offset: from.offset.0,
                partition_max_bytes: config.max_partition_fetch_bytes,
                ..Default::default()
            };
            wanted.insert(partition.clone(), (topic.id, fetch));
            let from_leader = leader.is_none_or(|leader| leader == from.node);
            requested
                .insert(partition.clone(), Requested { run: from.run, offset: from.offset, from_leader });
        }
        FetchPlan { wanted, requested, all_have_room }
    }

    async fn fetch(&self, part: SessionPart, max_wait_ms: i32, lane: Lane) -> Result<FetchResponse> {
        let config = &self.shared.config;
        let request = ExtendedFetchRequest {
            max_wait_ms,
            min_bytes: config.fetch_min_bytes,
            max_bytes: config.fetch_max_bytes,
            isolation_level: i8::from(config.read_committed),
            session_id: part.session_id,
            session_epoch: part.session_epoch,
            topics: part.topics,
            forgotten_topics_data: part.forgotten,
            rack_id: config.rack.clone(),
            include_delayed: config.include_delayed,
            ..Default::default()
        };
        let wait = Duration::from_millis(max_wait_ms.max(0) as u64);
        let options = CallOptions {
            lane,
            timeout: Some(config.request_timeout + wait),
            version_max: part.lacks_ids.then_some(NAMES_MAX),
        };
        self.shared.client.request_with(Target::Node(self.node), request, options).await
    }

    fn on_response(
        &self,
        session: &mut FetchSession,
        response: FetchResponse,
        requested: &HashMap<TopicPartition, Requested>,
    ) {
        let code = ErrorCode::from_wire(response.error_code);
        let topics: Vec<(Option<Arc<str>>, Vec<PartitionData>)> = response
            .responses
            .into_iter()
            .map(|topic| {
                let known = match topic.topic_id.is_zero() {
                    true => Some(Arc::from(topic.topic.as_str())),
                    false => session.topic_of(topic.topic_id).map(|partition| partition.topic.clone()),
                };
                (known, topic.partitions)
            })
            .collect();
        session.on_response(code, response.session_id);
        if !code.is_ok() {
            tracing::debug!(node = %self.node, %code, "broker rejected the fetch request");
            if !matches!(code, ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch) {
                self.shared.client.refresh_metadata();
            }
            return;
        }
        let endpoint = |id: i32| {
            let node = response.node_endpoints.iter().find(|node| node.node_id == id)?;
            let rack = node.rack.as_ref().map(|rack| Arc::from(rack.as_str()));
            Some(Broker { id: NodeId(id), host: node.host.as_str().into(), port: node.port as u16, rack })
        };
        let mut ready = false;
        for (topic, data) in topics
            .into_iter()
            .filter_map(|(topic, all)| Some((topic?, all)))
            .flat_map(|(topic, all)| all.into_iter().map(move |data| (topic.clone(), data)))
        {
            let partition = TopicPartition { topic, partition: data.partition_index };
            let Some(&requested) = requested.get(&partition) else { continue };
            let leader = &data.current_leader;
            if leader.leader_id >= 0 {
                self.shared.client.leader_hint(&LeaderHint {
                    topic: &partition.topic,
                    partition: partition.partition,
                    leader: NodeId(leader.leader_id),
                    epoch: LeaderEpoch(leader.leader_epoch),
                    endpoint: endpoint(leader.leader_id),
                });
            }
            ready |= self.on_partition_response(partition, requested, data);
        }
        if ready {
            self.shared.ready.notify_one();
        }
    }

    /// Lets the next request go out first, verifies checksums while the broker works and the records are still in this
    /// core's cache, and wakes the application last. Woken first, the application would take the core that a broker on
    /// the same machine needs.
    fn verify_and_wake(&self, fetched: &Fetched) {
        let (check, shared) = (fetched.check_ahead(), Arc::clone(&self.shared));
        self.shared.client.spawn_unboxed(async move {
            tokio::task::yield_now().await;
            check();
            shared.ready.notify_one();
        });
    }

    /// Handles one partition of a fetch response. Returns whether to wake the application now.
    fn on_partition_response(
        &self,
        partition: TopicPartition,
        requested: Requested,
        data: PartitionData,
    ) -> bool {
        let shared = &self.shared;
        let now = shared.now();
        let code = ErrorCode::from_wire(data.error_code);
        let records = data.records.and_then(|records| records.to_bytes()).unwrap_or_default();
        // Scan the batches before taking the lock, which the application needs for every batch.
        let end = Fetched::end_of(&records);
        let mut core = shared.core.lock();
        // The data belongs to an earlier run, or an extra request has already fetched it.
        if !core.positions.is_next(&partition, requested.run, requested.offset) {
            return false;
        }
        match code {
            ErrorCode::None => {
                core.positions.see_ends(
                    &partition,
                    data.high_watermark,
                    data.last_stable_offset,
                    data.log_start_offset,
                );
                if data.preferred_read_replica >= 0 {
                    let until = now + shared.config.metadata_max_age_ms;
                    core.positions.prefer(&partition, Some((NodeId(data.preferred_read_replica), until)));
                    shared.resolve.notify_one();
                }
                if records.is_empty() {
                    return false;
                }
                // Corrupt data is buffered too, so that the application gets the error in order. The partition is not
                // fetched again until then.
                match end {
                    Ok(end) => {
                        core.positions.fetched(&partition, requested.run, end.unwrap_or(requested.offset))
                    }
                    Err(_) => core.positions.failed(&partition, requested.run, Monotonic::MAX),
                }
                let ConsumerConfig { read_committed, check_crcs, .. } = shared.config;
                let aborted = read_committed.then(|| data.aborted_transactions.unwrap_or_default());
                let is_large = records.len() >= LARGE_BYTES;
                let fetched =
                    Fetched::new(partition, requested.run, requested.offset, records, aborted, check_crcs);
                if is_large {
                    self.verify_and_wake(&fetched);
                }
                core.buffer.push(fetched);
                !is_large
            }
            // A follower may lag or have a different log start offset, so let the leader decide.
            ErrorCode::OffsetOutOfRange | ErrorCode::OffsetNotAvailable | ErrorCode::ReplicaNotAvailable
                if !requested.from_leader =>
            {
                core.positions.prefer(&partition, None);
                shared.resolve.notify_one();
                false
            }
            // Retention has passed the fetch offset, but the application has yet to consume the records buffered before
            // it.
            ErrorCode::OffsetOutOfRange
                if core.positions.position(&partition).is_some_and(|at| at.offset < requested.offset) =>
            {
                core.positions.failed(&partition, requested.run, now + shared.config.retry_backoff_ms);
                shared.resolve.notify_one();
                false
            }
            ErrorCode::OffsetOutOfRange => {
                core.positions.out_of_range(
                    &partition,
                    requested.run,
                    requested.offset,
                    Shared::wall_clock(),
                );
                core.buffer.retain(|fetched| fetched.partition != partition);
                shared.resolve.notify_one();
                true
            }
            code if code.is_retriable() && code != ErrorCode::CorruptMessage => {
                tracing::debug!(%partition, %code, "fetch failed for a partition; retrying");
                core.positions.prefer(&partition, None);
                core.positions.failed(&partition, requested.run, now + shared.config.retry_backoff_ms);
                shared.client.refresh_metadata();
                shared.resolve.notify_one();
                false
            }
            code => {
                let error = Error::broker(code, Some(partition.to_string()));
                core.push_error(partition, requested.run, error);
                true
            }
        }
    }
}
