//! The producer. It collects records into batches, sends them to the partition leaders and reports each result.
//!
//! [`Producer::send`] encodes a record directly into its partition's batch under a short-lived lock. Appending to an
//! open batch allocates nothing and wakes no task. A sender task on the client's I/O thread takes the batches that are
//! full or have waited for `linger.ms`, assigns their sequence numbers and sends them. With `linger.ms=0`, an isolated
//! record is written to the socket by the calling thread instead. A producer with a `transactional.id` has a second
//! task, which talks to the coordinators.

mod batch;
mod coordinator;
mod gate;
mod memory;
mod receipt;
mod request;
mod sender;
mod settings;
mod topics;
mod transactional;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use ottla_model::{ErrorCode, Millis};
use ottla_record::{Codec, HEADER_BYTES};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use self::coordinator::Transactional;
use self::gate::Gate;
pub use self::receipt::Receipt;
use self::sender::Sender;
use self::settings::ProducerSettings;
use crate::client::{Client, Interest, random};
use crate::config::ClientConfig;
use crate::error::{Error, Result};
use crate::record::{Record, RecordMetadata};
use crate::state::accumulator::{OpenBatch, PartitionQueue, Place};
use crate::state::availability::Availability;
use crate::state::delivery::{Callback, Decider, Delivery};
use crate::state::outstanding::Outstanding;
use crate::state::partitioner::NamedPartitioner;
use crate::state::transaction::Transactions;

pub use crate::state::partitioner::{Choice, Partitioner};
use memory::Memory;
use topics::{Partition, Topic, Topics};

/// The maximum encoded size of a record apart from its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 5 + 1 + 10 + 5 + 5 + 5 + 5;
const HEADER_OVERHEAD_BYTES: usize = 5 + 5;
/// The maximum length of a topic name.
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The longest time that a full batch waits to be sent together with others, if `linger.ms` allows it.
const GATHER_MS: u64 = 5;

/// A client that sends records to topics. Clones share the same buffer and connections.
///
/// Dropping the last clone discards undelivered records. Call [`Self::flush`] or [`Self::close`] first. An open
/// transaction is then left to time out; see [Transactions](#transactions).
///
/// ```no_run
/// use ottla_client::{ClientConfig, Producer, Record};
///
/// # async fn example() -> ottla_client::Result<()> {
/// let producer = Producer::new(&ClientConfig::new("localhost:9092"))?;
/// let receipt = producer.send(Record::to("orders").key("customer-7").value("two apples")).await?;
/// println!("at offset {}", receipt.await?.offset);
/// producer.close(std::time::Duration::from_secs(10)).await
/// # }
/// ```
#[derive(Clone)]
pub struct Producer {
    shared: Arc<Shared>,
    owner: Arc<Owner>,
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer").field("client", &self.owner.client).finish_non_exhaustive()
    }
}

/// Stops the sender when the last clone of the producer is dropped.
struct Owner {
    client: Client,
    owns_client: bool,
    shared: Arc<Shared>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.shared.stop();
        if self.owns_client {
            self.client.close();
        }
    }
}

/// The state shared between callers and the sender.
pub(crate) struct Shared {
    settings: ProducerSettings,
    partitioner: Box<dyn Partitioner>,
    memory: Arc<Memory>,
    topics: Topics,
    /// The topics in use. A topic is dropped after `metadata.max.idle.ms` without a send.
    interest: Interest,
    availability: Mutex<Availability>,
    outstanding: Mutex<Outstanding>,
    drained: Notify,
    /// The first failure that no flush has reported yet.
    failure: Mutex<Option<Error>>,
    /// Partitions with new batches that the sender has not seen yet.
    listed: Mutex<Vec<Arc<Partition>>>,
    /// The sender, while it is waiting and callers may borrow it.
    sender: Mutex<Option<Box<Sender>>>,
    wake: Notify,
    /// When the sender next wakes up; 0 if it has already been woken.
    wakes_at_ms: AtomicU64,
    /// How many more batches may fill up before the sender is woken.
    gather_left: AtomicUsize,
    gate: Gate,
    /// `Some` if the producer has a `transactional.id`.
    transactional: Option<Transactional>,
    epoch: Instant,
}

