//! The consumer. It reads manually assigned partitions, or its share of a consumer group's partitions.
//!
//! A [`Consumer`] belongs to one task of the application. Fetching and heartbeats run on the client's I/O thread and
//! continue while the application processes records. Everything that involves the application, including rebalance
//! callbacks, happens inside [`Consumer::poll`]. Records are returned in batches that share the receive buffers.

mod command;
mod committed;
mod config;
mod fetcher;
mod group;
mod heartbeat;
mod leave;
mod listener;
mod offsets;
mod records;
mod share;
mod shared;
mod stream;
mod subscription;
mod transactional;

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use ottla_model::{Millis, Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::mpsc;

pub use self::committed::Committed;
use self::config::{ConsumerConfig, Protocol};
use self::listener::{Change, Listener};
pub use self::listener::{Rebalance, RebalanceListener};
pub use self::offsets::OffsetAndTimestamp;
pub use self::records::{Records, RecordsIter};
pub use self::share::ShareConsumer;
pub(crate) use self::shared::check_offset;
use self::shared::{Notice, Polling, Shared, check_assigned};
pub use self::stream::RecordStream;
use self::subscription::{Subscription, TopicErrors};
pub use self::transactional::GroupMetadata;
use crate::client::{Client, random_member_id};
use crate::config::ClientConfig;
use crate::error::{Error, Result};
pub use crate::position::Position;
use crate::state::fetched::Fetched;
pub use crate::state::fetched::{ConsumerRecord, EncodedBatch, RecordBatch, RecordRef, RecordRefs};
use crate::state::membership::Membership;
use crate::state::modern_membership::ModernMembership;
pub use crate::state::reset_policy::{OffsetSpec, ResetPolicy};
pub use crate::state::share::acknowledgements::{Acknowledgement, AcknowledgementResult};

/// The timeout of each poll in an open-ended wait, for a consumer without a group.
const LONG: Duration = Duration::from_secs(3600);

/// A client that reads records from topic partitions.
///
/// ```no_run
/// use std::time::Duration;
///
/// use ottla_client::{ClientConfig, Consumer};
///
/// async fn read() -> ottla_client::Result<()> {
///     let config = ClientConfig::from_pairs([("bootstrap.servers", "localhost:9092"), ("group.id", "reports")])?;
///     let mut consumer = Consumer::new(&config)?;
///     consumer.subscribe(["orders"])?;
///     loop {
///         for record in &consumer.poll(Duration::from_secs(1)).await? {
///             println!("{} {:?}", record.offset(), record.value());
///         }
///     }
/// }
/// ```
///
/// # Offset commits
/// With `enable.auto.commit` (the default in a group), records returned by a poll are treated as processed once the
/// next poll starts. The consumer commits them during a poll every `auto.commit.interval.ms`, before partitions are
/// revoked, and in [`Self::unsubscribe`] and [`Self::close`].
///
/// A consumer that is dropped, for example by a panic, leaves its group without committing. The next owner of its
/// partitions reads the uncommitted records again.
pub struct Consumer {
    shared: Arc<Shared>,
    subscription: Subscription,
    listener: Listener,
    /// The work for the first notice, once it has started. The mutex is never locked: it makes the consumer `Sync`, and
    /// so its futures `Send`, whatever the listener awaits.
    rebalance: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
    /// The fetched data from which records are currently taken.
    current: Option<Fetched>,
    /// How many more records may be taken one at a time before the next poll.
    unpolled: usize,
    topic_errors: TopicErrors,
    next_auto_commit: Instant,
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer").field("client", &self.shared.client).finish_non_exhaustive()
    }
}

impl Consumer {
    /// Creates a consumer with its own connections. It sends nothing until it has a subscription or an assignment.
    ///
    /// # Errors
    /// [`Error::Config`] for invalid or conflicting configs. [`Error::Invalid`] if `bootstrap.controllers` is set.
    pub fn new(config: &ClientConfig) -> Result<Self> {
        Self::with_client(Client::new(config)?, config)
    }

