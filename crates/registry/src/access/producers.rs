//! The idempotent producers of one session. A request has one to itself, so that it shares no batch, sequence number or
//! connection with another request. Later requests reuse it, because the brokers keep state for every producer id.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ottla_client::{Client, Error, Lane, Target};
use ottla_http::{FairQueue, Party, Place};
use ottla_model::{ProducerEpoch, ProducerId, TopicPartition};
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use parking_lot::Mutex;

/// A producer that has written to more partitions, or has a higher epoch, is not reused.
const PARTITIONS_MAX: usize = 10_000;
const EPOCH_MAX: i16 = i16::MAX / 2;

/// Counts down, because consumers number their lanes upwards.
static NEXT_LANE: AtomicU64 = AtomicU64::new(u64::MAX);

pub struct Producers {
    client: Client,
    /// Those with a place have kept their connections, and come last.
    idle: Mutex<Vec<(Producer, Option<Place>)>>,
    idle_places: Arc<FairQueue>,
}

struct Producer {
    id: ProducerId,
    first_epoch: i16,
    lane: Lane,
    sequences: Mutex<HashMap<TopicPartition, Sequence>>,
    is_worn_out: AtomicBool,
}

/// A producer's position in one partition. Brokers keep the epoch for each partition too.
struct Sequence {
    epoch: i16,
    next: i32,
    /// Whether it is unknown if the last batch has been written.
    is_pending: bool,
}

/// A producer that one request uses. Dropping it without [`Self::finish`] closes its connections.
pub struct Lease<'a> {
    pool: &'a Producers,
    producer: Option<Producer>,
    idle_place: Option<Place>,
}

impl Producers {
    pub fn new(client: Client, idle_places: Arc<FairQueue>) -> Self {
        Self { client, idle: Mutex::default(), idle_places }
    }

    /// Returns an idle producer, or one with a new id.
    pub async fn lease(&self) -> Result<Lease<'_>, Error> {
        let idle = self.idle.lock().pop();
        let producer = match idle {
            Some((producer, _)) => producer,
            None => self.create().await?,
        };
        Ok(Lease { pool: self, producer: Some(producer), idle_place: None })
    }

    async fn create(&self) -> Result<Producer, Error> {
        let attempt = |_| async {
            let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
            let response = self.client.call(Target::Any, request).await?;
            Error::check(response.error_code, None::<&str>).map(|()| response)
        };
        let response = self.client.retry(self.client.api_timeout(), "getting a producer id", attempt).await?;
        Ok(Producer {
            id: ProducerId(response.producer_id),
            first_epoch: response.producer_epoch,
            lane: Lane::Fetch(NEXT_LANE.fetch_sub(1, Ordering::Relaxed)),
            sequences: Mutex::default(),
            is_worn_out: false.into(),
        })
    }
}

impl Lease<'_> {
    /// Returns the connections on which to send.
    pub fn lane(&self) -> Lane {
        self.producer().lane
    }

    /// Returns the producer id, epoch and base sequence of a partition's next batch. If the previous batch was not
    /// [settled](Self::settle), the sequence starts again in a new epoch.
    pub fn begin(&self, partition: &TopicPartition) -> (ProducerId, ProducerEpoch, i32) {
        let producer = self.producer();
        let mut sequences = producer.sequences.lock();
        let first = Sequence { epoch: producer.first_epoch, next: 0, is_pending: false };
        let is_full = sequences.len() >= PARTITIONS_MAX;
        let sequence = sequences.entry(partition.clone()).or_insert(first);
        if sequence.is_pending {
            (sequence.epoch, sequence.next) = (sequence.epoch + 1, 0);
        }
        sequence.is_pending = true;
        producer.is_worn_out.fetch_or(is_full || sequence.epoch > EPOCH_MAX, Ordering::Relaxed);
        (producer.id, ProducerEpoch(sequence.epoch), sequence.next)
    }

    /// Records that the last batch has certainly added this many records: all of its own, or none.
    pub fn settle(&self, partition: &TopicPartition, records: usize) {
        if let Some(sequence) = self.producer().sequences.lock().get_mut(partition) {
            // Sequence numbers wrap around to zero.
            sequence.next = sequence.next.wrapping_add(records as i32) & i32::MAX;
            sequence.is_pending = false;
        }
    }

    /// Returns a producer that has no request in flight. It keeps its connections if `party` has room for them.
    pub fn finish(mut self, party: &Party) {
        self.idle_place = self.pool.idle_places.try_acquire_many(party, 1);
    }

    fn producer(&self) -> &Producer {
        self.producer.as_ref().expect("invariant: only the drop takes the producer")
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let Some(producer) = self.producer.take() else { return };
        let is_reused = !producer.is_worn_out.load(Ordering::Relaxed);
        match self.idle_place.take().filter(|_| is_reused) {
            Some(place) => self.pool.idle.lock().push((producer, Some(place))),
            None => {
                self.pool.client.close_lane(producer.lane);
                if is_reused {
                    self.pool.idle.lock().insert(0, (producer, None));
                }
            }
        }
    }
}