/// The error of [`Producer::try_send`].
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum TrySendError {
    /// [`Producer::send`] would wait for buffer space or for the topic's metadata. Contains the reason.
    #[error("cannot send without waiting: {0}")]
    WouldWait(Error),
    /// The record was rejected. [`Producer::send`] would return the same error.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl Producer {
    /// Creates a producer with its own connections, which are opened on demand.
    ///
    /// # Errors
    /// [`Error::Config`] for invalid or conflicting configs. [`Error::Invalid`] if `bootstrap.controllers` is set.
    pub fn new(config: &ClientConfig) -> Result<Self> {
        Self::start(Client::new(config)?, config, None, true)
    }

    /// Creates a producer like [`Self::new`], with a custom partitioner that overrides the `partitioner` config.
    pub fn with_partitioner(config: &ClientConfig, partitioner: impl Partitioner + 'static) -> Result<Self> {
        Self::start(Client::new(config)?, config, Some(Box::new(partitioner)), true)
    }

    /// Creates a producer that shares the connections and metadata of `client`. Connection configs are those of
    /// `client`, and closing the producer leaves it open. Fails like [`Self::new`].
    pub fn with_client(client: Client, config: &ClientConfig) -> Result<Self> {
        Self::start(client, config, None, false)
    }

    fn start(
        client: Client,
        config: &ClientConfig,
        partitioner: Option<Box<dyn Partitioner>>,
        owns_client: bool,
    ) -> Result<Self> {
        client.check_brokers()?;
        let settings = ProducerSettings::new(config)?;
        let seed = (random() * 1e9) as usize;
        let named = NamedPartitioner::from_name(&settings.partitioner, settings.ignore_keys, seed);
        let named = named.map(|named| -> Box<dyn Partitioner> { Box::new(named) });
        let partitioner = partitioner
            .or(named)
            .ok_or_else(|| Error::invalid(format!("unknown partitioner {}", settings.partitioner)))?;
        let shared = Arc::new(Shared {
            memory: Memory::new(settings.buffer_bytes, settings.batch_bytes),
            partitioner,
            topics: Topics::new(seed as u64),
            interest: client.interest(true),
            availability: Mutex::new(Availability::new(settings.availability_timeout_ms)),
            outstanding: Mutex::default(),
            drained: Notify::new(),
            failure: Mutex::default(),
            listed: Mutex::default(),
            sender: Mutex::default(),
            wake: Notify::new(),
            wakes_at_ms: AtomicU64::new(u64::MAX),
            gather_left: AtomicUsize::new(0),
            gate: Gate::default(),
            transactional: (settings.transactional_id.as_ref())
                .map(|id| Transactional::new(id.into(), settings.transaction_timeout_ms)),
            epoch: Instant::now(),
            settings,
        });
        if shared.transactional.is_some() {
            shared.gate.set_transaction_open(false);
            client.spawn(coordinator::run(Arc::clone(&shared), client.clone()));
        }
        sender::spawn(Arc::clone(&shared), &client);
        let owner = Owner { client, owns_client, shared: Arc::clone(&shared) };
        Ok(Self { shared, owner: Arc::new(owner) })
    }

    /// Adds a record to the send buffer and returns a [`Receipt`] for its delivery result. Waits up to `max.block.ms`
    /// (default 60 seconds) for the topic's metadata and for buffer space.
    ///
    /// # Errors
    /// The record is not sent if this method fails. Delivery errors are reported by the receipt.
    ///
    /// - [`Error::RecordTooLarge`] if the record exceeds `max.request.size` or `buffer.memory`.
    /// - [`Error::TimedOut`] after `max.block.ms`, with the reason for the wait.
    /// - [`Error::Invalid`] if the chosen partition does not exist, or a transactional producer has no transaction.
    /// - [`Error::Broker`] for a non-retriable topic error, such as TOPIC_AUTHORIZATION_FAILED.
    /// - [`Error::Authentication`] if the topic's metadata is needed and TLS or SASL fails.
    /// - [`Error::Closed`] if the producer is closed.
    /// - [`Error::Abortable`] or [`Error::Fatal`] if the transaction has failed. The other errors do not affect it.
    ///
    /// # Cancel safety
    /// If the future is dropped before it completes, the record is not sent.
    pub async fn send(&self, record: Record<'_>) -> Result<Receipt> {
        match self.append(record) {
            Ok(receipt) => Ok(receipt),
            Err(TrySendError::Failed(error)) => Err(error),
            Err(TrySendError::WouldWait(_)) => self.send_waiting(record, &mut None).await,
        }
    }

    /// Sends a record like [`Self::send`] and passes its delivery result to `done`.
    ///
    /// `done` is called exactly once, on the client's I/O thread, and must not block. Callbacks run in record order
    /// within a partition, and before a flush that covers their records returns. A panic in `done` is caught and does
    /// not affect the producer.
    ///
    /// # Errors
    /// Those of [`Self::send`]. In that case `done` is not called.
    pub async fn send_with(
        &self,
        record: Record<'_>,
        done: impl FnOnce(Result<RecordMetadata>) + Send + 'static,
    ) -> Result<()> {
        self.send_waiting(record, &mut Some(Box::new(done))).await.map(drop)
    }

    #[cold]
    async fn send_waiting(&self, record: Record<'_>, callback: &mut Option<Callback>) -> Result<Receipt> {
        let shared = &self.shared;
        let mut last = None;
        let attempts = async {
            let mut waiting = None;
            loop {
                match self.shared.append_with(&record, callback) {
                    Ok(receipt) => return Ok(receipt),
                    Err(TrySendError::Failed(error)) => return Err(error),
                    Err(TrySendError::WouldWait(error @ Error::BufferFull { .. })) => {
                        last = Some(error);
                        if let Some(receipt) = self.send_when_released(record, callback).await? {
                            return Ok(receipt);
                        }
                    }
                    Err(TrySendError::WouldWait(_)) => {
                        let what = || self.owner.client.waiting(&format!("finding topic {}", record.topic));
                        let waiting = waiting.get_or_insert_with(what);
                        last =
                            self.learn(&record).await?.inspect(|error| waiting.failed(error)).or(last.take());
                    }
                }
            }
        };
        match self.owner.client.timeout(shared.settings.max_block, attempts).await {
            Some(result) => result,
            None if shared.is_closed() => Err(Error::Closed),
            None => {
                let last = self.owner.client.metadata_failure().or(last).map(Arc::new);
                let what = format!("sending to {}", record.topic).into();
                Err(Error::TimedOut { what, after: shared.settings.max_block, last })
            }
        }
    }

    /// Tries once more. If the buffer is still full, waits until memory is released.
    async fn send_when_released(
        &self,
        record: Record<'_>,
        callback: &mut Option<Callback>,
    ) -> Result<Option<Receipt>> {
        let wait = self.shared.memory.wait();
        let mut released = std::pin::pin!(wait.released());
        // Registered before the attempt, so that a release in between is not missed.
        released.as_mut().enable();
        match self.shared.append_with(&record, callback) {
            Ok(receipt) => return Ok(Some(receipt)),
            Err(TrySendError::Failed(error)) => return Err(error),
            Err(TrySendError::WouldWait(_)) => {}
        }
        self.shared.wake_now();
        released.await;
        Ok(None)
    }

    /// Waits for the metadata of a topic that is unknown or has too few partitions. Returns the topic's retriable
    /// error, if the cluster reports one.
    async fn learn(&self, record: &Record<'_>) -> Result<Option<Error>> {
        let (client, topic) = (&self.owner.client, record.topic);
        let known = || client.metadata().topic(topic).cloned();
        let index = record.partition.map_or(0, index_of);
        if known().is_none_or(|topic| topic.partitions.len() <= index) {
            // The caller applies `max.block.ms`.
            let metadata = client.updated_metadata_within(Duration::MAX).await?;
            if let Some(code) = metadata.topic(topic).and_then(|topic| topic.error) {
                let error = Error::broker(code, Some(topic));
                return if code.is_retriable() { Ok(Some(error)) } else { Err(error) };
            }
        }
        if let Some(topic) = known().filter(|topic| !topic.partitions.is_empty()) {
            self.shared.topics.update(&topic);
            if topic.partitions.len() <= index {
                return Err(no_such_partition(record, index, topic.partitions.len()));
            }
        }
        Ok(None)
    }

    /// Adds a record to the send buffer if that is possible without waiting.
    ///
    /// With `linger.ms=0` and records arriving one at a time, this method and [`Self::send`] write the record to the
    /// socket themselves, without blocking. That avoids waking the I/O thread.
    ///
    /// # Errors
    /// [`TrySendError::WouldWait`] if the buffer is full or the metadata is missing, as it is on the first send to a
    /// topic. [`TrySendError::Failed`] for the other errors of [`Self::send`]. Errors of the metadata are those of its
    /// last update, and the call requests another.
    pub fn try_send(&self, record: Record<'_>) -> Result<Receipt, TrySendError> {
        self.append(record).map_err(|error| match error {
            TrySendError::WouldWait(Error::Invalid(_)) => {
                self.metadata_error(record.topic).map_or(error, Into::into)
            }
            error => error,
        })
    }

    /// Adds a record like [`Self::try_send`], for a caller that waits for new metadata instead of failing with the
    /// error of the last update.
    pub(crate) fn append(&self, record: Record<'_>) -> Result<Receipt, TrySendError> {
        self.shared.append(&record, |_, _| {})
    }

    /// Returns the error that [`Self::send`] would probably get instead of the metadata of `topic`.
    #[cold]
    fn metadata_error(&self, topic: &str) -> Option<Error> {
        let client = &self.owner.client;
        let code =
            client.metadata().topic(topic).and_then(|topic| topic.error).filter(|code| !code.is_retriable());
        let error = client.authentication_failure().map(|(_, error)| error);
        // The cause may be gone by the next call.
        error.or(code.map(|code| Error::broker(code, Some(topic)))).inspect(|_| client.refresh_metadata())
    }

    /// Sends all buffered records without lingering, and waits until every record accepted before this call has been
    /// acknowledged or has failed.
    ///
    /// # Errors
    /// Returns the first delivery error since the last flush, or [`Error::Closed`] if the producer was stopped with
    /// some of those records undelivered.
    ///
    /// # Cancel safety
    /// Dropping the future does not affect the delivery of any record.
    pub async fn flush(&self) -> Result<()> {
        let shared = &self.shared;
        let flushed = shared.outstanding.lock().flush();
        shared.wake_now();
        loop {
            let drained = shared.drained.notified();
            let mut drained = std::pin::pin!(drained);
            drained.as_mut().enable();
            if shared.outstanding.lock().is_drained(flushed) {
                break;
            }
            if self.owner.client.is_closed() {
                return Err(Error::Closed);
            }
            drained.await;
        }
        let lost = shared.outstanding.lock().is_lost(flushed);
        shared.failure.lock().take().or(lost.then_some(Error::Closed)).map_or(Ok(()), Err)
    }

    /// Stops accepting records, flushes for up to `timeout` and stops the producer, including all its clones. An
    /// open transaction is aborted within the same timeout.
    ///
    /// # Errors
    /// Those of [`Self::flush`], or [`Error::TimedOut`] if `timeout` expires. The receipts of records that were still
    /// undelivered then fail with [`Error::Closed`].
    pub async fn close(&self, timeout: Duration) -> Result<()> {
        self.shared.gate.close_producer();
        let flush = async {
            let flushed = self.flush().await;
            self.wind_down_transaction().await;
            flushed
        };
        let flushed = self.owner.client.timeout(timeout, flush).await;
        self.shared.stop();
        if self.owner.owns_client {
            self.owner.client.close();
        }
        flushed.unwrap_or_else(|| {
            Err(Error::TimedOut { what: "closing the producer".into(), after: timeout, last: None })
        })
    }

    /// Returns the underlying client, which consumers and admin clients can share. If the producer created the client,
    /// closing or dropping the producer closes it.
    pub fn client(&self) -> &Client {
        &self.owner.client
    }
}