    /// Creates a consumer that shares the connections and metadata of `client`. Connection configs are those of
    /// `client`. Fails like [`Self::new`].
    pub fn with_client(client: Client, config: &ClientConfig) -> Result<Self> {
        client.check_brokers()?;
        let config = ConsumerConfig::new(config)?;
        let (group, commands) = mpsc::unbounded_channel();
        let membership = config.group.clone();
        let shared = Shared::new(client, config, membership.is_some().then_some(group));
        shared.client.spawn(offsets::run(Arc::clone(&shared)));
        match (membership, &shared.config.protocol) {
            (None, _) => {}
            (Some(config), Protocol::Consumer { assignor }) => {
                let membership = ModernMembership::new(config, assignor.clone(), random_member_id());
                shared.client.spawn(heartbeat::run(Arc::clone(&shared), membership, commands));
            }
            (Some(config), _) => {
                shared.client.spawn(group::run(Arc::clone(&shared), Membership::new(config), commands));
            }
        }
        Ok(Self {
            shared,
            subscription: Subscription::None,
            listener: Arc::new(tokio::sync::Mutex::new(())),
            rebalance: Mutex::new(None),
            current: None,
            unpolled: 0,
            topic_errors: TopicErrors::default(),
            next_auto_commit: Instant::now(),
        })
    }

    /// Sets the listener for rebalances, replacing any earlier one.
    pub fn set_listener(&mut self, listener: impl RebalanceListener + 'static) {
        self.listener = Arc::new(tokio::sync::Mutex::new(listener));
    }

