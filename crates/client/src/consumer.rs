//! The consumer: partitions by hand or as a member of a group, records in batches that share the received frames.
//!
//! The handle belongs to one task of the application; what it waits for happens on the client's thread: fetching goes
//! on while the application works, and so do heartbeats. Everything the application has to know or decide, rebalances
//! included, happens inside [`Consumer::poll`].

mod config;
mod fetcher;
mod group;
mod listener;
mod offsets;
mod shared;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use ottla_model::{ErrorCode, Millis, Offset, TopicPartition};
use parking_lot::Mutex;
use regex::Regex;
use tokio::sync::{mpsc, oneshot};

use self::config::ConsumerConfig;
use self::group::Command;
use self::listener::{Change, Listener};
pub use self::listener::{Rebalance, RebalanceListener};
pub use self::offsets::{Committed, OffsetAndTimestamp};
use self::shared::{Notice, Polling, Shared, check_assigned, check_offset};
pub use self::stream::RecordStream;
use crate::client::Client;
use crate::config::ClientConfig;
use crate::error::{Error, Result};
use crate::state::fetched::Fetched;
pub use crate::state::fetched::{ConsumerRecord, RecordBatch, RecordRef, RecordRefs};
use crate::state::membership::Membership;
use crate::state::metadata::Metadata;
pub use crate::state::positions::Position;
pub use crate::state::reset_policy::{OffsetSpec, ResetPolicy};

/// How long a poll that is repeated takes without a group.
const LONG: Duration = Duration::from_secs(3600);
/// How long closing waits for the last commit.
const CLOSE_COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads records of partitions.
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
/// Records that a poll gave count as consumed when the next poll begins: an automatic commit happens then, or in
/// [`Self::unsubscribe`] and [`Self::close`]. A consumer that is dropped, by a panic of the application say, leaves its
/// group and commits nothing: what was not finished is read again by whoever takes over.
pub struct Consumer {
    shared: Arc<Shared>,
    subscription: Subscription,
    listener: Listener,
    /// What the first notice asks for, once begun. Behind a lock that is never taken, so that futures of a
    /// consumer go from thread to thread whatever the listener waits for.
    rebalance: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
    /// The answer that records are taken from.
    current: Option<Fetched>,
    /// How many records may be taken one by one before the next poll.
    unpolled: usize,
    /// The metadata that topics were looked up in for errors, and those that the application has heard of.
    checked: Arc<Metadata>,
    refused: BTreeSet<Arc<str>>,
    next_auto_commit: Instant,
}

enum Subscription {
    None,
    Assigned,
    Topics(Vec<Arc<str>>),
    Matching {
        matches: Box<dyn Fn(&str) -> bool + Send + Sync>,
        known: BTreeSet<Arc<str>>,
        seen: Arc<Metadata>,
    },
}

/// What one poll gave: whole batches or parts of them, in order for each partition.
#[derive(Clone, Debug, Default)]
pub struct Records {
    batches: Vec<RecordBatch>,
}

impl Records {
    /// Number of records.
    pub fn len(&self) -> usize {
        self.batches.iter().map(RecordBatch::len).sum()
    }

    /// Whether the poll ended without a record.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The batches, each of one partition; the cheapest way to many records.
    pub fn batches(&self) -> &[RecordBatch] {
        &self.batches
    }

    /// All records. They borrow from the batches; [`RecordRef::to_shared`] makes one that does not.
    pub fn iter(&self) -> RecordsIter<'_> {
        RecordsIter { batches: self.batches.iter(), records: None }
    }
}

impl<'a> IntoIterator for &'a Records {
    type Item = RecordRef<'a>;
    type IntoIter = RecordsIter<'a>;

    fn into_iter(self) -> RecordsIter<'a> {
        self.iter()
    }
}

/// The records of [`Records`].
// Not a `flat_map`: its step is a call that returns every field, also those that nobody looks at.
#[derive(Clone, Debug)]
pub struct RecordsIter<'a> {
    batches: std::slice::Iter<'a, RecordBatch>,
    records: Option<RecordRefs<'a>>,
}