impl Shared {
    fn is_closed(&self) -> bool {
        self.gate.is_producer_closed()
    }

    /// Returns why the gate was shut. Call it without a partition's lock.
    #[cold]
    fn rejection(&self) -> TrySendError {
        let Some(transactional) = self.transactional.as_ref().filter(|_| !self.is_closed()) else {
            return Error::Closed.into();
        };
        let checked = transactional.update(self, |state| state.check_open("send a record"));
        checked
            .err()
            .unwrap_or_else(|| Error::invalid("cannot send a record: its transaction has ended"))
            .into()
    }

    /// Stops the sender and the transactions.
    fn stop(&self) {
        self.gate.close_producer();
        if let Some(transactional) = &self.transactional {
            transactional.update(self, Transactions::close);
            transactional.wake.notify_one();
        }
        self.outstanding.lock().stop();
        self.drained.notify_waiters();
        self.wake_now();
    }

    fn now_ms(&self) -> u64 {
        self.epoch.elapsed().as_millis() as u64
    }

    /// Like [`Self::append`]. Takes the callback only if the record is accepted.
    fn append_with(
        &self,
        record: &Record<'_>,
        callback: &mut Option<Callback>,
    ) -> Result<Receipt, TrySendError> {
        self.append(record, |delivery, index| {
            if let Some(callback) = callback.take() {
                delivery.call(index, callback);
            }
        })
    }

