//! A replica fetcher: one connection to a leader, and a loop that fetches, verifies and writes.
//!
//! Each round sends one request with all changed partitions and makes one pass over the response. The fetcher verifies
//! the checksums and passes the bytes unchanged to the partitions' shards, with one write per partition. The next
//! request reports the written offsets to the leader. No batch is trusted before its checksum is verified, and a
//! partition's error affects only that partition.

mod references;
mod retries;

use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_metadata::broker_key;
use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Offset};
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse, PartitionData, ReplicaState};
use ottla_protocol::api::list_offsets::{EARLIEST, LATEST, ListOffsetsPartition, ListOffsetsRequest};
use ottla_protocol::{Records, Request};
use ottla_record::{Batch, BatchError};
use ottla_replication::{EpochEnd, FetchOutcome, Step};
use smallvec::SmallVec;
use tracing::{debug, info, warn};

pub use self::references::Downloads;
use self::retries::{Retry, RetryLog};
use super::fetcher_inbox::{Command, Inbox, PartitionKey};
use super::fetcher_session::{FetchLimits, FetchSession};
use super::quota::ReplicationQuotas;
use super::tiered_topics::TieredTopics;
use crate::broker::context::BrokerContext;
use crate::broker::partition::Side;
use crate::broker::partition::{
    Correction, FollowError, FollowedSlot, FollowerLog, FollowerTask, FollowerWrites, PartitionHandle,
    Replicated,
};
use crate::broker::tiering::{Restart, RestartFrom, Tiering};
use crate::negotiation;
use ottla_rpc::{NodeAddress, NodeClient, RpcError, RpcNetwork};
use ottla_runtime::{clock, loops};

/// The interval at which the quota is checked again. All throttled partitions wait until the same multiple of it, or
/// the one that is due first could take the whole quota every time.
const THROTTLED_MS: i64 = 100;

/// The initial backoff after a failure. It doubles with each further failure, up to `replica.fetch.backoff.ms`.
const BACKOFF_MS_MIN: i64 = 5;

fn backoff_ms(failures: u32, backoff_ms_max: i64) -> i64 {
    (BACKOFF_MS_MIN << failures.min(20)).min(backoff_ms_max.max(1))
}

/// Replicates partitions from one leader broker over one connection.
pub struct Fetcher {
    leader: NodeId,
    broker: Arc<BrokerContext>,
    quotas: Arc<ReplicationQuotas>,
    /// The broker's tiering, or where to report that it has none.
    tiering: Result<Arc<Tiering>, Arc<TieredTopics>>,
    session: FetchSession,
    client: Option<NodeClient>,
    inbox: Arc<Inbox>,
    /// The number of consecutive failed rounds. Only the first is logged as a warning.
    failures: u32,
    retries: RetryLog,
    /// Whether a response has included a throttled partition. The quota is checked only from then on.
    any_throttled: bool,
    writes: FollowerWrites,
    /// The partitions whose log start offsets the last response has moved.
    moved_log_starts: Vec<(PartitionKey, Arc<PartitionHandle>)>,
}

/// Why a round failed.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error("the metadata has no address for the leader")]
    Unknown,
    #[error(transparent)]
    Rpc(#[from] RpcError),
    #[error("the leader returned {0}")]
    Rejected(ErrorCode),
}

/// The outcome of a successful round.
enum Round {
    Fetched,
    /// There is no partition to fetch.
    Idle,
}

impl Fetcher {
    pub fn new(
        leader: NodeId,
        broker: Arc<BrokerContext>,
        quotas: Arc<ReplicationQuotas>,
        tiering: Result<Arc<Tiering>, Arc<TieredTopics>>,
        inbox: Arc<Inbox>,
    ) -> Self {
        Self {
            leader,
            broker,
            quotas,
            tiering,
            session: FetchSession::default(),
            client: None,
            inbox,
            failures: 0,
            retries: RetryLog::new(leader),
            any_throttled: false,
            moved_log_starts: Vec::new(),
            writes: FollowerWrites::default(),
        }
    }

