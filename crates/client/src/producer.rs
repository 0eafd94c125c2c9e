//! The producer: records into batches, batches to the leaders of their partitions, receipts back.
//!
//! `send` encodes a record straight into its partition's batch under a lock that nobody holds for long; no task is
//! woken and nothing allocated for a record. One task on the client's thread, the sender, takes batches that are full
//! or have lingered, gives them their sequence numbers (`state::window`) and sends them. Only a record that comes by
//! itself and is not to linger is written to the socket by its caller.

mod batch;
mod memory;
mod receipt;
mod request;
mod sender;
mod settings;
mod topics;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use ottla_model::{ErrorCode, Millis};
use ottla_record::{Codec, HEADER_BYTES};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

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

pub use crate::state::partitioner::{Choice, Partitioner};
use memory::Memory;
use topics::{Partition, Topic, Topics};

/// The most that a record takes beside key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 5 + 1 + 10 + 5 + 5 + 5 + 5;
const HEADER_OVERHEAD_BYTES: usize = 5 + 5;
/// As long may the name of a topic be.
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The longest that a full batch waits for others to leave with them, if it may linger for so long.
const GATHER_MS: u64 = 5;

/// Sends records. Clones are handles of the same producer.
///
/// Dropping the last handle gives up what is not delivered yet: [`Self::flush`] or [`Self::close`] first.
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

/// Ends the sender with the last handle.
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

/// What callers and the sender share.
pub(crate) struct Shared {
    settings: ProducerSettings,
    partitioner: Box<dyn Partitioner>,
    memory: Arc<Memory>,
    topics: Topics,
    /// In the topics that are sent to, until they had nothing for `metadata.max.idle.ms`.
    interest: Interest,
    availability: Mutex<Availability>,
    outstanding: Mutex<Outstanding>,
    drained: Notify,
    /// The first failure that nobody was told of by a flush.
    failure: Mutex<Option<Error>>,
    /// Partitions that the sender does not know to have something.
    listed: Mutex<Vec<Arc<Partition>>>,
    /// There while it waits.
    sender: Mutex<Option<Box<Sender>>>,
    wake: Notify,
    /// The sender looks again at this time, or at once if it was woken (0).
    wakes_at_ms: AtomicU64,
    /// So many more batches may fill up before the sender is woken for them.
    patience: AtomicUsize,
    closed: AtomicBool,
    epoch: Instant,
}