    /// Appends a record to its partition's batch. Calls `taken` with the batch and the record's index before the batch
    /// can complete.
    fn append(
        &self,
        record: &Record<'_>,
        taken: impl FnOnce(&Delivery, u32),
    ) -> Result<Receipt, TrySendError> {
        if !self.gate.is_open() {
            return Err(self.rejection());
        }
        let topics = self.topics.load();
        let Some(topic) = topics.get(record.topic).filter(|topic| topic.is_known.load(Ordering::Relaxed))
        else {
            if record.topic.len() > TOPIC_NAME_BYTES_MAX {
                // Requesting such a name would make the metadata request fail for all other topics too.
                return Err(Error::broker(ErrorCode::InvalidTopicException, Some(record.topic)).into());
            }
            self.interest.want([Arc::from(record.topic)]);
            return Err(TrySendError::WouldWait(Error::invalid(
                "the topic's metadata has not been fetched yet",
            )));
        };
        let bytes = record_bytes(record);
        self.check_size(bytes)?;
        let (index, sticky) = self.choose(topic, record)?;
        let partition = &topic.partitions[index];
        let timestamp = record.timestamp.unwrap_or_else(wall_clock);
        let mut queue = partition.queue.lock();
        // Check again under the lock: closing the producer fails only the batches that are already queued.
        if !self.gate.is_open() {
            drop(queue);
            return Err(self.rejection());
        }
        if let Some((delivery, index)) = queue.append(record, timestamp, bytes) {
            queue.sticky_bytes += if sticky { bytes } else { 0 };
            taken(&delivery, index);
            return Ok(Receipt::new(delivery, index));
        }
        let delivery = self.open_batch(partition, queue, record, timestamp, bytes, taken)?;
        // Switch partitions only at a batch boundary, so that few batches are sent half full.
        if sticky && partition.queue.lock().takes_turn(bytes, self.settings.batch_bytes) {
            self.turn(topic);
        }
        Ok(Receipt::new(delivery, 0))
    }