    /// Fetches until the inbox is stopped. `number` distinguishes the fetchers of one leader. The one with
    /// `downloads` accepts references.
    pub async fn run(mut self, number: u32, network: Arc<RpcNetwork>, mut downloads: Option<Box<Downloads>>) {
        debug!(leader = self.leader.0, number, "starting a replica fetcher");
        while !self.inbox.is_stopped() {
            let round = match &mut downloads {
                None => self.round(&network).await,
                Some(downloads) => Box::pin(self.round_with_references(downloads, &network)).await,
            };
            match round {
                Ok(Round::Idle) => self.rest().await,
                Ok(Round::Fetched) => {
                    if std::mem::take(&mut self.failures) > 0 {
                        info!(leader = self.leader.0, "replication resumed");
                    }
                }
                Err(error) => {
                    let backoff = self.failed(&error);
                    let _ = tokio::time::timeout(backoff, self.inbox.changed.notified()).await;
                }
            }
        }
    }

    fn take(&mut self) {
        for command in self.inbox.take() {
            match command {
                Command::Follow(handle, epoch) => {
                    let needs_sync = handle.needs_sync_before_fetch();
                    let slot = self.session.follow(handle, epoch);
                    if needs_sync {
                        self.sync_first(slot);
                    }
                }
                Command::Forget(key) => self.session.forget(key),
                Command::HandOver(key, resume) => {
                    self.session.forget(key);
                    resume();
                }
                Command::LogStartStored(key, offset) => self.session.log_start_stored(key, offset),
                Command::Synced(key, offset) => self.session.synced(key, offset),
            }
        }
    }

    /// Pauses fetching of a partition until its log is synced.
    fn sync_first(&mut self, slot: FollowedSlot) {
        let Some(followed) = self.session.get(slot) else { return };
        followed.state.await_sync();
        let (inbox, key, epoch) = (Arc::clone(&self.inbox), followed.key, followed.state.leader_epoch());
        followed.handle.submit(move |partition| {
            // In a newer epoch, another fetcher may already have registered its callback.
            if partition.follower_position(epoch).is_ok() {
                partition.on_synced(Box::new(move |end| inbox.send(Command::Synced(key, end))));
            }
        });
    }

    fn limits(&self, now: Monotonic) -> FetchLimits {
        let broker = &self.broker;
        let exceeded = self.any_throttled && self.quotas.is_exceeded(broker, Side::Follower, now);
        FetchLimits {
            partition_bytes_max: broker.config.replication.fetch_bytes_max,
            throttled_until: exceeded.then(|| now + (THROTTLED_MS - now.0.rem_euclid(THROTTLED_MS))),
            node_id: broker.node_id,
        }
    }

    /// Waits for a command, or until a delayed partition is due.
    async fn rest(&mut self) {
        if self.session.is_empty() {
            self.client = None;
        }
        let due = self.session.next_due();
        tokio::select! {
            biased;
            () = self.inbox.changed.notified() => {}
            () = sleep_until(due), if due.is_some() => {}
        }
    }

    fn backoff_ms(&self) -> i64 {
        self.broker.config.replication.fetch_backoff_ms.into()
    }

    /// Drops the connection and the session after a failed round. Returns the backoff before the next attempt.
    fn failed(&mut self, error: &RoundError) -> Duration {
        if self.client.take().is_some() && matches!(error, RoundError::Rpc(RpcError::Io(_))) {
            self.broker.lost_leaders.lose(self.leader);
        }
        self.session.reset();
        if let RoundError::Rpc(error) = error {
            negotiation::log_if_unsendable(&self.leader, "Fetch", error);
        }
        // A failed authentication has been logged already.
        let is_logged = matches!(error, RoundError::Rpc(error) if error.is_authentication());
        match self.failures {
            0 if !is_logged => warn!(leader = self.leader.0, %error, "cannot fetch from the leader"),
            _ => debug!(leader = self.leader.0, %error, "still cannot fetch from the leader"),
        }
        self.failures = self.failures.saturating_add(1);
        Duration::from_millis(backoff_ms(self.failures, self.backoff_ms()) as u64)
    }