/// Why a record was not taken at once.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum TrySendError {
    /// [`Producer::send`] would wait: for room, or to learn the topic's partitions.
    #[error("sending would wait: {0}")]
    WouldWait(Error),
    /// The record is not taken, and would not be later either, as [`Producer::send`] would say.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl Producer {
    /// A producer with a client of its own. Connections are made when there is something to send.
    pub fn new(config: &ClientConfig) -> Result<Self> {
        Self::start(Client::new(config)?, config, None, true)
    }

    /// A producer whose partitions are chosen by `partitioner`.
    pub fn with_partitioner(config: &ClientConfig, partitioner: impl Partitioner + 'static) -> Result<Self> {
        Self::start(Client::new(config)?, config, Some(Box::new(partitioner)), true)
    }

    /// A producer that shares connections and metadata.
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
        let partitioner = partitioner.or(named).ok_or_else(|| Error::invalid("no such partitioner"))?;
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
            patience: AtomicUsize::new(0),
            closed: AtomicBool::new(false),
            epoch: Instant::now(),
            settings,
        });
        sender::spawn(Arc::clone(&shared), &client);
        let owner = Owner { client, owns_client, shared: Arc::clone(&shared) };
        Ok(Self { shared, owner: Arc::new(owner) })
    }

    /// Takes a record, waiting at most `max.block.ms` for room and for the topic's metadata.
    ///
    /// Errors: [`Error::RecordTooLarge`], [`Error::TimedOut`] with the reason of the wait, [`Error::Closed`]; what
    /// happens to the record later is the receipt's.
    pub async fn send(&self, record: Record<'_>) -> Result<Receipt> {
        match self.try_send(record) {
            Ok(receipt) => Ok(receipt),
            Err(TrySendError::Failed(error)) => Err(error),
            Err(TrySendError::WouldWait(_)) => self.send_waiting(record, &mut None).await,
        }
    }

    /// As [`Self::send`]; what becomes of the record is told to `done`, exactly once, on the client's thread: for the
    /// records of a partition in their order, and before a flush comes back that waits for them. It must not block; a
    /// panic there ends nothing but itself. A record that was not taken is this call's error instead.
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
                        last = self.learn(&record).await?.or(last.take());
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

    /// Tries once more, and if there still is no room waits until some is released.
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

    /// Waits for metadata of a topic that was not known, or had too few partitions: why it cannot be used yet, if the
    /// cluster says so.
    async fn learn(&self, record: &Record<'_>) -> Result<Option<Error>> {
        let (client, topic) = (&self.owner.client, record.topic);
        let known = || client.metadata().topic(topic).cloned();
        let index = record.partition.map_or(0, index_of);
        if known().is_none_or(|topic| topic.partitions.len() <= index) {
            // Whoever sends has a limit of its own.
            let metadata = client.updated_metadata_within(Duration::MAX).await?;
            if let Some(code) = metadata.topic(topic).and_then(|topic| topic.error) {
                let error = Error::broker(code, Some(topic));
                return if code.is_retriable() { Ok(Some(error)) } else { Err(error) };
            }
        }
        if let Some(topic) = known().filter(|topic| !topic.partitions.is_empty()) {
            self.shared.topics.update(&topic);
            if topic.partitions.len() <= index {
                return Err(no_such_partition(record.topic, topic.partitions.len()));
            }
        }
        Ok(None)
    }

    /// Takes a record if that needs no waiting.
    ///
    /// With `linger.ms=0`, while records come one by one, this call and [`Self::send`] hand each to the socket
    /// themselves, which never blocks: no other thread has to wake up for it.
    pub fn try_send(&self, record: Record<'_>) -> Result<Receipt, TrySendError> {
        self.shared.append(&record, |_, _| {})
    }

    /// Sends what waits and waits until all that was taken before this call is decided.
    ///
    /// Errors: the first failure of a batch since the last flush.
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

    /// Takes no more records, flushes for at most `timeout`, and ends.
    ///
    /// Errors: those of [`Self::flush`]; [`Error::TimedOut`] when records were given up.
    pub async fn close(&self, timeout: Duration) -> Result<()> {
        self.shared.closed.store(true, Ordering::Release);
        let flushed = self.owner.client.timeout(timeout, self.flush()).await;
        self.shared.stop();
        if self.owner.owns_client {
            self.owner.client.close();
        }
        flushed.unwrap_or_else(|| {
            Err(Error::TimedOut { what: "closing the producer".into(), after: timeout, last: None })
        })
    }

    /// The network handle, to be shared with others.
    pub fn client(&self) -> &Client {
        &self.owner.client
    }
}

impl Shared {
    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Ends the sender.
    fn stop(&self) {
        self.closed.store(true, Ordering::Release);
        self.outstanding.lock().stop();
        self.drained.notify_waiters();
        self.wake_now();
    }

    fn now_ms(&self) -> u64 {
        self.epoch.elapsed().as_millis() as u64
    }

    /// As [`Self::append`]; takes the callback with the record.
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