    /// Opens a partition's next batch with a first record.
    fn open_batch(
        &self,
        partition: &Arc<Partition>,
        mut queue: MutexGuard<'_, PartitionQueue<memory::Buffer>>,
        record: &Record<'_>,
        timestamp: Millis,
        bytes: usize,
        taken: impl FnOnce(&Delivery, u32),
    ) -> Result<Arc<Delivery>, TrySendError> {
        let is_full = queue.has_full();
        let filled_from_ms = queue.last_full_created_ms();
        let lent = if self.settings.compression.codec == Codec::None { None } else { queue.lend() };
        let Some(batch) = self.new_batch(partition, timestamp, bytes) else {
            drop(queue);
            if let Some((place, batch)) = lent {
                self.compress_lent(partition, place, batch);
            }
            if is_full {
                self.list(partition);
            }
            if !self.gate.is_open() {
                return Err(self.rejection());
            }
            return Err(TrySendError::WouldWait(Error::BufferFull { bytes_max: self.memory.bytes_max() }));
        };
        let created_ms = batch.created_ms;
        let delivery = Arc::clone(batch.decider.delivery());
        taken(&delivery, 0);
        queue.open_with(batch, record, timestamp);
        let listed = std::mem::replace(&mut queue.listed, true);
        drop(queue);
        if !listed {
            self.listed.lock().push(Arc::clone(partition));
        }
        let can_be_sent = match lent {
            Some((place, batch)) => self.compress_lent(partition, place, batch),
            None => is_full,
        };
        // Wake the sender per batch, not per record: for a full batch, or one that is due before its next wake-up.
        let due = created_ms + self.settings.linger.as_millis() as u64;
        let wakes_at_ms = self.wakes_at_ms.load(Ordering::Acquire);
        let is_wanted = match filled_from_ms == Some(created_ms) && wakes_at_ms <= created_ms + GATHER_MS {
            true => !self.gather(),
            false => can_be_sent,
        };
        if is_wanted || (!self.send_at_once(partition) && wakes_at_ms > due) {
            self.wake_now();
        }
        Ok(delivery)
    }