    /// Sends a request unless one is in flight, and processes the response to the oldest request. Commands that arrive
    /// during the wait trigger another request immediately.
    async fn round(&mut self, network: &RpcNetwork) -> Result<Round, RoundError> {
        self.take();
        let is_waiting = self.client.as_ref().is_some_and(|client| client.in_flight() > 0);
        if !is_waiting {
            let Some(request) = self.next_request() else { return Ok(Round::Idle) };
            self.send(network, request, identity).await?;
        } else if let Some(request) = self.pipelined_request() {
            self.send(network, request, identity).await?;
        }
        let response = loop {
            let due = self.session.next_due();
            let Some(client) = &mut self.client else { return Err(RoundError::Unknown) };
            let may_send = self.session.is_open() && client.in_flight() == 1;
            tokio::select! {
                biased;
                response = client.receive::<FetchRequest>() => break response?,
                () = self.inbox.changed.notified(), if may_send => {}
                () = sleep_until(due), if may_send && due.is_some() => {}
            }
            self.take();
            if let Some(request) = self.pipelined_request() {
                self.send(network, request, identity).await?;
            }
        };
        self.session.on_response(response.error_code, response.session_id).map_err(RoundError::Rejected)?;
        self.apply_response(response).await?;
        Ok(Round::Fetched)
    }

    /// Returns a request to pipeline after the one in flight, if the session has changed since that one was sent.
    fn pipelined_request(&mut self) -> Option<FetchRequest> {
        let has_news = self.session.is_open() && self.session.has_news(clock::steady());
        if has_news { self.next_request() } else { None }
    }

    fn next_request(&mut self) -> Option<FetchRequest> {
        let now = clock::steady();
        let limits = self.limits(now);
        let mut request = self.session.next_request(now, limits)?;
        let config = &self.broker.config.replication;
        request.replica_state =
            ReplicaState { replica_id: self.broker.node_id.0, replica_epoch: self.broker.epoch().0 };
        request.max_wait_ms = config.fetch_wait_ms_max;
        request.min_bytes = config.fetch_bytes_min;
        request.max_bytes = config.fetch_response_bytes_max;
        Some(request)
    }

    /// Sends a request in the leader's version, with the tagged fields that `extend` adds.
    async fn send<R: Request>(
        &mut self,
        network: &RpcNetwork,
        mut request: FetchRequest,
        extend: impl FnOnce(FetchRequest) -> R,
    ) -> Result<(), RoundError> {
        let has_moved = self.inbox.seat.take_move() || self.client.is_none();
        let client = match &mut self.client {
            Some(client) => client,
            empty => {
                let client = connect(&self.broker, self.leader, network).await?;
                self.broker.lost_leaders.reach(self.leader);
                empty.insert(client)
            }
        };
        if has_moved {
            client.move_here(self.broker.network_threads.pool(&self.inbox.seat));
        }
        let version = client.version_of(R::KEY).ok_or(RpcError::UnsupportedVersion(R::KEY))?;
        negotiation::fetch(&mut request, version);
        client.send_version(&extend(request), version)?;
        Ok(client.flush().await?)
    }

    /// Passes the fetched data to the shards and waits until it is written.
    async fn apply_response(&mut self, response: FetchResponse) -> Result<(), RoundError> {
        let now = clock::steady();
        let mut out_of_range = Vec::new();
        for topic in response.responses {
            for data in topic.partitions {
                let key = (topic.topic_id, data.partition_index);
                self.apply_partition(key, data, now, &mut out_of_range);
            }
        }
        self.write().await;
        let mut result = Ok(());
        for slot in out_of_range {
            if result.is_ok() {
                result = self.find_range(slot).await;
            }
            if result.is_err() {
                self.back_off(slot);
            }
        }
        result
    }

    /// Runs the queued shard tasks, and applies their results.
    async fn write(&mut self) {
        self.writes.run().await;
        while let Some((slot, result)) = self.writes.next_result() {
            self.written(slot, result);
        }
        if !self.moved_log_starts.is_empty() {
            self.store_log_starts();
        }
    }