    /// Takes a record into its partition's batch. `taken` hears which one and where, before anybody can decide it.
    fn append(
        &self,
        record: &Record<'_>,
        taken: impl FnOnce(&Delivery, u32),
    ) -> Result<Receipt, TrySendError> {
        if self.is_closed() {
            return Err(Error::Closed.into());
        }
        let topics = self.topics.load();
        let Some(topic) = topics.get(record.topic).filter(|topic| topic.is_known.load(Ordering::Relaxed))
        else {
            if record.topic.len() > TOPIC_NAME_BYTES_MAX {
                // Asked for, it would keep the metadata of all others away.
                return Err(Error::broker(ErrorCode::InvalidTopicException, Some(record.topic)).into());
            }
            self.interest.want([Arc::from(record.topic)]);
            return Err(TrySendError::WouldWait(Error::invalid("the topic's metadata is not known yet")));
        };
        let bytes = record_bytes(record);
        self.check_size(bytes)?;
        let (index, sticky) = self.choose(topic, record)?;
        let partition = &topic.partitions[index];
        let timestamp = record.timestamp.unwrap_or_else(wall_clock);
        let mut queue = partition.queue.lock();
        // Looked at again under the lock: whoever ends the producer gives up what is in the queues.
        if self.is_closed() {
            return Err(Error::Closed.into());
        }
        if let Some((delivery, index)) = queue.append(record, timestamp, bytes) {
            queue.sticky_bytes += if sticky { bytes } else { 0 };
            taken(&delivery, index);
            return Ok(Receipt::new(delivery, index));
        }
        let delivery = self.open_batch(partition, queue, record, timestamp, bytes, taken)?;
        // With a batch, so that few are sent half full.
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
        // Woken for batches, not for a record: for full ones, or earlier than the sender would look.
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

    /// Whether the partition's batch has left on this thread.
    fn send_at_once(&self, partition: &Partition) -> bool {
        if !self.settings.linger.is_zero() {
            return false;
        }
        match self.sender.try_lock().as_deref_mut() {
            Some(Some(sender)) => sender.send_at_once(partition),
            _ => false,
        }
    }

    /// Counts a batch that waits for others to leave with them; `false` if enough do.
    fn gather(&self) -> bool {
        self.patience.fetch_update(Ordering::AcqRel, Ordering::Acquire, |left| left.checked_sub(1)).is_ok()
    }

    /// Compresses a full batch on the thread that filled it, while the sender does the same with those before it. Tells
    /// whether the batch is the next one to be sent.
    fn compress_lent(&self, partition: &Partition, place: Place, batch: OpenBatch<memory::Buffer>) -> bool {
        let batch = self.compress(partition, batch);
        let given_back = partition.queue.lock().give_back(place, batch);
        given_back.unwrap_or(false)
    }

    /// Compresses a batch, if nobody has done it yet.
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
        // Once is enough until the sender has looked.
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

    /// The partition's index, and whether it is the sticky one.
    fn choose(&self, topic: &Topic, record: &Record<'_>) -> Result<(usize, bool), TrySendError> {
        let count = topic.partitions.len();
        let choice = match record.partition {
            Some(partition) => Choice::Partition(index_of(partition)),
            None => self.partitioner.choose(record.topic, record.key, record.value, count),
        };
        match choice {
            Choice::Sticky => Ok((topic.sticky.partition(topic).unwrap_or_else(|| self.turn(topic)), true)),
            Choice::Partition(index) if index < count => Ok((index, false)),
            Choice::Partition(_) => {
                let error = no_such_partition(record.topic, count);
                // It may have been added since, but the partitioner knew how many there were.
                Err(if record.partition.is_some() { TrySendError::WouldWait(error) } else { error.into() })
            }
        }
    }

    /// Chooses where records without a key go next.
    fn turn(&self, topic: &Topic) -> usize {
        let now_ms = self.now_ms();
        let is_available = |leader| self.availability.lock().is_available(leader, now_ms);
        topic.sticky.turn(topic, self.settings.adaptive, is_available)
    }

    fn new_batch(
        &self,
        partition: &Partition,
        timestamp: Millis,
        bytes: usize,
    ) -> Option<OpenBatch<memory::Buffer>> {
        // What compresses well may be longer before: the batch is meant to be of its size when it is sent.
        let limit = partition.shrinkage.plain_bytes(self.settings.batch_bytes);
        let buffer = self.memory.take(bytes.max(limit)).or_else(|| self.memory.take(bytes))?;
        let flush_epoch = self.outstanding.lock().begin();
        let decider = Decider::new(Arc::clone(&partition.topic), partition.index);
        // Where memory is short the batch is of its usual size, and grows no longer than what it is charged for.
        let limit = limit.min(buffer.charge()).saturating_sub(HEADER_BYTES);
        Some(OpenBatch::new(buffer, timestamp, self.now_ms(), flush_epoch, decider, limit))
    }
}

/// A number that no partition has if it is negative.
fn index_of(partition: i32) -> usize {
    usize::try_from(partition).unwrap_or(usize::MAX)
}

fn no_such_partition(topic: &str, count: usize) -> Error {
    Error::invalid(format!("{topic} has {count} partitions, no such one was meant"))
}

/// The most that a record takes in a batch.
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

    /// Also where its records are expected to become less, and there is no memory for as many more.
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
