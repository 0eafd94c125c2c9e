//! The share consumer (KIP-932). Members of a share group read the same partitions, and acknowledge single records.
//!
//! Heartbeats run on the client's I/O thread. Fetches start only inside [`ShareConsumer::poll`], because a fetched
//! record is locked for this member and its lock expires.

mod transport;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_model::{Monotonic, NodeId, Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::transport::Transport;
use super::command::Command;
use super::config::ConsumerConfig;
use super::shared::{Notice, Polling, Shared};
use super::subscription::{TopicErrors, checked_topics};
use super::{RecordRef, Records, heartbeat};
use crate::client::{Client, random_member_id};
use crate::config::ClientConfig;
use crate::error::{Error, Result};
use crate::state::metadata::Metadata;
use crate::state::modern_membership::ModernMembership;
use crate::state::share::acknowledgements::{Acknowledgement, AcknowledgementResult};
use crate::state::share::acquired::Acquired;
use crate::state::share::deliveries::{AcknowledgementMode, Deliveries};
use crate::state::share::sessions::{AcquireMode, Partitions, SessionConfig, Sessions};

type Callback = Box<dyn FnMut(&AcknowledgementResult) + Send>;

/// A member of a share group, which uses topics as work queues.
///
/// Each record is locked for one member at a time, for the group's `share.record.lock.duration.ms`. A record that is
/// neither accepted nor rejected by then is delivered again, so delivery is at least once and not in offset order.
///
/// ```no_run
/// use std::time::Duration;
///
/// use ottla_client::{ClientConfig, ShareConsumer};
///
/// async fn work() -> ottla_client::Result<()> {
///     let config = ClientConfig::builder("localhost:9092").group("workers").build()?;
///     let mut consumer = ShareConsumer::new(&config)?;
///     consumer.subscribe(["jobs"])?;
///     loop {
///         for record in &consumer.poll(Duration::from_secs(1)).await? {
///             println!("{:?}, delivery {:?}", record.value(), record.delivery_count());
///         }
///     }
/// }
/// ```
///
/// # Acknowledgements
/// By default, the next [`Self::poll`] or [`Self::commit`] accepts all records of the last poll. With
/// `share.acknowledgement.mode=explicit`, pass each record to [`Self::acknowledge`] before the next poll. Closing or
/// dropping the consumer releases the records that are not acknowledged.
pub struct ShareConsumer {
    shared: Arc<Shared>,
    transport: Arc<Transport>,
    acquire_mode: AcquireMode,
    topics: Vec<Arc<str>>,
    topic_errors: TopicErrors,
    assignment: BTreeSet<TopicPartition>,
    /// The assigned partitions by leader, and the metadata from which they were derived.
    leaders: BTreeMap<NodeId, Partitions>,
    leaders_of: Arc<Metadata>,
    /// The response from which records are currently taken.
    current: Option<Acquired>,
    /// An error that occurred after a poll had already taken records. The next poll returns it.
    deferred: Option<Error>,
    deliveries: Deliveries,
    /// The mutex is never locked: it makes the consumer `Sync`.
    callback: Mutex<Option<Callback>>,
}

impl std::fmt::Debug for ShareConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShareConsumer").field("client", &self.shared.client).finish_non_exhaustive()
    }
}

impl ShareConsumer {
    /// Creates a share consumer with its own connections. It joins its group when it polls with a subscription.
    ///
    /// # Errors
    /// [`Error::Config`] if `group.id` is not set, or if a config is set that does not apply to share groups, such as
    /// `auto.offset.reset`. [`Error::Invalid`] if `bootstrap.controllers` is set.
    pub fn new(config: &ClientConfig) -> Result<Self> {
        Self::with_client(Client::new(config)?, config)
    }

    /// Creates a share consumer that shares the connections and metadata of `client`. Fails like [`Self::new`].
    pub fn with_client(client: Client, config: &ClientConfig) -> Result<Self> {
        client.check_brokers()?;
        let (consumer, group) = ConsumerConfig::for_share_group(config)?;
        let acquire_mode = match config.text("share.acquire.mode").eq_ignore_ascii_case("record_limit") {
            true => AcquireMode::RecordLimit,
            false => AcquireMode::BatchOptimized,
        };
        let mode = match config.text("share.acknowledgement.mode") {
            "explicit" => AcknowledgementMode::Explicit,
            _ => AcknowledgementMode::Implicit,
        };
        let member_id = random_member_id();
        let sessions = Sessions::new(SessionConfig {
            group_id: group.group_id.clone(),
            member_id: member_id.clone(),
            acquire_mode,
            max_wait_ms: consumer.fetch_max_wait_ms,
            min_bytes: consumer.fetch_min_bytes,
            max_bytes: consumer.fetch_max_bytes,
            max_records: consumer.max_poll_records as i32,
            check_crcs: consumer.check_crcs,
            retry_backoff_ms: consumer.retry_backoff_ms,
        });
        let (sender, commands) = mpsc::unbounded_channel();
        let shared = Shared::new(client, consumer, Some(sender));
        let membership = ModernMembership::new(group, None, member_id);
        shared.client.spawn(heartbeat::run(Arc::clone(&shared), membership, commands));
        Ok(Self {
            transport: Arc::new(Transport { shared: Arc::clone(&shared), sessions: Mutex::new(sessions) }),
            shared,
            acquire_mode,
            topics: Vec::new(),
            topic_errors: TopicErrors::default(),
            assignment: BTreeSet::new(),
            leaders: BTreeMap::new(),
            leaders_of: Arc::default(),
            current: None,
            deferred: None,
            deliveries: Deliveries::new(mode),
            callback: Mutex::new(None),
        })
    }