    /// Makes the new log start offsets durable, while the fetcher continues.
    #[cold]
    fn store_log_starts(&mut self) {
        let (moved, inbox) = (std::mem::take(&mut self.moved_log_starts), Arc::clone(&self.inbox));
        tokio::spawn(loops::run_long(move || {
            for (key, handle) in moved {
                let offset = handle.log_start_offset();
                match handle.view().store_log_start() {
                    Ok(()) => inbox.send(Command::LogStartStored(key, offset)),
                    Err(error) => {
                        warn!(partition = %handle.name, %error, "cannot store the log start offset")
                    }
                }
            }
        }));
    }

    /// Delays the next fetch of a partition by the backoff.
    fn back_off(&mut self, slot: FollowedSlot) {
        let backoff_ms = self.backoff_ms();
        if let Some(followed) = self.session.get(slot) {
            followed.state.fail(clock::steady(), backoff_ms);
        }
    }

    /// Backs off, and logs the cause if the partition keeps failing.
    fn retry(&mut self, slot: FollowedSlot, cause: Retry) {
        self.back_off(slot);
        if let Some(followed) = self.session.get(slot) {
            self.retries.report(followed, cause);
        }
    }

    /// Queues the shard task that applies one partition's response data, if any is needed.
    fn apply_partition(
        &mut self,
        key: PartitionKey,
        data: PartitionData,
        now: Monotonic,
        out_of_range: &mut Vec<FollowedSlot>,
    ) {
        let (leader, backoff_ms) = (self.leader.0, self.backoff_ms());
        let Some(followed) = self.session.find_if_current(&key) else { return };
        let ((epoch, offset), slot) = (followed.asked, followed.slot);
        let name = &followed.handle.name;
        if followed.handle.is_throttled(Side::Follower) {
            self.any_throttled = true;
            let bytes = data.records.as_ref().map_or(0, Records::len) as u64;
            self.quotas.record(Side::Follower, bytes, now);
        }
        let outcome = match ErrorCode::from_wire(data.error_code) {
            ErrorCode::None if data.diverging_epoch.epoch >= 0 || data.diverging_epoch.end_offset >= 0 => {
                FetchOutcome::Diverging(EpochEnd {
                    epoch: LeaderEpoch(data.diverging_epoch.epoch),
                    end: Offset(data.diverging_epoch.end_offset),
                })
            }
            ErrorCode::None => FetchOutcome::Records,
            error => FetchOutcome::Failed(error),
        };
        let Some(step) = followed.state.on_response((epoch, offset), outcome, now, backoff_ms) else {
            return;
        };
        let has_moved = matches!(step, Step::Retry(ErrorCode::OffsetMovedToTieredStorage));
        let may_skip = matches!(step, Step::Append) && offset == followed.handle.log_start_offset();
        if has_moved || may_skip && data.records.as_ref().is_some_and(|it| !it.is_empty()) {
            match restart(&self.tiering, &self.broker, &followed.handle, (self.leader, epoch), has_moved) {
                Restart::At(start) => {
                    let task = FollowerTask::Correct(epoch, Correction::Tiered(start));
                    return self.writes.push(&followed.handle, slot, task);
                }
                Restart::Pending if may_skip => {
                    self.retry(slot, Retry::AwaitsTier);
                    return self.session.touch(slot);
                }
                Restart::Pending | Restart::Failed => {}
            }
        }
        match step {
            Step::Append => match batches(data.records.as_ref(), epoch) {
                Ok(batches) if batches.is_empty() && has_batch(data.records.as_ref()) => {
                    self.retry(slot, Retry::LaterBatch);
                    self.session.touch(slot);
                }
                Ok(batches) => self.writes.push(
                    &followed.handle,
                    slot,
                    FollowerTask::Append(Replicated {
                        epoch,
                        batches,
                        high_watermark: Offset(data.high_watermark),
                        log_start: Offset(data.log_start_offset),
                    }),
                ),
                Err(error) => {
                    warn!(partition = %name, leader, %offset, %error, "rejecting a corrupt batch from the leader");
                    followed.state.fail(now, backoff_ms);
                    self.session.touch(slot);
                }
            },
            Step::Truncate(end) => self.writes.push(
                &followed.handle,
                slot,
                FollowerTask::Correct(epoch, Correction::Diverged(end, Offset(data.log_start_offset))),
            ),
            Step::AskForEnds => {
                out_of_range.push(slot);
            }
            Step::Retry(error) => {
                self.retries.report(followed, Retry::Rejected(error));
                self.session.touch(slot);
            }
            Step::Stop => {
                info!(partition = %name, leader, epoch = epoch.0, "the leader has a newer epoch: waiting for metadata");
                self.session.touch(slot);
            }
        }
    }