    /// Tries to send the partition's batch on this thread. Returns whether it was sent.
    fn send_at_once(&self, partition: &Partition) -> bool {
        if !self.settings.linger.is_zero() {
            return false;
        }
        match self.sender.try_lock().as_deref_mut() {
            Some(Some(sender)) => sender.send_at_once(partition),
            _ => false,
        }
    }

    /// Counts a batch that waits to be sent together with others. Returns `false` once enough are waiting.
    fn gather(&self) -> bool {
        self.gather_left.try_update(Ordering::AcqRel, Ordering::Acquire, |left| left.checked_sub(1)).is_ok()
    }

    /// Compresses a full batch on the thread that filled it, while the sender compresses earlier ones. Returns whether
    /// the batch is the next to be sent.
    fn compress_lent(&self, partition: &Partition, place: Place, batch: OpenBatch<memory::Buffer>) -> bool {
        let batch = self.compress(partition, batch);
        let given_back = partition.queue.lock().give_back(place, batch);
        given_back.unwrap_or(false)
    }

    /// Compresses a batch unless it is already compressed.
    fn compress(&self, partition: &Partition, batch: OpenBatch<memory::Buffer>) -> OpenBatch<memory::Buffer> {
        let compression = self.settings.compression;
        if batch.codec == compression.codec {
            return batch;
        }
        let len = batch.buffer.as_ref().len();
        let batch = batch::compress(batch, compression, &self.memory);
        partition.shrinkage.learn(len, HEADER_BYTES + batch.buffer.as_ref().len());
        batch
    }

    fn list(&self, partition: &Arc<Partition>) {
        if !std::mem::replace(&mut partition.queue.lock().listed, true) {
            self.listed.lock().push(Arc::clone(partition));
        }
        self.wake_now();
    }

    fn wake_now(&self) {
        // One wake-up is enough until the sender has run.
        if self.wakes_at_ms.swap(0, Ordering::AcqRel) != 0 {
            self.wake.notify_one();
        }
    }

    fn check_size(&self, bytes: usize) -> Result<()> {
        let too_large = |limit, setting| Err(Error::RecordTooLarge { bytes, limit, setting });
        if bytes + HEADER_BYTES > self.settings.request_bytes_max {
            return too_large(self.settings.request_bytes_max, "max.request.size");
        }
        if bytes > self.settings.buffer_bytes {
            return too_large(self.settings.buffer_bytes, "buffer.memory");
        }
        Ok(())
    }

    /// Returns the record's partition, and whether it is the sticky partition.
    fn choose(&self, topic: &Topic, record: &Record<'_>) -> Result<(usize, bool), TrySendError> {
        let count = topic.partitions.len();
        let choice = match record.partition {
            Some(partition) => Choice::Partition(index_of(partition)),
            None => self.partitioner.choose(record.topic, record.key, record.value, count),
        };
        match choice {
            Choice::Sticky => Ok((topic.sticky.partition(topic).unwrap_or_else(|| self.turn(topic)), true)),
            Choice::Partition(index) if index < count => Ok((index, false)),
            Choice::Partition(index) => {
                let error = no_such_partition(record, index, count);
                // An explicit partition may have been added since the last refresh. A partitioner was given the current
                // count.
                Err(if record.partition.is_some() { TrySendError::WouldWait(error) } else { error.into() })
            }
        }
    }