    /// Subscribes to topics, replacing the previous subscription.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `topics` is empty, or a name is empty or longer than 32767 bytes.
    pub fn subscribe<T: AsRef<str>>(&mut self, topics: impl IntoIterator<Item = T>) -> Result<()> {
        self.set_topics(checked_topics(topics)?);
        Ok(())
    }

    /// Sends the explicit acknowledgements, releases all other records, and leaves the group.
    ///
    /// # Errors
    /// Like [`Self::close`]. The consumer is unsubscribed even then.
    pub async fn unsubscribe(&mut self) -> Result<()> {
        self.set_topics(Vec::new());
        self.set_assignment(BTreeSet::clear);
        self.close_sessions().await
    }

    fn set_topics(&mut self, topics: Vec<Arc<str>>) {
        self.shared.interest.want_only(topics.iter().cloned());
        self.shared.send_command(Command::Subscribe(topics.clone()));
        self.topics = topics;
        self.leaders_of = Arc::default();
    }

    /// Returns the partitions from which this member fetches. Other members may have the same ones.
    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.assignment.clone()
    }

    /// Returns how long a fetched record stays locked for this member, or `None` before the first fetch response.
    pub fn acquisition_lock_timeout(&self) -> Option<Duration> {
        self.transport.sessions.lock().lock_timeout_ms().map(|timeout| Duration::from_millis(timeout as u64))
    }

    /// Sets a callback for the results of all acknowledgements, replacing any earlier one. It runs inside the methods
    /// that send acknowledgements. Without a callback, the failures that no method returns are logged.
    pub fn set_acknowledgement_callback(
        &mut self,
        callback: impl FnMut(&AcknowledgementResult) + Send + 'static,
    ) {
        *self.callback.get_mut() = Some(Box::new(callback));
    }

    /// Sends the acknowledgements of the last poll, and returns the next records, or none if `timeout` expires first.
    ///
    /// Returns at most `max.poll.records` new records with `share.acquire.mode=record_limit`, and otherwise continues
    /// to the end of a batch. [Renewed](Acknowledgement::Renew) records are returned again, and nothing is fetched
    /// until they have a final acknowledgement.
    ///
    /// # Errors
    /// The consumer can be polled again after any error but [`Error::Closed`].
    ///
    /// - [`Error::Invalid`] without a subscription, or if a record of the last poll lacks its explicit acknowledgement.
    /// - [`Error::Broker`] for a non-retriable error from the coordinator or a leader. It is
    ///   [unsupported](Error::is_unsupported) if the cluster has no share groups.
    /// - [`Error::Authentication`] if a connection is rejected.
    /// - [`Error::Malformed`] for a corrupt batch. Its records are released.
    ///
    /// # Cancel safety
    /// Dropping the future loses no records.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Records> {
        tokio::task::consume_budget().await;
        if self.topics.is_empty() {
            return Err(Error::invalid("cannot poll a share consumer that has no subscription"));
        }
        self.deliveries.check_acknowledged()?;
        let shared = Arc::clone(&self.shared);
        let (_polling, begun) = (Polling::begin(&shared, timeout), Instant::now());
        let mut metadata = shared.client.subscribe_metadata();
        let mut rejections = shared.client.subscribe_rejections();
        loop {
            let ready = shared.ready.notified();
            self.queue_acknowledgements();
            let taken = self.next_records();
            if !taken.as_ref().is_ok_and(Records::is_empty) {
                self.transport.send(Sessions::flush);
                return taken;
            }
            let retry_at = self.fetch();
            let left = timeout.saturating_sub(begun.elapsed());
            if left.is_zero() {
                return taken;
            }
            let woken = async {
                tokio::select! {
                    biased;
                    () = ready => {}
                    Ok(()) = metadata.changed() => {}
                    Ok(()) = rejections.changed() => {}
                }
            };
            shared.client.timeout(left.min(shared.time_until(retry_at)), woken).await;
        }
    }

    /// Handles everything that has arrived, and returns the records or the error for the application.
    fn next_records(&mut self) -> Result<Records> {
        if self.shared.is_closed() {
            return Err(Error::Closed);
        }
        self.report_results().iter().for_each(|result| self.log_failure(result));
        self.process_notices()?;
        self.topic_errors.check(&self.shared.client, || self.topics.iter().cloned().collect())?;
        if let Some(error) = self.deferred.take().or_else(|| self.transport.sessions.lock().take_error()) {
            return Err(error);
        }
        let records = self.take()?;
        if records.is_empty() {
            self.shared.check_authentication()?;
        }
        Ok(records)
    }

    fn process_notices(&mut self) -> Result<()> {
        loop {
            let Some(notice) = self.shared.core.lock().notices.pop_front() else { return Ok(()) };
            match notice {
                Notice::Failed(error) => return Err(error),
                Notice::Assign(added, _) => self.set_assignment(|assignment| assignment.extend(added)),
                // Records that were acquired from these partitions stay locked, and can still be acknowledged.
                Notice::Revoke(gone) | Notice::Lose(gone) => {
                    self.set_assignment(|assignment| assignment.retain(|of| gone.binary_search(of).is_err()));
                    self.shared.send_command(Command::Released);
                }
            }
        }
    }

    fn set_assignment(&mut self, change: impl FnOnce(&mut BTreeSet<TopicPartition>)) {
        change(&mut self.assignment);
        self.leaders_of = Arc::default();
    }

    /// Takes the renewed records and the buffered ones.
    fn take(&mut self) -> Result<Records> {
        let mut records = Records { batches: self.deliveries.take_renewed() };
        let (now, mut left) = (self.shared.now(), self.shared.config.max_poll_records);
        self.current.take_if(|current| !self.transport.sessions.lock().is_held(now, current));
        while left > 0 {
            let next = self.current.take().or_else(|| self.transport.sessions.lock().take_acquired(now));
            let Some(mut current) = next else { break };
            let max = if self.acquire_mode == AcquireMode::RecordLimit { left } else { usize::MAX };
            let Some(taken) = self.deliveries.deliver(&mut current, max).transpose() else { continue };
            self.current = Some(current);
            match taken {
                Ok(batch) => {
                    left = left.saturating_sub(batch.len());
                    records.batches.push(batch);
                }
                Err(error) if records.is_empty() => return Err(error),
                Err(error) => {
                    self.deferred = Some(error);
                    break;
                }
            }
        }
        Ok(records)
    }

    /// Sends the fetches that are due, with the acknowledgements. Returns when the next backoff ends.
    fn fetch(&mut self) -> Monotonic {
        self.queue_acknowledgements();
        self.find_leaders();
        let (now, mut retry_at) = (self.shared.now(), None);
        self.transport.send(|sessions| {
            retry_at = sessions.next_retry(now);
            if self.deliveries.holds_records() {
                sessions.flush()
            } else {
                sessions.fetch(now, &self.leaders)
            }
        });
        retry_at.unwrap_or(Monotonic::MAX)
    }

    /// Groups the assigned partitions by leader, if the metadata or the assignment has changed.
    fn find_leaders(&mut self) {
        let metadata = self.shared.client.metadata();
        if Arc::ptr_eq(&self.leaders_of, &metadata) {
            return;
        }
        self.leaders.clear();
        for partition in self.assignment.iter().filter(|of| self.topics.contains(&of.topic)) {
            let leader =
                metadata.partition(&partition.topic, partition.partition).and_then(|known| known.leader);
            match leader.zip(metadata.topic(&partition.topic)) {
                Some((leader, topic)) => {
                    self.leaders
                        .entry(leader)
                        .or_default()
                        .insert((topic.id, partition.partition), partition.clone());
                }
                None => self.shared.client.poll_for_missing_metadata(),
            }
        }
        self.leaders_of = metadata;
    }

    /// Sets the acknowledgement of a record. It is sent by the next poll or commit, and can be changed until then.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless `share.acknowledgement.mode` is `explicit`, or if the consumer no longer holds the
    /// record: its final acknowledgement was sent, or its renewal failed.
    pub fn acknowledge(&mut self, record: &RecordRef<'_>, acknowledgement: Acknowledgement) -> Result<()> {
        self.acknowledge_offset(record.topic_partition(), record.offset(), acknowledgement)
    }

    /// Sets the acknowledgement of the record at an offset. See [`Self::acknowledge`], also for the errors.
    pub fn acknowledge_offset(
        &mut self,
        partition: &TopicPartition,
        offset: Offset,
        acknowledgement: Acknowledgement,
    ) -> Result<()> {
        self.deliveries.acknowledge(partition, offset, acknowledgement)
    }

    /// Sends the acknowledgements, and waits up to `default.api.timeout.ms` for them and any that are in flight. In the
    /// implicit mode, it first accepts the records of the last poll.
    ///
    /// Returns the result for each partition. A failed acknowledgement is not retried, and its record may be delivered
    /// again. INVALID_RECORD_STATE means that a lock had expired. NOT_LEADER_OR_FOLLOWER, SHARE_SESSION_NOT_FOUND and
    /// [`Error::Disconnected`] mean that the locks ended with the leadership or the connection.
    ///
    /// # Errors
    /// [`Error::Closed`] if the client is closed.
    ///
    /// # Cancel safety
    /// If the future is dropped, the acknowledgements are still sent, and a later call reports their results.
    pub async fn commit(&mut self) -> Result<BTreeMap<TopicPartition, Result<()>>> {
        self.queue_acknowledgements();
        self.transport.send(Sessions::flush);
        self.wait_for(self.shared.client.api_timeout(), |sessions| sessions.unconfirmed().is_empty()).await
    }

    /// Sends the acknowledgements like [`Self::commit`] without waiting. The
    /// [callback](Self::set_acknowledgement_callback) receives the results.
    pub fn commit_async(&mut self) {
        self.queue_acknowledgements();
        self.transport.send(Sessions::flush);
        self.report_results().iter().for_each(|result| self.log_failure(result));
    }

    fn queue_acknowledgements(&mut self) {
        let mut sessions = self.transport.sessions.lock();
        self.deliveries.drain(|source, run| sessions.acknowledge(source, run));
    }

    /// Waits until `is_done`, and returns the first failure or else the success of each partition's acknowledgements.
    async fn wait_for(
        &mut self,
        timeout: Duration,
        is_done: fn(&Sessions) -> bool,
    ) -> Result<BTreeMap<TopicPartition, Result<()>>> {
        let (shared, transport) = (&self.shared, &self.transport);
        let done = async {
            while !is_done(&transport.sessions.lock()) {
                shared.ready.notified().await;
            }
        };
        shared.client.timeout(timeout, done).await;
        if shared.client.is_closed() {
            return Err(Error::Closed);
        }
        let late =
            || Err(Error::TimedOut { what: "acknowledging records".into(), after: timeout, last: None });
        let unconfirmed = transport.sessions.lock().unconfirmed();
        let mut results: BTreeMap<_, _> =
            unconfirmed.into_iter().map(|partition| (partition, late())).collect();
        for AcknowledgementResult { partition, result, .. } in self.report_results() {
            let first = results.entry(partition).or_insert(Ok(()));
            if first.is_ok() {
                *first = result;
            }
        }
        Ok(results)
    }

    /// Passes the results that have arrived to the callback, and returns them.
    fn report_results(&mut self) -> Vec<AcknowledgementResult> {
        let results = self.transport.sessions.lock().take_results();
        results.iter().for_each(|result| self.deliveries.on_result(result));
        if let Some(callback) = self.callback.get_mut() {
            results.iter().for_each(callback);
        }
        results
    }

    fn log_failure(&mut self, result: &AcknowledgementResult) {
        if let (Err(error), None) = (&result.result, self.callback.get_mut()) {
            let (partition, error) = (&result.partition, error.to_string());
            tracing::warn!(%partition, error, "failed to acknowledge records; they may be delivered again");
        }
    }

    /// Sends the explicit acknowledgements, releases all other records, and leaves the group, which it tries for up to
    /// 10 seconds. In the implicit mode, the records of the last poll are released too, so call [`Self::commit`] first
    /// if they were processed.
    ///
    /// # Errors
    /// The first failure of an acknowledgement, for which it waits up to 10 seconds. The consumer is closed even then.
    pub async fn close(mut self) -> Result<()> {
        let acknowledged = self.close_sessions().await;
        // A broker that has not responded releases the records when it sees the connection close.
        self.shared.client.close_lane(self.transport.lane());
        if let Some(left) = self.shared.close() {
            let _ = left.await;
        }
        acknowledged
    }

    async fn close_sessions(&mut self) -> Result<()> {
        self.release_all();
        self.wait_for(self.shared.config.close_timeout, Sessions::is_closed).await?.into_values().collect()
    }

    /// Starts to close the sessions. Their last requests carry the explicit acknowledgements.
    fn release_all(&mut self) {
        (self.current, self.deferred) = (None, None);
        self.transport.send(|sessions| {
            self.deliveries.abandon(|source, run| sessions.acknowledge(source, run));
            sessions.close();
            sessions.flush()
        });
    }
}

impl Drop for ShareConsumer {
    fn drop(&mut self) {
        // The requests and the heartbeat task continue on the client's thread.
        self.release_all();
        drop(self.shared.close());
    }
}