    /// Updates a partition's fetch state with the result of its shard task.
    fn written(&mut self, slot: FollowedSlot, result: Result<FollowerLog, FollowError>) {
        let (leader, backoff_ms) = (self.leader.0, self.backoff_ms());
        let Some(followed) = self.session.get(slot) else { return };
        match result {
            Ok(log) => {
                let moved =
                    followed.state.offset() != log.end || followed.state.last_epoch() != log.last_epoch;
                followed.state.advance(log.end, log.last_epoch);
                if followed.has_log_start_moved() {
                    self.moved_log_starts.push((followed.key, followed.handle.clone()));
                }
                if moved {
                    // A download is appended even during a wait for a sync, whose offset is then too low to end it.
                    if log.is_durable {
                        followed.state.synced(log.end);
                    }
                    self.session.touch(slot);
                }
                if !log.is_durable {
                    self.sync_first(slot);
                }
                return;
            }
            // These errors are not logged here. They were logged when they began, and `cluster health` names them.
            Err(FollowError::DiskFull(log) | FollowError::Outdated(log)) => {
                self.written(slot, Ok(log));
                self.back_off(slot);
            }
            // The metadata has changed. A command will follow with the new assignment.
            Err(FollowError::Fenced) => followed.state.stop(),
            Err(error) if followed.handle.view().is_offline() => {
                warn!(partition = %followed.handle.name, leader, %error, "stopping replication: log is offline");
                followed.state.stop();
            }
            Err(error) => {
                warn!(partition = %followed.handle.name, leader, %error, "cannot apply the leader's fetch response");
                followed.state.fail(clock::steady(), backoff_ms);
            }
        }
        self.session.touch(slot);
    }

    /// Handles a fetch offset that is out of range: truncates the log to the leader's log end offset, or restarts it at
    /// the leader's log start offset.
    async fn find_range(&mut self, slot: FollowedSlot) -> Result<(), RoundError> {
        let Some(followed) = self.session.get(slot) else { return Ok(()) };
        let (handle, epoch) = (Arc::clone(&followed.handle), followed.state.leader_epoch());
        let (log_end, last_epoch) = (followed.state.offset(), followed.state.last_epoch());
        let found = match self.list_offset(&handle, epoch, LATEST).await? {
            Ok(leader_end) if leader_end < log_end => {
                Ok(FollowerTask::Correct(epoch, Correction::EndsAt(leader_end)))
            }
            Ok(_) => self.list_offset(&handle, epoch, EARLIEST).await?.map(|leader_start| {
                if leader_start > log_end {
                    FollowerTask::Correct(epoch, Correction::BeginsAt(leader_start))
                } else {
                    FollowerTask::Position(epoch)
                }
            }),
            Err(error) => Err(error),
        };
        match found {
            Ok(task) => {
                let is_in_range = matches!(task, FollowerTask::Position(_));
                self.writes.push(&handle, slot, task);
                self.write().await;
                if is_in_range {
                    self.retry(slot, Retry::UnknownEpoch(last_epoch));
                }
            }
            Err(error) => self.retry(slot, Retry::NoOffsets(error)),
        }
        self.session.touch(slot);
        Ok(())
    }