impl<'a> Iterator for RecordsIter<'a> {
    type Item = RecordRef<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<RecordRef<'a>> {
        while self.records.as_ref().is_none_or(|records| records.len() == 0) {
            self.records = Some(self.batches.next()?.iter());
        }
        self.records.as_mut()?.next()
    }
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer").field("client", &self.shared.client).finish_non_exhaustive()
    }
}

impl Consumer {
    /// Checks the settings; nothing is sent before the consumer has something to read.
    pub fn new(config: &ClientConfig) -> Result<Self> {
        Self::with_client(Client::new(config)?, config)
    }

    /// As [`Self::new`], on the connections of a client that others use too.
    pub fn with_client(client: Client, config: &ClientConfig) -> Result<Self> {
        client.check_brokers()?;
        let config = ConsumerConfig::new(config)?;
        let (group, commands) = mpsc::unbounded_channel();
        let membership = config.group.clone().map(Membership::new);
        let shared = Shared::new(client, config, membership.is_some().then_some(group));
        shared.client.spawn(offsets::run(Arc::clone(&shared)));
        if let Some(membership) = membership {
            shared.client.spawn(group::run(Arc::clone(&shared), membership, commands));
        }
        Ok(Self {
            shared,
            subscription: Subscription::None,
            listener: Arc::new(tokio::sync::Mutex::new(())),
            rebalance: Mutex::new(None),
            current: None,
            unpolled: 0,
            checked: Arc::default(),
            refused: BTreeSet::new(),
            next_auto_commit: Instant::now(),
        })
    }

    /// Who hears of rebalances.
    pub fn set_listener(&mut self, listener: impl RebalanceListener + 'static) {
        self.listener = Arc::new(tokio::sync::Mutex::new(listener));
    }