    /// Chooses the next sticky partition, for records without a key.
    fn turn(&self, topic: &Topic) -> usize {
        let now_ms = self.now_ms();
        let is_available = |leader| self.availability.lock().is_available(leader, now_ms);
        topic.sticky.turn(topic, self.settings.adaptive, is_available)
    }

    /// Returns `None` if the buffer is full or the gate is shut.
    fn new_batch(
        &self,
        partition: &Partition,
        timestamp: Millis,
        bytes: usize,
    ) -> Option<OpenBatch<memory::Buffer>> {
        // `batch.size` applies after compression, so compressible data may fill a larger buffer.
        let limit = partition.shrinkage.plain_bytes(self.settings.batch_bytes);
        let buffer = self.memory.take(bytes.max(limit)).or_else(|| self.memory.take(bytes))?;
        let flush_epoch = {
            // Checked under this lock, so that the end of a transaction waits for every batch that passed the gate.
            let mut outstanding = self.outstanding.lock();
            self.gate.is_open().then(|| outstanding.begin())
        }?;
        let decider = Decider::new(Arc::clone(&partition.topic), partition.index);
        // If memory is short, the batch has its normal size and never outgrows the memory charged for it.
        let limit = limit.min(buffer.charge()).saturating_sub(HEADER_BYTES);
        Some(OpenBatch::new(buffer, timestamp, self.now_ms(), flush_epoch, decider, limit))
    }
}

/// Converts a partition number to an index. A negative number becomes `usize::MAX`, which matches no partition.
fn index_of(partition: i32) -> usize {
    usize::try_from(partition).unwrap_or(usize::MAX)
}

fn no_such_partition(record: &Record<'_>, index: usize, count: usize) -> Error {
    let partition = record.partition.map_or_else(|| index.to_string(), |partition| partition.to_string());
    Error::invalid(format!(
        "partition {partition} does not exist: topic {} has {count} partitions",
        record.topic
    ))
}

/// Returns an upper bound of a record's encoded size.
fn record_bytes(record: &Record<'_>) -> usize {
    let headers = record
        .headers
        .iter()
        .map(|header| HEADER_OVERHEAD_BYTES + header.key.len() + header.value.map_or(0, <[u8]>::len));
    RECORD_OVERHEAD_BYTES
        + record.key.map_or(0, <[u8]>::len)
        + record.value.map_or(0, <[u8]>::len)
        + headers.sum::<usize>()
}

fn wall_clock() -> Millis {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    Millis(since.map_or(0, |since| since.as_millis() as i64))
}

#[cfg(test)]
mod tests {
    use ottla_model::Uuid;

    use super::*;
    use crate::state::metadata::{PartitionMetadata, TopicMetadata};

    /// This also holds if the records are expected to compress well but there is no memory for a larger buffer.
    #[test]
    fn a_batch_holds_no_more_than_it_is_charged_for() {
        let pairs = [("bootstrap.servers", "localhost:1"), ("batch.size", "1000"), ("buffer.memory", "9000")];
        let config = ClientConfig::from_pairs(pairs).unwrap().with("compression.type", "lz4").unwrap();
        let producer = Producer::new(&config).unwrap();
        let partitions = vec![PartitionMetadata::default()];
        let (name, id) = ("t".into(), Uuid::ZERO);
        producer.shared.topics.update(&TopicMetadata {
            name,
            id,
            is_internal: false,
            error: None,
            partitions,
        });
        let topic = Arc::clone(&producer.shared.topics.load()["t"]);
        (0..100).for_each(|_| topic.shrinkage.learn(8000, 1000));
        let record = Record::to("t").value(&[7; 50]);
        let length = || {
            let batch = producer.shared.new_batch(&topic.partitions[0], Millis(0), 100).unwrap();
            let mut queue = PartitionQueue::default();
            queue.open_with(batch, &record, Millis(0));
            while queue.append(&record, Millis(0), 100).is_some() {}
            queue.pop().unwrap()
        };
        let (long, usual) = (length(), length());
        let bytes = [&long, &usual].map(|batch| batch.buffer.as_ref().len());
        assert!((5000..8000).contains(&bytes[0]) && (800..1000).contains(&bytes[1]), "{bytes:?}");
    }
}