    async fn list_offset(
        &mut self,
        handle: &PartitionHandle,
        epoch: LeaderEpoch,
        timestamp: i64,
    ) -> Result<Result<Offset, ErrorCode>, RoundError> {
        let partition = ListOffsetsPartition {
            partition_index: handle.name.partition,
            current_leader_epoch: epoch.0,
            timestamp,
        };
        let request = ListOffsetsRequest::of(self.broker.node_id.0, [(&*handle.name.topic, partition)]);
        let Some(client) = &mut self.client else { return Err(RoundError::Unknown) };
        // The response to an in-flight fetch arrives first and is discarded. Resetting the session refetches its data.
        if client.in_flight() > 0 {
            self.session.reset();
        }
        let response = client.call(&request).await?;
        let outcome = response.topics.iter().flat_map(|topic| &topic.partitions).next();
        Ok(match outcome.map(|outcome| (outcome.offset, outcome.error_code)) {
            Some((offset, 0)) => Ok(Offset(offset)),
            Some((_, code)) => Err(ErrorCode::from_wire(code)),
            None => Err(ErrorCode::UnknownServerError),
        })
    }
}

/// Returns where a follower continues if the leader `has_moved` its next records to the tier. An empty follower may
/// also skip tiered records that the leader still has (KIP-1023).
#[cold]
fn restart(
    tiering: &Result<Arc<Tiering>, Arc<TieredTopics>>,
    broker: &BrokerContext,
    partition: &PartitionHandle,
    leader: (NodeId, LeaderEpoch),
    has_moved: bool,
) -> Restart {
    let view = partition.view();
    let skips_all = view.is_tiered()
        && view.log_end_offset() == view.log_start_offset()
        && broker.layers().get(broker_key!("follower.fetch.last.tiered.offset.enable"));
    match tiering {
        Ok(tiering) if skips_all => tiering.restart(partition, leader, RestartFrom::LastTiered),
        Ok(tiering) if has_moved => tiering.restart(partition, leader, RestartFrom::LocalStart),
        Err(topics) if has_moved => {
            topics.offset_moved(partition, leader.0);
            Restart::Failed
        }
        _ => Restart::Failed,
    }
}

async fn sleep_until(due: Option<Monotonic>) {
    let delay_ms = due.map_or(0, |due| (due - clock::steady()).max(1));
    tokio::time::sleep(Duration::from_millis(delay_ms as u64)).await;
}

/// Returns the complete batches of a response up to leader epoch `epoch`, with their checksums verified. Batches from a
/// later epoch are fetched again once this follower has learned of that epoch.
fn batches(records: Option<&Records>, epoch: LeaderEpoch) -> Result<SmallVec<Batch, 1>, BatchError> {
    let mut rest = match records {
        Some(Records::Bytes(bytes)) => bytes.clone(),
        _ => Bytes::new(),
    };
    let mut batches = SmallVec::new();
    while let Some((batch, after)) = Batch::split_first(&rest)? {
        if batch.header.leader_epoch > epoch {
            break;
        }
        batch.verify_crc()?;
        batches.push(batch);
        rest = after;
    }
    Ok(batches)
}

/// Returns whether a response has a complete batch.
fn has_batch(records: Option<&Records>) -> bool {
    matches!(records, Some(Records::Bytes(bytes)) if matches!(Batch::split_first(bytes), Ok(Some(_))))
}

async fn connect(
    broker: &BrokerContext,
    leader: NodeId,
    network: &RpcNetwork,
) -> Result<NodeClient, RoundError> {
    let config = &broker.config;
    let address = {
        let image = broker.image();
        let registration = image.cluster.broker(leader).ok_or(RoundError::Unknown)?;
        let listener = registration.listener(&config.inter_broker_listener).ok_or(RoundError::Unknown)?;
        NodeAddress { host: listener.host.to_string(), port: listener.port }
    };
    let timeout = Duration::from_millis(config.replication.socket_timeout_ms.max(1) as u64);
    let client_id = format!("broker-{}-fetcher", broker.node_id);
    Ok(crate::security::connect(network, &address, &client_id, timeout).await?)
}