    /// Reads exactly these partitions, without membership. Those that it had already keep their positions.
    ///
    /// Errors: [`Error::Invalid`] while the consumer is subscribed.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<()> {
        if !matches!(self.subscription, Subscription::None | Subscription::Assigned) {
            return Err(Error::invalid("a subscribed consumer is assigned by its group; unsubscribe first"));
        }
        self.subscription = Subscription::Assigned;
        if self.shared.subscribed.swap(false, Ordering::AcqRel) {
            // What the group assigned in the moment in which it was left.
            self.shared.set_assignment(&BTreeSet::new());
        }
        let partitions: BTreeSet<TopicPartition> = partitions.into_iter().collect();
        if self.shared.config.auto_commit_interval.is_some() {
            // Of those that stay the application may still have records in its hands.
            let mut gone = self.shared.consumed();
            gone.retain(|partition, _| !partitions.contains(partition));
            drop(self.shared.send_commit(gone));
        }
        self.shared.interest.want_only(partitions.iter().map(|partition| partition.topic.clone()));
        self.shared.set_assignment(&partitions);
        Ok(())
    }

    /// Reads its group's share of these topics; they replace those of an earlier call.
    ///
    /// Errors: [`Error::Invalid`] without `group.id` or without a topic, or while partitions are assigned by hand.
    pub fn subscribe<T: AsRef<str>>(&mut self, topics: impl IntoIterator<Item = T>) -> Result<()> {
        self.check_subscribable()?;
        let topics: Vec<Arc<str>> = topics.into_iter().map(|topic| Arc::from(topic.as_ref())).collect();
        if let Some(wrong) = topics.iter().find(|topic| topic.is_empty() || topic.len() > i16::MAX as usize) {
            return Err(Error::invalid(format!("{wrong:?} cannot be the name of a topic")));
        }
        if topics.is_empty() {
            return Err(Error::invalid("subscribing needs a topic; to read nothing, unsubscribe"));
        }
        self.shared.interest.want_only(topics.iter().cloned());
        self.subscription = Subscription::Topics(topics.clone());
        self.shared.subscribed.store(true, Ordering::Release);
        self.tell(Command::Subscribe(topics));
        Ok(())
    }

    /// Reads its group's share of all topics whose whole name the regular expression matches, as Kafka's clients do
    /// with a `Pattern`: `orders-.*` is not for `old-orders-1`. Otherwise as [`Self::subscribe_matching`].
    ///
    /// Errors: as [`Self::subscribe`]; [`Error::Invalid`] for what is no [regular expression](https://docs.rs/regex),
    /// which has neither look-around nor references to what was matched before.
    pub fn subscribe_pattern(&mut self, pattern: &str) -> Result<()> {
        let whole = Regex::new(&format!(r"\A(?:{pattern})\z")).map_err(|error| {
            // The last line is the reason; those before show the place.
            let error = error.to_string();
            let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            Error::invalid(format!("{pattern:?} is no pattern of topics: {reason}"))
        })?;
        self.subscribe_matching(move |topic| whole.is_match(topic))
    }

    /// Reads its group's share of all topics whose name `matches` accepts, now and whenever topics come or go. Internal
    /// topics only with `exclude.internal.topics=false`.
    ///
    /// Errors: as [`Self::subscribe`].
    pub fn subscribe_matching(
        &mut self,
        matches: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<()> {
        self.check_subscribable()?;
        let before = self.shared.client.metadata();
        self.shared.interest.want_all();
        self.shared.subscribed.store(true, Ordering::Release);
        let (known, seen) = match std::mem::replace(&mut self.subscription, Subscription::None) {
            // All topics are known from the next update on.
            Subscription::Topics(topics) => (topics.into_iter().collect(), before),
            Subscription::Matching { known, .. } => (known, Arc::default()),
            Subscription::None | Subscription::Assigned => (BTreeSet::new(), Arc::default()),
        };
        self.subscription = Subscription::Matching { matches: Box::new(matches), known, seen };
        Ok(())
    }

    fn check_subscribable(&self) -> Result<()> {
        match self.subscription {
            _ if self.shared.group.is_none() => Err(Error::invalid("subscribing needs a group.id")),
            Subscription::Assigned => {
                Err(Error::invalid("partitions are assigned by hand; unsubscribe first"))
            }
            _ => Ok(()),
        }
    }

    /// Reads nothing any more, and leaves the group. As in [`Self::close`] it commits before, if that happens by
    /// itself, and the listener hears that the partitions are revoked.
    ///
    /// Errors: those of that commit; the consumer has unsubscribed all the same.
    pub async fn unsubscribe(&mut self) -> Result<()> {
        let committed = self.give_up_all().await;
        self.shared.interest.want_only([]);
        self.shared.set_assignment(&BTreeSet::new());
        if let Subscription::Topics(_) | Subscription::Matching { .. } =
            std::mem::replace(&mut self.subscription, Subscription::None)
        {
            self.tell(Command::Subscribe(Vec::new()));
        }
        committed
    }

    /// The partitions that are read now.
    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.shared.assignment()
    }

    /// The next records, at most `max.poll.records`; none when `timeout` passes without. Sees to rebalances and
    /// automatic commits. The future may be dropped: no record is lost by that, and the next poll goes on with what a
    /// listener was doing.
    ///
    /// Errors: what the group or a leader refuses, topics that can never be read (INVALID_TOPIC_EXCEPTION,
    /// TOPIC_AUTHORIZATION_FAILED), a position that is out of range where `auto.offset.reset` is `none`, bytes that are
    /// no records. The consumer stays as it is and may be polled again. Brokers that cannot be reached and topics that
    /// do not exist yet are waited for; [`Self::position`] tells of them.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Records> {
        self.poll_at_most(self.shared.config.max_poll_records, timeout).await
    }

    async fn poll_at_most(&mut self, records_max: usize, timeout: Duration) -> Result<Records> {
        // Who is behind never waits for records, and other tasks of the executor would wait until it is not.
        tokio::task::consume_budget().await;
        let shared = Arc::clone(&self.shared);
        let polling = Polling::begin(&shared, timeout);
        let begun = Instant::now();
        loop {
            if shared.is_closed() {
                return Err(Error::Closed);
            }
            let ready = shared.ready.notified();
            self.look_for_topics();
            self.auto_commit();
            self.check_topics()?;
            self.hear().await?;
            if shared.poll.is_interrupted() {
                return Ok(Records::default());
            }
            let records = self.take(records_max)?;
            if !records.is_empty() {
                return Ok(records);
            }
            let left = timeout.saturating_sub(begun.elapsed());
            if left.is_zero() {
                drop(polling);
                return Ok(Records::default());
            }
            shared.client.timeout(left.min(self.until_auto_commit()), ready).await;
        }
    }

    /// As [`Self::poll`], waiting as long as it takes.
    pub async fn next(&mut self) -> Result<Records> {
        loop {
            let records = self.poll(self.patience()).await?;
            if !records.is_empty() {
                return Ok(records);
            }
        }
    }

    /// How long a poll that is repeated may take. One that nobody looks after any more ends in time for the group, as
    /// it does for an application that does not poll.
    fn patience(&self) -> Duration {
        let interval_ms = self.shared.config.group.as_ref().map(|group| group.max_poll_interval_ms);
        interval_ms.map_or(LONG, |interval_ms| Duration::from_millis((interval_ms / 2).max(1) as u64))
    }

    /// The next record by itself; none if the poll for it ended without. It polls as often as whoever takes all that a
    /// poll gives.
    pub(crate) async fn next_record(&mut self) -> Result<Option<ConsumerRecord>> {
        if let Some(record) = self.take_record()? {
            return Ok(Some(record));
        }
        let records = self.poll_at_most(1, self.patience()).await?;
        self.unpolled = self.shared.config.max_poll_records - 1;
        Ok(records.iter().next().map(|record| record.to_shared()))
    }

    /// The next record, if it is there and the last poll would have given it.
    fn take_record(&mut self) -> Result<Option<ConsumerRecord>> {
        let Some(left) = self.unpolled.checked_sub(1) else { return Ok(None) };
        self.unpolled = left;
        Ok(self.take(1)?.iter().next().map(|record| record.to_shared()))
    }

    /// All records one by one.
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

    /// Which topics a pattern means changes with the metadata.
    fn look_for_topics(&mut self) {
        let Subscription::Matching { matches, known, seen } = &mut self.subscription else { return };
        let metadata = self.shared.client.metadata();
        if Arc::ptr_eq(seen, &metadata) {
            return;
        }
        let internal = !self.shared.config.exclude_internal;
        let matching = metadata
            .topics
            .values()
            .filter(|topic| topic.error.is_none() && (internal || !topic.is_internal));
        let topics: BTreeSet<Arc<str>> =
            matching.map(|topic| topic.name.clone()).filter(|topic| matches(topic)).collect();
        *seen = metadata;
        if topics != *known {
            known.clone_from(&topics);
            if topics.is_empty() {
                // The group is left: there is no later time for a commit.
                self.next_auto_commit = Instant::now();
                self.auto_commit();
            }
            self.tell(Command::Subscribe(topics.into_iter().collect()));
        }
    }

    /// Errors: what the cluster says of a topic that is read, where waiting cannot change it; once, until it says
    /// something else.
    fn check_topics(&mut self) -> Result<()> {
        let metadata = self.shared.client.metadata();
        if Arc::ptr_eq(&self.checked, &metadata) {
            return Ok(());
        }
        let topics: BTreeSet<Arc<str>> = match &self.subscription {
            Subscription::Topics(topics) => topics.iter().cloned().collect(),
            Subscription::Assigned => self.assignment().into_iter().map(|of| of.topic).collect(),
            Subscription::None | Subscription::Matching { .. } => BTreeSet::new(),
        };
        let error = |topic: Arc<str>| Some((topic.clone(), metadata.topic(&topic)?.error?));
        let mut refused: BTreeMap<Arc<str>, ErrorCode> = topics.into_iter().filter_map(error).collect();
        if refused.values().any(|code| code.is_retriable()) {
            self.shared.client.look_again();
        }
        refused.retain(|_, code| !code.is_retriable());
        self.refused.retain(|topic| refused.contains_key(topic));
        for (topic, code) in refused {
            if self.refused.insert(topic.clone()) {
                return Err(Error::broker(code, Some(topic)));
            }
        }
        self.checked = metadata;
        Ok(())
    }

    /// Hears what happened since the last poll, in order. A notice is there until all is done that it asks for.
    async fn hear(&mut self) -> Result<()> {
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
                    // What ends the membership for good is all that later polls have to say, too.
                    if !error.is_fatal() {
                        self.shared.core.lock().notices.pop_front();
                    }
                    return Err(error);
                }
                Notice::Assign(added, all) => Box::pin(listener::assign(shared, listener, added, all)),
                // The membership may have ended since the group asked for the partitions.
                Notice::Revoke(gone) => Box::pin(listener::give_up(shared, listener, gone, self.parting())),
                Notice::Lose(gone) => Box::pin(listener::give_up(shared, listener, gone, Change::Lost)),
            });
            self.shared.listener_called();
        }
    }

    /// Sees the first notice through, from where a poll that was dropped left it. A listener that panics is told again.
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

    /// How partitions of the group go now: a member gives them up, anybody else has lost them.
    fn parting(&self) -> Change {
        match self.subscription {
            Subscription::Topics(_) | Subscription::Matching { .. } if self.shared.committer().is_ok() => {
                Change::Revoked
            }
            _ => Change::Lost,
        }
    }

    /// Takes what is buffered, at most so many records.
    fn take(&mut self, records_max: usize) -> Result<Records> {
        let mut records = Records::default();
        let mut left = records_max;
        while left > 0 {
            let Some(mut current) = self.next_answer() else { break };
            match current.take(left) {
                Ok(Some(batch)) => {
                    if self.consumed(&current, batch.next_position()) {
                        left -= batch.len();
                        records.batches.push(batch);
                        self.current = Some(current);
                    }
                }
                Ok(None) => {
                    self.consumed(&current, current.position());
                }
                Err(_) if !self.shared.core.lock().positions.is_current(&current.partition, current.run) => {}
                Err(error) if records.is_empty() => {
                    self.shared.told(&current, &error);
                    return Err(error);
                }
                // It is the first thing that the next poll finds.
                Err(_) => {
                    self.shared.core.lock().buffer.push_front(current);
                    break;
                }
            }
        }
        Ok(records)
    }

    /// Whether what was taken still counts: a new leader may have ended the run since.
    fn consumed(&self, from: &Fetched, to: Position) -> bool {
        self.shared.core.lock().positions.consumed_to(&from.partition, from.run, to)
    }

    /// The answer to take from next, of a run that still counts and a partition that is not paused.
    fn next_answer(&mut self) -> Option<Fetched> {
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
            // There is room again.
            self.shared.fetch.notify_waiters();
        }
        next
    }

    /// The offset of the next record, waiting for it as long as `default.api.timeout.ms`.
    ///
    /// Errors: [`Error::Invalid`] for a partition that is not assigned, and as [`Self::poll`].
    pub async fn position(&mut self, partition: &TopicPartition) -> Result<Offset> {
        let deadline = Instant::now() + self.shared.client.api_timeout();
        loop {
            let ready = self.shared.ready.notified();
            {
                let mut core = self.shared.core.lock();
                if !core.positions.contains(partition) {
                    return Err(Error::invalid(format!("{partition} is not assigned")));
                }
                if let Some(position) = core.positions.position(partition) {
                    return Ok(position.offset);
                }
                let shared::Core { positions, buffer, .. } = &mut *core;
                let mine =
                    |of: &Fetched| of.partition == *partition && positions.is_current(partition, of.run);
                if let Some(mut refused) = buffer.take_first(mine)
                    && let Err(error) = refused.take(1)
                {
                    drop(core);
                    self.shared.told(&refused, &error);
                    return Err(error);
                }
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if self.shared.client.timeout(left, ready).await.is_none() {
                let after = self.shared.client.api_timeout();
                let last = self.shared.obstacle(partition).map(Arc::new);
                let what = format!("finding the position of {partition}").into();
                return Err(Error::TimedOut { what, after, last });
            }
        }
    }

    /// Goes on at this offset. A [`Position`] with its epoch, as an application may keep it beside its results, is
    /// checked first: what was read before it may have been truncated since.
    ///
    /// Errors: [`Error::Invalid`] for a negative offset and, as in all that take partitions, for one that is not
    /// assigned.
    pub fn seek(&mut self, partition: &TopicPartition, to: impl Into<Position>) -> Result<()> {
        let to = to.into();
        check_offset(partition, to.offset)?;
        let assigned = self.shared.core.lock().positions.seek(partition, to);
        self.after_seek(partition, assigned)
    }

    /// Goes on at the beginning, the end or a time; the leader is asked when the partition is fetched next.
    pub fn seek_to(&mut self, partition: &TopicPartition, spec: OffsetSpec) -> Result<()> {
        let assigned = self.shared.core.lock().positions.seek_to(partition, spec);
        self.after_seek(partition, assigned)
    }

    fn after_seek(&mut self, partition: &TopicPartition, assigned: bool) -> Result<()> {
        self.shared.drop_stale();
        self.shared.positions_changed();
        check_assigned(partition, assigned)
    }

    /// Gives no records of this partition until it is resumed; what is buffered waits.
    pub fn pause(&mut self, partition: &TopicPartition) -> Result<()> {
        let assigned = self.shared.core.lock().positions.pause(partition, true);
        check_assigned(partition, assigned)
    }

    /// Gives records of the partition again, from where it was paused.
    pub fn resume(&mut self, partition: &TopicPartition) -> Result<()> {
        let assigned = self.shared.core.lock().positions.pause(partition, false);
        self.shared.positions_changed();
        self.shared.ready.notify_one();
        check_assigned(partition, assigned)
    }

    /// Records that are there and not consumed, as far as the last answer of the leader told.
    pub fn lag(&self, partition: &TopicPartition) -> Option<i64> {
        self.shared.core.lock().positions.lag(partition, self.shared.config.read_committed)
    }

    /// The first offsets.
    pub async fn beginning_offsets(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Offset>> {
        self.ends(of, OffsetSpec::Earliest).await
    }

    /// The offsets behind the last records that the consumer may see.
    pub async fn end_offsets(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Offset>> {
        self.ends(of, OffsetSpec::Latest).await
    }

    async fn ends(
        &self,
        of: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Offset>> {
        let asked: Vec<_> = of.iter().map(|partition| (partition.clone(), spec)).collect();
        let found = self.shared.list_offsets(&asked).await?;
        Ok(found.into_iter().map(|(partition, found)| (partition, found.offset)).collect())
    }

    /// The first records that are not older than these times; partitions without one are absent.
    pub async fn offsets_for_times(
        &self,
        times: &[(TopicPartition, Millis)],
    ) -> Result<BTreeMap<TopicPartition, OffsetAndTimestamp>> {
        let asked: Vec<_> =
            times.iter().map(|(partition, time)| (partition.clone(), OffsetSpec::At(*time))).collect();
        self.shared.list_offsets(&asked).await
    }

    /// What the group has committed; partitions without are absent.
    pub async fn committed(&self, of: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Committed>> {
        let client = &self.shared.client;
        client
            .retry(client.api_timeout(), "fetching committed offsets", async |_| {
                self.shared.committed_once(of).await
            })
            .await
    }

    /// Commits all that the polls so far gave, and waits until the group has it.
    ///
    /// Errors: those that are [abortable](Error::is_abortable), UNKNOWN_MEMBER_ID, ILLEGAL_GENERATION and
    /// REBALANCE_IN_PROGRESS, mean that the group has gone on without this member: poll again and commit what was read
    /// after that.
    pub async fn commit(&mut self) -> Result<()> {
        self.shared.commit(&self.shared.consumed(), self.shared.client.api_timeout()).await
    }

    /// Commits these offsets, each that of the next record to be read.
    ///
    /// Errors: as [`Self::commit`]; [`Error::Invalid`] for a negative offset.
    pub async fn commit_offsets(&mut self, offsets: BTreeMap<TopicPartition, Committed>) -> Result<()> {
        offsets.iter().try_for_each(|(partition, committed)| check_offset(partition, committed.offset))?;
        self.shared.commit(&offsets, self.shared.client.api_timeout()).await
    }

    /// Commits all that the polls so far gave, and does not wait: one attempt, whose outcome the future tells,
    /// awaited or not.
    pub fn commit_async(&mut self) -> impl Future<Output = Result<()>> + use<> {
        self.shared.send_commit(self.shared.consumed())
    }

    /// How long a poll may wait until it commits by itself, or looks again whether it can.
    fn until_auto_commit(&self) -> Duration {
        let Some(interval) = self.shared.config.auto_commit_interval else { return Duration::MAX };
        match self.next_auto_commit.saturating_duration_since(Instant::now()) {
            Duration::ZERO => interval.max(Duration::from_millis(100)),
            left => left,
        }
    }

    /// Commits what earlier polls gave when it is time, new or not: the group forgets offsets that are old.
    fn auto_commit(&mut self) {
        let Some(interval) = self.shared.config.auto_commit_interval else { return };
        if Instant::now() < self.next_auto_commit || self.shared.committer().is_err() {
            return;
        }
        self.next_auto_commit = Instant::now() + interval;
        let committed = self.commit_async();
        self.shared.client.spawn(async move {
            if let Err(error) = committed.await {
                tracing::debug!(%error, "cannot commit by itself; tried again at the next interval");
            }
        });
    }

    /// Commits if that happens by itself, tells the listener which partitions are given up, leaves the group and ends.
    pub async fn close(mut self) -> Result<()> {
        let committed = self.give_up_all().await;
        if let Some(left) = self.leave() {
            let _ = left.await;
        }
        committed
    }

    /// What is to be done while the consumer still has its partitions. Errors: those of the automatic commit.
    async fn give_up_all(&mut self) -> Result<()> {
        self.finish_rebalance().await;
        let (by_hand, parting) = (matches!(self.subscription, Subscription::Assigned), self.parting());
        let commits = self.shared.config.auto_commit_interval.is_some();
        let committed = match commits && (by_hand || parting == Change::Revoked) {
            true => self.shared.commit(&self.shared.consumed(), CLOSE_COMMIT_TIMEOUT).await,
            false => Ok(()),
        };
        let gone: Vec<TopicPartition> = self.assignment().into_iter().collect();
        if !by_hand && !gone.is_empty() {
            listener::tell(&self.shared, &self.listener, parting, &gone).await;
        }
        if committed.is_ok() {
            // The group refuses a commit that comes after its member has left.
            self.shared.commits_answered(CLOSE_COMMIT_TIMEOUT).await;
        }
        committed
    }

    /// Ends the tasks; the answer comes when the group was left.
    fn leave(&mut self) -> Option<oneshot::Receiver<()>> {
        if self.shared.closed.swap(true, Ordering::AcqRel) {
            return None;
        }
        self.shared.resolve.notify_one();
        self.shared.fetch.notify_waiters();
        let (closed, left) = oneshot::channel();
        self.shared.group.as_ref()?.send(Command::Close(closed)).ok()?;
        Some(left)
    }

    fn tell(&self, command: Command) {
        if let Some(group) = &self.shared.group {
            // The task ends after the handle.
            let _ = group.send(command);
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        // The group hears of it from the task, which goes on until it has.
        drop(self.leave());
    }
}