    /// Returns the partitions currently assigned to this consumer.
    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.shared.assignment()
    }

    /// Returns up to `max.poll.records` records, or none if `timeout` expires first. Also runs rebalance callbacks and
    /// automatic commits.
    ///
    /// Unreachable brokers and topics that do not exist yet are not errors: the consumer keeps retrying.
    /// [`Self::position`] reports them.
    ///
    /// # Errors
    /// After an error that is not [fatal](Error::is_fatal), the consumer can be polled again.
    ///
    /// - [`Error::Broker`] for a non-retriable error from the coordinator or a leader, including topics that can never
    ///   be read (INVALID_TOPIC_EXCEPTION, TOPIC_AUTHORIZATION_FAILED).
    /// - With `auto.offset.reset=none`: OFFSET_OUT_OF_RANGE, [`Error::Truncated`], or [`Error::Invalid`] for a
    ///   partition without a committed offset.
    /// - [`Error::Authentication`] if a connection is rejected. Later polls continue once it is accepted.
    /// - [`Error::Malformed`] for corrupt records, and [`Error::Closed`] if the client was closed.
    ///
    /// # Cancel safety
    /// Dropping the future loses no records. The next poll resumes a listener callback that was in progress.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Records> {
        self.poll_at_most(self.shared.config.max_poll_records, timeout).await
    }

    /// Polls like [`Self::poll`], but returns whole batches without decompressing them: about `fetch.max.bytes`, and at
    /// most `max.poll.records` batches. The position advances past them.
    ///
    /// A small batch can decompress to 512 MiB. [`EncodedBatch::decode`] takes a lower limit, and can run on another
    /// thread. Messages in the formats before Kafka 0.11 are decompressed by the consumer, as in any poll.
    pub async fn poll_encoded(&mut self, timeout: Duration) -> Result<Vec<EncodedBatch>> {
        let bytes_max = self.shared.config.fetch_max_bytes as usize;
        let cost_min = bytes_max.div_ceil(self.shared.config.max_poll_records);
        let cost = |batch: &EncodedBatch| batch.size_bytes().max(cost_min);
        self.poll_with(timeout, |consumer| consumer.take_with(bytes_max, |from, _| from.take_encoded(), cost))
            .await
    }

    async fn poll_at_most(&mut self, records_max: usize, timeout: Duration) -> Result<Records> {
        let batches = self.poll_with(timeout, |consumer| Ok(consumer.take(records_max)?.batches)).await?;
        Ok(Records { batches })
    }

    /// Polls until `take` returns a batch.
    async fn poll_with<B>(
        &mut self,
        timeout: Duration,
        take: impl Fn(&mut Self) -> Result<Vec<B>>,
    ) -> Result<Vec<B>> {
        // A lagging consumer never waits for records, so it would starve the executor's other tasks.
        tokio::task::consume_budget().await;
        let shared = Arc::clone(&self.shared);
        let polling = Polling::begin(&shared, timeout);
        let begun = Instant::now();
        loop {
            if shared.is_closed() {
                return Err(Error::Closed);
            }
            let ready = shared.ready.notified();
            self.match_topics();
            self.auto_commit();
            self.check_topics()?;
            self.process_notices().await?;
            if shared.poll.is_interrupted() {
                return Ok(Vec::new());
            }
            let batches = take(self)?;
            if !batches.is_empty() {
                return Ok(batches);
            }
            shared.check_authentication()?;
            let left = timeout.saturating_sub(begun.elapsed());
            if left.is_zero() {
                drop(polling);
                return Ok(Vec::new());
            }
            shared.client.timeout(left.min(self.until_auto_commit()), ready).await;
        }
    }

    /// Like [`Self::poll`], but waits without a timeout until there is at least one record.
    pub async fn next(&mut self) -> Result<Records> {
        loop {
            let records = self.poll(self.open_ended_timeout()).await?;
            if !records.is_empty() {
                return Ok(records);
            }
        }
    }

    /// Returns the timeout of each poll in an open-ended wait. It is shorter than `max.poll.interval.ms`, so that a
    /// consumer whose future is no longer polled leaves its group like any other that stops polling.
    fn open_ended_timeout(&self) -> Duration {
        let interval_ms = self.shared.config.group.as_ref().map(|group| group.max_poll_interval_ms);
        interval_ms.map_or(LONG, |interval_ms| Duration::from_millis((interval_ms / 2).max(1) as u64))
    }

    /// Returns the next record, or `None` if the poll for it timed out. Polls once per `max.poll.records` records, as
    /// often as a caller of `poll` would.
    pub(crate) async fn next_record(&mut self) -> Result<Option<ConsumerRecord>> {
        if let Some(record) = self.take_record()? {
            return Ok(Some(record));
        }
        let records = self.poll_at_most(1, self.open_ended_timeout()).await?;
        self.unpolled = self.shared.config.max_poll_records - 1;
        Ok(records.iter().next().map(|record| record.to_shared()))
    }

    /// Returns the next buffered record, if it is within the last poll's `max.poll.records`.
    fn take_record(&mut self) -> Result<Option<ConsumerRecord>> {
        let Some(left) = self.unpolled.checked_sub(1) else { return Ok(None) };
        self.unpolled = left;
        Ok(self.take(1)?.iter().next().map(|record| record.to_shared()))
    }

    /// Converts the consumer into a stream of individual records.
    ///
    /// ```no_run
    /// # async fn example(consumer: ottla_client::Consumer) -> ottla_client::Result<()> {
    /// let mut stream = consumer.into_stream();
    /// while let Some(record) = stream.next().await {
    ///     println!("{:?}", record?.value);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn into_stream(self) -> RecordStream {
        RecordStream::new(self)
    }

    /// Processes the notices since the last poll, in order. A notice stays queued until its work is complete.
    async fn process_notices(&mut self) -> Result<()> {
        loop {
            self.finish_rebalance().await;
            let notice = {
                let core = self.shared.core.lock();
                let Some(notice) = core.notices.front() else { return Ok(()) };
                notice.clone()
            };
            let (shared, listener) = (Arc::clone(&self.shared), Arc::clone(&self.listener));
            *self.rebalance.get_mut() = Some(match notice {
                Notice::Failed(error) => {
                    // A fatal error stays queued, so that every later poll returns it too.
                    if !error.is_fatal() {
                        self.shared.core.lock().notices.pop_front();
                    }
                    return Err(error);
                }
                Notice::Assign(added, all) => Box::pin(listener::assign(shared, listener, added, all)),
                // The membership may have ended since the group requested the revocation.
                Notice::Revoke(gone) => Box::pin(listener::give_up(shared, listener, gone, self.parting())),
                Notice::Lose(gone) => Box::pin(listener::give_up(shared, listener, gone, Change::Lost)),
            });
            self.shared.listener_called();
        }
    }

    /// Completes the first notice, resuming where a dropped poll stopped. A listener that panics is called again.
    async fn finish_rebalance(&mut self) {
        let finish = poll_fn(|context| {
            let Some(mut rebalance) = self.rebalance.get_mut().take() else { return Poll::Ready(()) };
            let polled = rebalance.as_mut().poll(context);
            if polled.is_pending() {
                *self.rebalance.get_mut() = Some(rebalance);
            } else {
                self.shared.core.lock().notices.pop_front();
                self.shared.listener_returned();
            }
            polled
        });
        finish.await;
    }

    /// Returns how partitions are released now: revoked while the consumer is a group member, otherwise lost.
    fn parting(&self) -> Change {
        match self.subscription.uses_group() && self.shared.committer().is_ok() {
            true => Change::Revoked,
            false => Change::Lost,
        }
    }

    /// Takes up to `records_max` buffered records.
    fn take(&mut self, records_max: usize) -> Result<Records> {
        Ok(Records { batches: self.take_with(records_max, Fetched::take, RecordBatch::len)? })
    }

    /// Takes buffered batches with `take`, until their `cost` has used up `left`.
    fn take_with<B>(
        &mut self,
        mut left: usize,
        take: impl Fn(&mut Fetched, usize) -> Result<Option<B>>,
        cost: impl Fn(&B) -> usize,
    ) -> Result<Vec<B>> {
        let mut batches = Vec::new();
        while left > 0 {
            let Some(mut current) = self.next_fetched() else { break };
            match take(&mut current, left) {
                Ok(Some(batch)) => {
                    if self.consumed(&current, current.position()) {
                        left = left.saturating_sub(cost(&batch));
                        batches.push(batch);
                        self.current = Some(current);
                    }
                }
                Ok(None) => {
                    self.consumed(&current, current.position());
                }
                Err(_) if !self.shared.core.lock().positions.is_current(&current.partition, current.run) => {}
                Err(error) if batches.is_empty() => {
                    self.shared.error_reported(&current, &error);
                    return Err(error);
                }
                // Keep the error for the next poll.
                Err(_) => {
                    self.shared.core.lock().buffer.push_front(current);
                    break;
                }
            }
        }
        Ok(batches)
    }

    /// Advances the position. Returns `false` if the records are stale because a leader change ended their run.
    fn consumed(&self, from: &Fetched, to: Position) -> bool {
        self.shared.core.lock().positions.consumed_to(&from.partition, from.run, to)
    }

    /// Returns the next fetched data that belongs to a current run of a partition that is not paused.
    fn next_fetched(&mut self) -> Option<Fetched> {
        let mut core = self.shared.core.lock();
        let shared::Core { positions, buffer, .. } = &mut *core;
        if let Some(current) = self.current.take()
            && positions.is_current(&current.partition, current.run)
        {
            if !positions.is_paused(&current.partition) {
                return Some(current);
            }
            buffer.push_front(current);
        }
        buffer.retain(|fetched| positions.is_current(&fetched.partition, fetched.run));
        let next = buffer.take_first(|fetched| !positions.is_paused(&fetched.partition));
        drop(core);
        if next.is_some() {
            // The buffer has space again.
            self.shared.fetch.notify_waiters();
        }
        next
    }

    /// Returns the offset of the next record to be consumed, waiting up to `default.api.timeout.ms` for it to be known.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the partition is not assigned, [`Error::TimedOut`] with the last failure, and the errors
    /// that [`Self::poll`] would return for this partition.
    pub async fn position(&mut self, partition: &TopicPartition) -> Result<Offset> {
        let deadline = Instant::now() + self.shared.client.api_timeout();
        loop {
            let ready = self.shared.ready.notified();
            {
                let mut core = self.shared.core.lock();
                if !core.positions.contains(partition) {
                    return Err(Error::invalid(format!(
                        "partition {partition} is not assigned to this consumer"
                    )));
                }
                if let Some(position) = core.positions.position(partition) {
                    return Ok(position.offset);
                }
                let shared::Core { positions, buffer, .. } = &mut *core;
                let mine =
                    |of: &Fetched| of.partition == *partition && positions.is_current(partition, of.run);
                if let Some(mut failed) = buffer.take_first(mine)
                    && let Err(error) = failed.take(1)
                {
                    drop(core);
                    self.shared.error_reported(&failed, &error);
                    return Err(error);
                }
            }
            self.shared.check_access(partition)?;
            let left = deadline.saturating_duration_since(Instant::now());
            if self.shared.client.timeout(left, ready).await.is_none() {
                let after = self.shared.client.api_timeout();
                let last = self.shared.obstacle(partition).map(Arc::new);
                let what = format!("finding the position of {partition}").into();
                return Err(Error::TimedOut { what, after, last });
            }
        }
    }

    /// Sets the offset of the next record to be consumed. `to` is an [`Offset`] or a [`Position`]. A position with a
    /// leader epoch, such as one stored with the application's results, is first checked for log truncation (KIP-320).
    ///
    /// # Errors
    /// [`Error::Invalid`] if the offset is negative or the partition is not assigned.
    pub fn seek(&mut self, partition: &TopicPartition, to: impl Into<Position>) -> Result<()> {
        let to = to.into();
        check_offset(partition, to.offset)?;
        let assigned = self.shared.core.lock().positions.seek(partition, to);
        self.after_seek(partition, assigned)
    }

    /// Seeks to the log start, the log end or a timestamp. The offset is looked up before the partition's next fetch.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the partition is not assigned.
    pub fn seek_to(&mut self, partition: &TopicPartition, spec: OffsetSpec) -> Result<()> {
        let assigned = self.shared.core.lock().positions.seek_to(partition, spec);
        self.after_seek(partition, assigned)
    }

    fn after_seek(&mut self, partition: &TopicPartition, assigned: bool) -> Result<()> {
        self.shared.drop_stale();
        self.shared.positions_changed();
        check_assigned(partition, assigned)
    }

    /// Stops returning records of a partition until it is resumed. Buffered records are kept.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the partition is not assigned.
    pub fn pause(&mut self, partition: &TopicPartition) -> Result<()> {
        let assigned = self.shared.core.lock().positions.pause(partition, true);
        check_assigned(partition, assigned)
    }

    /// Resumes a paused partition at its current position.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the partition is not assigned.
    pub fn resume(&mut self, partition: &TopicPartition) -> Result<()> {
        let assigned = self.shared.core.lock().positions.pause(partition, false);
        self.shared.positions_changed();
        self.shared.ready.notify_one();
        check_assigned(partition, assigned)
    }

    /// Returns the distance from the position to the end offset in the last fetch response, or `None` if either is
    /// unknown. Sends no request.
    pub fn lag(&self, partition: &TopicPartition) -> Option<i64> {
        self.shared.core.lock().positions.lag(partition, self.shared.config.read_committed)
    }

    /// Returns the log start offset of each partition, retrying for up to `default.api.timeout.ms`.
    pub async fn beginning_offsets(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Offset>> {
        self.ends(of, OffsetSpec::Earliest).await
    }

    /// Returns the end offset of each partition: the high watermark, or the last stable offset with `read_committed`.
    /// Retries for up to `default.api.timeout.ms`.
    pub async fn end_offsets(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Offset>> {
        self.ends(of, OffsetSpec::Latest).await
    }

    async fn ends(
        &self,
        of: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Offset>> {
        let requested: Vec<_> = of.iter().map(|partition| (partition.clone(), spec)).collect();
        let found = self.shared.list_offsets(&requested).await?;
        Ok(found.into_iter().map(|(partition, found)| (partition, found.offset)).collect())
    }

    /// Returns the first offset of each partition whose timestamp is at or after the given one. Partitions without such
    /// a record are absent. Retries for up to `default.api.timeout.ms`.
    pub async fn offsets_for_times(
        &self,
        times: &[(TopicPartition, Millis)],
    ) -> Result<BTreeMap<TopicPartition, OffsetAndTimestamp>> {
        let requested: Vec<_> =
            times.iter().map(|(partition, time)| (partition.clone(), OffsetSpec::At(*time))).collect();
        self.shared.list_offsets(&requested).await
    }

    /// Returns the group's committed offsets. Partitions without one are absent. Requires `group.id`, and retries for
    /// up to `default.api.timeout.ms`.
    pub async fn committed(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Committed>> {
        let (client, attempt) = (&self.shared.client, |_| self.shared.committed_once(of));
        client
            .retry_if(
                offsets::is_fetch_retriable,
                client.api_timeout(),
                "fetching committed offsets",
                attempt,
            )
            .await
    }

    /// Commits the positions after all records returned so far, retrying for up to `default.api.timeout.ms`. With
    /// `group.protocol=consumer`, STALE_MEMBER_EPOCH is retried with the member's new epoch.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, ILLEGAL_GENERATION and REBALANCE_IN_PROGRESS are [abortable](Error::is_abortable): the group
    /// has rebalanced without this member. Poll again, and commit the records read after that. [`Error::Invalid`] if
    /// `group.id` is not set.
    ///
    /// # Cancel safety
    /// Dropping the future stops the retries, but the current attempt continues and may succeed.
    pub async fn commit(&mut self) -> Result<()> {
        self.shared.commit(&self.shared.consumed(), self.shared.client.api_timeout()).await
    }

    /// Commits the given offsets like [`Self::commit`]. Each is the offset of the next record to be consumed.
    ///
    /// # Errors
    /// Those of [`Self::commit`], and [`Error::Invalid`] if an offset is negative.
    pub async fn commit_offsets(&mut self, offsets: BTreeMap<TopicPartition, Committed>) -> Result<()> {
        offsets.iter().try_for_each(|(partition, committed)| check_offset(partition, committed.offset))?;
        self.shared.commit(&offsets, self.shared.client.api_timeout()).await
    }

    /// Starts one attempt to commit the current positions, without retries. The commit proceeds whether or not the
    /// returned future is awaited; the future only reports the result. Commits are sent in the order of the calls.
    pub fn commit_async(&mut self) -> impl Future<Output = Result<()>> + use<> {
        self.shared.send_commit(self.shared.consumed())
    }

    /// Returns how long a poll may wait before it commits automatically, or rechecks whether it can.
    fn until_auto_commit(&self) -> Duration {
        let Some(interval) = self.shared.config.auto_commit_interval else { return Duration::MAX };
        match self.next_auto_commit.saturating_duration_since(Instant::now()) {
            Duration::ZERO => interval.max(Duration::from_millis(100)),
            left => left,
        }
    }

    /// Commits the positions if the interval has passed, even if they are unchanged, because old offsets expire.
    fn auto_commit(&mut self) {
        let Some(interval) = self.shared.config.auto_commit_interval else { return };
        if Instant::now() < self.next_auto_commit || self.shared.committer().is_err() {
            return;
        }
        self.next_auto_commit = Instant::now() + interval;
        let committed = self.commit_async();
        self.shared.client.spawn(async move {
            if let Err(error) = committed.await {
                tracing::debug!(%error, "automatic offset commit failed; retrying at the next interval");
            }
        });
    }

    /// Commits if automatic commits are enabled, notifies the listener that the partitions are revoked, and leaves the
    /// group, which it tries for up to 10 seconds. A static member keeps its partitions until its session times out, so
    /// that it can restart.
    ///
    /// # Errors
    /// Returns the error of the commit, which is retried for up to 10 seconds. The consumer is closed even then.
    pub async fn close(mut self) -> Result<()> {
        let committed = self.give_up_all().await;
        if let Some(left) = self.shared.close() {
            let _ = left.await;
        }
        committed
    }

    /// Commits and notifies the listener while the consumer still owns its partitions. Returns the commit's result.
    async fn give_up_all(&mut self) -> Result<()> {
        self.finish_rebalance().await;
        let (by_hand, parting) = (matches!(self.subscription, Subscription::Assigned), self.parting());
        let commits = self.shared.config.auto_commit_interval.is_some();
        let committed = match commits && (by_hand || parting == Change::Revoked) {
            true => self.shared.commit(&self.shared.consumed(), self.shared.config.close_timeout).await,
            false => Ok(()),
        };
        let gone: Vec<TopicPartition> = self.assignment().into_iter().collect();
        if !by_hand && !gone.is_empty() {
            listener::notify(&self.shared, &self.listener, parting, &gone).await;
        }
        if committed.is_ok() {
            // The coordinator rejects a commit that arrives after the member has left.
            self.shared.wait_for_commits(self.shared.config.close_timeout).await;
        }
        committed
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        // The group task continues until it has left the group.
        drop(self.shared.close());
    }
}
